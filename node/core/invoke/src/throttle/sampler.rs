//! Samples the other nodes' counters in rounds, one call to each live node per round, and answers their calls.

use std::{collections::HashMap, sync::Arc, time::Duration};

use futures_util::future::join_all;
use protocol::{
    NodeId,
    throttle::{Counter, GetUsage, Usage},
};
use tokio::{
    runtime::Handle,
    time::{Instant, MissedTickBehavior, interval, sleep, sleep_until},
};
use tokio_util::task::AbortOnDropHandle;
use whisp_base::{background::loops, clock, task};
use whisp_cluster::raft::Groups;
use whisp_transport::{liveness::Members, peers::Peers};

use super::{
    counters::{Counters, Sample},
    current_minute,
};

const CALL_TIMEOUT: Duration = Duration::from_secs(1);
/// Rounds are spaced by this much per peer, so a node makes at most 1,000 calls a second in a cluster of any size.
const CALL_SPACING: Duration = Duration::from_millis(1);
/// Pause between the probes of a node that did not answer.
const PROBE_INTERVAL: Duration = Duration::from_millis(250);
const SWEEP_INTERVAL: Duration = Duration::from_secs(60);

struct Sampler {
    groups: Groups,
    members: Members,
    counters: Arc<Counters>,
    /// Nodes that failed a call. Rounds leave them out until their probe ends, so that a hung node delays one round
    /// rather than all.
    probes: HashMap<NodeId, AbortOnDropHandle<()>>,
}

pub(super) fn start(groups: Groups, members: Members, counters: Arc<Counters>, runtime: &Handle) {
    // `Groups::shutdown` unregisters the handler, which breaks its reference cycle.
    let served = (groups.clone(), Arc::clone(&counters));
    groups.peers().serve(runtime, move |_, call: GetUsage| {
        let (groups, counters) = served.clone();
        async move { usage(&groups, &counters, &call).await }
    });
    let stopped = groups.stopped();
    let sampler = Sampler { groups, members, counters, probes: HashMap::new() };
    let sampling = loops::THROTTLE.supervise_with(sampler, |sampler| Box::pin(sampler.run()));
    runtime.spawn(stopped.run_until_cancelled_owned(sampling));
}

impl Sampler {
    async fn run(&mut self) {
        let mut sweeps = interval(SWEEP_INTERVAL);
        sweeps.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                samples = self.counters.begin_samples() => self.round(samples).await,
                _ = sweeps.tick() => self.counters.sweep(current_minute()),
            }
        }
    }

    async fn round(&mut self, samples: Vec<Sample>) {
        let begun = Instant::now();
        let call =
            GetUsage { minute: current_minute(), counters: samples.iter().map(Sample::counter).cloned().collect() };
        self.probes.retain(|_, probe| !probe.is_finished());
        let live = self.members.live();
        let nodes: Vec<NodeId> =
            live.iter().map(|member| member.node).filter(|node| !self.probes.contains_key(node)).collect();
        let answers = join_all(nodes.iter().map(|node| self.groups.peers().call(*node, &call, CALL_TIMEOUT))).await;

        // The tallies add this node's own counts, which are exact.
        let own = backlogs(&self.groups, &call.counters).await;
        let mut totals: Vec<Usage> = own.into_iter().map(|backlog| Usage { count: 0, backlog }).collect();
        for (node, answer) in nodes.iter().zip(answers) {
            match answer {
                Ok(parts) => totals.iter_mut().zip(parts).for_each(|(total, part)| add(total, part)),
                Err(error) => {
                    tracing::warn!(
                        %node,
                        %error,
                        "throttling ignores a node's requests until it answers again"
                    );
                    let probe = probe(self.groups.peers().clone(), self.members.clone(), *node);
                    self.probes.insert(*node, AbortOnDropHandle::new(task::spawn(probe)));
                }
            }
        }
        for (sample, total) in samples.into_iter().zip(totals) {
            sample.finish(call.minute, total.count, total.backlog);
        }
        if !nodes.is_empty() {
            sleep_until(begun + CALL_SPACING * nodes.len() as u32).await;
        }
    }
}

fn add(total: &mut Usage, part: Usage) {
    total.count = total.count.saturating_add(part.count);
    // During an election, two nodes may report the same backlog.
    total.backlog = total.backlog.max(part.backlog);
}

/// Ends when `node` answers, or when gossip no longer lists it.
async fn probe(peers: Peers, members: Members, node: NodeId) {
    let empty = GetUsage { minute: 0, counters: Vec::new() };
    while members.live().iter().any(|member| member.node == node) {
        if peers.call(node, &empty, CALL_TIMEOUT).await.is_ok() {
            return;
        }
        sleep(PROBE_INTERVAL).await;
    }
}

/// This node's answer to `call`.
async fn usage(groups: &Groups, counters: &Counters, call: &GetUsage) -> Vec<Usage> {
    let asked = &call.counters[..call.counters.len().min(GetUsage::MAX_COUNTERS)];
    // Read permits first: work that moves to the backlog in between then counts twice instead of not at all.
    let counts: Vec<u32> = asked.iter().map(|counter| counters.local(counter, call.minute)).collect();
    let backlogs = backlogs(groups, asked).await;
    counts.into_iter().zip(backlogs).map(|(count, backlog)| Usage { count, backlog }).collect()
}

/// One backlog per counter, as [`Usage::backlog`] defines it. Only leaders report, because followers lag.
async fn backlogs(groups: &Groups, counters: &[Counter]) -> Vec<u32> {
    let source = |counter: &Counter| {
        let (Counter::InFlight(namespace) | Counter::Calls(namespace)) = counter else { return None };
        let shard = groups.shard_of(namespace);
        groups
            .leads(shard)
            .then(|| (groups.store().shard(shard), namespace.clone(), matches!(counter, Counter::Calls(_))))
    };
    let sources: Vec<_> = counters.iter().map(source).collect();
    if sources.iter().all(Option::is_none) {
        return vec![0; counters.len()];
    }
    let read = task::blocking(move || {
        let backlogs = sources.into_iter().map(|source| {
            let Some((shard, namespace, is_rate)) = source else { return 0 };
            let read =
                if is_rate { shard.items_per_minute(&namespace, clock::unix_ms()) } else { shard.backlog(&namespace) };
            read.unwrap_or_else(|error| {
                tracing::error!(
                    %namespace,
                    %error,
                    "failed to read the backlog; throttling without it"
                );
                0
            })
        });
        backlogs.collect()
    });
    // Fails only while the runtime shuts down.
    read.await.unwrap_or_else(|_| vec![0; counters.len()])
}
