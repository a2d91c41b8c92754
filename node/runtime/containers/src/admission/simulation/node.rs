//! Performs the effects of a [`StandaloneScheduler`], and runs jobs in its containers on shared cores.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    rc::Rc,
    sync::Arc,
    task::{Context, Poll, Waker},
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use protocol::{ByteSize, peer::gossip::NodeLoad};

use super::{
    router::{ClusterView, SimulatedRouter},
    workload::{Job, JobId, NodeSize, Program, Step},
};
use crate::{
    admission::{Admission, StandaloneScheduler, worker_uptime_after},
    config::Limits,
    cpu_meter::{CpuSample, SAMPLE_INTERVAL},
    held::{ContainerId, Held, StartKind},
    queue::{Effect, Entry, LeaseEnd, Observation, PoolHandle, PoolRef, Redirect, Request, Ticket, Total},
    spec::{AdmissionTerms, PoolSpec, WaitCause},
    workload::Workload as Class,
};

/// The resolution of the clock. A container operation, a message and a commit each take one step.
pub(super) const STEP_MS: u64 = 5;
const TIMER_INTERVAL_MS: u64 = 100;

/// A waiting job, and the class of its work, which its pool does not know under [`Rules::MemoryOnly`].
type Waiter = (JobId, Class);
/// A container is a number.
type Effects = Vec<Effect<u64, Waiter, ()>>;
pub(super) type Detour = PoolRef<u64, Waiter>;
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

#[expect(clippy::large_enum_variant, reason = "few events are pending at once")]
pub(super) enum Event {
    /// The answers to [`SimulatedNode::submit`].
    Granted(JobId, LeaseId),
    Redirected(JobId, Redirect, Option<Detour>),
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
    /// Whether it has run the top level of its code.
    pub has_loaded: bool,
    /// What a worker that was stopped has left to do.
    pub remainder: Option<Program>,
}

struct Lease {
    pool: PoolHandle,
    held: Held<u64>,
    class: Class,
    began_ms: u64,
    /// The part of the lease that initialized the container.
    initialization_ms: u64,
}

struct Run {
    job: Job,
    code_began_ms: u64,
    has_loaded: bool,
    steps: VecDeque<Step>,
    /// The CPU time of the call or initialization so far.
    used: Duration,
}

/// What the forks of one pool share. It ends with the last of them.
struct Template {
    loaded_at_ms: u64,
    forks: BTreeSet<ContainerId>,
}

pub(super) struct SimulatedNode {
    scheduler: StandaloneScheduler<u64, Waiter, ()>,
    rules: Rules,
    pub size: NodeSize,
    epoch: Instant,
    pub now_ms: u64,
    next_lease: LeaseId,
    leases: BTreeMap<LeaseId, Lease>,
    running: BTreeMap<LeaseId, Run>,
    /// How long each container took to create and initialize.
    start_times_ms: BTreeMap<ContainerId, u64>,
    paused_bytes: BTreeMap<ContainerId, u64>,
    templates: BTreeMap<PoolHandle, Template>,
    /// They complete in the next step.
    operations: Effects,
    pub events: VecDeque<Event>,
    pub cold_starts: usize,
}

impl SimulatedNode {
    pub fn new(size: NodeSize, rules: Rules, epoch: Instant) -> Self {
        let limits = Limits { memory: ByteSize::mib(size.memory_mb), creations: 2 * size.cores, ..Limits::default() };
        let mut admission = Admission::new(limits, (rules == Rules::Current).then_some(size.cores), Vec::new(), epoch);
        admission.enable_shrinking();
        Self {
            scheduler: StandaloneScheduler::new(admission),
            rules,
            size,
            epoch,
            now_ms: 0,
            next_lease: 0,
            leases: BTreeMap::new(),
            running: BTreeMap::new(),
            start_times_ms: BTreeMap::new(),
            paused_bytes: BTreeMap::new(),
            templates: BTreeMap::new(),
            operations: Vec::new(),
            events: VecDeque::new(),
            cold_starts: 0,
        }
    }

    pub fn now(&self) -> Instant {
        self.at(self.now_ms)
    }

    pub fn take_warm(&mut self, job: &Job) -> Option<LeaseId> {
        let (pool, held) = self.scheduler.take_warm(&self.spec(&job.program).id, self.now())?;
        Some(self.lease(pool, held, job.program.class()))
    }

    pub fn submit(&mut self, job: &Job, entry: Entry, view: &Arc<Mutex<ClusterView>>) -> Ticket {
        let terms = if self.rules == Rules::Current { job.program.terms } else { AdmissionTerms::default() };
        let spec = self.spec(&job.program);
        let router = SimulatedRouter { view: Arc::clone(view), spec: spec.clone(), terms };
        let request = Request { spec, terms: router.terms(), entry, router: Some(Arc::new(router)) };
        let (ticket, effects) = self.scheduler.submit(request, (job.id, job.program.class()), self.now());
        self.perform(effects);
        ticket.expect("the job was not refused")
    }

    /// Returns whether the job was still waiting with `ticket`.
    pub fn cancel(&mut self, job: &Job, ticket: Ticket) -> bool {
        let id = self.spec(&job.program).id;
        let is_waiting = self.scheduler.pool(&id).is_some_and(|pool| pool.lanes.get(ticket).is_some());
        let effects = self.scheduler.cancel(&id, ticket, self.now());
        self.perform(effects);
        is_waiting
    }

    pub fn end_detour(&mut self, detour: Option<Detour>) {
        if let Some(pool) = detour {
            let effects = self.scheduler.end_detour(&pool, self.now());
            self.perform(effects);
        }
    }

    pub fn run(&mut self, id: LeaseId, job: Job, start: Start) {
        let (mut steps, mut code_began_ms) = (VecDeque::new(), self.now_ms);
        if start == Start::AfterCommit {
            steps.push_back(Step::Sleep(STEP_MS));
            code_began_ms += STEP_MS;
        }
        let mut has_loaded = false;
        if self.leases[&id].held.start != StartKind::Warm {
            let fork_ms = self.fork(id, &job.program);
            has_loaded = fork_ms.is_none();
            steps.extend([fork_ms.map_or(job.program.start.clone(), Step::Sleep), Step::FinishInitialization]);
            self.paused_bytes.insert(self.leases[&id].held.id, job.program.paused_mb << 20);
        }
        steps.extend(job.program.steps.iter().filter_map(|step| match *step {
            Step::SleepSometimes { period, ms } => job.id.is_multiple_of(period).then_some(Step::Sleep(ms)),
            _ => Some(step.clone()),
        }));
        self.events.push_back(Event::Started(job.clone()));
        self.running.insert(id, Run { job, code_began_ms, has_loaded, steps, used: Duration::ZERO });
    }

    /// How long the new container of the lease takes to become a fork. `None` if it must run the top level itself.
    fn fork(&mut self, id: LeaseId, program: &Program) -> Option<u64> {
        let (true, &Step::Sleep(load_ms)) = (program.spec.forks, &program.start) else { return None };
        let (lease, loaded_at_ms) = (&self.leases[&id], self.now_ms + load_ms);
        let new = || Template { loaded_at_ms, forks: BTreeSet::new() };
        let template = self.templates.entry(lease.pool).or_insert_with(new);
        template.forks.insert(lease.held.id);
        (template.forks.len() > 1).then(|| template.loaded_at_ms.saturating_sub(self.now_ms) + STEP_MS)
    }

    pub fn release(&mut self, id: LeaseId) {
        let Lease { pool, held, class, began_ms, initialization_ms } = self.leases.remove(&id).unwrap();
        let template = self.templates.get(&pool);
        let observation = (!class.is_command()).then(|| Observation {
            run: Duration::from_millis(self.now_ms - began_ms - initialization_ms),
            start: Duration::from_millis(template.map_or(self.start_times_ms[&held.id], |_| 2 * STEP_MS)),
        });
        let start_took = Duration::from_millis(self.start_times_ms.get(&held.id).copied().unwrap_or(0));
        let end = LeaseEnd { began: Some(self.at(began_ms)), observation, start_took };
        self.scheduler.admission.pool(pool).lock().lease_ended(held.id, end, self.now());
        if class.is_command() {
            return self.decide(|admission| admission.discard(pool, held));
        }
        let effects = self.scheduler.release(pool, held, self.now());
        self.perform(effects);
    }

    pub fn child_ended(&mut self, parent: LeaseId) {
        self.running.get_mut(&parent).unwrap().steps.pop_front();
    }

    pub fn leases(&self) -> usize {
        self.leases.len()
    }

    /// Whether a container of the pool with the hash `pool` is being initialized.
    pub fn is_initializing(&self, pool: u32) -> bool {
        let mut steps = self.running.values().filter(|run| run.job.pool == pool).flat_map(|run| &run.steps);
        steps.any(|step| matches!(step, Step::FinishInitialization))
    }

    /// The accepted work that the pools' load omits. Peers see it as well.
    pub fn unrequested(&self) -> u32 {
        self.scheduler.admission.counters().total(Total::Unrequested) as u32
    }

    pub fn wait_cause(&self, program: &Program) -> Option<WaitCause> {
        self.scheduler.pool(&self.spec(program).id)?.cause()
    }

    pub fn load(&self) -> NodeLoad {
        self.scheduler.load(self.size.cores as u16)
    }

    /// The load as it concerns a call of `program`.
    pub fn load_for(&self, program: &Program) -> NodeLoad {
        let pool = self.scheduler.pool(&self.spec(program).id);
        let load = pool.map_or_else(|| self.scheduler.admission.counters().load(), |pool| pool.load());
        NodeLoad { cores: self.size.cores as u16, ..load }
    }

    pub fn describe(&self) -> String {
        format!("{:?}", self.scheduler.admission.report())
    }

    pub fn advance_clock(&mut self) {
        self.now_ms += STEP_MS;
        self.scheduler.admission.set_time(self.now());
    }

    /// Runs the jobs for one step.
    pub fn advance_jobs(&mut self) {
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
        for mut operation in std::mem::take(&mut self.operations) {
            self.cold_starts += usize::from(matches!(operation, Effect::Start { .. }));
            match &mut operation {
                Effect::Pause { idle, .. } => {
                    idle.held.bytes = self.paused_bytes.get(&idle.held.id).copied().unwrap_or(idle.held.bytes);
                }
                Effect::Destroy { held, .. } => self.templates.retain(|_, template| {
                    template.forks.remove(&held.id);
                    !template.forks.is_empty()
                }),
                _ => {}
            }
            self.decide(|admission| match operation {
                Effect::Start { pool, id, .. } => admission.started(pool, id, id.0),
                Effect::Pause { pool, idle, .. } => admission.paused(pool, idle),
                Effect::Resume { pool, idle, .. } => admission.resumed(pool, idle.held),
                Effect::Destroy { held, .. } => admission.destroyed(held.bytes),
                _ => unreachable!("the node has no stem cells"),
            });
        }
    }

    /// The CPU samples, and the timers of the actors, of the pools and of the workers.
    pub fn fire_timers(&mut self) {
        let effects = self.scheduler.fire_timers(self.now());
        self.perform(effects);
        if self.now_ms.is_multiple_of(SAMPLE_INTERVAL.as_millis() as u64) {
            self.review();
        }
        if !self.now_ms.is_multiple_of(TIMER_INTERVAL_MS) {
            return;
        }
        for id in self.scheduler.admission.node.creating.clone() {
            self.decide(|admission| admission.booted(id));
        }
        if let Some((&id, run)) = self.running.iter().find(|(id, run)| self.must_yield(**id, &run.job)) {
            let steps = Vec::from_iter(run.steps.back().cloned());
            self.end(id, Some(Program { steps, ..Program::clone(&run.job.program) }));
        }
    }

    fn at(&self, ms: u64) -> Instant {
        self.epoch + Duration::from_millis(ms)
    }

    fn spec(&self, program: &Program) -> PoolSpec {
        let mut spec = program.spec.clone();
        if self.rules == Rules::MemoryOnly && program.class().is_command() {
            (spec.id.workload, spec.id.environment) = (Class::Function, program.class() as u64);
        }
        spec
    }

    fn decide(&mut self, event: impl FnOnce(&mut Admission<u64, Waiter, ()>)) {
        let effects = self.scheduler.decide(self.now(), event);
        self.perform(effects);
    }

    fn perform(&mut self, effects: Effects) {
        for effect in effects {
            match effect {
                Effect::HandOver { reply: (job, class), pool, held } => {
                    let lease = self.lease(pool.handle, held, class);
                    self.events.push_back(Event::Granted(job, lease));
                }
                Effect::Redirect { reply: (job, _), to, detour } => {
                    self.events.push_back(Event::Redirected(job, to, detour))
                }
                Effect::Refuse { refusal, .. } => panic!("{refusal:?}"),
                Effect::RefreshTerms { pool, router } => {
                    let answer = router.current_terms().as_mut().poll(&mut Context::from_waker(Waker::noop()));
                    let Poll::Ready(terms) = answer else { unreachable!("the router never waits") };
                    let Some(mut locked) = pool.try_lock() else { continue };
                    locked.set_terms(terms, self.now());
                    let id = locked.spec.id.clone();
                    drop(locked);
                    let effects = self.scheduler.run_actor(&id, self.now());
                    self.perform(effects);
                }
                Effect::Wake { .. } | Effect::PoolEmptied { .. } => {}
                operation => self.operations.push(operation),
            }
        }
    }

    fn lease(&mut self, pool: PoolHandle, held: Held<u64>, class: Class) -> LeaseId {
        if self.rules == Rules::Current {
            let meter = (class == Class::Function).then(Arc::default);
            self.scheduler.admission.pool(pool).lock().lease_began(held.id, meter.as_ref(), self.now());
        }
        self.next_lease += 1;
        let lease = Lease { pool, held, class, began_ms: self.now_ms, initialization_ms: 0 };
        self.leases.insert(self.next_lease, lease);
        self.next_lease
    }

    fn take_instant_step(&mut self, id: LeaseId) {
        let now = self.now();
        let (run, lease) = (self.running.get_mut(&id).unwrap(), self.leases.get_mut(&id).unwrap());
        let (handle, held, pool) = (lease.pool, Held { ..lease.held }, self.scheduler.admission.pool(lease.pool));
        match run.steps.pop_front() {
            Some(Step::FinishInitialization) => {
                lease.initialization_ms = self.now_ms - std::mem::replace(&mut run.code_began_ms, self.now_ms);
                self.start_times_ms.insert(held.id, STEP_MS + lease.initialization_ms);
                pool.lock().initialized(held.id, std::mem::take(&mut run.used), now);
                let is_shared = run.job.program.spec.slots > 1;
                self.decide(|admission| admission.booted(held.id));
                if is_shared {
                    self.decide(|admission| admission.opened(handle, held));
                }
            }
            Some(Step::Call(child)) => {
                run.steps.push_front(Step::AwaitChild);
                let depth = match self.rules {
                    Rules::Current => pool.lock().called_action(held.id).expect("a function has a depth").depth,
                    Rules::MemoryOnly => 0,
                };
                self.events.push_back(Event::Called { parent: id, child, depth });
            }
            Some(lasting) => run.steps.push_front(lasting),
            None => self.end(id, None),
        }
    }

    fn end(&mut self, id: LeaseId, remainder: Option<Program>) {
        let Run { job, code_began_ms, has_loaded, used, .. } = self.running.remove(&id).unwrap();
        let lease = &self.leases[&id];
        self.scheduler.admission.pool(lease.pool).lock().call_ended(lease.held.id, Some(used), self.now());
        self.events.push_back(Event::Ended(Ended { job, lease: id, code_began_ms, has_loaded, remainder }));
    }

    fn review(&mut self) {
        let due = self.scheduler.admission.due_samples().unwrap_or_default();
        let samples = due.into_iter().map(|request| {
            let run = self.running.iter().find(|(id, _)| self.leases[id].held.id == request.container);
            let sample = run.map(|(_, run)| CpuSample { runnable_threads: run.is_runnable().into(), used: run.used });
            (request, sample.unwrap_or_default())
        });
        let (samples, now) = (samples.collect(), self.now());
        self.decide(|admission| admission.review(samples, now));
    }

    fn must_yield(&self, id: LeaseId, job: &Job) -> bool {
        let Lease { began_ms, class, .. } = &self.leases[&id];
        let stopped = Duration::from_millis(began_ms.saturating_sub(job.arrived_ms));
        *class == Class::Worker
            && (!job.has_yielded || self.at(*began_ms) + worker_uptime_after(stopped) <= self.now())
            && self.scheduler.admission.is_worker_in_the_way(&job.program.spec.id)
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
