//! The usage totals of a shard.

use protocol::{
    ids::NodeId,
    names::EntityName,
    usage::{BatchId, Totals, UsageKey},
};

use super::define::{KeySpace, key_space};
use crate::keys::{KeyReader, KeyWriter};

key_space!(
    /// Usage totals. They are stored outside the day ranges of records, which they outlive.
    Usage = 0x34: UsageKey => Totals,
    |key, out| out.u32(key.day).text(key.namespace.as_str()).rest(&key.action),
    |from| Some(UsageKey { day: from.u32()?, namespace: from.name()?, action: from.rest()?.to_owned() }));
key_space!(
    /// The last batch of usage that each node added.
    UsageBatches = 0x35: NodeId => BatchId, |key, out| { out.u64(key.0); }, |from| from.u64().map(NodeId));
key_space!(
    /// The last batch of a departed node, with the day of its departure. It expires with that day's records.
    DepartedBatches = 0x39: NodeId => (u32, BatchId), |key, out| { out.u64(key.0); }, |from| from.u64().map(NodeId));

/// Prefix of the usage totals of a day, or of one namespace on that day.
pub fn usage_prefix(day: u32, namespace: Option<&EntityName>) -> Vec<u8> {
    let mut out = KeyWriter::new(Usage::NUMBER);
    out.u32(day);
    if let Some(namespace) = namespace {
        out.text(namespace.as_str());
    }
    out.finish()
}
