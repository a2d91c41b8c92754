//! The durable state of a node: openraft on RocksDB, with any number of Raft groups in one database.
//!
//! # Map
//! - [`Store`] (`store.rs`): opens the directory and provides the log, state machine and readers of each group. Opening
//!   uses `options.rs`, `data_version.rs` and `wal/` (WAL validation). `space.rs` monitors free disk space.
//! - `log_store.rs`, `flusher.rs`: entries and votes, with one fsync for all waiting groups.
//! - `state_machine.rs`, [`apply`]: apply entries atomically. The rules are pure functions.
//! - `snapshot.rs`: streams and installs snapshots in bounded memory. `checksum.rs`: compares replicas.
//! - [`backup`], `restore.rs`: write all groups to one file, and restore them into a new cluster. `offline.rs` reads
//!   a stopped node.
//! - `query/`: reads for the node. [`Observer`]: change notifications for its caches.
//! - `identity.rs`, `outbox.rs`, `timer_record.rs`: node-local state, which is not replicated.
//! - `key_spaces/`, `keys.rs`, [`format`]: the disk format.
//! - `config.rs`: the Raft configuration of a group.
//!
//! # Running a group
//! ```ignore
//! let store = Store::open(dir, Options::default())?;
//! let config = Arc::new(config(group, Timers::of(group), sole_voter)?);
//! let raft = Raft::new(node, config, network, store.log(group), store.state_machine(group, observer)).await?;
//! tokio::spawn(keep_log_short(store.clone(), group, raft.clone()));
//! ```
//! `raft.initialize(members)` creates a group, and returns `NotAllowed` if it already exists. A *sole voter* has ticks
//! disabled (`config(.., true)`), so no timeout starts an election. After each start it calls
//! `raft.trigger().elect(false)` and waits until `raft.metrics()` reports it as leader. Its elections and commits need
//! no peer. Before its membership grows, it must call `raft.runtime_config().tick(true)`.
//!
//! To shut down, call `raft.shutdown()` on every group, then [`Store::close`].
//!
//! Call [`check_size`] before `client_write`. If a group's disk or state fails, its `Raft` stops with a fatal error.
//! After a failed fsync, every group of the process stops ([`StoreError::Failed`]).

mod access_counts;
pub mod apply;
mod blocking;
mod change_signals;
mod checksum;
mod compaction;
mod config;
mod data_version;
mod error;
mod flusher;
pub mod format;
#[cfg(test)]
mod format_tests;
mod identity;
mod key_spaces;
mod keys;
pub mod legacy;
mod log_bound;
mod log_store;
mod memtables;
pub mod mistakes;
mod offline;
mod options;
mod outbox;
mod query;
mod recent;
mod restore;
mod snapshot;
mod space;
mod state_machine;
mod store;
mod timer_record;
mod types;
mod view;
mod wal;
pub mod wire;

pub use access_counts::AccessCounts;
pub use apply::activations::UnblockedWork;
pub use apply::{activations::ShardChange, meta::MetaChange};
pub use config::{LOG_STEP_BYTES, Timers, config};
pub use error::{OpenError, StoreError};
pub use flusher::FlushStats;
pub use identity::{Identity, Member, Tokens};
pub use log_bound::OverdueEntries;
pub use log_bound::keep_log_short;
pub use log_store::{EntryTooLarge, LogStore, READ_BYTES, check_size};
pub use offline::StoreCopy;
pub use options::{Faults, InstallStage, Options};
pub use protocol::backup;
pub use query::{ActivationQuery, MetaReader, NewestSession, ShardReader, Stored, Unfinished};
pub use restore::Restoring;
pub use snapshot::{CHUNK_BYTES, SnapshotData, SnapshotReceiver, documents_in, entities_in};
pub use space::Space;
pub use state_machine::{SnapshotBuilder, StateMachine};
pub use store::{Observer, StillOpen, Store};
pub use timer_record::TimerRecord;
pub use types::{
    Entry, GroupId, LeaderId, LogId, Membership, Raft, Snapshot, SnapshotMeta, StoredMembership, TypeConfig, Vote,
};
