//! One probe for each workload and shard, and one for each node and shard.

use std::{
    collections::BTreeMap,
    ops::Range,
    sync::atomic::Ordering,
    thread::{self, Scope, sleep},
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use base64::{Engine, engine::general_purpose::STANDARD};
use rand::{RngCore, rngs::StdRng};
use serde_json::json;

use super::{
    DEADLINE, poll,
    probe::{Control, Probe, Stall, lock, send},
    tenant::{ITEM, Tenant, Workload},
};
use crate::{chaos::Findings, cluster::Cluster};

/// Long enough for a job to be accepted, and too short for it to end.
const HEAD_START: Duration = Duration::from_millis(500);
const RECORD_BYTES: usize = 500_000;

pub(super) struct Load {
    pub control: Control,
    /// By shard.
    tenants: Vec<Tenant>,
    probes: Vec<(Workload, usize, Probe)>,
    nodes: usize,
}

impl Load {
    pub fn create(cluster: &Cluster) -> Self {
        let shards = 0..cluster.shards;
        let tenants: Vec<Tenant> = thread::scope(|scope| {
            let threads =
                Vec::from_iter(shards.clone().map(|shard| scope.spawn(move || Tenant::create(cluster, shard))));
            threads.into_iter().map(|thread| thread.join().expect("the namespace is set up")).collect()
        });
        tenants[0].deploy_worker();
        let mut probes = vec![(Workload::Workers, 0, Probe::default())];
        for workload in Workload::OF_SHARDS.into_iter().chain((0..cluster.nodes.len()).map(Workload::Through)) {
            probes.extend(shards.clone().map(|shard| (workload, shard, Probe::default())));
        }
        let load = Self { control: Control::default(), tenants, probes, nodes: cluster.nodes.len() };
        load.avoid(&[]);
        load
    }

    pub fn spawn<'scope>(&'scope self, scope: &'scope Scope<'scope, '_>) {
        for (index, (workload, shard, probe)) in self.probes.iter().enumerate() {
            let tenant = &self.tenants[*shard];
            scope.spawn(move || {
                probe.run(&self.control, &tenant.entries, index, || workload.pause(), |job| tenant.run(*workload, job))
            });
        }
    }

    /// Sends requests only to the nodes that are not `touched`.
    pub fn avoid(&self, touched: &[usize]) {
        *lock(&self.control.touched) = touched.to_vec();
        *lock(&self.control.entries) = (0..self.nodes).filter(|node| !touched.contains(node)).collect();
    }

    pub fn tenant(&self, shard: usize) -> &Tenant {
        &self.tenants[shard]
    }

    /// From now on, the clients of `nodes` need not progress.
    pub fn excuse(&self, nodes: &[usize]) {
        *lock(&self.control.excused) = nodes.to_vec();
    }

    /// Starts jobs through `nodes`, so that these have unfinished work when they fail. No nodes mean all.
    pub fn occupy(&self, nodes: &[usize]) {
        *lock(&self.control.entries) = if nodes.is_empty() { (0..self.nodes).collect() } else { nodes.to_vec() };
        self.control.wakeups.fetch_add(1, Ordering::SeqCst);
        sleep(HEAD_START);
    }

    /// Waits until every probe has ended its current job and a new one.
    pub fn await_progress(&self, within: Duration) -> Result<()> {
        self.await_progress_of(|_| true, within)
    }

    /// The same for the probes of some workloads.
    pub fn await_progress_of(&self, is_awaited: impl Fn(Workload) -> bool, within: Duration) -> Result<()> {
        let since = Instant::now();
        self.control.wakeups.fetch_add(1, Ordering::SeqCst);
        poll(within, || {
            let awaited = self.probes.iter().filter(|(workload, ..)| is_awaited(*workload));
            let blocked = awaited.filter_map(|(workload, shard, probe)| {
                Some((workload, format!("{workload} in shard {shard} ({})", probe.blocker(since)?)))
            });
            let one_per_workload = Vec::from_iter(BTreeMap::from_iter(blocked).into_values());
            ensure!(one_per_workload.is_empty(), "no progress of {}", one_per_workload.join(", "));
            Ok(())
        })
    }

    /// The longest job of each workload since the last call, and its shard.
    pub fn take_stalls(&self) -> BTreeMap<Workload, (Stall, usize)> {
        let mut stalls = BTreeMap::<_, (Stall, usize)>::new();
        for (workload, shard, probe) in &self.probes {
            let longest = stalls.entry(*workload).or_default();
            *longest = (probe.take_longest(), *shard).max(longest.clone());
        }
        stalls
    }

    /// What the jobs have found since the last call.
    pub fn take_findings(&self) -> Findings {
        std::mem::take(&mut lock(&self.control.wrong))
    }

    /// Writes about `bytes` of random records, spread over `shards`.
    pub fn write_records(&self, bytes: usize, shards: Range<usize>, rng: &mut StdRng) -> Result<()> {
        let node = lock(&self.control.entries)[0];
        let mut random = vec![0; RECORD_BYTES / 4 * 3];
        rng.fill_bytes(&mut random);
        let arguments = json!({ "text": STANDARD.encode(random) });
        let path = format!("/actions/{ITEM}?blocking=true");
        for tenant in self.tenants[shards].iter().cycle().take(bytes / RECORD_BYTES) {
            poll(DEADLINE, || send(&tenant.entries[node].hurried, "POST", &path, Some(&arguments), 200))
                .context("a large call")?;
        }
        Ok(())
    }

    /// Starts `count` new functions through each of `nodes`. Their containers stay warm.
    pub fn start_functions(&self, nodes: &[usize], count: usize) -> Result<()> {
        let start = |node: usize| {
            let tenant = &self.tenants[node % self.tenants.len()];
            (0..count).try_for_each(|number| tenant.start_function(node, &format!("warm{node}-{number}")))
        };
        thread::scope(|scope| {
            let threads = Vec::from_iter(nodes.iter().map(|node| scope.spawn(move || start(*node))));
            threads.into_iter().try_for_each(|thread| thread.join().expect("the client ends")).context("a cold call")
        })
    }

    /// Checks all records and starts, once the probes have ended.
    pub fn check(&self) -> Findings {
        let mut wrong = self.take_findings();
        wrong.violations.extend(self.tenants.iter().flat_map(Tenant::check));
        wrong
    }
}
