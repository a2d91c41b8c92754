//! Keeps the records of one namespace from filling a disk that all share.
//!
//! While its disk is low, a node compares the records of each namespace that it replicates with a *share*: half of the
//! space that is left before any namespace is refused anything. The share shrinks as the disk fills, so the largest
//! namespaces reach it first, and none can take the last space. The node reports each [`Excess`] to all nodes, because any
//! of them may produce records. A report expires unless it is repeated, so nothing is stored.
//!
//! The new records of such a namespace lose their logs and large results. If the disk keeps filling, the namespace is
//! treated as all are on a short disk: its accepted work is refused, and its blocking calls get no record. The arguments of
//! queued calls count too. They cannot be dropped, so accepted work is refused as soon as they alone exceed the share.

mod monitor;

use std::{
    collections::HashMap,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use jiff::Timestamp;
use parking_lot::RwLock;
use protocol::{
    Activation, EntityName, NodeId,
    dropped_output::{self, MAX_KEPT_BYTES, REASON},
};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

pub use self::monitor::start;

const REPORT_TTL: Duration = Duration::from_secs(5);

/// A namespace whose records exceed their share of one node's disk. Sizes are estimates before compression.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Excess {
    pub namespace: EntityName,
    pub bytes: u64,
    /// The part of `bytes` that is arguments of unfinished work and dead letters.
    pub queued_bytes: u64,
    pub share_bytes: u64,
    /// Whether the disk is about to refuse the writes of all namespaces.
    pub is_critical: bool,
    /// The names with the most bytes, the largest first. Only the largest namespaces have them.
    pub functions: Vec<(String, u64)>,
}

/// The current reports of all nodes. Cheap to clone.
#[derive(Clone)]
pub struct DiskShares(Arc<Reports>);

struct Reports {
    own_node: NodeId,
    /// Spares every call the lock while no disk is low.
    has_any: AtomicBool,
    by_namespace: RwLock<HashMap<EntityName, Vec<Report>>>,
}

struct Report {
    node: NodeId,
    excess: Excess,
    expires: Instant,
}

impl DiskShares {
    pub fn new(own_node: NodeId) -> Self {
        Self(Arc::new(Reports { own_node, has_any: AtomicBool::new(false), by_namespace: RwLock::default() }))
    }

    /// One report for each namespace, with the node that made it, the largest first. This node's own is preferred.
    pub fn excesses(&self) -> Vec<(NodeId, Excess)> {
        let by_namespace = self.0.by_namespace.read();
        let is_own = |report: &&Report| report.node == self.0.own_node;
        let reports = by_namespace.values().filter_map(|reports| reports.iter().max_by_key(is_own));
        let mut excesses: Vec<(NodeId, Excess)> = reports.map(|report| (report.node, report.excess.clone())).collect();
        excesses.sort_by_key(|(_, excess)| std::cmp::Reverse(excess.bytes));
        excesses
    }

    /// Whether the accepted work of `namespace` is refused.
    pub fn refuses_work(&self, namespace: &EntityName) -> bool {
        self.is_confirmed(namespace, |excess| excess.is_critical || excess.queued_bytes > excess.share_bytes)
    }

    /// Whether the blocking calls of `namespace` get no record.
    pub fn drops_records(&self, namespace: &EntityName) -> bool {
        self.is_confirmed(namespace, |excess| excess.is_critical)
    }

    /// Whether `holds` on this node or on two. One peer is not enough, because a shard works without one replica.
    fn is_confirmed(&self, namespace: &EntityName, holds: impl Fn(&Excess) -> bool) -> bool {
        self.judge(namespace, |reports| {
            let confirming = || reports.iter().filter(|report| holds(&report.excess));
            confirming().count() > 1 || confirming().any(|report| report.node == self.0.own_node)
        })
    }

    /// Drops the long log of a record whose namespace exceeds its share, and marks it so that the shard drops a large
    /// result. Every record that has output passes here before it is proposed.
    pub fn restrict(&self, record: &mut Arc<Activation>) {
        if !self.judge(&record.namespace, |_| true) {
            return;
        }
        let log_bytes: usize = record.logs.iter().map(|line| super::store::line_len(line)).sum();
        let drops_log = log_bytes > MAX_KEPT_BYTES && has_own_log(record);
        if !drops_log && dropped_output::result_len(record) <= MAX_KEPT_BYTES {
            return;
        }
        let record = Arc::make_mut(record);
        record.annotations.set(dropped_output::ANNOTATION, true);
        if drops_log {
            let time = Timestamp::from_millisecond(record.end_ms.unwrap_or(record.start_ms) as i64).unwrap_or_default();
            let lines = record.logs.len();
            record.logs = vec![format!("{time:.9} stderr: The log was not stored (lines: {lines}), because {REASON}.")];
        }
    }

    fn judge(&self, namespace: &EntityName, verdict: impl FnOnce(&[Report]) -> bool) -> bool {
        self.0.has_any.load(Ordering::Relaxed)
            && self.0.by_namespace.read().get(namespace).is_some_and(|reports| verdict(reports))
    }

    fn add(&self, node: NodeId, excesses: Vec<Excess>) {
        let mut by_namespace = self.0.by_namespace.write();
        for excess in excesses {
            let reports = by_namespace.entry(excess.namespace.clone()).or_default();
            reports.retain(|report| report.node != node);
            reports.push(Report { node, excess, expires: Instant::now() + REPORT_TTL });
        }
        self.0.has_any.store(!by_namespace.is_empty(), Ordering::Relaxed);
    }

    fn remove_expired(&self) {
        let (mut by_namespace, now) = (self.0.by_namespace.write(), Instant::now());
        by_namespace.retain(|_, reports| {
            reports.retain(|report| report.expires > now);
            !reports.is_empty()
        });
        self.0.has_any.store(!by_namespace.is_empty(), Ordering::Relaxed);
    }
}

/// The log of a trigger holds the outcomes of its rules, and that of a flow holds the IDs of its steps.
fn has_own_log(record: &Activation) -> bool {
    record.end_ms.is_some() && record.annotations.get("kind").is_none_or(|kind| kind.as_str() != r#""sequence""#)
}

#[cfg(test)]
mod tests {
    use protocol::RawJson;

    use super::*;
    use crate::activations::scan::tests::record;

    fn excess(namespace: &str, is_critical: bool) -> Vec<Excess> {
        let namespace = EntityName::new(namespace).unwrap();
        vec![Excess { namespace, bytes: 2, queued_bytes: 0, share_bytes: 1, is_critical, functions: Vec::new() }]
    }

    #[tokio::test(start_paused = true)]
    async fn only_long_output_of_a_reported_namespace_is_restricted_until_the_report_expires() {
        let shares = DiskShares::new(NodeId(1));
        let restricted = |log_bytes: usize, result_bytes: usize, is_trigger: bool| {
            let mut record = Activation { logs: vec!["x".repeat(log_bytes)], ..record(1, 0, 1) };
            record.response.result = Some(RawJson::string(&"x".repeat(result_bytes)));
            record.end_ms = record.end_ms.filter(|_| !is_trigger);
            let mut record = Arc::new(record);
            shares.restrict(&mut record);
            assert_eq!(dropped_output::result_len(&record), result_bytes + 2, "the shard needs the whole result");
            (record.logs[0].contains(REASON), dropped_output::has_excess_result(&record))
        };
        shares.add(NodeId(2), excess("other", true));
        assert_eq!(restricted(5000, 5000, false), (false, false));
        shares.add(NodeId(2), excess("a", false));
        assert_eq!(restricted(500, 500, false), (false, false));
        assert_eq!(restricted(5000, 500, false), (true, false));
        assert_eq!(restricted(500, 5000, false), (false, true));
        assert_eq!(restricted(5000, 5000, true), (false, true));
        tokio::time::advance(REPORT_TTL).await;
        shares.remove_expired();
        assert_eq!(restricted(5000, 5000, false), (false, false));
    }

    #[tokio::test]
    async fn work_is_refused_for_the_own_disk_or_for_those_of_two_peers() {
        let refuses = |reports: &[(u64, bool)]| {
            let shares = DiskShares::new(NodeId(1));
            reports.iter().for_each(|(node, is_critical)| shares.add(NodeId(*node), excess("a", *is_critical)));
            shares.refuses_work(&EntityName::new("a").unwrap())
        };
        assert!(refuses(&[(1, true)]) && refuses(&[(2, true), (3, true)]));
        assert!(!refuses(&[(1, false), (2, true)]) && !refuses(&[(2, true), (2, true)]));
    }
}
