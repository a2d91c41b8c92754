//! Everything that crosses a wire or a disk: entities with their OpenWhisk JSON, names, limits, Raft commands,
//! activation records and the bodies of the action-proxy contract. No I/O, no async, no clock.
//!
//! - Values: [`names`], [`ids`], [`size`], [`json`] and [`limits`].
//! - Documents: [`entity`], [`identity`] and [`activation`].
//! - Messages: [`action_proxy`] for containers, and [`messages`] and [`error`] for callers.
//! - Replicated state: [`command`], [`work`] and [`flow`]. [`level`] says from which release each part exists.
//! - [`codec`] turns all of it into versioned bytes, and [`backup`] frames them for a backup file.

pub mod action_proxy;
pub mod activation;
#[doc(hidden)]
pub mod annotations;
pub mod api_usage;
#[doc(hidden)]
pub mod app;
pub mod backup;
#[doc(hidden)]
pub mod built;
#[doc(hidden)]
pub mod call_stats;
pub mod cancel;
pub mod cluster;
pub mod codec;
pub mod command;
#[doc(hidden)]
pub mod delay;
#[doc(hidden)]
pub mod deployment;
pub mod document;
#[doc(hidden)]
pub mod dropped_output;
pub mod entity;
#[doc(hidden)]
pub mod envelope;
pub mod error;
#[doc(hidden)]
pub mod error_cause;
pub mod feed;
pub mod flow;
#[doc(hidden)]
pub mod forgotten;
#[doc(hidden)]
pub mod hold;
pub mod idempotency;
pub mod identity;
pub mod ids;
#[doc(hidden)]
pub mod incident;
pub mod json;
#[doc(hidden)]
pub mod kv;
#[doc(hidden)]
pub mod large_file;
pub mod level;
pub mod limits;
#[doc(hidden)]
pub mod map;
pub mod messages;
pub mod names;
#[doc(hidden)]
pub mod ordering;
pub mod peer;
#[doc(hidden)]
pub mod purge;
#[doc(hidden)]
pub mod request_id;
pub mod retry;
#[doc(hidden)]
pub mod rule_log;
pub mod size;
#[doc(hidden)]
pub mod spelling;
#[doc(hidden)]
pub mod task;
pub mod throttle;
#[doc(hidden)]
pub mod toolchain;
#[doc(hidden)]
pub mod trace;
pub mod usage;
pub mod waiting;
#[doc(hidden)]
pub mod wildcard;
pub mod work;

pub use activation::{Activation, ActivationStatus};
pub use error::ErrorCode;
pub use ids::{ActivationId, NodeId, Revision, SessionId, ShardId, TransactionId};
pub use json::RawJson;
pub use names::{EntityName, EntityPath, FullyQualifiedName};
pub use size::ByteSize;
