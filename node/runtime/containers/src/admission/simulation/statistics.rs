//! Observes the jobs of a simulation, and records their waits and the rules that were broken.

use std::collections::BTreeMap;

use super::{
    node::{Ended, STEP_MS},
    order::Order,
    workload::{Job, JobId, Lane, NodeSize, Program},
};

const SERVER_BYTES: u64 = 256 << 20;
/// A request that has run for this long is a stream.
const STREAM_MS: u64 = 1000;
/// The cap of a new version must hold for the older ones after this long.
const UPDATE_MS: u64 = 2000;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Fault {
    Timeout,
    /// A request waited although a stream kept its server running.
    HeldRequest,
    NoRoomForServer,
    CapExceeded,
    /// Work had not ended when the simulation did.
    Starvation,
    /// A blocking call waited while its node started many items or accepted jobs of its action, and no call.
    CallerPassedOver,
    /// The same happened to a map or to accepted work.
    LanePassedOver,
    /// Many later jobs of a job's own lane started before it.
    LeftBehind,
}

#[derive(Default)]
pub(super) struct ActionTotals {
    /// The most jobs that ran at once on one node.
    pub peak: usize,
    /// The longest wait for a container, which may still need its initialization.
    pub longest_wait_ms: u64,
}

#[derive(Default)]
pub(super) struct NamespaceTotals {
    waiting: usize,
    running: u64,
    /// The time that its jobs had containers, by the number of namespaces that waited meanwhile, if those were several.
    pub contended_ms: BTreeMap<usize, u64>,
}

/// A job that has ended.
pub(super) struct Completion {
    pub job: Job,
    /// When it got its container.
    pub began_ms: u64,
    pub ended_ms: u64,
    pub has_loaded: bool,
}

struct Running {
    job: Job,
    node: usize,
    began_ms: u64,
}

#[derive(Default)]
pub(super) struct Statistics {
    pub nodes: Vec<NodeSize>,
    /// As in the workload.
    pub updates: Vec<(u64, Program)>,
    /// The current time, and at last that at which all work had ended.
    pub end_ms: u64,
    running: BTreeMap<JobId, Running>,
    pub order: Order,
    /// The first example of each fault.
    pub faults: BTreeMap<Fault, String>,
    pub totals: BTreeMap<String, ActionTotals>,
    pub namespaces: BTreeMap<String, NamespaceTotals>,
    /// For each job that has ended, the time from its arrival until its code began. That includes any initialization.
    pub waits_ms: Vec<(Lane, u64)>,
    pub completions: Vec<Completion>,
    pub cold_starts: usize,
    /// Messages that offered a job to a peer, whether it took the job or not.
    pub forwards: usize,
}

impl Statistics {
    pub fn advance(&mut self) {
        self.end_ms += STEP_MS;
        let rivals = self.namespaces.values().filter(|namespace| namespace.waiting > 0).count();
        if rivals > 1 {
            for namespace in self.namespaces.values_mut().filter(|namespace| namespace.running > 0) {
                *namespace.contended_ms.entry(rivals).or_default() += namespace.running * STEP_MS;
            }
        }
    }

    pub fn arrived(&mut self, node: usize, job: &Job) {
        self.namespace(job).waiting += 1;
        self.order.arrived(node, job);
    }

    /// Call this once the scheduler has seen the new `job`.
    pub fn check_not_held(&mut self, node: usize, job: &Job) {
        let is_stream = |run: &Running| run.job.pool == job.pool && run.began_ms + STREAM_MS < self.end_ms;
        if job.program.spec.slots > 1 && !self.running.contains_key(&job.id) && self.running_on(node).any(is_stream) {
            self.report(Fault::HeldRequest, job.program.name().to_owned());
        }
    }

    /// `has_traffic` says whether requests to an app are still to come. See [`Order::started`] for `initializing`.
    pub fn started(&mut self, node: usize, job: Job, initializing: &[bool], has_traffic: impl FnOnce() -> bool) {
        let (program, name) = (&job.program, job.program.name());
        self.running.insert(job.id, Running { job: job.clone(), node, began_ms: self.end_ms });
        let namespace = self.namespace(&job);
        namespace.waiting -= 1;
        namespace.running += 1;

        let concurrent = self.running_on(node).filter(|run| run.job.pool == job.pool).count();
        let wait_ms = self.end_ms - job.arrived_ms;
        let totals = self.totals.entry(name.to_owned()).or_default();
        totals.peak = totals.peak.max(concurrent);
        totals.longest_wait_ms = totals.longest_wait_ms.max(wait_ms);

        for (fault, count) in self.order.started(node, &job, initializing) {
            self.report(fault, format!("{count} jobs overtook {name} ({:?}) in {wait_ms} ms", job.lane));
        }
        if self.exceeds_cap(node, program) {
            self.report(Fault::CapExceeded, name.to_owned());
        }
        if program.class().is_command() && !self.has_room_for_server(node) && has_traffic() {
            self.report(Fault::NoRoomForServer, name.to_owned());
        }
    }

    pub fn ended(&mut self, Ended { job, code_began_ms, has_loaded, .. }: &Ended) {
        let run = self.running.remove(&job.id).expect("a job ends once");
        self.namespace(job).running -= 1;
        self.waits_ms.push((job.lane, code_began_ms - job.arrived_ms));
        let (began_ms, has_loaded) = (run.began_ms, *has_loaded);
        self.completions.push(Completion { job: run.job, began_ms, ended_ms: self.end_ms, has_loaded });
        if self.end_ms - began_ms > job.program.timeout_ms {
            self.report(Fault::Timeout, job.program.name().to_owned());
        }
    }

    pub fn report(&mut self, fault: Fault, detail: String) {
        self.faults.entry(fault).or_insert_with(|| format!("{detail} at {} ms on {:?}", self.end_ms, self.nodes));
    }

    fn namespace(&mut self, job: &Job) -> &mut NamespaceTotals {
        self.namespaces.entry(job.program.namespace().to_owned()).or_default()
    }

    fn running_on(&self, node: usize) -> impl Iterator<Item = &Running> {
        self.running.values().filter(move |run| run.node == node)
    }

    fn exceeds_cap(&self, node: usize, program: &Program) -> bool {
        let is_version = |other: &Program| other.spec.id.action == program.spec.id.action;
        let update = self.updates.iter().rfind(|(at_ms, new)| is_version(new) && at_ms + UPDATE_MS <= self.end_ms);
        let cap = update.map_or(program, |(_, new)| new).terms.max_containers;
        cap.is_some_and(|cap| self.running_on(node).filter(|run| is_version(&run.job.program)).count() > cap)
    }

    fn has_room_for_server(&self, node: usize) -> bool {
        let commands = self.running_on(node).map(|run| &run.job.program).filter(|it| it.class().is_command());
        let bytes: u64 = commands.map(|command| command.spec.memory.bytes()).sum();
        bytes + SERVER_BYTES <= self.nodes[node].memory_mb << 20
    }
}
