//! Finds a container for a request, on this node or a peer, and connects to its server.
//!
//! Nothing of the request is sent before a connection exists, so every failure up to then is retried elsewhere.

use std::{
    collections::HashMap,
    io,
    pin::pin,
    sync::Arc,
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use protocol::EntityName;
use protocol::{NodeId, app::Form, call::ActionCall, messages};
use tokio_util::sync::CancellationToken;
use whisp_admin_api::Audience;
use whisp_base::task::boxed;
use whisp_containers::{
    AcquireError, Lease, PoolId, Workload,
    queue::{Entry, Lane, Origin},
};
use whisp_entities::{check_action_limits, resolved::ResolvedAction};

use super::{
    Apps, Failure, FailureKind, Target, Upstream,
    tunnel::Tunnel,
    upstream::{Permits, Slot},
    watchdog::Watchdog,
};
use crate::launch::start_timeout;
use whisp_invoke::{
    api_key,
    forwarding::{Forwardable, PeerReply, is_over, support::Attempts},
    job::entry_of,
    scheduler::Scheduled,
};

/// Containers that a request tries if their servers refuse the connection.
const MAX_ATTEMPTS: usize = 3;
/// After a failed start, requests fail with its cause for this long instead of each starting a container.
const START_BACKOFF: Duration = Duration::from_secs(1);
/// Lets a server that does not listen fail with its own cause before its request gives up.
const START_MARGIN: Duration = Duration::from_secs(5);
/// How long a request that cannot run on this node waits for peers that lag behind.
const PEER_TIMEOUT: Duration = Duration::from_secs(10);
/// How often a request that waits for a container says why in its app's status.
const REPORT_INTERVAL: Duration = Duration::from_secs(4);

/// Which idle connections a request may use. A server may close one just as the request arrives.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reuse {
    /// The request can be repeated.
    Any,
    /// It cannot, so the connection must be younger than the keep-alive timeout of any common server.
    Recent,
    Never,
}

impl Reuse {
    const fn max_idle(self) -> Option<Duration> {
        match self {
            Self::Any => Some(Duration::MAX),
            Self::Recent => Some(Duration::from_secs(1)),
            Self::Never => None,
        }
    }
}

#[derive(Default)]
pub(super) struct FailedStarts(Mutex<HashMap<PoolId, (Instant, Failure)>>);

impl FailedStarts {
    fn add(&self, key: PoolId, failure: Failure) {
        let mut failures = self.0.lock();
        failures.retain(|_, (at, _)| at.elapsed() < START_BACKOFF);
        failures.insert(key, (Instant::now(), failure));
    }

    fn recent(&self, key: &PoolId) -> Option<Failure> {
        self.0.lock().get(key).filter(|(at, _)| at.elapsed() < START_BACKOFF).map(|(_, failure)| failure.clone())
    }
}

impl Target {
    pub(super) fn pool_id(&self) -> PoolId {
        PoolId {
            namespace: self.owner.namespace.clone(),
            generation: self.generation,
            action: self.action.action.fqn(),
            revision: self.action.revision,
            environment: api_key::pool_environment(&self.action, &self.init_env),
            workload: Workload::Server,
        }
    }
}

impl Apps {
    /// Connects to a server of `target`, which is started first if necessary. Cancel safe.
    ///
    /// # Errors
    /// [`Failure`]; no server has received anything.
    pub async fn connect(&self, target: &Target, reuse: Reuse) -> Result<Upstream, Failure> {
        let context = &self.0.context;
        check_action_limits(&target.action.action, &context.entities.limits_in_effect(&target.owner.namespace))
            .map_err(|cause| Failure::new(FailureKind::DidNotStart, cause))?;
        let permits = self.permits(&target.owner.namespace)?;
        let mut warm = None;
        if !context.is_draining() && !target.app.sticky {
            warm = context.hosts(&target.action).lease_warm(&target.pool_id()).map(Slot::new);
            let idle = warm.as_ref().zip(reuse.max_idle()).and_then(|(slot, max_idle)| slot.take_idle(max_idle));
            if let Some(stream) = idle
                && let Some(slot) = warm.take()
            {
                return Ok(Upstream::local(self, target, stream, slot, true, permits));
            }
        }
        // Boxed to keep this path out of every request's future.
        Box::pin(self.connect_anywhere(target, warm, reuse, permits)).await
    }

    pub(super) fn permits(&self, namespace: &EntityName) -> Result<Permits, Failure> {
        let connection = self.0.connections.try_reserve(namespace.as_str(), 1);
        Ok(Permits {
            _connection: connection
                .ok_or_else(|| Failure::unavailable("The node has no file descriptors left for apps."))?,
            _under_way: self.0.context.enter().map_err(Failure::unavailable)?,
        })
    }

    async fn connect_anywhere(
        &self,
        target: &Target,
        warm: Option<Slot>,
        reuse: Reuse,
        permits: Permits,
    ) -> Result<Upstream, Failure> {
        let deadline = Instant::now() + start_timeout(&target.action) + START_MARGIN;
        let mut target = target.clone();
        if let Some(slot) = warm {
            return self.connect_here(target, slot, reuse, deadline, permits).await;
        }
        let (mut entry, mut attempts) = (entry_of(&target.work(), Lane::Callers, Origin::Client), Attempts::begin());
        loop {
            let call = AppRequest { apps: self, target: &target, work: target.work(), deadline };
            let began = Instant::now();
            let scheduled = self.schedule(&call, entry).await;
            attempts = self.0.scheduler.forwarder.attempts_after(attempts, began, &target.action);
            match scheduled {
                Scheduled::Here(Ok(lease)) => {
                    return self.connect_here(target, Slot::new(lease), reuse, deadline, permits).await;
                }
                Scheduled::Here(Err(error)) => {
                    // A peer may have another backend, or more memory.
                    let tunnel =
                        self.0.scheduler.forwarder.forward(&call, None, vec![self.0.context.groups.node()]).await;
                    let tunnel = tunnel.unwrap_or_else(|| Err(no_container(self, &target, error)));
                    return Ok(Upstream::remote(tunnel?, permits));
                }
                Scheduled::Forwarded(tunnel) => return Ok(Upstream::remote(tunnel?, permits)),
                Scheduled::Returned => match self.successor(&target).await {
                    Some(successor) => target = successor,
                    None => self.wait_for_host(&target, attempts).await?,
                },
            }
            entry.is_returned = true;
        }
    }

    async fn schedule(&self, call: &AppRequest<'_>, entry: Entry) -> Scheduled<Result<Tunnel, Failure>> {
        let AppRequest { target, work, deadline, .. } = call;
        let mut unable = Vec::new();
        while let Some(home) = self.sticky_home(target, &unable) {
            if home == self.0.context.groups.node() {
                return Scheduled::Here(self.acquire_here(target, *deadline).await);
            }
            match self.open_tunnel(target, home, *deadline).await {
                Some(tunnel) => return Scheduled::Forwarded(tunnel),
                None => unable.push(home),
            }
        }
        let assignment =
            self.reporting_wait(target, self.0.scheduler.wait(work, &target.action, entry, *deadline)).await;
        // The caller offers a request that this node has refused to the peers, whatever the reason.
        self.0.scheduler.follow(call, assignment, false).await
    }

    /// Pauses before the next attempt to forward a request to an app that only peers run.
    async fn wait_for_host(&self, target: &Target, attempts: Attempts) -> Result<(), Failure> {
        let (context, forwarder) = (&self.0.context, &self.0.scheduler.forwarder);
        if forwarder.runs_here(&target.action) {
            return Ok(());
        }
        let is_alone = forwarder.candidates(context.members.live().iter(), &target.action).is_empty();
        if is_alone || attempts.elapsed() >= PEER_TIMEOUT {
            let (kind, obstacle) = (target.action.action.exec.kind(), context.hosts(&target.action).obstacle());
            let text = obstacle.unwrap_or_else(|| format!("No node that runs the kind '{kind}' took the request."));
            return Err(Failure::unavailable(text));
        }
        attempts.pause().await;
        Ok(())
    }

    /// Awaits `wait`, which queues for a container.
    async fn reporting_wait<Wait: Future>(&self, target: &Target, wait: Wait) -> Wait::Output {
        let mut waiting = pin!(wait);
        loop {
            if let Ok(outcome) = tokio::time::timeout(REPORT_INTERVAL, &mut waiting).await {
                return outcome;
            }
            self.report_wait(target);
        }
    }

    fn report_wait(&self, target: &Target) {
        let (shortages, key) = (&self.0.scheduler.shortages, target.pool_id());
        if let Some(shortage) = shortages.memory_wait(Duration::ZERO, |waiting| waiting.id == key) {
            let message = shortage.explain("The app", Audience::Tenant(&key.namespace));
            self.0.launcher.events.request_waits(&target.action, &message);
        }
    }

    /// The version that now serves the request for which `work` stands, if this node can run it. The request was
    /// written for an app of this `form`.
    pub(super) async fn current_target(&self, work: &ActionCall, form: Form) -> Option<Target> {
        let action = self.0.context.entities.action_for(work).await.ok()??;
        let may_serve = work.version.is_pinned() || !action.is_in_rollout();
        let target = self.target_of(action).ok()?;
        (may_serve && target.app.form == form && self.0.scheduler.forwarder.runs_here(&target.action)).then_some(target)
    }

    /// The version that has replaced `target` since the request arrived, if it can take the request.
    async fn successor(&self, target: &Target) -> Option<Target> {
        let current = self.current_target(&target.work(), target.app.form).await?;
        (current.pool_id() != target.pool_id()).then_some(current)
    }

    /// A container of this node, which may not be started yet.
    pub(super) async fn acquire_here(&self, target: &Target, deadline: Instant) -> Result<Lease, AcquireError> {
        let (pools, hosts) = (&self.0.context.pools, self.0.context.hosts(&target.action));
        if let Some(lease) = hosts.lease_warm(&target.pool_id()) {
            return Ok(lease);
        }
        let work = target.work();
        let acquired = pools.lease_here(self.0.context.pool_spec(&work, &target.action), hosts.terms(), Some(deadline));
        self.reporting_wait(target, acquired).await
    }

    /// Connects through `slot`, or through another container of this node if that one's server or version has gone.
    pub(super) async fn connect_here(
        &self,
        mut target: Target,
        slot: Slot,
        reuse: Reuse,
        deadline: Instant,
        permits: Permits,
    ) -> Result<Upstream, Failure> {
        let mut first = Some(slot);
        let mut attempts = 0;
        loop {
            let slot = self.started_slot(&mut target, first.take(), deadline).await?;
            if let Some(stream) = reuse.max_idle().and_then(|max_idle| slot.take_idle(max_idle)) {
                return Ok(Upstream::local(self, &target, stream, slot, true, permits));
            }
            let connected = tokio::time::timeout(target.timeout(), slot.connect()).await;
            let error = match connected {
                Ok(Ok(stream)) => return Ok(Upstream::local(self, &target, stream, slot, false, permits)),
                Ok(Err(error)) => error,
                Err(_elapsed) => {
                    Watchdog::new(self, &target).unanswered(slot, None, target.timeout());
                    let cause = "The app accepted no connection within its timeout.";
                    return Err(Failure::new(FailureKind::TimedOut, cause));
                }
            };
            // Containers that died while they were idle do not count.
            attempts += usize::from(slot.start_time().is_some());
            match error.kind() {
                io::ErrorKind::ConnectionRefused => Watchdog::new(self, &target).refused(slot).await,
                _ => slot.destroy(),
            }
            if attempts == MAX_ATTEMPTS || Instant::now() >= deadline {
                return Err(Failure::new(FailureKind::Crashed, format!("The app stopped listening: {error}.")));
            }
        }
    }

    /// `first` or another slot, with its server started. Changes `target` instead of starting a replaced version,
    /// whose code may be gone and whose container would compete with the new version for memory.
    async fn started_slot(
        &self,
        target: &mut Target,
        mut first: Option<Slot>,
        deadline: Instant,
    ) -> Result<Slot, Failure> {
        loop {
            let slot = match first.take() {
                Some(slot) => slot,
                None => {
                    Slot::new(self.acquire_here(target, deadline).await.map_err(|it| no_container(self, target, it))?)
                }
            };
            if slot.is_started() {
                return Ok(slot);
            }
            let successor = match self.successor(target).await {
                Some(successor) => successor,
                None => match self.start_detached(target, slot).await {
                    Ok(slot) => return Ok(slot),
                    Err(failure) => self.successor(target).await.ok_or(failure)?,
                },
            };
            *target = successor;
        }
    }

    /// Starts the server in a task of its own, because other requests may be waiting for the same container.
    async fn start_detached(&self, target: &Target, slot: Slot) -> Result<Slot, Failure> {
        let mut lease: Lease = slot.into_lease();
        if let Some(failure) = self.0.failed_starts.recent(&target.pool_id()) {
            lease.release();
            return Err(failure);
        }
        let (apps, target, began) = (self.clone(), target.clone(), Instant::now());
        let caller_left = CancellationToken::new();
        let _guard = caller_left.clone().drop_guard();
        let started = self.0.context.background.spawn(async move {
            let (context, work) = (&apps.0.context, target.work());
            // A shutdown does not wait for a start whose caller has left.
            let abandoned = async {
                caller_left.cancelled().await;
                context.stopping.cancelled().await;
            };
            let outcome = tokio::select! {
                outcome = apps.0.launcher.start_server(&work, &target.action, &mut lease) => outcome,
                () = abandoned => return Err(Failure::unavailable(messages::NODE_STOPS)),
            };
            match outcome {
                Ok(()) => Ok(Slot::started(lease, began.elapsed())),
                Err(failure) => {
                    apps.0.failed_starts.add(target.pool_id(), failure.clone());
                    Err(failure)
                }
            }
        });
        started.await.map_err(|_aborted| Failure::unavailable(messages::ABNORMAL_RUN))?
    }
}

/// A request that needs a container.
struct AppRequest<'a> {
    apps: &'a Apps,
    target: &'a Target,
    work: ActionCall,
    deadline: Instant,
}

#[boxed]
impl Forwardable<Result<Tunnel, Failure>> for AppRequest<'_> {
    fn work(&self) -> &ActionCall {
        &self.work
    }

    fn action(&self) -> &Arc<ResolvedAction> {
        &self.target.action
    }

    fn deadline(&self) -> Instant {
        self.deadline
    }

    async fn send(&self, node: NodeId, _must_stay: bool) -> PeerReply<Result<Tunnel, Failure>> {
        if is_over(self.deadline) {
            return PeerReply::Unable;
        }
        self.apps.open_tunnel(self.target, node, self.deadline).await.map_or(PeerReply::Unable, PeerReply::Taken)
    }
}

fn no_container(apps: &Apps, target: &Target, error: AcquireError) -> Failure {
    let spec = apps.0.context.pool_spec(&target.work(), &target.action);
    if let Some(shortage) = apps.0.scheduler.shortages.memory_refusal(&spec, &error) {
        return Failure::unavailable(shortage.explain("The app", Audience::Tenant(&target.owner.namespace)));
    }
    match error {
        AcquireError::Create(error) => Failure::of_start(&target.action, error),
        AcquireError::ShuttingDown => Failure::unavailable(messages::NODE_STOPS),
        error => Failure::unavailable(format!("The app got no container: {error}.")),
    }
}
