//! Timers, measured latencies and warnings, for `whisp status` and the log.

use std::time::Duration;

use protocol::{NodeId, peer::timers::ClusterTimers};
use raft_store::Timers;
use whisp_admin_api::TimerReport;

use crate::health::MemberFault;
use crate::raft::{
    GroupTimers, Groups, PROPOSE_TIMEOUT,
    latency::{Peer, append_time},
};

impl Groups {
    pub fn timer_report(&self) -> TimerReport {
        let (timers, latency) = (self.timers().groups(), &self.timers().latency);
        let (peers, fsync) = (latency.peers(), self.store().fsync_latency());
        let table = self.node_table().map(|table| table.value).unwrap_or_default();
        let name = |node: NodeId| {
            let entry = table.get(node).filter(|entry| !entry.name.is_empty());
            entry.map_or_else(|| node.to_string(), |entry| entry.name.clone())
        };
        let confirmed = self.setting::<ClusterTimers>(ClusterTimers::SETTING).ok().flatten();
        // One failing disk is a problem of its node, and no reason to slow down every election.
        let health = self.health();
        let has_failing_disk =
            |node: NodeId| health.faults.contains(&(node, MemberFault::SlowDisk)) && health.is_outlier(node);
        let usual_fsync = |node: NodeId, fsync: Duration| if has_failing_disk(node) { Duration::ZERO } else { fsync };
        let usual: Vec<Peer> =
            peers.iter().map(|peer| Peer { fsync: usual_fsync(peer.node, peer.fsync), ..*peer }).collect();
        let view = View { me: self.node(), timers, fsync: usual_fsync(self.node(), fsync), peers: &usual };
        TimerReport {
            profile: profile(timers.into()).unwrap_or("custom").to_owned(),
            meta: timers.meta.into(),
            shard: timers.shards.into(),
            confirmed: confirmed.is_some_and(|confirmed| confirmed.value == timers.into()),
            fsync_ms: ms(fsync),
            round_trip_ms: peers.iter().map(|peer| peer.round_trip).max().map(ms),
            request_timeout_ms: ms(latency.extend(PROPOSE_TIMEOUT)),
            warnings: [view.latency_warning(&name), view.difference_warning(&name)].into_iter().flatten().collect(),
        }
    }

    /// Says which timers tolerate the slowest disk and link that this node has measured.
    pub fn timer_advice(&self) -> String {
        let latency = &self.timers().latency;
        let fsyncs = latency.peers().into_iter().map(|peer| peer.fsync);
        let fsync = fsyncs.fold(self.store().fsync_latency(), Duration::max);
        advice(latency.round_trip(), append_time(latency.round_trip(), fsync))
    }
}

impl GroupTimers {
    /// A text of the form "problem: remedy" if these latencies are near or beyond what the timers tolerate.
    pub fn latency_warning(&self, round_trip: Duration, fsync: Duration) -> Option<String> {
        self.describe_excess((round_trip, ""), (fsync, ""))
    }

    /// Each latency comes with a phrase that says where it was measured.
    fn describe_excess(&self, (round_trip, to): (Duration, &str), (fsync, on): (Duration, &str)) -> Option<String> {
        let heartbeat = self.meta.heartbeat.min(self.shards.heartbeat);
        let election_min = self.meta.election_min.min(self.shards.election_min);
        let vote = append_time(round_trip, fsync);
        let (what, takes, limit) = if is_near(round_trip, heartbeat) {
            (format!("the round trip{to}"), ms(round_trip), ms(heartbeat))
        } else if is_near(vote, election_min) {
            (format!("an fsync{on}"), ms(fsync), ms(election_min.saturating_sub(round_trip) / 2))
        } else {
            return None;
        };
        let advice = advice(round_trip, vote);
        Some(format!("{what} takes {takes:.0} ms, and the Raft timers tolerate {limit:.0} ms: {advice} on all nodes"))
    }
}

/// What a node knows when it decides whether to warn.
struct View<'a> {
    me: NodeId,
    timers: GroupTimers,
    fsync: Duration,
    peers: &'a [Peer],
}

impl View<'_> {
    fn latency_warning(&self, name: &impl Fn(NodeId) -> String) -> Option<String> {
        let peers = || self.peers.iter().filter(|peer| peer.is_settled);
        let farthest = peers().max_by_key(|peer| peer.round_trip)?;
        let (fsync, slowest) = peers().map(|peer| (peer.fsync, peer.node)).chain([(self.fsync, self.me)]).max()?;
        let (to, on) = (format!(" to node {}", name(farthest.node)), format!(" on node {}", name(slowest)));
        let warning = self.timers.describe_excess((farthest.round_trip, &to), (fsync, &on))?;
        Some(format!("{warning}, and restart them one at a time"))
    }

    fn difference_warning(&self, name: &impl Fn(NodeId) -> String) -> Option<String> {
        let other = self.peers.iter().find(|peer| peer.timers != self.timers.into())?;
        let GroupTimers { meta, shards } = other.timers.into();
        let theirs = profile(other.timers)
            .map_or_else(|| format!("meta = {meta}, shard = {shards}"), |profile| format!("profile {profile}"));
        Some(format!(
            "node {} runs other Raft timers ({theirs}), so read leases follow the shorter ones: \
             restart the remaining nodes with the same `[raft]` settings",
            name(other.node)
        ))
    }
}

/// Whether `time` uses more than three quarters of `limit`.
fn is_near(time: Duration, limit: Duration) -> bool {
    time > limit / 4 * 3
}

/// The settings that tolerate these latencies without a warning.
fn advice(round_trip: Duration, vote: Duration) -> String {
    let default = Timers::DEFAULT;
    if !is_near(round_trip, default.heartbeat) && !is_near(vote, default.election_min) {
        return "replace the timers in `[raft]` with `profile = \"default\"`".to_owned();
    }
    let doubled = |time: Duration| Duration::from_millis(100 * (ms(time) / 50.0).ceil().min(1e6) as u64);
    let heartbeat = doubled(round_trip).max(default.heartbeat);
    let election_min = doubled(vote).max(4 * heartbeat);
    let timers = Timers { heartbeat, election_min, election_max: election_min + heartbeat / 2 };
    format!("set `raft.meta` and `raft.shard` to `{timers}`")
}

fn profile(timers: ClusterTimers) -> Option<&'static str> {
    let profiles = [("default", GroupTimers::DEFAULT), ("fast", GroupTimers::FAST)];
    profiles.into_iter().find(|(_, profile)| timers == (*profile).into()).map(|(name, _)| name)
}

fn ms(time: Duration) -> f64 {
    time.as_micros() as f64 / 1e3
}

#[cfg(test)]
mod tests {
    use super::*;

    fn peer(timers: GroupTimers, round_trip_ms: u64, fsync_ms: u64) -> Peer {
        let (round_trip, fsync) = (Duration::from_millis(round_trip_ms), Duration::from_millis(fsync_ms));
        Peer { node: NodeId(2), round_trip, is_settled: true, fsync, timers: timers.into() }
    }

    fn warning(timers: GroupTimers, peer: Peer) -> Option<String> {
        let view = View { me: NodeId(1), timers, fsync: Duration::from_millis(1), peers: &[peer] };
        let name = |node: NodeId| format!("n{}", node.0);
        view.latency_warning(&name).or_else(|| view.difference_warning(&name))
    }

    #[test]
    fn latencies_within_the_limits_of_a_profile_cause_no_warning() {
        for (timers, round_trip, fsync) in [(GroupTimers::DEFAULT, 100, 200), (GroupTimers::FAST, 20, 25)] {
            assert_eq!(warning(timers, peer(timers, round_trip, fsync)), None);
        }
        let connecting = Peer { is_settled: false, ..peer(GroupTimers::DEFAULT, 300, 1) };
        assert_eq!(warning(GroupTimers::DEFAULT, connecting), None);
    }

    #[test]
    fn a_warning_names_the_node_the_limit_and_the_remedy() {
        let fast = GroupTimers::FAST;
        assert_eq!(
            warning(fast, peer(fast, 35, 1)).unwrap(),
            "the round trip to node n2 takes 35 ms, and the Raft timers tolerate 40 ms: replace the timers in `[raft]` \
             with `profile = \"default\"` on all nodes, and restart them one at a time"
        );
        assert_eq!(
            warning(fast, peer(fast, 2, 120)).unwrap(),
            "an fsync on node n2 takes 120 ms, and the Raft timers tolerate 49 ms: replace the timers in `[raft]` with \
             `profile = \"default\"` on all nodes, and restart them one at a time"
        );
        let differing = warning(GroupTimers::DEFAULT, peer(fast, 1, 1)).unwrap();
        assert!(differing.starts_with("node n2 runs other Raft timers (profile fast)"), "{differing}");
    }

    #[test]
    fn the_advised_timers_end_the_warning() {
        let default = GroupTimers::DEFAULT;
        for (round_trip, fsync, advised) in
            [(160, 1, Timers::ms(400, 1600, 1800)), (1, 400, Timers::ms(200, 1700, 1800))]
        {
            let warned = warning(default, peer(default, round_trip, fsync)).unwrap();
            assert!(warned.contains(&format!("to `{advised}`")), "{warned}");
            let advised = GroupTimers { meta: advised, shards: advised };
            assert_eq!(warning(advised, peer(advised, round_trip, fsync)), None);
        }
    }
}
