//! The committed entries that each follower has acknowledged to this process. No follower can lose one of them unless
//! its disk is rolled back, which [`crate::membership::identity_check`] detects with this record.
//!
//! Unlike openraft's progress, the record outlasts a change of leader, and it leaves out uncommitted entries, which a
//! later leader may truncate.

mod transfers;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use parking_lot::Mutex;
use protocol::{
    NodeId,
    peer::{Call, PeerCall},
};
use raft_store::GroupId;
use serde::{Deserialize, Serialize};
use whisp_transport::peers::Peers;

use self::transfers::Transfers;

const CHALLENGE_TIMEOUT: Duration = Duration::from_secs(1);

/// A follower has acknowledged the log of a group up to a committed `index`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Acknowledged {
    pub group: u32,
    pub index: u64,
}

/// Sent to a follower that has denied having such an entry.
impl PeerCall for Acknowledged {
    const CALL: Call = Call::ACKNOWLEDGED;
    /// Whether the follower has lost the entry, and therefore exits.
    type Answer = bool;
}

#[derive(Clone, Default)]
pub(crate) struct Acknowledgements {
    indexes: Arc<Mutex<BTreeMap<(NodeId, GroupId), u64>>>,
    pub transfers: Transfers,
}

impl Acknowledgements {
    pub fn record(&self, node: NodeId, group: GroupId, index: u64) {
        let mut indexes = self.indexes.lock();
        let highest = indexes.entry((node, group)).or_default();
        *highest = index.max(*highest);
    }

    /// Forgets the nodes that have left the cluster.
    pub fn retain(&self, is_listed: impl Fn(NodeId) -> bool) {
        self.indexes.lock().retain(|(node, _), _| is_listed(*node));
        self.transfers.retain(is_listed);
    }

    pub fn get(&self, node: NodeId, group: GroupId) -> Option<u64> {
        self.indexes.lock().get(&(node, group)).copied()
    }

    pub fn of(&self, node: NodeId) -> Vec<Acknowledged> {
        let indexes = self.indexes.lock();
        let of_node = indexes.iter().filter(|((follower, _), _)| *follower == node);
        of_node.map(|((_, group), index)| Acknowledged { group: group.number(), index: *index }).collect()
    }

    /// Tells `node` that it had acknowledged `index`. If it stays a member, the record is dropped so that it can catch up.
    pub async fn challenge(self, peers: Peers, node: NodeId, group: GroupId, index: u64) {
        match peers.call(node, &Acknowledged { group: group.number(), index }, CHALLENGE_TIMEOUT).await {
            Ok(true) => tracing::warn!(%group, %node, "follower has lost entries and exits"),
            Ok(false) => {
                tracing::info!(%group, %node, "sending a follower entries that it had before");
                self.indexes.lock().remove(&(node, group));
            }
            // Its next denial repeats the call.
            Err(error) => tracing::debug!(%group, %node, %error, "failed to challenge follower"),
        }
    }
}
