//! The state of one replica, for status and metrics.

use openraft::async_runtime::WatchReceiver;
use raft_store::{GroupId, Raft};
use whisp_admin_api::GroupReport;

pub(crate) fn group_report(group: GroupId, raft: &Raft) -> GroupReport {
    let metrics = raft.metrics().borrow_watched().clone();
    let last_log = metrics.last_log_index.unwrap_or(0);
    let membership = metrics.membership_config.membership();
    let lags = metrics.replication.iter().flatten();
    let lags = lags
        .filter(|(node, _)| **node != metrics.id)
        .map(|(node, matched)| (*node, last_log.saturating_sub(matched.as_ref().map_or(0, |id| id.index))));
    GroupReport {
        group: group.to_string(),
        leader: metrics.current_leader,
        term: metrics.current_term,
        last_log,
        applied: metrics.last_applied.map_or(0, |id| id.index),
        voters: membership.voter_ids().collect(),
        learners: membership.learner_ids().collect(),
        lags: lags.collect(),
    }
}
