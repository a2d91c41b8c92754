//! Cluster metrics of this node, collected on each scrape.

use std::{fmt, sync::atomic::Ordering::Relaxed, time::Duration};

use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeMetric, MetricEncoder},
    metrics::{counter::ConstCounter, gauge::ConstGauge},
    registry::Registry,
};
use protocol::peer::Lane;
use whisp_base::metrics::{
    list,
    list::{Kind, Metric},
};
use whisp_transport::{liveness::Members, peers::LaneTotals};

use crate::{
    blobs::SharedBlobs,
    raft::{GroupReport, Groups},
};

/// Adds the metrics of the cluster.
pub fn register(registry: &mut Registry, groups: Groups, members: Members, blobs: SharedBlobs) {
    registry.register_collector(Box::new(ClusterMetrics { groups, members, blobs }));
}

struct ClusterMetrics {
    groups: Groups,
    members: Members,
    blobs: SharedBlobs,
}

impl fmt::Debug for ClusterMetrics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ClusterMetrics")
    }
}

impl Collector for ClusterMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder) -> fmt::Result {
        let encoder = &mut encoder;
        self.raft(encoder)?;
        self.leases_and_sessions(encoder)?;
        self.peers(encoder)?;

        let datagrams = self.members.datagrams();
        let gossiping = self.members.live().iter().filter(|peer| self.members.is_gossiping(peer.node)).count();
        number(encoder, &list::GOSSIP_MEMBERS, gossiping as u64)?;
        let outcomes = [
            ("sent", &datagrams.sent),
            ("unsent", &datagrams.unsent),
            ("received", &datagrams.received),
            ("unreadable", &datagrams.unreadable),
        ];
        let outcomes = outcomes.map(|(outcome, count)| ([("outcome", outcome)], count.load(Relaxed)));
        family(encoder, &list::GOSSIP_DATAGRAMS, outcomes)?;

        number(encoder, &list::CODE_FETCHED, self.blobs.fetched())?;
        number(encoder, &list::CODE_REPAIRED, self.blobs.repaired())
    }
}

impl ClusterMetrics {
    fn raft(&self, encoder: &mut DescriptorEncoder) -> fmt::Result {
        let groups = self.groups.report();
        let of_groups = |value: &dyn Fn(&GroupReport) -> u64| -> Vec<_> {
            groups.iter().map(|group| ([("group", group.group.as_str())], value(group))).collect()
        };
        family(encoder, &list::RAFT_LEADER, of_groups(&|group| group.leader.unwrap_or(0)))?;
        family(encoder, &list::RAFT_TERM, of_groups(&|group| group.term))?;
        family(encoder, &list::RAFT_APPLIED, of_groups(&|group| group.applied))?;
        let quiescence = self.groups.quiescence();
        number(encoder, &list::RAFT_QUIESCENT, quiescence.shards() as u64)?;
        number(encoder, &list::RAFT_HEARTBEAT_BATCHES, quiescence.batches.answered.load(Relaxed))?;
        number(encoder, &list::RAFT_BATCHED_HEARTBEATS, quiescence.batches.heartbeats.load(Relaxed))?;
        // Only the leader knows the replication lag.
        let lag = |group: &GroupReport| group.lags.iter().map(|(_, entries)| *entries).max().unwrap_or(0);
        family(encoder, &list::RAFT_LAG, of_groups(&lag))
    }

    fn leases_and_sessions(&self, encoder: &mut DescriptorEncoder) -> fmt::Result {
        let counts = self.groups.counts();
        let outcomes = [
            ("granted", &counts.leases_granted),
            ("refused", &counts.leases_refused),
            ("unanswered", &counts.leases_unanswered),
        ];
        let outcomes = outcomes.map(|(outcome, count)| ([("outcome", outcome)], count.load(Relaxed)));
        family(encoder, &list::LEASE_REQUESTS, outcomes)?;
        let without = Duration::from_nanos(counts.without_lease_ns.load(Relaxed));
        ConstCounter::new(without.as_secs_f64()).encode(list::LEASE_ABSENT.encode(encoder)?)?;
        for (metric, count) in [
            (list::STALE_REQUESTS, &counts.stale_requests),
            (list::SESSIONS_EXPIRED, &counts.sessions_expired),
            (list::FENCES, &counts.fences),
            (list::RETRIES, &counts.retries),
        ] {
            number(encoder, &metric, count.load(Relaxed))?;
        }
        Ok(())
    }

    fn peers(&self, encoder: &mut DescriptorEncoder) -> fmt::Result {
        let totals = self.groups.peers().totals();
        let of_lanes = |value: fn(&LaneTotals) -> u64| {
            Lane::ALL.map(|lane| ([("lane", name(lane))], value(&totals.lanes[lane as usize])))
        };
        family(encoder, &list::PEER_CONNECTIONS, of_lanes(|lane| lane.connections))?;
        family(encoder, &list::PEER_CONNECTS, of_lanes(|lane| lane.connects))?;
        family(encoder, &list::PEER_CALLS, of_lanes(|lane| lane.calls))?;
        family(encoder, &list::PEER_FAILURES, of_lanes(|lane| lane.failures))?;
        number(encoder, &list::PEER_SENT, totals.sent_bytes)?;
        number(encoder, &list::PEER_RECEIVED, totals.received_bytes)
    }
}

fn name(lane: Lane) -> &'static str {
    match lane {
        Lane::Control => "control",
        Lane::Invocations => "invocations",
        Lane::Bulk => "bulk",
    }
}

/// A counter or gauge with one value.
fn number(encoder: &mut DescriptorEncoder, metric: &Metric, value: u64) -> fmt::Result {
    sample(metric, value, metric.encode(encoder)?)
}

/// A counter or gauge with a value for each set of labels.
fn family<'l, const N: usize>(
    encoder: &mut DescriptorEncoder,
    metric: &Metric,
    values: impl IntoIterator<Item = ([(&'l str, &'l str); N], u64)>,
) -> fmt::Result {
    let mut samples = metric.encode(encoder)?;
    values.into_iter().try_for_each(|(labels, value)| sample(metric, value, samples.encode_family(&labels)?))
}

fn sample(metric: &Metric, value: u64, encoder: MetricEncoder) -> fmt::Result {
    match metric.kind {
        Kind::Counter => ConstCounter::new(value).encode(encoder),
        // Indexes and counts fit into an `i64`.
        _ => ConstGauge::new(value as i64).encode(encoder),
    }
}
