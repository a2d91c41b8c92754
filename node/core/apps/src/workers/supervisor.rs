//! Runs one worker of one version until it is told to stop.

use std::{
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use protocol::{
    EntityName,
    call::ActionCall,
    usage::{DAY_MS, Totals, UsageKey},
};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use whisp_admin_api::Audience;
use whisp_base::{background::loops, backoff::Backoff, clock};
use whisp_containers::{
    AcquireError, Lease, PoolSpec,
    admission::worker_uptime_after,
    app::{AppServer, ProcessExit},
};
use whisp_entities::resolved::ResolvedAction;

use super::{WorkerReport, WorkerState, Workers};
use crate::launch::{AppCommand, Failure, FailureKind, events::AppEvent};
use whisp_invoke::{context::Context, shortage::Shortage};

const BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(60));
/// How long a worker waits for memory before that is reported.
const MEMORY_TIMEOUT: Duration = Duration::from_secs(2);
/// The grace period after [`Worker::shorten_grace`].
const SHORT_GRACE: Duration = Duration::from_secs(1);
/// How often a running worker checks whether other work needs its memory.
const YIELD_INTERVAL: Duration = Duration::from_millis(500);
const YIELDED: &str =
    "The worker has stopped because a task or a nested call needs the memory. It starts again afterwards.";

/// How one run of a worker has ended.
enum RunEnd {
    /// It has exited after this long, or did not start.
    Failed(Duration),
    /// It has stopped for other work.
    Yielded,
    Stopped,
}

/// What all workers of an app run with. They are replaced when the key of `pool` changes.
pub(crate) struct WorkerSpec {
    pub action: Arc<ResolvedAction>,
    pub work: ActionCall,
    pub pool: PoolSpec,
}

pub(crate) struct Worker {
    pub spec: Arc<WorkerSpec>,
    process: String,
    command: String,
    report: Mutex<WorkerReport>,
    is_node_at_fault: AtomicBool,
    stop: CancellationToken,
    short_grace: CancellationToken,
}

impl Worker {
    /// Starts a worker, which `workers` lists until it has stopped. The node's shutdown stops it too.
    pub fn spawn(workers: &Arc<Workers>, spec: Arc<WorkerSpec>, process: String, command: String) -> Arc<Self> {
        let context = &workers.launcher.context;
        let report = WorkerReport {
            app: spec.work.action.clone(),
            process: process.clone(),
            version: spec.action.version.clone(),
            state: WorkerState::Starting,
            since_ms: clock::unix_ms(),
            restarts: 0,
            memory_mb: spec.action.action.limits.memory_mb,
            error: None,
        };
        let worker = Arc::new(Self {
            spec,
            process,
            command,
            report: Mutex::new(report),
            is_node_at_fault: AtomicBool::new(false),
            stop: context.stopping.child_token(),
            short_grace: CancellationToken::new(),
        });
        workers.all.lock().push(Arc::clone(&worker));
        let state = (Arc::clone(&worker), Arc::clone(workers));
        loops::WORKER.spawn(&context.background, state, |(worker, workers)| worker.supervise(workers));
        worker
    }

    /// Sends SIGTERM, and SIGKILL after the app's grace period.
    pub fn stop(&self) {
        self.stop.cancel();
    }

    /// Overrides the app's grace period, even if that has begun.
    pub fn shorten_grace(&self) {
        self.short_grace.cancel();
    }

    pub fn namespace(&self) -> &EntityName {
        &self.spec.work.namespace
    }

    pub fn report(&self) -> WorkerReport {
        self.report.lock().clone()
    }

    pub fn state(&self) -> WorkerState {
        self.report.lock().state
    }

    /// Whether it is down for a reason that another node may not have.
    pub fn is_node_at_fault(&self) -> bool {
        self.is_node_at_fault.load(Ordering::Relaxed)
    }

    async fn supervise(self: Arc<Self>, workers: Arc<Workers>) {
        let mut backoff = BACKOFF;
        let mut yielded_at: Option<Instant> = None;
        loop {
            let uptime = match self.attempt(&workers, yielded_at.take()).await {
                RunEnd::Failed(uptime) => uptime,
                RunEnd::Yielded => {
                    yielded_at = Some(Instant::now());
                    self.report.lock().error = Some(YIELDED.to_owned());
                    self.enter(WorkerState::NoMemory);
                    continue;
                }
                RunEnd::Stopped => break,
            };
            if self.stop.run_until_cancelled(sleep(backoff.restart_delay(uptime))).await.is_none() {
                break;
            }
            self.report.lock().restarts += 1;
            self.enter(WorkerState::Starting);
        }
        workers.all.lock().retain(|worker| !Arc::ptr_eq(worker, &self));
    }

    /// Runs the command once, in a new container.
    async fn attempt(&self, workers: &Workers, yielded_at: Option<Instant>) -> RunEnd {
        let (context, leases) = (&workers.launcher.context, &workers.scheduler.forwarder.worker_leases);
        let (lease, server) = match self.stop.run_until_cancelled(self.start(workers)).await {
            None => return RunEnd::Stopped,
            Some(Ok(started)) => started,
            Some(Err(failure)) => {
                workers.launcher.events.report(&self.spec.action, &self.process, AppEvent::DidNotStart(&failure));
                self.fail(WorkerState::Backoff, failure);
                return RunEnd::Failed(Duration::ZERO);
            }
        };
        let began = Instant::now();
        if self.is_node_at_fault.swap(false, Ordering::Relaxed) || yielded_at.is_some() {
            self.report.lock().error = None;
        }
        self.enter(WorkerState::Running);
        leases.fetch_add(1, Ordering::Relaxed);
        self.meter(context, &Totals { activations: 1, cold_starts: 1, ..Totals::default() });
        let min_uptime = yielded_at.map_or(Duration::ZERO, |at| worker_uptime_after(at.elapsed()));
        let exit = context.meter.bill_while(&self.spec.action.action, self.run(workers, &server, min_uptime)).await;
        leases.fetch_sub(1, Ordering::Relaxed);
        lease.destroy();

        let Some(exit) = exit else { return if self.stop.is_cancelled() { RunEnd::Stopped } else { RunEnd::Yielded } };
        let cause = format!("The process {} {exit}.", self.process);
        let failure = Failure { kind: FailureKind::Crashed, cause, output: server.last_output() };
        workers.launcher.events.report(&self.spec.action, &self.process, AppEvent::Crashed(&failure));
        self.meter(context, &Totals { failures: 1, ..Totals::default() });
        self.fail(WorkerState::Backoff, failure);
        RunEnd::Failed(began.elapsed())
    }

    async fn start(&self, workers: &Workers) -> Result<(Lease, Arc<AppServer>), Failure> {
        let WorkerSpec { action, work, .. } = &*self.spec;
        let mut lease = self.acquire(workers).await.map_err(|error| match error {
            AcquireError::Create(error) => Failure::of_start(action, error),
            error => match workers.scheduler.shortages.memory_refusal(&self.spec.pool, &error) {
                Some(shortage) => self.memory_failure(&shortage),
                None => Failure::new(FailureKind::Unavailable, format!("The worker got no container: {error}.")),
            },
        })?;
        let command = AppCommand { process: &self.process, command: &self.command, task: None, tee: None };
        let server = workers.launcher.start_command(work, action, &mut lease, command).await?;
        Ok((lease, server))
    }

    /// Reports a lack of memory without giving up its place in the queue.
    async fn acquire(&self, workers: &Workers) -> Result<Lease, AcquireError> {
        let context = &workers.launcher.context;
        let WorkerSpec { action, pool, .. } = &*self.spec;
        let mut acquired = pin!(context.pools.lease_here(pool.clone(), context.hosts(action).terms(), None));
        loop {
            if let Ok(outcome) = timeout(MEMORY_TIMEOUT, &mut acquired).await {
                return outcome;
            }
            if let Some(shortage) =
                workers.scheduler.shortages.memory_wait(Duration::ZERO, |waiting| waiting.id == pool.id)
            {
                let has_yielded = self.state() == WorkerState::NoMemory;
                let failure = if has_yielded {
                    Failure::new(FailureKind::Unavailable, YIELDED)
                } else {
                    self.memory_failure(&shortage)
                };
                self.fail(WorkerState::NoMemory, failure);
                return acquired.await;
            }
        }
    }

    fn memory_failure(&self, shortage: &Shortage) -> Failure {
        Failure::new(FailureKind::Unavailable, shortage.explain("The worker", Audience::Tenant(self.namespace())))
    }

    /// Waits until the process has ended. Returns `None` if it was told to.
    async fn run(&self, workers: &Workers, server: &AppServer, min_uptime: Duration) -> Option<ProcessExit> {
        tokio::select! {
            biased;
            () = self.stop.cancelled() => self.enter(WorkerState::Stopping),
            exit = server.ended() => return Some(exit.clone()),
            () = self.begin_yield(workers, min_uptime) => {
                server.note("whisp: the worker stops until a task or a nested call has ended, because the node lacks memory for both");
            }
        }
        server.begin_stop(self.spec.action.processes.stop_grace());
        if self.short_grace.run_until_cancelled(server.ended()).await.is_none() {
            server.stop(SHORT_GRACE).await;
        }
        None
    }

    /// Enters [`WorkerState::Stopping`] once other work needs the memory. A namespace's workers stop one at a time, so that no more
    /// stop than necessary.
    async fn begin_yield(&self, workers: &Workers, min_uptime: Duration) {
        let began = Instant::now();
        let key = &self.spec.pool.id;
        loop {
            sleep(YIELD_INTERVAL).await;
            if began.elapsed() < min_uptime && !workers.has_trial(self.namespace()) {
                continue;
            }
            let all = workers.all.lock();
            let is_stopping = |other: &Arc<Self>| {
                other.spec.pool.id.namespace == key.namespace && other.state() == WorkerState::Stopping
            };
            if workers.launcher.context.pools.is_worker_in_the_way(key) && !all.iter().any(is_stopping) {
                return self.enter(WorkerState::Stopping);
            }
        }
    }

    fn meter(&self, context: &Context, totals: &Totals) {
        let day = (clock::unix_ms() / DAY_MS) as u32;
        let key = UsageKey { day, namespace: self.namespace().clone(), action: self.spec.work.action.to_string() };
        context.meter.add_totals(key, totals);
    }

    fn fail(&self, state: WorkerState, failure: Failure) {
        self.is_node_at_fault.store(failure.kind == FailureKind::Unavailable, Ordering::Relaxed);
        self.report.lock().error = Some(self.spec.action.log_mask(&[]).apply(&failure.cause));
        self.enter(state);
    }

    fn enter(&self, state: WorkerState) {
        let mut report = self.report.lock();
        (report.state, report.since_ms) = (state, clock::unix_ms());
    }
}
