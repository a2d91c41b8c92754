//! What holds a node's container memory, and how much of that each reader may see.

use protocol::EntityName;
use serde::{Deserialize, Serialize};

/// A text names this many holders, and sums up the rest.
const MAX_NAMED: usize = 5;

/// Sizes are in bytes.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct MemoryUsage {
    pub total: u64,
    /// The largest first.
    pub holders: Vec<MemoryHolder>,
    /// Idle and paused containers that are not always on.
    pub idle: u64,
    /// Prewarmed containers, and those that pause or stop.
    pub other: u64,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct MemoryHolder {
    /// The invoking namespace.
    pub namespace: String,
    pub action: String,
    pub reason: String,
    pub bytes: u64,
}

/// Who reads a text. Anonymous visitors get none.
#[derive(Debug, Clone, Copy)]
pub enum Audience<'a> {
    Operator,
    /// Sees only a total for the other namespaces.
    Tenant(&'a EntityName),
}

impl MemoryUsage {
    /// Phrases such as `256 MB for guest/chat (open streams)`.
    pub fn describe(&self, audience: Audience<'_>) -> Vec<String> {
        let mut parts: Vec<(u64, String)> = Vec::new();
        let (mut unnamed, mut foreign) = (0, 0);
        for holder in &self.holders {
            match audience {
                Audience::Tenant(namespace) if holder.namespace != namespace.as_str() => foreign += holder.bytes,
                _ if parts.len() < MAX_NAMED => {
                    parts.push((holder.bytes, format!("{} ({})", holder.action, holder.reason)));
                }
                _ => unnamed += holder.bytes,
            }
        }
        let sums = [
            (unnamed, "further apps and actions"),
            (foreign, "other namespaces"),
            (self.idle, "idle containers"),
            (self.other, "prewarmed or stopping containers"),
        ];
        parts.extend(sums.into_iter().filter(|(bytes, _)| *bytes > 0).map(|(bytes, what)| (bytes, what.to_owned())));
        parts.into_iter().map(|(bytes, what)| format!("{} MB for {what}", bytes.div_ceil(1 << 20))).collect()
    }
}
