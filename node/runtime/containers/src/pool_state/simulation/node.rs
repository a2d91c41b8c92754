//! Performs the effects of a [`PoolState`], and runs jobs in its containers on shared cores.

use std::{
    collections::{BTreeMap, VecDeque},
    rc::Rc,
    sync::Arc,
    time::{Duration, Instant},
};

use protocol::{ByteSize, peer::gossip::NodeLoad};

use super::workload::{Job, JobId, NodeSize, Program, Step};
use crate::{
    Need, StartKind,
    need::{AdmissionTerms, WorkClass},
    pool_state::*,
};

/// The resolution of the clock. A container operation, a message and a commit each take one step.
pub(super) const STEP_MS: u64 = 5;
const TIMER_INTERVAL_MS: u64 = 100;
const PAUSED_BYTES: u64 = 20 << 20;

/// A container is a number, and a waiter is its job's id.
type State = PoolState<u64, JobId, ()>;
pub(super) type LeaseId = u64;

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Rules {
    Current,
    /// The policy learns nothing but each container's memory and run time, as in release 0.4.0.
    MemoryOnly,
}

/// Whether a job's start must be committed first, which holds its container.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Start {
    Immediate,
    AfterCommit,
}

pub(super) enum Event {
    /// The answer to [`SimulatedNode::request`].
    Granted(JobId, LeaseId),
    Started(Job),
    /// The job in the lease `parent` waits until [`SimulatedNode::child_ended`].
    Called {
        parent: LeaseId,
        child: Rc<Program>,
        depth: u8,
    },
    Ended(Ended),
}

/// A job has ended. Its lease lasts until [`SimulatedNode::release`].
pub(super) struct Ended {
    pub job: Job,
    pub lease: LeaseId,
    /// When its own steps began, after any commit and initialization.
    pub code_began_ms: u64,
    /// What a worker that was stopped has left to do.
    pub remainder: Option<Program>,
}

struct Lease {
    action: ActionId,
    held: Held<u64>,
    class: WorkClass,
    began_ms: u64,
    /// The part of the lease that initialized the container.
    initialization_ms: u64,
    has_run: bool,
}

struct Run {
    job: Job,
    code_began_ms: u64,
    steps: VecDeque<Step>,
    /// The CPU time of the call or initialization so far.
    used: Duration,
}

pub(super) struct SimulatedNode {
    state: State,
    rules: Rules,
    pub size: NodeSize,
    epoch: Instant,
    pub now_ms: u64,
    next_lease: LeaseId,
    leases: BTreeMap<LeaseId, Lease>,
    running: BTreeMap<LeaseId, Run>,
    /// The class of each waiter's work, which its pool does not know under [`Rules::MemoryOnly`].
    waiters: BTreeMap<JobId, WorkClass>,
    /// How long each container took to create and initialize.
    start_times_ms: BTreeMap<ContainerId, u64>,
    /// They complete in the next step.
    operations: Effects<u64, JobId, ()>,
    pub events: VecDeque<Event>,
    pub cold_starts: usize,
}

impl SimulatedNode {
    pub fn new(size: NodeSize, rules: Rules, epoch: Instant) -> Self {
        let limits = Limits { memory: ByteSize::mib(size.memory_mb), creations: 2 * size.cores, ..Limits::default() };
        let mut state = State::new(limits, Vec::new());
        state.enable_shrinking();
        if rules == Rules::Current {
            state.set_cores(size.cores);
        }
        Self {
            state,
            rules,
            size,
            epoch,
            now_ms: 0,
            next_lease: 0,
            leases: BTreeMap::new(),
            running: BTreeMap::new(),
            waiters: BTreeMap::new(),
            start_times_ms: BTreeMap::new(),
            operations: Vec::new(),
            events: VecDeque::new(),
            cold_starts: 0,
        }
    }

    pub fn now(&self) -> Instant {
        self.at(self.now_ms)
    }

    pub fn take_warm(&mut self, job: &Job) -> Option<LeaseId> {
        let (action, held) = self.pool(&job.program).take_warm()?;
        Some(self.lease(action, held, job.program.need.class()))
    }

    /// Queues `job` for a container.
    pub fn request(&mut self, job: &Job) {
        let terms = match self.rules {
            Rules::Current => AdmissionTerms { depth: job.depth, ..job.program.terms },
            Rules::MemoryOnly => AdmissionTerms::default(),
        };
        let pool = self.pool(&job.program);
        self.waiters.insert(job.id, job.program.need.class());
        self.decide(|state, now| state.enqueue(&pool, terms, WaiterId(job.id), job.id, now));
    }

    pub fn cancel(&mut self, job: &Job) {
        let key = self.need(&job.program).key;
        self.waiters.remove(&job.id);
        self.decide(|state, _| state.cancel(&key, WaiterId(job.id)));
    }

    pub fn run(&mut self, id: LeaseId, job: Job, start: Start) {
        let lease = self.leases.get_mut(&id).unwrap();
        let (mut steps, mut code_began_ms) = (VecDeque::new(), self.now_ms);
        if start == Start::AfterCommit {
            steps.push_back(Step::Sleep(STEP_MS));
            code_began_ms += STEP_MS;
        }
        if lease.held.start != StartKind::Warm && !lease.has_run {
            steps.extend([job.program.start.clone(), Step::FinishInitialization]);
        }
        lease.has_run = true;
        steps.extend(job.program.steps.iter().filter_map(|step| match *step {
            Step::SleepSometimes { period, ms } => job.id.is_multiple_of(period).then_some(Step::Sleep(ms)),
            _ => Some(step.clone()),
        }));
        self.events.push_back(Event::Started(job.clone()));
        self.running.insert(id, Run { job, code_began_ms, steps, used: Duration::ZERO });
    }

    pub fn release(&mut self, id: LeaseId) {
        let start = Duration::from_millis(self.start_took_ms(id));
        let Lease { action, held, class, began_ms, initialization_ms, has_run } = self.leases.remove(&id).unwrap();
        self.state.actions.pool(action).lease_ended(held.id, self.at(began_ms));
        if !has_run {
            self.decide(|state, now| state.hand_back(action, held, now));
        } else if class.is_command() {
            self.decide(|state, _| state.discard(action, held));
        } else {
            let run = Duration::from_millis(self.now_ms - began_ms - initialization_ms);
            self.state.observe(action, Observation { run, start }, self.now());
            self.decide(|state, now| state.give_back(action, held, now));
        }
    }

    pub fn child_ended(&mut self, parent: LeaseId) {
        self.running.get_mut(&parent).unwrap().steps.pop_front();
    }

    pub fn start_took_ms(&self, id: LeaseId) -> u64 {
        self.start_times_ms.get(&self.leases[&id].held.id).copied().unwrap_or(0)
    }

    /// As [`Lease::exceeds_share`](crate::Lease::exceeds_share).
    pub fn exceeds_share(&self, id: LeaseId) -> bool {
        let pool = self.state.actions.pool(self.leases[&id].action);
        self.state.counters().is_contended()
            && (pool.needs_cpu_permit() || self.state.exceeds_share(&pool.need.key.namespace))
    }

    pub fn leases(&self) -> usize {
        self.leases.len()
    }

    pub fn containers(&self, program: &Program) -> usize {
        self.pool(program).containers()
    }

    pub fn wait_cause(&self, program: &Program) -> Option<WaitCause> {
        self.pool(program).wait_cause()
    }

    pub fn load(&self) -> NodeLoad {
        self.state.load(self.size.cores as u16)
    }

    /// The load as it concerns a call of `program`.
    pub fn load_for(&self, program: &Program) -> NodeLoad {
        NodeLoad { cores: self.size.cores as u16, ..self.pool(program).load() }
    }

    pub fn describe(&self) -> String {
        format!("{:?}", self.state.report())
    }

    /// Moves the clock by one step, and runs the jobs for that long.
    pub fn advance_jobs(&mut self) {
        self.now_ms += STEP_MS;
        let runnable = self.running.values().filter(|run| run.is_runnable()).count();
        let share = Duration::from_millis(STEP_MS) * self.size.cores as u32 / runnable.max(self.size.cores) as u32;
        let mut progressed = Vec::new();
        for (id, run) in &mut self.running {
            if run.advance(share) {
                progressed.push(*id);
            }
        }
        progressed.into_iter().for_each(|id| self.take_instant_step(id));
    }

    pub fn complete_operations(&mut self) {
        for operation in std::mem::take(&mut self.operations) {
            self.cold_starts += usize::from(matches!(operation, Effect::Start { .. }));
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

    /// The CPU samples, and the timers of the actors, of the pools and of the workers.
    pub fn fire_timers(&mut self) {
        if self.now_ms.is_multiple_of(SAMPLE_INTERVAL.as_millis() as u64) {
            self.review();
        }
        if !self.now_ms.is_multiple_of(TIMER_INTERVAL_MS) {
            return;
        }
        for key in self.state.keys() {
            self.decide(|state, now| state.tick(&key, now));
        }
        for id in self.state.node.creating.clone() {
            self.decide(|state, _| state.takes_long(id));
        }
        if self.state.take_delay_timer().is_some() {
            self.decide(|state, _| state.delay_elapsed());
        }
        if let Some((&id, run)) = self.running.iter().find(|(id, run)| self.must_yield(**id, &run.job)) {
            let steps = Vec::from_iter(run.steps.back().cloned());
            self.end(id, Some(Program { steps, ..Program::clone(&run.job.program) }));
        }
    }

    fn at(&self, ms: u64) -> Instant {
        self.epoch + Duration::from_millis(ms)
    }

    fn need(&self, program: &Program) -> Need {
        let mut need = program.need.clone();
        if self.rules == Rules::MemoryOnly {
            need.key.environment = need.class() as u64;
        }
        need
    }

    fn pool(&self, program: &Program) -> Arc<ActionPool<u64, JobId>> {
        self.state.pool_for(self.need(program))
    }

    fn decide(&mut self, event: impl FnOnce(&mut State, Instant) -> Effects<u64, JobId, ()>) {
        let now = self.now();
        for effect in event(&mut self.state, now) {
            match effect {
                Effect::HandOver { reply, action, held } => {
                    let class = self.waiters.remove(&reply).expect("a waiter is answered once");
                    let lease = self.lease(action, held, class);
                    self.events.push_back(Event::Granted(reply, lease));
                }
                Effect::Refuse { refusal, .. } => panic!("{refusal:?}"),
                operation => self.operations.push(operation),
            }
        }
    }

    fn lease(&mut self, action: ActionId, held: Held<u64>, class: WorkClass) -> LeaseId {
        if self.rules == Rules::Current {
            let meter = (class == WorkClass::Function).then(Arc::default);
            self.state.actions.pool(action).lease_began(held.id, meter.as_ref(), self.now());
        }
        self.next_lease += 1;
        let lease = Lease { action, held, class, began_ms: self.now_ms, initialization_ms: 0, has_run: false };
        self.leases.insert(self.next_lease, lease);
        self.next_lease
    }

    fn take_instant_step(&mut self, id: LeaseId) {
        let now = self.now();
        let (run, lease) = (self.running.get_mut(&id).unwrap(), self.leases.get_mut(&id).unwrap());
        let (action, held, pool) = (lease.action, Held { ..lease.held }, self.state.actions.pool(lease.action));
        match run.steps.pop_front() {
            Some(Step::FinishInitialization) => {
                lease.initialization_ms = self.now_ms - std::mem::replace(&mut run.code_began_ms, self.now_ms);
                self.start_times_ms.insert(held.id, STEP_MS + lease.initialization_ms);
                pool.initialized(held.id, std::mem::take(&mut run.used), now);
                self.decide(|state, _| state.takes_long(held.id));
                self.decide(|state, _| state.opened(action, held));
            }
            Some(Step::Call(child)) => {
                run.steps.push_front(Step::AwaitChild);
                let depth = match self.rules {
                    Rules::Current => pool.called_action(held.id).expect("a function has a depth"),
                    Rules::MemoryOnly => 0,
                };
                self.events.push_back(Event::Called { parent: id, child, depth });
            }
            Some(lasting) => run.steps.push_front(lasting),
            None => self.end(id, None),
        }
    }

    fn end(&mut self, id: LeaseId, remainder: Option<Program>) {
        let Run { job, code_began_ms, used, .. } = self.running.remove(&id).unwrap();
        let lease = &self.leases[&id];
        self.state.actions.pool(lease.action).call_ended(lease.held.id, used, self.now());
        self.events.push_back(Event::Ended(Ended { job, lease: id, code_began_ms, remainder }));
    }

    fn review(&mut self) {
        let due = self.state.due_samples(self.now()).unwrap_or_default();
        let samples = due.into_iter().map(|request| {
            let run = self.running.iter().find(|(id, _)| self.leases[id].held.id == request.container);
            let sample = run.map(|(_, run)| CpuSample { runnable_threads: run.is_runnable().into(), used: run.used });
            (request, sample.unwrap_or_default())
        });
        let samples = samples.collect();
        self.decide(|state, now| state.review(samples, now));
    }

    fn must_yield(&self, id: LeaseId, job: &Job) -> bool {
        let Lease { began_ms, class, .. } = &self.leases[&id];
        let stopped = Duration::from_millis(began_ms.saturating_sub(job.arrived_ms));
        *class == WorkClass::Worker
            && (!job.has_yielded || self.at(*began_ms) + worker_uptime_after(stopped) <= self.now())
            && self.state.is_worker_in_the_way(&job.program.need.key, self.now())
    }
}

impl Run {
    fn is_runnable(&self) -> bool {
        matches!(self.steps.front(), Some(Step::Compute(_)))
    }

    /// Spends one step, with `share` of CPU time. Returns whether the next step may be an instant one.
    fn advance(&mut self, share: Duration) -> bool {
        let is_done = match self.steps.front_mut() {
            Some(Step::Compute(ms)) => {
                self.used += share;
                self.used >= Duration::from_millis(*ms)
            }
            Some(Step::Sleep(ms)) => {
                *ms = ms.saturating_sub(STEP_MS);
                *ms == 0
            }
            _ => return true,
        };
        if is_done {
            self.steps.pop_front();
        }
        is_done
    }
}
