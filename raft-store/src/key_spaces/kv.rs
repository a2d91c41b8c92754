//! The key-value stores of a shard's namespaces.

use bytes::Bytes;
use protocol::{
    EntityName, NodeId, Revision,
    command::Origin,
    feed::FeedId,
    kv::{
        Outcome, Size,
        watch::{Event, Watch},
    },
};
use serde::{Deserialize, Serialize};

use super::define::{KeySpace, key_space};
use crate::keys::{KeyReader, KeyWriter};

/// Begins the keys that hold the outcomes of requests with an idempotency key. It sorts after all of a user's keys.
pub const RECEIPT_PREFIX: &str = "~";

/// The last write of a [writer](protocol::kv::writer), as the value of its receipt's key.
#[derive(Debug, Serialize, Deserialize)]
pub struct KvWriterReceipt {
    pub number: u64,
    pub fingerprint: u128,
    pub origin: Origin,
    pub outcome: Outcome,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct KvHead {
    pub version: u64,
    pub expires_ms: Option<u64>,
    pub length: u32,
    /// The depth of its write's event.
    pub depth: u8,
    /// A longer value is in [`KvValues`], so that listing and overwriting do not read it.
    pub short_value: Option<Bytes>,
}

impl KvHead {
    pub fn has_expired(&self, now_ms: u64) -> bool {
        self.expires_ms.is_some_and(|expires_ms| expires_ms <= now_ms)
    }
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
pub struct KvSummary {
    /// The version of the last write. It outlives the keys, so that a new key never gets a deleted one's version.
    pub version: u64,
    pub size: Size,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct KvWatch {
    pub feed: FeedId,
    /// An index of `meta` that knew the feed.
    pub seen: Revision,
    pub watch: Watch,
}

/// The bounds of a change log, which holds the events numbered `trimmed + 1..=last`.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct KvLog {
    pub trimmed: u64,
    pub last: u64,
    pub bytes: u64,
}

key_space!(
    /// The keys.
    KvHeads = 0x40: (EntityName, String) => KvHead,
    |key, out| out.text(key.0.as_str()).rest(&key.1), |from| Some((from.name()?, from.rest()?.to_owned())));
key_space!(
    /// Long values.
    KvValues = 0x41: (EntityName, String) => Bytes,
    |key, out| out.text(key.0.as_str()).rest(&key.1), |from| Some((from.name()?, from.rest()?.to_owned())));
key_space!(
    /// The keys that expire, by time.
    KvExpiries = 0x42: (EntityName, u64, String) => (),
    |key, out| out.text(key.0.as_str()).u64(key.1).rest(&key.2),
    |from| Some((from.name()?, from.u64()?, from.rest()?.to_owned())));
key_space!(
    /// One per namespace.
    KvSummaries = 0x43: EntityName => KvSummary,
    |key, out| out.rest(key.as_str()), |from| EntityName::new(from.rest()?).ok());
key_space!(
    /// A ring buffer for each node, with the outcomes of its latest proposals.
    KvOutcomes = 0x44: (NodeId, u32) => (Origin, Outcome),
    |key, out| { out.u64(key.0.0).u32(key.1); }, |from| Some((NodeId(from.u64()?), from.u32()?)));
key_space!(
    /// The feeds that watch a namespace's keys.
    KvWatches = 0x45: EntityName => Vec<KvWatch>,
    |key, out| out.rest(key.as_str()), |from| EntityName::new(from.rest()?).ok());
key_space!(
    /// One change log per watch.
    KvLogs = 0x46: FeedId => KvLog, |key, out| { out.u128(key.0); }, |from| from.u128().map(FeedId));
key_space!(
    /// The events of the change logs, by number.
    KvEvents = 0x47: (FeedId, u64) => Event,
    |key, out| { out.u128(key.0.0).u64(key.1); }, |from| Some((FeedId(from.u128()?), from.u64()?)));
