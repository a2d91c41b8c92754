//! Watches the followers of the groups that this node leads.

use std::collections::BTreeMap;

use openraft::async_runtime::WatchReceiver;
use protocol::NodeId;
use raft_store::{GroupId, Raft};
use whisp_base::clock::boot_now;

use super::{
    TICK,
    detectors::{FollowerDetector, FollowerSample, Tick},
};
use crate::{
    health::{ClusterHealth, ReplicaState},
    raft::{Groups, reads::SESSION_TIMEOUT},
};

#[derive(Default)]
pub(super) struct Followers {
    /// By group, term and follower.
    detectors: BTreeMap<(GroupId, u64, NodeId), FollowerDetector>,
}

impl Followers {
    /// Whether this node led any follower at the last observation.
    pub fn exist(&self) -> bool {
        !self.detectors.is_empty()
    }

    /// Returns the followers that are not current.
    pub fn observe(&mut self, groups: &Groups, health: &ClusterHealth, now: Tick) -> Vec<(u32, NodeId, ReplicaState)> {
        let mut earlier = std::mem::take(&mut self.detectors);
        let mut found = Vec::new();
        for (group, raft) in groups.hosted_groups().into_iter().filter(|(_, raft)| leads_quorum(groups, raft)) {
            let metrics = raft.metrics().borrow_watched().clone();
            for (id, matched) in metrics.replication.iter().flatten().filter(|(id, _)| **id != metrics.id) {
                // Nothing depends on a shard's new replica before it votes.
                if group != GroupId::Meta && metrics.membership_config.voter_ids().all(|voter| voter != *id) {
                    continue;
                }
                let node = NodeId(*id);
                let sample = FollowerSample {
                    last_log: metrics.last_log_index,
                    matched: matched.map(|id| id.index),
                    is_receiving: groups.last_transfer_progress(node).is_some_and(|at| at.elapsed() < TICK),
                    is_linked: !health.is_unreachable(node),
                };
                let key = (group, metrics.current_term, node);
                let detector = earlier.remove(&key).unwrap_or_else(|| FollowerDetector::new(sample.last_log, now));
                let state = self.detectors.entry(key).or_insert(detector).observe(sample, now);
                if state == ReplicaState::Current {
                    continue;
                }
                if group == GroupId::Meta && sample.is_receiving {
                    groups.reads().leases.with(|grants| grants.catches_up(node, boot_now()));
                }
                found.push((group.number(), node, state));
            }
        }
        found
    }
}

/// A deposed leader that is cut off still believes that it leads.
fn leads_quorum(groups: &Groups, raft: &Raft) -> bool {
    groups.reads().quorum(raft).is_some_and(|answered| boot_now().saturating_sub(answered) < SESSION_TIMEOUT)
}
