//! Everything that crosses a wire or a disk: entities with their OpenWhisk JSON, names, limits, Raft commands,
//! activation records and the bodies of the action-proxy contract. No I/O, no async, no clock.
//!
//! - Values: [`names`], [`ids`], [`size`], [`json`] and [`limits`].
//! - Documents: [`entity`], [`identity`] and [`activation`].
//! - Messages: [`action_proxy`] for containers, and [`messages`] and [`error`] for callers.
//! - Replicated state: [`command`], [`call`], [`work`] and [`flow`]. [`level`] says from which release each part exists.
//! - [`codec`] turns all of it into versioned bytes, and [`backup`] frames them for a backup file.

pub mod action_proxy;
pub mod activation;
pub mod annotations;
pub mod api_usage;
pub mod app;
pub mod backup;
pub mod built;
pub mod call;
pub mod call_stats;
pub mod called_by;
pub mod cancel;
pub mod cluster;
pub mod codec;
pub mod command;
pub mod delay;
pub mod deployment;
pub mod document;
pub mod dropped_output;
pub mod entity;
pub mod envelope;
pub mod error;
pub mod error_cause;
pub mod feed;
pub mod flow;
pub mod forgotten;
pub mod hold;
pub mod idempotency;
pub mod identity;
pub mod ids;
pub mod incident;
pub mod json;
pub mod kv;
pub mod large_file;
pub mod letter_share;
pub mod level;
pub mod limits;
pub mod map;
pub mod messages;
pub mod names;
pub mod ordering;
pub mod peer;
pub mod purge;
pub mod request_id;
pub mod retry;
pub mod rule_log;
pub mod size;
pub mod spelling;
pub mod task;
pub mod throttle;
pub mod toolchain;
pub mod trace;
pub mod usage;
pub mod waiting;
pub mod wildcard;
pub mod work;

pub use activation::{Activation, ActivationStatus};
pub use error::ErrorCode;
pub use ids::{ActivationId, NodeId, Revision, SessionId, ShardId, TransactionId};
pub use json::RawJson;
pub use names::{EntityName, EntityPath, FullyQualifiedName};
pub use size::ByteSize;
