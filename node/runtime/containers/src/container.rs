//! A live container, and the start, pause and resume operations that admission schedules for it.

mod forks;

use std::{
    any::Any,
    fmt, io,
    sync::Arc,
    time::{Duration, Instant},
};

use tokio::runtime::Handle;
use tokio_util::sync::DropGuard;

use self::forks::Ancestry;
use crate::{
    backend::{Backend, Container, ContainerRequest, ContainerSpec, CreateError},
    census::CensusEntry,
    held::{ContainerId, Idle, Share},
    queue::PoolHandle,
    runtime::{Endpoint, error_mask::ErrorMask, proxy_client::ProxyConnection},
    shared::{Common, Part},
    shrink::Capacity,
    template::Template,
    vitals::Vitals,
};

/// A launcher settles for 100 ms. One that has not answered after this long is blocked by its action, and is replaced.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(5);
/// After a shorter idle time, the logs of the previous call may still be arriving from a Docker engine.
const MIN_IDLE_TIME: Duration = Duration::from_millis(100);

/// What a function's container is doing, which decides how it is stopped. A shared one has the greatest of its handles.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Phase {
    Idle,
    /// It could not be reached between calls, probably because its process is exiting.
    Unreachable,
    /// Its last call has failed in a way that ends it. The record of that call has the cause.
    Failed,
    /// It has a call that has not answered, whose code must be stopped at once.
    Running,
}

/// A running or paused container with its connection.
pub struct Live {
    pub container: Box<dyn Container>,
    /// Open between its first use after start or resume and the next pause.
    pub connection: Option<ProxyConnection>,
    /// `/init` succeeded: it has its code.
    pub initialized: bool,
    /// Time spent on creation and `/init`: the cost of replacing the container.
    pub start_took: Duration,
    /// Data of the container's user, which is dropped with the last handle to the container.
    pub attachment: Option<Arc<dyn Any + Send + Sync>>,
    /// Set by a function's `/init`.
    pub error_mask: Option<Arc<ErrorMask>>,
    pub vitals: Option<Arc<Vitals>>,
    pub phase: Phase,
    /// Whether the last item of a map that it ran has thrown an exception.
    pub has_thrown: bool,
    /// Held until `/init` has succeeded, because the runtime takes CPU time until then.
    pub(crate) boot_permit: Option<DropGuard>,
    /// Set by its first lease.
    pub(crate) census_entry: Option<Arc<CensusEntry>>,
    /// The action's memory limit, while the container's may be lower.
    full_limit: Option<u64>,
    /// Set if the container is shared; `container` is then a handle to it.
    common: Option<Arc<Common>>,
    /// Declared after `container`, so that a fork is dropped before its template.
    ancestry: Ancestry,
    /// The runtime that created the container. Runs the owner task if the container becomes shared.
    runtime: Handle,
}

impl fmt::Debug for Live {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Live").field("name", &self.container.name()).field("initialized", &self.initialized).finish()
    }
}

impl Live {
    pub(crate) async fn start(backend: Arc<dyn Backend>, request: ContainerRequest) -> Result<Self, CreateError> {
        let began = Instant::now();
        Ok(Self::new(backend.start(request).await?, began))
    }

    fn new(container: Box<dyn Container>, began: Instant) -> Self {
        if let Some(meter) = container.cpu_meter() {
            // The sample finds the runtime's processes, while they boot or before any call waits for them.
            meter.sample();
        }
        let (start_took, runtime) = (began.elapsed(), Handle::current());
        Self {
            vitals: container.gauges().map(Vitals::new).map(Arc::new),
            phase: Phase::Idle,
            has_thrown: false,
            container,
            connection: None,
            initialized: false,
            start_took,
            attachment: None,
            error_mask: None,
            boot_permit: None,
            census_entry: None,
            full_limit: None,
            common: None,
            ancestry: Ancestry::None,
            runtime,
        }
    }

    /// Creates a prewarmed container and parks it.
    ///
    /// # Errors
    /// As [`Backend::start`].
    pub async fn create_at_rest(backend: Arc<dyn Backend>, spec: ContainerSpec) -> Result<Self, CreateError> {
        let mut live = Self::start(backend, ContainerRequest::function(spec)).await?;
        let rests = live.container.rest().await;
        rests
            .map(|()| live)
            .map_err(|error| CreateError::Platform(format!("pause state of prewarmed container is unknown: {error}")))
    }

    /// Several activations may use it.
    pub fn is_shared(&self) -> bool {
        self.common.is_some()
    }

    /// Pauses the container. Closes connections first, since they may be half-open after a pause.
    async fn pause(&mut self) -> io::Result<()> {
        self.connection = None;
        if let Some(common) = &self.common {
            common.close_connections();
        }
        let paused = self.container.pause().await;
        self.container.flush_idle_log().await;
        if let Ancestry::Fork { share, .. } = &mut self.ancestry {
            share.pause().await;
        }
        paused
    }

    /// The full limit of a shrunk container that runs again before it is destroyed.
    pub(crate) fn limit_for_stop(&self) -> Option<u64> {
        self.full_limit.filter(|_| self.container.app().is_none_or(|server| server.exit().is_none()))
    }

    pub(crate) async fn restore_limit(&mut self) -> io::Result<()> {
        match self.full_limit.take() {
            Some(limit) => self.container.set_memory_limit(limit).await,
            None => Ok(()),
        }
    }

    /// Restores the memory limit before any process runs again.
    async fn resume(&mut self) -> io::Result<()> {
        self.restore_limit().await?;
        if let Ancestry::Fork { share, .. } = &mut self.ancestry {
            share.resume().await?;
        }
        self.container.resume().await?;
        if self.initialized && self.container.has_launcher() { self.settle().await } else { Ok(()) }
    }

    /// Lets the launcher handle what has happened while it stood still.
    ///
    /// # Errors
    /// The container must not be used. No call has started in it.
    pub async fn settle(&mut self) -> io::Result<()> {
        let settled = async {
            let connection = match self.connection.take() {
                Some(connection) => connection,
                None => ProxyConnection::new(self.container.connect().await?)?.to_launcher(),
            };
            tokio::select! {
                settled = self.connection.insert(connection).settle(SETTLE_TIMEOUT) => settled,
                never = self.container.drain_logs() => match never {},
            }
        };
        settled.await.inspect_err(|_| self.phase = Phase::Unreachable)
    }

    /// Output belongs to the activation `id` from now on.
    pub async fn begin_activation(&mut self, id: protocol::ActivationId) {
        let was_idle = || self.connection.as_ref().is_none_or(|connection| connection.idle_time() >= MIN_IDLE_TIME);
        if !self.container.has_launcher() && self.initialized && was_idle() {
            self.container.flush_idle_log().await;
        }
        self.phase = Phase::Running;
        self.container.begin_activation(id);
    }

    /// Ends a function's process. It gets its stop signal, and may run until `grace` has returned the reason to kill it.
    pub(crate) async fn stop(&mut self, grace: impl Future<Output = &'static str>) {
        if !self.initialized || self.phase == Phase::Running {
            return;
        }
        if self.phase == Phase::Unreachable {
            // This waits for the exit.
            self.container.why_lost(Endpoint::Run).await;
        }
        let last_line = match self.container.exit_cause().await {
            Some(_) if self.phase == Phase::Failed => None,
            Some(cause) => Some(format!("The container ended between calls. {cause}.")),
            None => {
                let mut is_signalled = false;
                let terminate = async {
                    is_signalled = true;
                    self.container.terminate().await;
                };
                let reason = tokio::select! {
                    biased;
                    reason = grace => Some(reason),
                    () = terminate => None,
                };
                reason
                    .filter(|_| is_signalled)
                    .map(|it| format!("The container was killed while it stopped, because {it}."))
            }
        };
        self.container.close_idle_log(last_line).await;
    }

    /// Kills it and removes all it had.
    pub async fn destroy(self) {
        drop(self.connection);
        self.container.destroy().await;
    }
}

impl Share for Live {
    fn split(self) -> (Self, Self) {
        let Self {
            container,
            connection,
            initialized,
            start_took,
            attachment,
            error_mask,
            vitals,
            phase,
            boot_permit,
            census_entry,
            full_limit,
            common,
            // Only containers with one slot fork.
            ancestry: _,
            runtime,
            has_thrown,
        } = self;
        let common = common.unwrap_or_else(|| Common::new(container, &runtime));
        if let Some(connection) = connection {
            common.leave_connection(connection);
        }
        let part = |connection, boot_permit, phase| Self {
            container: Box::new(Part(common.clone())),
            connection,
            initialized,
            start_took,
            attachment: attachment.clone(),
            error_mask: error_mask.clone(),
            vitals: vitals.clone(),
            has_thrown,
            phase,
            boot_permit,
            census_entry: census_entry.clone(),
            full_limit,
            common: Some(common.clone()),
            ancestry: Ancestry::None,
            runtime: runtime.clone(),
        };
        (part(None, None, phase), part(common.take_connection(), boot_permit, Phase::Idle))
    }

    fn is_local(&self) -> bool {
        self.connection.as_ref().is_some_and(ProxyConnection::is_local)
    }

    fn join(mut self, other: Self) -> Self {
        self.initialized |= other.initialized;
        self.start_took = self.start_took.max(other.start_took);
        self.attachment = self.attachment.or(other.attachment);
        self.error_mask = self.error_mask.or(other.error_mask);
        self.census_entry = self.census_entry.or(other.census_entry);
        self.phase = self.phase.max(other.phase);
        if let (Some(common), Some(connection)) = (&self.common, other.connection) {
            common.leave_connection(connection);
        }
        self
    }
}

/// An operation on one of an action's containers.
#[derive(Debug)]
pub(crate) enum Operation {
    /// The container is a fork of `template`, if that is possible.
    Start {
        action: PoolHandle,
        id: ContainerId,
        request: ContainerRequest,
        template: Option<Arc<Template>>,
    },
    Pause {
        action: PoolHandle,
        idle: Idle<Live>,
    },
    Resume {
        action: PoolHandle,
        idle: Idle<Live>,
    },
}

/// The result of an operation. Each must report one, or the pool accounts for its container forever.
#[derive(Debug)]
pub enum Outcome {
    Started {
        action: PoolHandle,
        id: ContainerId,
        result: Result<Live, CreateError>,
    },
    Paused {
        action: PoolHandle,
        idle: Idle<Live>,
        result: io::Result<()>,
    },
    Resumed {
        action: PoolHandle,
        idle: Idle<Live>,
        result: io::Result<()>,
    },
    /// The task panicked or was cancelled in the middle; the container died with it.
    PauseLost {
        action: PoolHandle,
    },
    ResumeLost {
        action: PoolHandle,
    },
}

impl Operation {
    /// With a `capacity`, a pause also shrinks the container.
    pub async fn run(self, backend: Arc<dyn Backend>, capacity: Option<Capacity>) -> Outcome {
        match self {
            Self::Start { action, id, request, template } => {
                if let Some(template) = template
                    && let Some(fork) = Live::fork(template, &request.spec.name).await
                {
                    return Outcome::Started { action, id, result: Ok(fork) };
                }
                Outcome::Started { action, id, result: Live::start(backend, request).await }
            }
            Self::Pause { action, mut idle } => {
                let live = &mut idle.held.container;
                let result = live.pause().await;
                if let Some(capacity) = capacity.filter(|_| result.is_ok() && live.initialized)
                    && let Some(charge) = capacity.shrink(&mut *live.container, idle.held.bytes).await
                {
                    live.full_limit = Some(idle.held.bytes);
                    idle.held.bytes = charge;
                }
                Outcome::Paused { action, idle, result }
            }
            Self::Resume { action, mut idle } => {
                let result = idle.held.container.resume().await;
                Outcome::Resumed { action, idle, result }
            }
        }
    }

    /// The outcome to report if the task panics or is cancelled.
    pub fn if_lost(&self) -> Outcome {
        match self {
            Self::Start { action, id, request, .. } => {
                let error =
                    CreateError::Platform(format!("the creation of container `{}` was aborted", request.spec.name));
                Outcome::Started { action: *action, id: *id, result: Err(error) }
            }
            Self::Pause { action, .. } => Outcome::PauseLost { action: *action },
            Self::Resume { action, .. } => Outcome::ResumeLost { action: *action },
        }
    }
}
