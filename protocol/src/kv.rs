//! The key-value store of a namespace, which users know as its state. It lives in the namespace's shard.

mod legacy;
pub mod watch;
pub mod writer;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::{EntityName, command::Origin, feed::FeedId};

pub const MAX_KEY_BYTES: usize = 1024;
pub const MAX_VALUE_BYTES: usize = 1 << 20;
/// What a key counts against the namespace's limit, besides its name and value.
pub const KEY_OVERHEAD_BYTES: u64 = 64;
/// How long a write's idempotency key lasts.
pub const RECEIPT_TTL_MS: u64 = 10 * 60_000;
/// Per namespace.
pub const MAX_RECEIPTS: u64 = 1_000_000;
/// Adobe's client needs a date for every key. This is the end of the year 9999.
pub const NEVER_MS: u64 = 253_402_300_799_999;

/// Changes of distinct keys, of which all or none are applied. `legacy.rs` encodes it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Write {
    pub namespace: EntityName,
    /// A repeated proposal gets the first one's outcome.
    pub origin: Origin,
    pub request: Option<RequestId>,
    /// The write may not grow [`Size::charged_bytes`] beyond this.
    pub max_bytes: u64,
    /// How many [changes](watch::Event) in a row led to this write.
    pub depth: u8,
    pub changes: Vec<Change>,
    pub writer: Option<writer::Writer>,
}

/// Identifies a request that its client may repeat through any node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct RequestId {
    /// The hash of its idempotency key.
    pub digest: u128,
    /// The hash of its changes.
    pub fingerprint: u128,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Change {
    pub key: String,
    pub condition: Condition,
    pub effect: Effect,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Condition {
    Always,
    Exists,
    Absent,
    Version(u64),
    NotVersion(u64),
}

/// Without `ttl_ms`, a key never expires.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Effect {
    /// Like every effect, it deletes the key if that has expired.
    Check,
    Put {
        value: Bytes,
        ttl_ms: Option<u64>,
    },
    Delete,
    /// An absent key counts as 0, and an existing one keeps its expiry.
    Increment {
        by: i64,
        ttl_ms: Option<u64>,
    },
    /// An existing key keeps its expiry, and a new one has none. From feature level 8.
    Replace {
        value: Bytes,
    },
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Applied {
    /// The version of the keys that were written.
    pub version: u64,
    /// How many of the deleted keys existed.
    pub deleted: u32,
    /// The results of the increments, in order.
    pub counters: Vec<i64>,
}

/// Why a write had no effect. A number is the index of a change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Refusal {
    ConditionFailed(u32),
    /// The value or the sum is not a 64-bit integer.
    NotAnInteger(u32),
    Full,
    TooManyReceipts,
    /// The idempotency key was used for other changes.
    Mismatch,
    /// The proposal is too old to tell whether it was applied before.
    Forgotten,
    /// The key is watched by a feed whose change log is full.
    ChangeLogFull(u32),
    /// The key is watched, and the write's depth has reached [`watch::MAX_DEPTH`].
    TooDeep(u32),
    /// The [`writer`] has since sent a write with a higher number. From feature level 4.
    Superseded,
}

pub type Outcome = Result<Applied, Refusal>;

/// Includes expired keys until they are deleted.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Size {
    pub keys: u64,
    pub key_bytes: u64,
    pub value_bytes: u64,
    /// The stored outcomes of requests with an idempotency key. A [`writer`] has one.
    pub receipts: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Read {
    Get {
        key: String,
        max_bytes: u32,
    },
    /// One page of the keys that match the [wildcard](crate::wildcard) `pattern`.
    List {
        pattern: String,
        after: Option<String>,
    },
    Size,
    /// The first events of a feed's change log that follow the number `after`.
    Changes {
        feed: FeedId,
        after: u64,
    },
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Answer {
    Entry(Option<Entry>),
    /// By the leader's clock. Only a write makes that final.
    Expired,
    Page(Page),
    Size(Size),
    /// `None` if the feed has no change log.
    Changes(Option<watch::Events>),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    pub version: u64,
    pub expires_ms: Option<u64>,
    /// `None` if it exceeds the read's `max_bytes`.
    pub value: Option<Bytes>,
}

/// May be empty although more pages follow.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Page {
    pub keys: Vec<String>,
    /// The `after` of the next page.
    pub next: Option<String>,
}

impl Change {
    pub fn unconditional(key: String, effect: Effect) -> Self {
        Self { key, condition: Condition::Always, effect }
    }

    pub fn value_bytes(&self) -> usize {
        if let Effect::Put { value, .. } | Effect::Replace { value } = &self.effect { value.len() } else { 0 }
    }

    /// Its cost for queues and batches, in bytes.
    pub fn weight(&self) -> usize {
        MAX_KEY_BYTES + self.value_bytes()
    }
}

impl Condition {
    /// `version` is `None` for an absent key.
    pub fn holds(self, version: Option<u64>) -> bool {
        match self {
            Self::Always => true,
            Self::Exists => version.is_some(),
            Self::Absent => version.is_none(),
            Self::Version(expected) => version == Some(expected),
            Self::NotVersion(other) => version != Some(other),
        }
    }
}

impl Size {
    pub fn charged_bytes(&self) -> u64 {
        self.keys * KEY_OVERHEAD_BYTES + self.key_bytes + self.value_bytes
    }
}

/// # Errors
/// The rule for keys. `.` and `..` would not survive in a URL.
pub fn check_key(key: &str) -> Result<(), &'static str> {
    let is_plain = key.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte));
    let is_valid = is_plain && (1..=MAX_KEY_BYTES).contains(&key.len()) && key != "." && key != "..";
    is_valid.then_some(()).ok_or("A key must have 1 to 1024 letters, digits, '-', '_' or '.', and not be '.' or '..'.")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        NodeId, SessionId,
        codec::encode,
        command::{ShardOp, ShardReply},
    };

    #[test]
    fn writes_have_their_frozen_bytes() {
        let effect = Effect::Put { value: Bytes::from_static(b"v"), ttl_ms: Some(6) };
        let write = Write {
            namespace: EntityName::new("n").unwrap(),
            origin: Origin { session: SessionId { node: NodeId(1), incarnation: 2 }, sequence: 3 },
            request: None,
            max_bytes: 4,
            depth: 7,
            changes: vec![Change { key: "k".to_owned(), condition: Condition::Version(5), effect }],
            writer: None,
        };
        let frozen = "01 16000000 01000000000000006e 0100000000000000 0200000000000000 0300000000000000 00 \
            0400000000000000 07 0100000000000000 01000000000000006b 030000000500000000000000 \
            01000000 010000000000000076 010600000000000000";
        assert_eq!(hex::encode(encode(&ShardOp::Kv(write.into()))), frozen.replace(' ', ""));
        assert_eq!(hex::encode(encode(&ShardReply::Kv(Err(Refusal::Forgotten)))), "01190000000100000005000000");
        let replace = Effect::Replace { value: Bytes::from_static(b"v") };
        assert_eq!(hex::encode(encode(&replace)), "0104000000010000000000000076");
    }
}
