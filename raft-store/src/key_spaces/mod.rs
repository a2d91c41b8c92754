//! The number, key and value of every key space. **Numbers are never reused**; a retired one stays listed as retired.
//!
//! RocksDB has three column families:
//! - `default`: metadata of the database itself (`data_version.rs`, `flusher.rs`).
//! - `log`: votes and log entries of all groups, `[group u32][space u8]…`. Entries are written once, rarely read and
//!   deleted in ranges. They are kept apart from the state, so that compacting the state never moves purged entries.
//! - `state`: state machines, `[group u32][generation u32][space u8]…`. A generation is one complete state; installing
//!   a snapshot writes a new one beside it. Generation 0 holds only the number of the current one.
//!
//! Groups do not get their own families: each family costs write buffers, and an unflushed one retains the shared WAL.
//! All numbers in keys are big endian, a string that precedes other parts has a two-byte length prefix, and `~x` means
//! `!x` (newest first).
//!
//! The spaces of a shard share one range of numbers. Add a new number here as well as in its file.
//!
//! | File | Spaces | Spaces inside [`DAYS`] (0x20) |
//! | --- | --- | --- |
//! | `state.rs` | 0x00–0x02, 0x27, 0x38 | |
//! | `records.rs` | 0x70 | 1–9 |
//! | `api_usage.rs` | | 0x30–0x34 |
//! | `accepted.rs` | 0x21–0x26, 0x28–0x2a, 0x37, 0x7a, 0x7c, 0x7d, 0x98 | |
//! | `feeds.rs` | 0x2b–0x2f, 0x88 | |
//! | `retries.rs` | 0x30–0x33, 0x36, 0x7b | |
//! | `letter_shares.rs` | 0x80–0x83 | |
//! | `usage.rs` | 0x34, 0x35, 0x39 | |
//! | `call_stats.rs` | 0x71–0x76 | |
//! | `idempotency.rs` | 0x3a–0x3d | |
//! | `kv.rs` | 0x40–0x47 | |
//! | `ordering.rs` | 0x50–0x52, 0x94–0x97 | |
//! | `delayed.rs` | 0x53–0x57, 0x90–0x93 | |
//! | `incidents.rs` | 0x58–0x5a, 0x78 | |
//! | `maps.rs` | 0x60–0x6f | |
//!
//! `meta.rs` has the spaces of the `meta` group (0x10–0x18), and `log.rs` those of the `log` family.

mod accepted;
mod api_usage;
mod call_stats;
mod define;
mod delayed;
mod feeds;
mod idempotency;
mod incidents;
mod kv;
mod letter_shares;
mod log;
mod maps;
mod meta;
mod ordering;
mod records;
mod retries;
mod state;
mod usage;

pub use accepted::*;
pub use api_usage::*;
pub use call_stats::*;
pub use define::{DAYS, DaySpace, KeySpace, day_prefix};
pub use delayed::*;
pub use feeds::*;
pub use idempotency::*;
pub use incidents::*;
pub use kv::*;
pub use letter_shares::*;
pub use log::*;
pub use maps::*;
pub use meta::*;
pub use ordering::*;
pub use records::*;
pub use retries::*;
pub use state::*;
pub use usage::*;

pub const CF_DEFAULT: &str = "default";
pub const CF_LOG: &str = "log";
pub const CF_STATE: &str = "state";
