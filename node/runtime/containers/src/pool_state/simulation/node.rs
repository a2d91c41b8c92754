//! Performs the effects of a [`PoolState`], runs jobs on shared cores, and records the rules that were broken.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
    time::{Duration, Instant},
};

use protocol::ByteSize;

use super::workload::{Program, Step};
use crate::{
    Need, StartKind,
    need::{AdmissionTerms, WorkClass},
    pool_state::*,
};

const STEP_MS: u64 = 5;
const INIT_MS: u64 = 30;
/// Work that has not ended by then starves.
const DEADLINE_MS: u64 = 180_000;
const PAUSED_BYTES: u64 = 20 << 20;
const SERVER_BYTES: u64 = 256 << 20;

/// Containers and waiters are numbers.
type State = PoolState<u64, u64, ()>;

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Rules {
    Current,
    /// The policy learns nothing but each container's memory and run time, as in release 0.4.0.
    MemoryOnly,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Fault {
    Timeout,
    /// A request waited although a stream kept its server running.
    HeldRequest,
    NoRoomForServer,
    CapExceeded,
    Starvation,
}

#[derive(Default)]
pub(super) struct ActionTotals {
    pub peak: usize,
    pub longest_wait_ms: u64,
}

struct Job {
    program: Program,
    parent: Option<u64>,
    queued_ms: u64,
    has_yielded: bool,
}

struct Run {
    job: Job,
    action: ActionId,
    held: Held<u64>,
    began_ms: u64,
    steps: VecDeque<Step>,
    /// The CPU time of the call or initialization so far.
    used: Duration,
}

pub(super) struct SimulatedNode {
    state: State,
    rules: Rules,
    cores: usize,
    epoch: Instant,
    pub now_ms: u64,
    next_id: u64,
    arrivals: BTreeMap<(u64, u64), Program>,
    queued: BTreeMap<u64, Job>,
    running: BTreeMap<u64, Run>,
    /// They complete in the next step.
    operations: Effects<u64, u64, ()>,
    /// The first example of each fault.
    pub faults: BTreeMap<Fault, String>,
    pub totals: BTreeMap<String, ActionTotals>,
}

impl SimulatedNode {
    pub fn new(memory_mb: u64, cores: usize, rules: Rules) -> Self {
        let limits = Limits { memory: ByteSize::mib(memory_mb), creations: 2 * cores, ..Limits::default() };
        let mut state = State::new(limits, Vec::new());
        state.enable_shrinking();
        if rules == Rules::Current {
            state.set_cores(cores);
        }
        let (now_ms, next_id, arrivals, queued, running, operations, faults, totals) = Default::default();
        let epoch = Instant::now();
        Self { state, rules, cores, epoch, now_ms, next_id, arrivals, queued, running, operations, faults, totals }
    }

    pub fn submit(&mut self, at_ms: u64, count: usize, program: &Program) {
        for _ in 0..count {
            self.next_id += 1;
            self.arrivals.insert((at_ms, self.next_id), program.clone());
        }
    }

    pub fn run(mut self) -> Self {
        self.run_until(DEADLINE_MS);
        if self.unfinished().next().is_some() {
            let waiting = BTreeMap::from_iter(self.unfinished().map(|it| (it.name(), self.wait_cause(it))));
            self.report(Fault::Starvation, format!("{waiting:?} in {:?}", self.state.report()));
        }
        self
    }

    pub fn run_until(&mut self, end_ms: u64) {
        while self.now_ms < end_ms && self.unfinished().next().is_some() {
            self.now_ms += STEP_MS;
            self.advance_jobs();
            self.complete_operations();
            while let Some(due) = self.arrivals.first_entry().filter(|entry| entry.key().0 <= self.now_ms) {
                let program = due.remove();
                self.enqueue(program, None, false);
            }
            if self.now_ms.is_multiple_of(SAMPLE_INTERVAL.as_millis() as u64) {
                self.review();
            }
            if self.now_ms.is_multiple_of(100) {
                self.fire_timers();
            }
        }
    }

    pub fn wait_cause(&self, program: &Program) -> Option<WaitCause> {
        self.state.pool_for(program.need.clone()).wait_cause()
    }

    fn unfinished(&self) -> impl Iterator<Item = &Program> {
        let jobs = self.queued.values().chain(self.running.values().map(|run| &run.job));
        jobs.map(|job| &job.program).chain(self.arrivals.values()).filter(|program| !program.repeats)
    }

    fn at(&self, ms: u64) -> Instant {
        self.epoch + Duration::from_millis(ms)
    }

    fn report(&mut self, fault: Fault, detail: String) {
        let (memory_mb, cores) = (self.state.memory().limit() >> 20, self.cores);
        self.faults.entry(fault).or_insert(format!("{detail} at {} ms, {memory_mb} MB, {cores} cores", self.now_ms));
    }

    fn decide(&mut self, event: impl FnOnce(&mut State, Instant) -> Effects<u64, u64, ()>) {
        let now = self.at(self.now_ms);
        for effect in event(&mut self.state, now) {
            match effect {
                Effect::HandOver { reply, action, held } => self.begin(reply, action, held),
                Effect::Refuse { refusal, .. } => panic!("{refusal:?}"),
                operation => self.operations.push(operation),
            }
        }
    }

    fn enqueue(&mut self, program: Program, parent: Option<u64>, has_yielded: bool) {
        self.next_id += 1;
        let (id, mut need, mut terms) = (self.next_id, program.need.clone(), program.terms);
        if self.rules == Rules::MemoryOnly {
            need.key.environment = need.class() as u64;
            terms = AdmissionTerms::default();
        }
        let has_stream = need.slots > 1 && self.runs_of(&program.need).any(|run| run.began_ms + 1000 < self.now_ms);
        self.queued.insert(id, Job { program, parent, queued_ms: self.now_ms, has_yielded });
        let pool = self.state.pool_for(need);
        match pool.take_warm() {
            Some((action, held)) => self.begin(id, action, held),
            None => self.decide(|state, now| state.enqueue(&pool, terms, WaiterId(id), id, now)),
        }
        if has_stream && self.queued.contains_key(&id) {
            self.report(Fault::HeldRequest, pool.need.key.action.to_string());
        }
    }

    fn runs_of<'a>(&'a self, need: &'a Need) -> impl Iterator<Item = &'a Run> {
        self.running.values().filter(|run| run.job.program.need.key == need.key)
    }

    fn begin(&mut self, id: u64, action: ActionId, held: Held<u64>) {
        let job = self.queued.remove(&id).expect("a waiter is answered once");
        self.check_start(&job);
        if self.rules == Rules::Current {
            let meter = (job.program.need.class() == WorkClass::Function).then(Arc::default);
            self.state.actions.pool(action).lease_began(held.id, meter.as_ref(), self.at(self.now_ms));
        }
        let mut steps = VecDeque::new();
        if held.start != StartKind::Warm {
            steps.extend([Step::Compute(INIT_MS), Step::FinishInitialization]);
        }
        steps.extend(job.program.steps.iter().cloned());
        self.running.insert(id, Run { job, action, held, began_ms: self.now_ms, steps, used: Duration::ZERO });
    }

    fn check_start(&mut self, Job { program, queued_ms, .. }: &Job) {
        let concurrent = self.runs_of(&program.need).count() + 1;
        let totals = self.totals.entry(program.name()).or_default();
        totals.peak = totals.peak.max(concurrent);
        totals.longest_wait_ms = totals.longest_wait_ms.max(self.now_ms - queued_ms);
        if program.terms.max_containers.is_some_and(|cap| concurrent > cap) {
            self.report(Fault::CapExceeded, program.name());
        }
        if program.need.class().is_command() {
            let needs = self.running.values().map(|run| &run.job.program.need).chain([&program.need]);
            let bytes: u64 = needs.filter(|need| need.class().is_command()).map(|need| need.memory.bytes()).sum();
            let has_traffic = self.arrivals.values().any(|later| later.need.class() == WorkClass::Server);
            if has_traffic && bytes + SERVER_BYTES > self.state.memory().limit() {
                self.report(Fault::NoRoomForServer, program.name());
            }
        }
    }

    fn complete_operations(&mut self) {
        for operation in std::mem::take(&mut self.operations) {
            self.decide(|state, now| match operation {
                Effect::Start { action, id, .. } => state.booting(action, id, id.0, now),
                Effect::Pause { action, mut idle, .. } => {
                    idle.held.bytes = PAUSED_BYTES;
                    state.paused(action, idle, now)
                }
                Effect::Resume { action, idle, .. } => state.resumed(action, idle, now),
                Effect::Destroy { held, .. } => state.destroyed(held.bytes),
                _ => Vec::new(),
            });
        }
    }

    fn advance_jobs(&mut self) {
        let runnable = self.running.values().filter(|run| run.is_runnable()).count();
        let share = Duration::from_millis(STEP_MS) * self.cores as u32 / runnable.max(self.cores) as u32;
        for id in Vec::from_iter(self.running.keys().copied()) {
            let run = self.running.get_mut(&id).unwrap();
            let is_done = match run.steps.front_mut() {
                Some(Step::Compute(ms)) => {
                    run.used += share;
                    run.used >= Duration::from_millis(*ms)
                }
                Some(Step::Sleep(ms)) => {
                    *ms = ms.saturating_sub(STEP_MS);
                    *ms == 0
                }
                _ => false,
            };
            if is_done {
                run.steps.pop_front();
            }
            self.take_instant_step(id);
        }
    }

    fn take_instant_step(&mut self, id: u64) {
        let now = self.at(self.now_ms);
        let run = self.running.get_mut(&id).unwrap();
        let (action, held, pool) = (run.action, Held { ..run.held }, self.state.actions.pool(run.action));
        match run.steps.pop_front() {
            Some(Step::FinishInitialization) => {
                pool.initialized(held.id, std::mem::take(&mut run.used), now);
                self.decide(|state, _| state.takes_long(held.id));
                self.decide(|state, _| state.opened(action, held));
            }
            Some(Step::Call(mut child)) => {
                run.steps.push_front(Step::AwaitChild);
                if self.rules == Rules::Current {
                    child.terms.depth = pool.called_action(held.id).expect("a function has a depth");
                }
                self.enqueue(*child, Some(id), false);
            }
            Some(lasting) => run.steps.push_front(lasting),
            None => {
                let job = self.end(id);
                if let Some(parent) = job.parent {
                    self.running.get_mut(&parent).unwrap().steps.pop_front();
                }
                if job.program.repeats {
                    self.enqueue(job.program, None, false);
                }
            }
        }
    }

    fn end(&mut self, id: u64) -> Job {
        let Run { job, action, held, began_ms, used, .. } = self.running.remove(&id).unwrap();
        let (pool, now) = (Arc::clone(self.state.actions.pool(action)), self.at(self.now_ms));
        pool.call_ended(held.id, used, now);
        pool.lease_ended(held.id, self.at(began_ms));
        if self.now_ms - began_ms > job.program.timeout_ms {
            self.report(Fault::Timeout, job.program.name());
        }
        if job.program.need.class().is_command() {
            self.decide(|state, _| state.discard(action, held));
        } else {
            let (run, start) = (now - self.at(began_ms), Duration::from_millis(INIT_MS));
            self.state.observe(action, Observation { run, start }, now);
            self.decide(|state, now| state.give_back(action, held, now));
        }
        job
    }

    fn review(&mut self) {
        let due = self.state.due_samples(self.at(self.now_ms)).unwrap_or_default();
        let samples = due.into_iter().map(|request| {
            let run = self.running.values().find(|run| run.held.id == request.container).unwrap();
            (request, CpuSample { runnable_threads: f32::from(run.is_runnable()), used: run.used })
        });
        let samples = samples.collect();
        self.decide(|state, now| state.review(samples, now));
    }

    /// The timers of the actors, of the pools and of the workers.
    fn fire_timers(&mut self) {
        for key in self.state.keys() {
            self.decide(|state, now| state.tick(&key, now));
        }
        for id in self.state.node.creating.clone() {
            self.decide(|state, _| state.takes_long(id));
        }
        if self.state.take_delay_timer().is_some() {
            self.decide(|state, _| state.delay_elapsed());
        }
        if let Some((&id, run)) = self.running.iter().find(|(_, run)| self.must_yield(run)) {
            let steps = Vec::from_iter(run.steps.back().cloned());
            let program = Program { steps, ..self.end(id).program };
            self.enqueue(program, None, true);
        }
    }

    fn must_yield(&self, Run { job, began_ms, .. }: &Run) -> bool {
        let (need, now) = (&job.program.need, self.at(self.now_ms));
        let stopped = Duration::from_millis(began_ms - job.queued_ms);
        need.class() == WorkClass::Worker
            && (!job.has_yielded || self.at(*began_ms) + worker_uptime_after(stopped) <= now)
            && self.state.is_worker_in_the_way(&need.key, now)
    }
}

impl Run {
    fn is_runnable(&self) -> bool {
        matches!(self.steps.front(), Some(Step::Compute(_)))
    }
}
