//! A leader's view of each member's replication progress and heartbeats.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use openraft::{Instant as _, RaftMetrics, async_runtime::WatchReceiver, type_config::TypeConfigExt};
use protocol::NodeId;
use raft_store::{GroupId, Raft, TypeConfig};

use crate::health::{ClusterHealth, ReplicaState};

/// A replica that lags by at most this many entries has caught up.
const MAX_LAG: u64 = 100;
/// A member that has acknowledged no heartbeat for this long is unresponsive.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) struct Progress {
    pub here: u64,
    /// For how long this node has led.
    pub led_for: Duration,
    last_log: u64,
    /// Without the members that are behind or stalled.
    matched: BTreeMap<u64, u64>,
    heard: BTreeMap<u64, Duration>,
}

impl Progress {
    pub fn of(group: GroupId, raft: &Raft, health: &ClusterHealth, led_for: Duration) -> Self {
        let metrics = raft.metrics().borrow_watched().clone();
        let matched = metrics.replication.iter().flatten();
        let matched = matched.filter(|(node, _)| health.replica(group, NodeId(**node)) < ReplicaState::Behind);
        let heard = metrics.heartbeat.iter().flatten();
        Self {
            here: metrics.id,
            last_log: metrics.last_log_index.unwrap_or(0),
            matched: matched.filter_map(|(node, id)| Some((*node, id.as_ref()?.index))).collect(),
            heard: heard.filter_map(|(node, at)| Some((*node, at.as_ref()?.elapsed()))).collect(),
            led_for,
        }
    }

    /// How long `node` has been silent at least.
    pub fn silent_for(&self, node: u64) -> Duration {
        if node == self.here { Duration::ZERO } else { self.heard.get(&node).copied().unwrap_or(self.led_for) }
    }

    /// Whether `node` has answered this leader recently.
    pub fn answers(&self, node: u64) -> bool {
        node == self.here || self.heard.get(&node).is_some_and(|silence| *silence < ANSWER_TIMEOUT)
    }

    /// Whether `node` is healthy, answers, and lags by at most [`MAX_LAG`] entries.
    pub fn has_caught_up(&self, node: u64) -> bool {
        let near = self.matched.get(&node).is_some_and(|matched| matched + MAX_LAG >= self.last_log);
        node == self.here || (near && self.answers(node))
    }

    /// Those of `nodes` that store all that is applied here, and acknowledge a heartbeat sent from now on. Earlier
    /// heartbeats do not rule out a node that has just been killed, and a few entries can take minutes on a slow link.
    pub async fn confirm(&self, raft: &Raft, mut nodes: BTreeSet<u64>) -> BTreeSet<u64> {
        nodes.retain(|node| self.has_caught_up(*node));
        let asked = TypeConfig::now();
        let applied = raft.metrics().borrow_watched().last_applied;
        let has_answered = |metrics: &RaftMetrics<TypeConfig>, node: &u64| {
            let sent = metrics.heartbeat.as_ref().and_then(|sent| sent.get(node)?.as_ref());
            let matched = metrics.replication.as_ref().and_then(|matched| *matched.get(node)?);
            *node == self.here || matched >= applied && sent.is_some_and(|sent| **sent >= asked)
        };
        // After a failure or a timeout, the metrics show who has not answered.
        let _ = raft.trigger().heartbeat().await;
        let wait = raft.wait(Some(ANSWER_TIMEOUT));
        let _ = wait.metrics(|now| nodes.iter().all(|node| has_answered(now, node)), "new heartbeats").await;
        let metrics = raft.metrics().borrow_watched().clone();
        nodes.retain(|node| has_answered(&metrics, node));
        nodes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_leader_counts_only_members_that_it_has_heard() {
        let heard = BTreeMap::from([(2, Duration::ZERO), (3, ANSWER_TIMEOUT)]);
        let progress = Progress { here: 1, led_for: Duration::ZERO, last_log: 0, matched: BTreeMap::new(), heard };
        assert_eq!([1, 2, 3, 4].map(|node| progress.answers(node)), [true, true, false, false]);
    }
}
