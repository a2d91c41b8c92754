//! What stands in for the sessions and fences of departed nodes. Its size does not depend on their number.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::ids::{NodeId, SessionId};

/// Sessions that have ended, and of which nothing else is stored. The set only grows. `meta` extends it, and each shard
/// has a copy.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ForgottenSessions {
    /// The highest forgotten incarnation of every node that is not in `kept`, including future nodes. Each change
    /// raises it, so it also orders the copies.
    floor: u64,
    /// The same for each node that had a session record at the last change.
    kept: BTreeMap<NodeId, u64>,
}

impl ForgottenSessions {
    /// The highest forgotten incarnation of `node`, or 0.
    pub fn highest(&self, node: NodeId) -> u64 {
        self.kept.get(&node).copied().unwrap_or(self.floor)
    }

    pub fn contains(&self, session: SessionId) -> bool {
        (1..=self.highest(session.node)).contains(&session.incarnation)
    }

    /// Whether `node` had a session record at the last change.
    pub fn keeps(&self, node: NodeId) -> bool {
        self.kept.contains_key(&node)
    }

    pub fn is_newer_than(&self, other: &Self) -> bool {
        self.floor > other.floor
    }

    /// Adds `session` and the older ones of its node. `others` are all other nodes that have a session record.
    #[must_use]
    pub fn with(&self, session: SessionId, others: &[NodeId]) -> Self {
        let kept = others.iter().map(|node| (*node, self.highest(*node))).collect();
        Self { floor: session.incarnation.max(self.floor + 1), kept }
    }
}
