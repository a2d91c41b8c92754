//! Executes the effects that [`PoolState`](crate::pool_state::PoolState) returns, always after releasing its lock.

use std::{
    collections::VecDeque,
    time::{Duration, Instant},
};

use tokio::task::{JoinError, JoinHandle};
use tokio_util::sync::CancellationToken;
use tracing::{debug, error, info, warn};
use whisp_base::task;

use crate::{
    AcquireError, Lease, Need, Pools,
    backend::{ALLOW_CONCURRENT, ContainerSpec, CreateError},
    container::{Live, Outcome, Task},
    creation_health::trial_kind,
    placement::Placed,
    pool::{Responder, State},
    pool_state::{ContainerId, Effect, Effects, Held, Refusal},
    prewarm::{CellId, StemCell},
};

const LOG_TARGET: &str = "node::containers::effects";

/// A creation slower than this is assumed to be waiting on something remote, such as a registry.
const SLOW_CREATION: Duration = Duration::from_secs(5);
/// A new container counts against the limit on concurrent creations until it is initialized, but no longer than this:
/// its code may be waiting for I/O.
const BOOT_TIMEOUT: Duration = Duration::from_millis(150);
/// Delay before replacing a stem cell while actions run, so that the activation that took it can finish first.
const REFILL_DELAY: Duration = Duration::from_millis(100);

type Step = Effect<Live, Responder, CreateError>;
type Work = Effects<Live, Responder, CreateError>;

impl Pools {
    /// Decides under the node-wide lock and carries the decision out.
    pub(crate) fn decide(&self, event: impl FnOnce(&mut State) -> Work) {
        let mut work = VecDeque::new();
        self.step(event, &mut work);
        while let Some(effect) = work.pop_front() {
            self.carry_out(effect, &mut work);
        }
    }

    fn decide_after(&self, delay: Duration, event: impl FnOnce(&mut State) -> Work + Send + 'static) {
        let pools = self.clone();
        task::spawn_on(&self.inner.runtime, async move {
            tokio::time::sleep(delay).await;
            pools.decide(event);
        });
    }

    fn step(&self, event: impl FnOnce(&mut State) -> Work, work: &mut VecDeque<Step>) {
        let mut state = self.inner.state.lock();
        let effects = event(&mut state);
        let open = state.is_open();
        self.inner.destructions.set_awaited(state.awaits_destruction());
        let timer = state.take_delay_timer();
        drop(state);
        if let Some(delay) = timer {
            self.decide_after(delay, State::delay_elapsed);
        }
        work.extend(effects);
        if !open {
            self.inner.changed.notify_waiters();
        }
    }

    /// Appends follow-up effects to `work`. Avoids recursion because a container may pass through many cancelled
    /// waiters.
    fn carry_out(&self, effect: Step, work: &mut VecDeque<Step>) {
        match effect {
            Effect::HandOver { reply: Responder { pool, reply }, action, held } => {
                let lease = Lease::new(self.clone(), pool, action, held);
                if let Err(Ok(Placed::Here(unwanted))) = reply.send(Ok(Placed::Here(lease)))
                    && let Some((_, action, held)) = unwanted.into_parts()
                {
                    self.step(|state| state.hand_back(action, held, Instant::now()), work);
                }
            }
            Effect::Refuse { reply: Responder { reply, .. }, refusal } => {
                let error = match refusal {
                    Refusal::Full => AcquireError::Full,
                    Refusal::TooLarge { needed, largest } => AcquireError::TooLarge { needed, largest },
                    Refusal::ShuttingDown => AcquireError::ShuttingDown,
                    Refusal::Create(error) => AcquireError::Create(error),
                };
                // The waiter may have been cancelled.
                drop(reply.send(Err(error)));
            }
            Effect::Start { action, id, need } => {
                let spec = self.spec(id, &need);
                self.inner.actors.perform(self, &need.key, Task::Start { action, id, spec });
            }
            Effect::Pause { action, need, idle } => {
                self.inner.actors.perform(self, &need.key, Task::Pause { action, idle });
            }
            Effect::Resume { action, need, idle } => {
                self.inner.actors.perform(self, &need.key, Task::Resume { action, idle });
            }
            Effect::Destroy { held, evicted } => self.destroy(held, evicted),
            Effect::CreateCell { cell, id, config } => self.create_cell(cell, id, &config),
            Effect::RetryCell { cell, after, news } => {
                if let Some(error) = news {
                    warn!(
                        target: LOG_TARGET,
                        error,
                        "failed to create prewarmed container; retrying without logging repeats of this error"
                    );
                }
                self.decide_after(after, move |state| state.retry_cell(cell));
            }
            Effect::CellDoesNotFit { config } => {
                let memory_mb = config.memory.as_mib();
                warn!(
                    target: LOG_TARGET,
                    kind = config.kind,
                    memory_mb,
                    "skipping prewarmed container: not enough of `containers.memory` is free"
                );
            }
            Effect::ActionGone { need } => self.inner.actors.nothing_left(&need.key),
        }
    }

    /// Runs `task` in the background. Pass the outcome to [`Pools::settle`]. If `cancel` stops the task, it has failed.
    pub(crate) fn perform(&self, task: Task, cancel: CancellationToken) -> impl Future<Output = Outcome> + use<> {
        let lost = task.if_lost();
        let started = Instant::now();
        let pools = self.clone();
        let (created, kind) = match &task {
            Task::Start { id, spec, .. } => (Some(*id), trial_kind(&spec.clone().into())),
            Task::Pause { .. } | Task::Resume { .. } => (None, None),
        };
        let running = self
            .inner
            .runtime
            .spawn(cancel.run_until_cancelled_owned(task.run_with(self.inner.backend.clone(), self.inner.capacity)));
        let running = self.clone().report_if_slow(created, running);
        async move {
            let outcome = running.await.unwrap_or_else(|aborted| {
                error!(target: LOG_TARGET, error = %aborted, "a container task was aborted");
                None
            });
            if let Some(Outcome::Started { result, .. }) = &outcome {
                pools.inner.creation.record(kind, result.as_ref().err());
                if result.is_ok() {
                    pools.inner.metrics.started_in(started.elapsed());
                }
            }
            outcome.unwrap_or(lost)
        }
    }

    /// Awaits `running`. A slow creation stops counting against the limit on concurrent creations.
    async fn report_if_slow<T>(self, created: Option<ContainerId>, mut running: JoinHandle<T>) -> Result<T, JoinError> {
        if let Some(id) = created {
            match tokio::time::timeout(SLOW_CREATION, &mut running).await {
                Ok(done) => return done,
                Err(_elapsed) => self.decide(|state| state.takes_long(id)),
            }
        }
        running.await
    }

    /// Applies a task's outcome to the pool state.
    pub(crate) fn settle(&self, outcome: Outcome) {
        let now = Instant::now();
        match outcome {
            Outcome::Started { action, id, result: Ok(mut live) } => {
                info!(target: LOG_TARGET, container = live.container.name(), "container started");
                let (booted, pools) = (CancellationToken::new(), self.clone());
                live.boot_permit = Some(booted.clone().drop_guard());
                self.decide(|state| state.booting(action, id, live, now));
                task::spawn_on(&self.inner.runtime, async move {
                    let _ = tokio::time::timeout(BOOT_TIMEOUT, booted.cancelled()).await;
                    pools.decide(|state| state.takes_long(id));
                });
            }
            Outcome::Started { action, id, result: Err(error) } => {
                // The activation's record holds the text; whether it is the user's fault or ours is known there.
                debug!(target: LOG_TARGET, %error, "failed to create container");
                self.inner.metrics.start_failures.inc();
                self.decide(|state| state.start_failed(action, id, error));
            }
            Outcome::Paused { action, idle, result: Ok(()) } => {
                self.decide(|state| state.paused(action, idle, now));
            }
            Outcome::Paused { action, idle, result: Err(error) } => {
                warn!(
                    target: LOG_TARGET,
                    container = idle.held.container.container.name(),
                    %error,
                    "failed to pause container; destroying it"
                );
                self.decide(|state| state.pause_failed(action, Some(idle.held)));
            }
            Outcome::Resumed { action, idle, result: Ok(()) } => {
                self.decide(|state| state.resumed(action, idle, now));
            }
            Outcome::Resumed { action, idle, result: Err(error) } => {
                warn!(
                    target: LOG_TARGET,
                    container = idle.held.container.container.name(),
                    %error,
                    "failed to resume container; destroying it"
                );
                self.decide(|state| state.resume_failed(action, Some(idle.held)));
            }
            Outcome::PauseLost { action } => self.decide(|state| state.pause_failed(action, None)),
            Outcome::ResumeLost { action } => self.decide(|state| state.resume_failed(action, None)),
        }
    }

    fn destroy(&self, mut held: Held<Live>, evicted: bool) {
        if evicted {
            self.inner.metrics.evictions.inc();
        }
        // A paused server that does not get its full limit back handles SIGTERM within its reserve.
        let wanted_limit = held.container.limit_for_stop().filter(|_| !evicted);
        let full_limit = wanted_limit.filter(|limit| self.inner.state.lock().occupy_for_stop(limit - held.bytes));
        let memory_guard = MemoryGuard { pools: self.clone(), bytes: full_limit.unwrap_or(held.bytes) };
        let pools = self.clone();
        let app_task = held.container.container.app().map(|_| self.inner.destructions.tasks.token());
        task::spawn_on(&self.inner.runtime, async move {
            let name = held.container.container.name().to_owned();
            if full_limit.is_some()
                && let Err(error) = held.container.restore_limit().await
            {
                warn!(target: LOG_TARGET, container = name, %error, "failed to restore a stopping app's memory limit");
            }
            let victim = pools.inner.destructions.destroy(held.container, evicted).await;
            info!(target: LOG_TARGET, container = name, evicted, "container destroyed");
            drop(memory_guard);
            drop((victim, app_task));
        });
    }

    fn create_cell(&self, cell: CellId, id: ContainerId, config: &StemCell) {
        let spec = ContainerSpec {
            name: config.container_name(self.inner.config.node.0, id.0),
            kind: config.kind.clone(),
            image: None,
            memory: config.memory,
            env: self.inner.config.env.clone(),
        };
        let (pools, bytes) = (self.clone(), config.memory.bytes());
        task::spawn_on(&self.inner.runtime, async move {
            if pools.leases() > 0 {
                // Leave the CPU to the activation that may just have taken the previous cell.
                tokio::time::sleep(REFILL_DELAY).await;
                if !pools.inner.state.lock().is_open() {
                    return pools.decide(|state| state.cell_called_off(cell, id, bytes));
                }
            }
            let kind = trial_kind(&spec.clone().into());
            let creation = pools.inner.runtime.spawn(Live::create_at_rest(pools.inner.backend.clone(), spec));
            let created = pools.clone().report_if_slow(Some(id), creation).await;
            if let Ok(result) = &created {
                pools.inner.creation.record(kind, result.as_ref().err());
            }
            let error = match created {
                Ok(Ok(live)) => {
                    info!(target: LOG_TARGET, container = live.container.name(), "prewarmed container started");
                    return pools.decide(|state| state.cell_created(cell, id, bytes, live, Instant::now()));
                }
                Ok(Err(error)) => error.to_string(),
                Err(aborted) => aborted.to_string(),
            };
            pools.inner.metrics.start_failures.inc();
            pools.decide(|state| state.cell_failed(cell, id, error));
        });
    }

    pub(crate) fn spec(&self, id: ContainerId, need: &Need) -> ContainerSpec {
        let mut env = self.inner.config.env.clone();
        if need.slots > 1 {
            // OpenWhisk's images refuse a second activation without it.
            env.push((ALLOW_CONCURRENT.to_owned(), "true".to_owned()));
        }
        if need.kind.starts_with(crate::built::LARGE_FILES_PREFIX) {
            env.push((crate::built::HAS_LARGE_FILES.to_owned(), "true".to_owned()));
        }
        ContainerSpec {
            name: need.container_name(self.inner.config.node.0, id.0),
            kind: need.runtime_kind().to_owned(),
            image: need.image.clone(),
            memory: need.memory,
            env,
        }
    }
}

/// Releases a container's memory on drop, even if the destroy task panics or is cancelled at runtime shutdown. In those
/// cases dropping the container kills it.
struct MemoryGuard {
    pools: Pools,
    bytes: u64,
}

impl Drop for MemoryGuard {
    fn drop(&mut self) {
        self.pools.decide(|state| state.destroyed(self.bytes));
    }
}
