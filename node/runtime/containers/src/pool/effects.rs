//! Performs the effects of queues and admission, always after releasing their locks.

use std::{
    collections::VecDeque,
    time::{Duration, Instant},
};

use tokio::task::{JoinError, JoinHandle};
use tokio_util::sync::CancellationToken;
use tracing::{debug, error, info, warn};
use whisp_base::task;

use super::{AcquireError, Assignment, Detour, Effect, Lease, NodeAdmission, Pools, creation_health::trial_kind};
use crate::{
    backend::{ALLOW_CONCURRENT, ContainerRequest, ContainerSpec},
    container::{Live, Operation, Outcome},
    held::{ContainerId, Held},
    prewarm::{CellId, StemCell},
    queue::Refusal,
    spec::PoolSpec,
};

/// A creation slower than this is assumed to be waiting on something remote, such as a registry.
const SLOW_CREATION: Duration = Duration::from_secs(5);
/// A new container counts against the limit on concurrent creations until it is initialized, but no longer than this:
/// its code may be waiting for I/O.
const BOOT_TIMEOUT: Duration = Duration::from_millis(150);
/// Delay before replacing a stem cell while actions run, so that the activation that took it can finish first.
const REFILL_DELAY: Duration = Duration::from_millis(100);

impl Pools {
    /// Applies `event` under the node-wide lock, and then performs its effects.
    pub(super) fn decide<T>(&self, event: impl FnOnce(&mut NodeAdmission) -> T) -> T {
        let mut effects = VecDeque::new();
        let result = self.step(event, &mut effects);
        self.perform_all(effects);
        result
    }

    fn decide_after(&self, delay: Duration, event: impl FnOnce(&mut NodeAdmission) + Send + 'static) {
        let pools = self.clone();
        task::spawn_on(&self.inner.runtime, async move {
            tokio::time::sleep(delay).await;
            pools.decide(event);
        });
    }

    fn step<T>(&self, event: impl FnOnce(&mut NodeAdmission) -> T, effects: &mut VecDeque<Effect>) -> T {
        let mut admission = self.inner.admission.lock();
        admission.set_time(Instant::now());
        let result = event(&mut admission);
        effects.extend(admission.take_effects());
        let is_open = admission.is_open();
        self.inner.destructions.set_awaited(admission.awaits_destruction());
        drop(admission);
        if !is_open {
            self.inner.changed.notify_waiters();
        }
        result
    }

    /// This is a loop instead of a recursion, because a container may pass through many cancelled calls.
    pub(super) fn perform_all(&self, effects: impl IntoIterator<Item = Effect>) {
        let (mut effects, mut follow_ups) = (effects.into_iter(), VecDeque::new());
        while let Some(effect) = effects.next().or_else(|| follow_ups.pop_front()) {
            self.perform(effect, &mut follow_ups);
        }
    }

    fn perform(&self, effect: Effect, follow_ups: &mut VecDeque<Effect>) {
        match effect {
            Effect::HandOver { reply, pool, held } => {
                let (handle, lease) = (pool.handle, Lease::new(self.clone(), pool, held));
                if let Some(Assignment::Container(unwanted)) = reply.send(Assignment::Container(lease), None)
                    && let Some(held) = unwanted.into_held()
                {
                    self.step(|admission| admission.release(handle, held), follow_ups);
                }
            }
            Effect::Redirect { reply, to, detour } => {
                reply.send(Assignment::Redirect(to), detour.map(|pool| Detour::new(self.clone(), pool)));
            }
            Effect::Refuse { reply, refusal } => {
                let assignment = match refusal {
                    Refusal::Full => Assignment::Refused(AcquireError::Full),
                    Refusal::TooLarge { needed, largest } => {
                        Assignment::Refused(AcquireError::TooLarge { needed, largest })
                    }
                    Refusal::ShuttingDown => Assignment::Refused(AcquireError::ShuttingDown),
                    Refusal::Create(error) => Assignment::Refused(AcquireError::Create(error)),
                    Refusal::Recursion => Assignment::Recursion,
                };
                reply.send(assignment, None);
            }
            Effect::RefreshTerms { pool, router } => {
                task::spawn_on(&self.inner.runtime, self.clone().refresh_terms(pool, router));
            }
            Effect::Start { pool, id, spec } => {
                let request = self.container_request(id, &spec);
                let template = spec.forks.then(|| self.inner.templates.slot(&spec.id).template()).flatten();
                self.inner.actors.run_operation(&spec.id, Operation::Start { action: pool, id, request, template });
            }
            Effect::Pause { pool, spec, idle } => {
                self.inner.actors.run_operation(&spec.id, Operation::Pause { action: pool, idle });
            }
            Effect::Resume { pool, spec, idle } => {
                self.inner.actors.run_operation(&spec.id, Operation::Resume { action: pool, idle });
            }
            Effect::Destroy { held, evicted } => self.destroy(held, evicted),
            Effect::CreateCell { cell, id, config } => self.create_cell(cell, id, &config),
            Effect::RetryCell { cell, after, news } => {
                if let Some(error) = news {
                    warn!(
                        error,
                        "failed to create prewarmed container; retrying without logging repeats of this error"
                    );
                }
                self.decide_after(after, move |admission| admission.retry_cell(cell));
            }
            Effect::CellDoesNotFit { config } => {
                let memory_mb = config.memory.as_mib();
                warn!(
                    kind = config.kind,
                    memory_mb, "skipping prewarmed container: not enough of `containers.memory` is free"
                );
            }
            Effect::Wake { spec } | Effect::PoolEmptied { spec } => self.inner.actors.wake(&spec.id),
        }
    }

    /// Runs `operation` in the background. Pass the outcome to [`Pools::settle`]. If `cancel` stops it, it has failed.
    pub(super) fn spawn_operation(
        &self,
        operation: Operation,
        cancel: CancellationToken,
    ) -> impl Future<Output = Outcome> + use<> {
        let lost = operation.if_lost();
        let started = Instant::now();
        let pools = self.clone();
        let (created, kind) = match &operation {
            Operation::Start { id, request, .. } => (Some(*id), trial_kind(request)),
            Operation::Pause { .. } | Operation::Resume { .. } => (None, None),
        };
        let running = self
            .inner
            .runtime
            .spawn(cancel.run_until_cancelled_owned(operation.run(self.inner.backend.clone(), self.inner.capacity)));
        let running = self.clone().report_if_slow(created, running);
        async move {
            let outcome = running.await.unwrap_or_else(|aborted| {
                error!(error = %aborted, "a container task was aborted");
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
                Err(_elapsed) => self.decide(|admission| admission.booted(id)),
            }
        }
        running.await
    }

    /// Reports the outcome of an operation to admission.
    pub(super) fn settle(&self, outcome: Outcome) {
        match outcome {
            Outcome::Started { action, id, result: Ok(mut live) } => {
                info!(container = live.container.name(), "container started");
                let (booted, pools) = (CancellationToken::new(), self.clone());
                live.boot_permit = Some(booted.clone().drop_guard());
                self.decide(|admission| admission.started(action, id, live));
                task::spawn_on(&self.inner.runtime, async move {
                    let _ = tokio::time::timeout(BOOT_TIMEOUT, booted.cancelled()).await;
                    pools.decide(|admission| admission.booted(id));
                });
            }
            Outcome::Started { action, id, result: Err(error) } => {
                // The activation's record holds the text; whether it is the user's fault or ours is known there.
                debug!(%error, "failed to create container");
                self.inner.metrics.start_failures.inc();
                self.decide(|admission| admission.start_failed(action, id, error));
            }
            Outcome::Paused { action, idle, result: Ok(()) } => {
                self.decide(|admission| admission.paused(action, idle));
            }
            Outcome::Paused { action, idle, result: Err(error) } => {
                warn!(
                    container = idle.held.container.container.name(),
                    %error,
                    "failed to pause container; destroying it"
                );
                self.decide(|admission| admission.pause_failed(action, Some(idle.held)));
            }
            Outcome::Resumed { action, idle, result: Ok(()) } => {
                self.decide(|admission| admission.resumed(action, idle.held));
            }
            Outcome::Resumed { action, idle, result: Err(error) } => {
                warn!(
                    container = idle.held.container.container.name(),
                    %error,
                    "failed to resume container; destroying it"
                );
                self.decide(|admission| admission.resume_failed(action, Some(idle.held)));
            }
            Outcome::PauseLost { action } => self.decide(|admission| admission.pause_failed(action, None)),
            Outcome::ResumeLost { action } => self.decide(|admission| admission.resume_failed(action, None)),
        }
    }

    fn destroy(&self, mut held: Held<Live>, evicted: bool) {
        if evicted {
            self.inner.metrics.evictions.inc();
        }
        // A paused container that does not get its full limit back handles SIGTERM within its reserve.
        let wanted_limit = held.container.limit_for_stop().filter(|_| !evicted);
        let full_limit = wanted_limit.filter(|limit| self.inner.admission.lock().occupy_for_stop(limit - held.bytes));
        let memory_guard = MemoryGuard { pools: self.clone(), bytes: full_limit.unwrap_or(held.bytes) };
        let pools = self.clone();
        let token = self.inner.destructions.tasks.token();
        task::spawn_on(&self.inner.runtime, async move {
            let name = held.container.container.name().to_owned();
            if full_limit.is_some()
                && let Err(error) = held.container.restore_limit().await
            {
                warn!(container = name, %error, "failed to restore a stopping container's memory limit");
            }
            let template = held.container.template().cloned();
            let is_discarded = held.container.is_discarded_fork();
            let census_entry = held.container.census_entry.clone();
            let mut victim = pools.inner.destructions.destroy(held.container, evicted).await;
            if let Some(template) = template {
                if template.has_leftovers() || is_discarded && template.has_new_files() {
                    pools.replace_template(&template);
                }
                if is_discarded && !evicted && victim.is_none() && pools.inner.templates.is_current(&template.slot) {
                    let purged = census_entry.as_ref().map(|entry| entry.purged.clone()).unwrap_or_default();
                    let kept = pools.inner.destructions.keep_template(&template);
                    victim = purged.run_until_cancelled(kept).await.flatten();
                }
                template.release().await;
            }
            info!(container = name, evicted, "container destroyed");
            drop(memory_guard);
            drop((victim, token, census_entry));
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
                if !pools.inner.admission.lock().is_open() {
                    return pools.decide(|admission| admission.cell_called_off(cell, id, bytes));
                }
            }
            let kind = Some(spec.kind.clone());
            let creation = pools.inner.runtime.spawn(Live::create_at_rest(pools.inner.backend.clone(), spec));
            let created = pools.clone().report_if_slow(Some(id), creation).await;
            if let Ok(result) = &created {
                pools.inner.creation.record(kind, result.as_ref().err());
            }
            let error = match created {
                Ok(Ok(live)) => {
                    info!(container = live.container.name(), "prewarmed container started");
                    return pools.decide(|admission| admission.cell_created(cell, id, bytes, live));
                }
                Ok(Err(error)) => error.to_string(),
                Err(aborted) => aborted.to_string(),
            };
            pools.inner.metrics.start_failures.inc();
            pools.decide(|admission| admission.cell_failed(cell, id, error));
        });
    }

    pub(super) fn container_request(&self, id: ContainerId, pool: &PoolSpec) -> ContainerRequest {
        let mut env = self.inner.config.env.clone();
        if pool.slots > 1 {
            // OpenWhisk's images refuse a second activation without it.
            env.push((ALLOW_CONCURRENT.to_owned(), "true".to_owned()));
        }
        let name = pool.container_name(self.inner.config.node.0, id.0);
        ContainerRequest {
            spec: ContainerSpec { name, kind: pool.kind.clone(), image: pool.image.clone(), memory: pool.memory, env },
            workload: pool.id.workload,
            has_own_runtime: pool.has_own_runtime,
            has_large_files: pool.has_large_files,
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
        self.pools.decide(|admission| admission.destroyed(self.bytes));
    }
}
