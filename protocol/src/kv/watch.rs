//! Watches: a write to a watched key appends an event to the change log of each watching feed.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// The longest chain of changes in which each was made by work that the previous one fired.
pub const MAX_DEPTH: u8 = 8;
/// A change log is full at either limit.
pub const MAX_LOG_EVENTS: u64 = 10_000;
pub const MAX_LOG_BYTES: u64 = 4 << 20;
/// A longer value is left out of its event.
pub const MAX_EVENT_VALUE: usize = 16 << 10;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Watch {
    pub prefix: String,
    pub includes_values: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Event {
    pub key: String,
    pub operation: Operation,
    /// That of the write, or of the key that expired.
    pub version: u64,
    pub time_ms: u64,
    /// One more than that of the write. An expiry has the depth of the key's last write.
    pub depth: u8,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Operation {
    Put { length: u32, value: Option<Bytes> },
    Delete,
    Expire,
}

/// Consecutive events of a change log, which numbers them from 1.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Events {
    pub events: Vec<Event>,
    /// The number of the last of `events`.
    pub last: u64,
    /// How many events follow it.
    pub remaining: u64,
}

impl Event {
    /// What it counts against [`MAX_LOG_BYTES`].
    pub fn bytes(&self) -> u64 {
        let value = if let Operation::Put { value: Some(value), .. } = &self.operation { value.len() } else { 0 };
        (self.key.len() + value) as u64
    }
}
