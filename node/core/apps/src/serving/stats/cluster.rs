//! Sums the statistics of an app over all nodes.

use std::{
    collections::{BTreeMap, BTreeSet},
    future::ready,
};

use futures_util::future::join;
use protocol::{
    EntityName, FullyQualifiedName,
    entity::SemVer,
    peer::{Call, PeerCall},
};
use serde::{Deserialize, Serialize};
use whisp_base::clock;
use whisp_public_api::bodies::apps::{AppMinuteStats, AppStats, AppTimeline, AppVersionStats};

use super::{CLASSES, Counts, PEER_TIMEOUT, PERIOD_MS, PERIODS};
use crate::serving::Apps;
use whisp_invoke::MemberAnswer;

/// Asks a node for its part of an app's statistics.
#[derive(Serialize, Deserialize)]
struct GetStats(FullyQualifiedName);

impl PeerCall for GetStats {
    const CALL: Call = Call::GET_STATS;
    type Answer = NodeStats;
}

#[derive(Serialize, Deserialize)]
struct NodeStats {
    versions: Vec<(SemVer, Counts)>,
    containers: usize,
    open_streams: usize,
}

/// Asks a node for an app's counts by period.
#[derive(Serialize, Deserialize)]
struct GetTimeline(FullyQualifiedName);

impl PeerCall for GetTimeline {
    const CALL: Call = Call::GET_TIMELINE;
    type Answer = BTreeMap<u64, Counts>;
}

impl Apps {
    pub(in crate::serving) fn serve_stats(&self) {
        let (peers, runtime) = (self.0.context.groups.peers(), &self.0.context.background);
        let apps = self.clone();
        peers.serve(runtime, move |_, GetStats(name)| ready(apps.own_stats(&name)));
        let apps = self.clone();
        peers.serve(runtime, move |_, GetTimeline(name)| ready(apps.own_timeline(&name)));
    }

    fn own_timeline(&self, name: &FullyQualifiedName) -> BTreeMap<u64, Counts> {
        self.0.stats.timeline(&format!("/{name}"))
    }

    fn own_stats(&self, name: &FullyQualifiedName) -> NodeStats {
        let pools = self.0.context.pools.app_containers();
        let servers = pools.iter().filter(|(key, _)| key.action == *name && !key.workload.is_command());
        NodeStats {
            versions: self.0.stats.of(&format!("/{name}"), clock::unix_ms()),
            containers: servers.map(|(_, pool)| pool.idle + pool.paused + pool.busy).sum(),
            open_streams: self.0.streams.of(name),
        }
    }

    /// How many apps of `namespace` have statistics or events on this node.
    pub fn count_stats(&self, namespace: &EntityName) -> usize {
        let prefix = format!("/{namespace}/");
        let with_events = self.0.launcher.events.apps_of(namespace);
        let mut apps: BTreeSet<String> = with_events.iter().map(|name| format!("/{name}")).collect();
        apps.extend(self.0.stats.0.lock().apps.keys().filter(|app| app.starts_with(&prefix)).cloned());
        apps.len()
    }

    /// Deletes those statistics and events.
    pub fn purge_stats(&self, namespace: &EntityName) {
        let prefix = format!("/{namespace}/");
        self.0.stats.0.lock().apps.retain(|app, _| !app.starts_with(&prefix));
        self.0.launcher.events.purge(namespace);
    }

    /// Sums the statistics of all nodes.
    pub async fn stats(&self, name: &FullyQualifiedName) -> AppStats {
        let first_period = (clock::unix_ms() / PERIOD_MS + 1).saturating_sub(PERIODS);
        let (totals, timeline) = join(self.totals(name), self.timeline(name, first_period)).await;
        AppStats { since: first_period * PERIOD_MS, timeline: Some(timeline), ..totals }
    }

    async fn timeline(&self, name: &FullyQualifiedName, first_period: u64) -> AppTimeline {
        let here = |GetTimeline(name)| ready(self.own_timeline(&name));
        let answers = self.0.context.ask_members(PEER_TIMEOUT, |_| GetTimeline(name.clone()), here).await;
        let (mut missing_nodes, mut sums) = (Vec::new(), BTreeMap::<u64, Counts>::new());
        for MemberAnswer { name, answer, .. } in answers.unwrap_or_default() {
            match answer {
                Ok(periods) => periods.iter().for_each(|(period, counts)| sums.entry(*period).or_default().add(counts)),
                Err(_) => missing_nodes.push(name),
            }
        }
        let minute = |period: u64| {
            let counts = sums.get(&period);
            AppMinuteStats {
                start: period * PERIOD_MS,
                requests: counts.map_or(0, Counts::requests),
                errors: counts.map_or(0, Counts::errors),
                p50_ms: counts.map(|counts| counts.quantile_ms(0.5)),
                p99_ms: counts.map(|counts| counts.quantile_ms(0.99)),
            }
        };
        AppTimeline { missing_nodes, minutes: (first_period..first_period + PERIODS).map(minute).collect() }
    }

    async fn totals(&self, name: &FullyQualifiedName) -> AppStats {
        let here = |GetStats(name)| ready(self.own_stats(&name));
        let answers = self.0.context.ask_members(PEER_TIMEOUT, |_| GetStats(name.clone()), here).await;
        let (mut stats, mut versions) = (AppStats::default(), BTreeMap::<SemVer, Counts>::new());
        for MemberAnswer { name, answer, .. } in answers.unwrap_or_default() {
            match answer {
                Err(_) => stats.missing_nodes.push(name),
                Ok(node) => {
                    stats.nodes += 1;
                    stats.containers += node.containers;
                    stats.open_streams += node.open_streams;
                    node.versions
                        .iter()
                        .for_each(|(version, counts)| versions.entry(*version).or_default().add(counts));
                }
            }
        }
        let shown = |(version, counts): (SemVer, Counts)| AppVersionStats {
            version: version.to_string(),
            requests: counts.requests(),
            statuses: CLASSES.into_iter().map(str::to_owned).zip(counts.statuses).collect(),
            cold_starts: counts.cold_starts,
            p50_ms: counts.quantile_ms(0.5),
            p99_ms: counts.quantile_ms(0.99),
        };
        AppStats { versions: versions.into_iter().rev().map(shown).collect(), ..stats }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_are_frozen() {
        whisp_testkit::frozen::assert_call::<GetStats>();
        whisp_testkit::frozen::assert_call::<GetTimeline>();
    }
}
