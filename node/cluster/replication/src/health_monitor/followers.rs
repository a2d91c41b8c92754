//! Watches the followers of the groups that this node leads.

use std::collections::BTreeMap;

use openraft::async_runtime::WatchReceiver;
use protocol::NodeId;
use raft_store::{GroupId, Raft};
use whisp_base::clock::boot_now;

use super::{
    TICK,
    detectors::{FollowerDetector, FollowerSample, HOLD_DOWN, Tick},
};
use crate::{
    health::{ClusterHealth, DiskState, LinkState, ReplicaState},
    raft::{Groups, reads::SESSION_TIMEOUT},
};

/// Only leading shows whether an uplink is still slow, so the next trial waits this long.
const UPLINK_HOLD_DOWN: Tick = 300;

#[derive(Default)]
pub(super) struct Followers {
    /// By group, term and follower.
    detectors: BTreeMap<(GroupId, u64, NodeId), FollowerDetector>,
    /// When this node was last the cause of their lag.
    was_bottleneck: Option<Tick>,
}

impl Followers {
    /// Whether this node led any follower at the last observation.
    pub fn exist(&self) -> bool {
        !self.detectors.is_empty()
    }

    /// Makes `node` lag until it has stored all that its leaders have now.
    pub fn forget(&mut self, node: NodeId) {
        self.detectors.retain(|(.., follower), _| *follower != node);
    }

    pub fn uplink(&self, now: Tick) -> LinkState {
        match self.was_bottleneck.map(|then| now - then) {
            Some(..HOLD_DOWN) => LinkState::Broken,
            Some(HOLD_DOWN..UPLINK_HOLD_DOWN) => LinkState::Unstable,
            _ => LinkState::Working,
        }
    }

    /// Returns the followers that are not current.
    pub fn observe(&mut self, groups: &Groups, health: &ClusterHealth, now: Tick) -> Vec<(u32, NodeId, ReplicaState)> {
        let mut earlier = std::mem::take(&mut self.detectors);
        let mut found = Vec::new();
        // Slow storage is often shared. An election would not help then, and might not finish.
        let is_disk_slow = health.disk(health.here) == DiskState::Slow;
        for (group, raft) in groups.hosted_groups().into_iter().filter(|(_, raft)| leads_quorum(groups, raft)) {
            let metrics = raft.metrics().borrow_watched().clone();
            let voters: Vec<u64> = metrics.membership_config.voter_ids().collect();
            let mut able_voters = Vec::new();
            for (id, matched) in metrics.replication.iter().flatten().filter(|(id, _)| **id != metrics.id) {
                // Nothing depends on a shard's new replica before it votes.
                if group != GroupId::Meta && !voters.contains(id) {
                    continue;
                }
                let node = NodeId(*id);
                let sample = FollowerSample {
                    last_log: metrics.last_log_index,
                    matched: matched.map(|id| id.index),
                    is_receiving: groups.last_transfer_progress(node).is_some_and(|at| at.elapsed() < TICK),
                    is_linked: !health.is_unreachable(node),
                    allowance: groups.timers().latency.appends(2).as_secs(),
                };
                let key = (group, metrics.current_term, node);
                let detector = earlier.remove(&key).unwrap_or_else(|| FollowerDetector::new(sample.last_log, now));
                let state = self.detectors.entry(key).or_insert(detector).observe(sample, now);
                if voters.contains(id) && sample.is_linked && health.disk(node) == DiskState::Working {
                    able_voters.push(state);
                }
                if state > ReplicaState::Current {
                    found.push((group.number(), node, state));
                }
                if state > ReplicaState::Current && group == GroupId::Meta && sample.is_receiving {
                    groups.reads().leases.with(|grants| grants.catches_up(node, boot_now()));
                }
            }
            if is_bottleneck(&able_voters, voters.len()) && !is_disk_slow {
                self.was_bottleneck = Some(now);
            }
        }
        if is_disk_slow || self.uplink(now) == LinkState::Broken {
            found.iter_mut().for_each(|(.., state)| *state = ReplicaState::Lagging);
        }
        found
    }
}

/// Whether the leader is the likely cause: the followers with working links and disks would be a quorum without it, and
/// all of them keep lagging.
fn is_bottleneck(able_voters: &[ReplicaState], voters: usize) -> bool {
    2 * able_voters.len() > voters && able_voters.iter().all(|state| *state >= ReplicaState::Behind)
}

/// A deposed leader that is cut off still believes that it leads.
fn leads_quorum(groups: &Groups, raft: &Raft) -> bool {
    groups.reads().quorum(raft).is_some_and(|answered| boot_now().saturating_sub(answered) < SESSION_TIMEOUT)
}

#[cfg(test)]
mod tests {
    use super::{ReplicaState::*, *};

    #[test]
    fn a_leader_blames_itself_only_if_a_quorum_of_followers_lags() {
        assert!(is_bottleneck(&[Behind, Stalled], 3));
        assert!(!is_bottleneck(&[Behind, Current], 3));
        assert!(!is_bottleneck(&[Behind], 3));
        assert!(!is_bottleneck(&[Behind, Behind], 5));
    }
}
