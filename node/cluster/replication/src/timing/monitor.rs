//! Probes peers for their latency and timers, and confirms a change of timers once all voters run it.

use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

use futures_util::future::join_all;
use protocol::{
    NodeId,
    peer::timers::{ClusterTimers, GetTiming, Timing},
};
use raft_store::{GroupId, StoreError};
use whisp_base::task::boxed;

use super::startup::{confirmed, write_record};
use crate::raft::{GroupTimers, Groups, leader::Leader};

const PROBE_INTERVAL: Duration = Duration::from_secs(1);
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// Interval between repetitions of the warnings in the log.
const WARN_INTERVAL: Duration = Duration::from_secs(300);

impl Groups {
    /// Measures latencies, logs warnings about them and confirms changed timers, until the groups stop.
    #[boxed]
    pub async fn monitor_timers(self) {
        let work = async { tokio::join!(self.release_earlier_promise(), self.probe_forever()) };
        self.stopped().run_until_cancelled(work).await;
    }

    /// After the startup silence, the next process only has to keep the promises of this one.
    async fn release_earlier_promise(&self) {
        let timers = self.timers();
        tokio::time::sleep(timers.silence()).await;
        if let Err(error) = write_record(self.store(), timers.groups(), timers.groups().longest_refusal()).await {
            tracing::warn!(%error, "failed to record the Raft timers");
        }
    }

    async fn probe_forever(&self) {
        let mut notifications = self.notifications().of_cluster();
        // When warnings were last logged, and how many.
        let mut logged: Option<(Instant, usize)> = None;
        let mut persisted = None;
        loop {
            notifications.mark_unchanged();
            let answers = self.probe().await;
            self.timers().latency.record(&answers, self.store().fsync_latency(), Instant::now());
            let is_settled = self.confirm(&answers).await;
            match self.persist_confirmed(persisted).await {
                Ok(timers) => persisted = timers,
                Err(error) => tracing::warn!(%error, "failed to persist the cluster's Raft timers"),
            }

            let warnings = self.timer_report().warnings;
            let already = logged.filter(|(at, _)| at.elapsed() < WARN_INTERVAL).map_or(0, |(_, count)| count);
            if warnings.len() > already {
                logged = Some((Instant::now(), warnings.len()));
                warnings.iter().for_each(|warning| tracing::warn!("{warning}"));
            }

            let is_alone = self.are_alone() && self.node_table().is_ok_and(|table| table.value.members().count() == 1);
            if is_alone && is_settled {
                self.timers().latency.clear();
                // The sender lives as long as the groups.
                let _ = notifications.changed().await;
            } else {
                tokio::time::sleep(PROBE_INTERVAL).await;
            }
        }
    }

    /// Makes the confirmed timers durable unless they equal `persisted`, and returns them. A starting node chooses its
    /// timers before it replays the log, and applied state otherwise reaches the disk only with the next append.
    async fn persist_confirmed(&self, persisted: Option<GroupTimers>) -> Result<Option<GroupTimers>, StoreError> {
        let Some(timers) = confirmed(self.store())?.filter(|timers| Some(*timers) != persisted) else {
            return Ok(persisted);
        };
        self.store().sync_async().await?;
        if timers != self.timers().groups() {
            let (meta, shard) = (timers.meta, timers.shards);
            tracing::info!(%meta, %shard, "the cluster's Raft timers differ from this node's");
        }
        Ok(Some(timers))
    }

    /// Probes the voters of the local groups. The leader of `meta` probes all members.
    async fn probe(&self) -> Vec<(NodeId, Duration, Timing)> {
        let mut nodes = BTreeSet::new();
        self.hosted_groups().iter().for_each(|(_, raft)| nodes.extend(raft.voter_ids().map(NodeId)));
        if let (Leader::Here(_), Ok(table)) = (self.leader(GroupId::Meta), self.node_table()) {
            nodes.extend(table.value.members().map(|entry| entry.node));
        }
        nodes.remove(&self.node());
        let probes = nodes.into_iter().map(|node| async move {
            let sent = Instant::now();
            let timing = self.peers().call(node, &GetTiming, PROBE_TIMEOUT).await.ok()?;
            Some((node, sent.elapsed(), timing))
        });
        join_all(probes).await.into_iter().flatten().collect()
    }

    /// Makes this node's timers the cluster's, if it leads and all voters run them. Returns whether they are.
    async fn confirm(&self, answers: &[(NodeId, Duration, Timing)]) -> bool {
        let mine = ClusterTimers::from(self.timers().groups());
        let Ok(confirmed) = self.setting::<ClusterTimers>(ClusterTimers::SETTING) else { return false };
        if confirmed.as_ref().is_some_and(|confirmed| confirmed.value == mine) {
            return true;
        }
        let Leader::Here(meta) = self.leader(GroupId::Meta) else { return false };
        let agrees = |voter: NodeId| answers.iter().any(|(node, _, timing)| *node == voter && timing.running == mine);
        if !meta.voter_ids().map(NodeId).all(|voter| voter == self.node() || agrees(voter)) {
            return false;
        }
        let revision = confirmed.map(|confirmed| confirmed.revision);
        // The next round retries after a failure.
        let is_written = matches!(self.change_setting(ClusterTimers::SETTING, revision, &mine).await, Ok(true));
        if is_written {
            let timers = self.timers().groups();
            let (meta, shard) = (timers.meta, timers.shards);
            tracing::info!(%meta, %shard, "all voters confirmed the Raft timers");
        }
        is_written
    }
}
