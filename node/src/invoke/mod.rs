//! The entry point for running actions. Both [`blocking`] calls and [`accepted`] work lease a container, [`run`] on it
//! and produce a record. [`placement`] chooses the node and [`remote`] forwards to it; `kinds` limits the choice to
//! nodes that run the action's kind. `flow` breaks sequences and compositions into steps, which take the same two paths.

pub mod accepted;
mod active;
pub mod blocking;
mod cancel;

mod detach;
mod error;
mod flow;
mod idempotency;
mod in_flight;
mod kinds;
mod min_warm;
pub mod placement;
mod queues;
mod released;
pub mod remote;
pub mod run;
mod schedule;
pub(crate) mod stream;
#[cfg(test)]
mod tests;
mod traces;

use std::{
    sync::{Arc, OnceLock},
    time::{Duration, Instant},
};

pub(crate) use cancel::Cancellation;
use detach::DetachOnDrop;
pub(crate) use error::InvocationError;
use in_flight::InFlight;
use parking_lot::Mutex;
use protocol::{
    Activation, ActivationId, ActivationStatus, RawJson, TransactionId, activation::Response, command::AcceptedWork,
    flow::Flow, identity::Identity, messages,
};
use raft_store::Space;
pub use released::InvokeError;
use remote::Remote;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_util::{sync::CancellationToken, task::TaskTracker};
use whisp_base::clock;
use whisp_cluster::raft::Groups;
pub use whisp_containers::action_actor;
use whisp_containers::{AcquireError, Lease, Need, PoolKey, Pools, backend::CreateError};
use whisp_transport::liveness::Members;

use crate::{
    activations::{dead_letters::DeadLetters, metrics::ActivationMetrics, record, record::Times, store::Records},
    auth::Authenticator,
    config,
    config::StoreLevel,
    entities::{
        Entities,
        resolved::{ActionType, ResolvedAction},
    },
    telemetry::{Transaction, tracer::Tracer},
    throttle::{Permit, Throttle},
    usage::Meter,
};

/// Memory budget for the arguments of waiting and running calls. Request bodies have a separate budget.
const ARGUMENT_BYTES: usize = 128 << 20;
/// Arguments up to this size bypass the budget; the connection limit bounds their total.
const UNCOUNTED: usize = 16 << 10;
/// Delay between retries and polls, for example when the node is full.
const FULL_PAUSE: Duration = Duration::from_millis(100);

/// A validated request to run an action.
#[derive(Debug, Clone)]
pub struct Invocation {
    pub identity: Arc<Identity>,
    pub action: Arc<ResolvedAction>,
    /// From [`ResolvedAction::arguments`].
    pub arguments: RawJson,
    /// Init parameters: name and text.
    pub init_env: Vec<(String, String)>,
    /// How long the caller waits for the result; `None`: not at all.
    pub blocking: Option<Duration>,
    pub transaction_id: TransactionId,
    /// When the request arrived, milliseconds since the epoch.
    pub received_ms: u64,
    /// `X-OW-EXTRA-LOGGING: on`: the record is stored whatever the level.
    pub extra_logging: bool,
}

/// One activation of a primitive action.
#[derive(Debug, Clone)]
struct Job {
    work: AcceptedWork,
    /// The position of the sequence or composition that it is a step of.
    flow: Option<Arc<Flow>>,
    /// Set if the caller accepts a streamed body.
    stream: Option<stream::Sink>,
}

impl Job {
    fn plain(work: AcceptedWork) -> Self {
        Self { work, flow: None, stream: None }
    }
}

/// What the caller gets.
#[derive(Debug, Clone)]
pub enum Invoked {
    /// The activation ended in time. Its logs are not in yet.
    Done(Arc<Activation>),
    /// It is durable and ends in a record.
    Accepted(ActivationId),
}

/// Settings of invocation.
#[derive(Debug, Clone)]
pub struct InvokeConfig {
    /// Unfinished accepted activations a namespace may have.
    pub backlog_limit: u32,
    /// Which records of blocking and of accepted activations are stored.
    pub store_blocking: StoreLevel,
    pub store_accepted: StoreLevel,
    /// Log activations whose records are not stored.
    pub log_unstored: bool,
}

impl InvokeConfig {
    pub fn new(config: &config::Activations) -> Self {
        Self {
            backlog_limit: config.backlog,
            store_blocking: config.store_blocking_result_level,
            store_accepted: config.store_non_blocking_result_level,
            log_unstored: config.log_unstored,
        }
    }
}

/// Runs actions. Cheap to clone.
#[derive(Clone)]
pub struct Invoker(Arc<Inner>);

/// What an invocation needs of the node.
pub struct Parts {
    pub config: InvokeConfig,
    pub groups: Groups,
    pub entities: Entities,
    pub keys: Arc<Authenticator>,
    pub pools: Pools,
    pub remote: Remote,
    pub records: Records,
    pub metrics: ActivationMetrics,
    /// The runtime for tasks that are not tied to an HTTP worker.
    pub background: tokio::runtime::Handle,
}

struct Inner {
    parts: Parts,
    throttle: Throttle,
    meter: Meter,
    dead_letters: DeadLetters,
    tracer: OnceLock<Tracer>,
    /// Every invocation under way; a drain waits for it.
    tasks: TaskTracker,
    accepted: queues::Queues<accepted::OwnedActivation>,
    in_flight: InFlight,
    active: active::ActiveTable,
    /// Cancelled, and later replaced, when this process's session ends and other nodes take over its accepted work.
    session_end: Mutex<CancellationToken>,
    arguments: Arc<Semaphore>,
    /// Cancelled when scheduling stops.
    stopping: CancellationToken,
}

impl Invoker {
    pub fn new(parts: Parts) -> Self {
        let members = parts.remote.members.clone();
        Self(Arc::new(Inner {
            throttle: Throttle::start(parts.groups.clone(), parts.entities.clone(), members, &parts.background),
            meter: Meter::start(&parts.groups, &parts.background),
            dead_letters: DeadLetters::new(parts.groups.clone()),
            tracer: OnceLock::new(),
            accepted: queues::Queues::new(parts.groups.shards().count()),
            parts,
            tasks: TaskTracker::new(),
            in_flight: InFlight::default(),
            active: active::ActiveTable::default(),
            session_end: Mutex::new(CancellationToken::new()),
            arguments: Arc::new(Semaphore::new(ARGUMENT_BYTES)),
            stopping: CancellationToken::new(),
        }))
    }

    /// Runs or accepts an invocation. The work continues if this future is dropped. A blocking call of a primitive
    /// action may open a `stream`.
    async fn invoke_to(
        &self,
        invocation: Invocation,
        stream: Option<stream::Sink>,
    ) -> Result<Invoked, InvocationError> {
        // Register the task before checking for shutdown, so that drain cannot miss it.
        let _under_way = self.0.tasks.token();
        if self.0.tasks.is_closed() {
            return Err(InvocationError::Stopping);
        }
        let deadline = invocation.blocking.map(|wait| Instant::now() + wait);
        let (work, action) = self.new_work(invocation);
        let tasks = &self.0.tasks;
        match (action.action_type, deadline) {
            (ActionType::Primitive, Some(deadline)) => {
                self.run_for_caller(Box::new(Job { stream, ..Job::plain(work) }), action, deadline).await
            }
            (ActionType::Primitive, None) => {
                let permit = self.reserve_arguments(&work)?;
                DetachOnDrop::new(self.clone().accept(Job::plain(work), action, permit), tasks).await
            }
            (_, Some(deadline)) => DetachOnDrop::new(self.clone().run_flow(work, action, deadline), tasks).await,
            (_, None) => DetachOnDrop::new(self.clone().accept_flow(work, action, None), tasks).await,
        }
    }

    /// Gives `invocation` its activation id.
    fn new_work(&self, invocation: Invocation) -> (AcceptedWork, Arc<ResolvedAction>) {
        let Invocation { identity, action, arguments, init_env, transaction_id, received_ms, extra_logging, .. } =
            invocation;
        let work = AcceptedWork {
            activation_id: ActivationId::new(clock::unix_ms()),
            action: action.action.fqn(),
            binding: action.binding.clone(),
            revision: action.revision,
            subject: identity.subject.clone(),
            namespace: identity.namespace.clone(),
            key_uuid: identity.uuid.clone(),
            transaction_id: self.with_trace(&transaction_id),
            arguments: arguments.as_str().to_owned(),
            init_env,
            cause: None,
            received_ms,
            extra_logging,
        };
        (work, action)
    }

    /// Like [`Self::invoke`], and holds the throttle's `permit` until the outcome, even if this future is dropped.
    pub(crate) async fn invoke_admitted(
        &self,
        invocation: Invocation,
        permit: Option<Permit>,
    ) -> Result<Invoked, InvocationError> {
        self.invoke_admitted_to(invocation, permit, None).await
    }

    async fn invoke_admitted_to(
        &self,
        invocation: Invocation,
        permit: Option<Permit>,
        stream: Option<stream::Sink>,
    ) -> Result<Invoked, InvocationError> {
        let Some(permit) = permit else { return self.invoke_to(invocation, stream).await };
        let invoker = self.clone();
        let invoke = async move {
            let outcome = invoker.invoke_to(invocation, stream).await;
            if matches!(outcome, Ok(Invoked::Done(_))) {
                permit.release();
            }
            outcome
        };
        DetachOnDrop::new(invoke, &self.0.tasks).await
    }

    pub(crate) fn throttle(&self) -> &Throttle {
        &self.0.throttle
    }

    pub(crate) fn members(&self) -> &Members {
        &self.0.parts.remote.members
    }

    /// Reserves memory for the arguments of `work`.
    fn reserve_arguments(&self, work: &AcceptedWork) -> Result<Option<OwnedSemaphorePermit>, InvocationError> {
        let environment: usize = work.init_env.iter().map(|(name, text)| name.len() + text.len()).sum();
        self.reserve_bytes(work.arguments.len() + environment)
    }

    /// Reserves `bytes` of the budget for arguments. Small arguments need no permit.
    fn reserve_bytes(&self, bytes: usize) -> Result<Option<OwnedSemaphorePermit>, InvocationError> {
        if bytes <= UNCOUNTED {
            return Ok(None);
        }
        // Merged arguments are at most a few megabytes.
        let permit = Arc::clone(&self.0.arguments).try_acquire_many_owned(bytes.min(ARGUMENT_BYTES) as u32);
        permit.map(Some).map_err(|_| InvocationError::Overloaded)
    }

    /// Stops scheduling work on this node. Unstarted accepted work stays in its shard for another node or the next
    /// process.
    pub fn stop_placing(&self) {
        self.0.in_flight.stop();
        self.0.stopping.cancel();
        self.0.parts.records.stop_holding();
    }

    fn is_stopping(&self) -> bool {
        self.0.stopping.is_cancelled()
    }

    /// The free disk space monitor.
    fn space(&self) -> &Space {
        self.0.parts.groups.store().space()
    }

    /// Waits until nothing uses or awaits a container. After [`Invoker::stop_placing`] this completes even under
    /// continued load.
    pub async fn containers_idle(&self) {
        while self.0.parts.pools.in_use() > 0 {
            tokio::time::sleep(FULL_PAUSE).await;
        }
    }

    /// Refuses invocations from now on, and waits until none is under way and all records are committed.
    pub async fn drained(&self) {
        self.0.tasks.close();
        self.0.tasks.wait().await;
        tokio::join!(self.0.parts.records.settled(), self.0.meter.flush());
    }

    /// Invocations under way on this node.
    pub fn running(&self) -> usize {
        self.0.tasks.len()
    }

    /// Accepted activations of this node that wait for a container.
    pub fn queued(&self) -> usize {
        self.0.accepted.len()
    }

    /// A container for `work`, however long it takes. Cancel safe.
    ///
    /// # Errors
    /// [`AcquireError`], except transient errors, which are retried.
    async fn container(&self, work: &AcceptedWork, action: &ResolvedAction) -> Result<Lease, AcquireError> {
        loop {
            match self.0.parts.pools.acquire(need(&self.0.parts.pools, work, action), None).await {
                Err(AcquireError::Full | AcquireError::Deadline) => tokio::time::sleep(FULL_PAUSE).await,
                outcome => return outcome,
            }
        }
    }

    /// Whether to store `record`, which has the same caller as `work`. Meters its usage if not, and records its
    /// span, so call it once for each activation.
    fn stores(&self, level: StoreLevel, work: &AcceptedWork, record: &Activation) -> bool {
        if let Some(tracer) = self.tracer() {
            tracer.activation(&work.transaction_id, record);
        }
        let limits = self.0.parts.entities.limits_in_effect(&work.namespace);
        let response = &record.response;
        let stores = limits.store_activations.unwrap_or(true) && (work.extra_logging || level.stores(response.status));
        if !stores {
            self.0.meter.add(record);
        }
        if !stores && self.0.parts.config.log_unstored {
            let path = record.annotations.get("path").and_then(|path| path.read::<String>().ok());
            tracing::info!(
                activation_id = %record.activation_id, namespace = %work.namespace,
                action = %path.unwrap_or_else(|| work.action.to_string()), status = response.status.as_str(),
                response_size = response.size.unwrap_or(0), "the activation is not recorded"
            );
        }
        stores
    }

    /// Whether the record of unstarted `work` might not fit into the outbox. The outcome is still unknown, so this
    /// assumes a record unless the namespace stores none.
    fn may_lose_record(&self, work: &AcceptedWork) -> bool {
        let Parts { records, entities, .. } = &self.0.parts;
        records.are_full(&work.namespace)
            && entities.limits_in_effect(&work.namespace).store_activations.unwrap_or(true)
    }

    /// Returns a failure record if the action's stored limits now exceed those of the invoking namespace. The action
    /// must not run then.
    fn beyond_limits(&self, work: &AcceptedWork, action: &ResolvedAction) -> Option<Activation> {
        // Namespaces cannot choose the limits of built-in actions.
        if action.action.exec.kind() == whisp_containers::kinds::BUILTIN {
            return None;
        }
        let limits = self.0.parts.entities.limits_in_effect(&work.namespace);
        let text = limits.check_stored(&action.action.limits).err()?;
        let response = failure(ActivationStatus::ApplicationError, &text);
        Some(record::fallback(work, Some(action.action.version), response, clock::unix_ms()))
    }
}

/// An invocation of `action` by the caller of `work`, without arguments. It has the id of `work` and no cause.
fn by_same_caller(work: &AcceptedWork, action: &ResolvedAction) -> AcceptedWork {
    AcceptedWork {
        activation_id: work.activation_id,
        action: action.action.fqn(),
        binding: action.binding.clone(),
        revision: action.revision,
        subject: work.subject.clone(),
        namespace: work.namespace.clone(),
        key_uuid: work.key_uuid.clone(),
        transaction_id: work.transaction_id.clone(),
        arguments: String::new(),
        init_env: Vec::new(),
        cause: None,
        received_ms: work.received_ms,
        extra_logging: work.extra_logging,
    }
}

/// The container request for `work`.
fn need(pools: &Pools, work: &AcceptedWork, action: &ResolvedAction) -> Need {
    let image = match &action.action.exec {
        protocol::entity::Exec::Blackbox { image, .. } => Some(image.clone()),
        _ => None,
    };
    Need {
        key: pool_key(work, action),
        kind: action.action.exec.kind().to_owned(),
        image,
        memory: protocol::ByteSize::mib(action.action.limits.memory_mb.into()),
        slots: pools.slots(action.action.exec.kind(), action.action.limits.concurrency),
    }
}

/// The logging context of `work`.
fn transaction(work: &AcceptedWork) -> Transaction {
    Transaction { id: TransactionId(work.transaction_id.as_str().into()), extra_logging: work.extra_logging }
}

/// Containers are shared by one revision of an action, with the same stored init parameters, and one invoking namespace only.
fn pool_key(work: &AcceptedWork, action: &ResolvedAction) -> PoolKey {
    PoolKey {
        namespace: work.namespace.clone(),
        action: action.action.fqn(),
        revision: action.revision.unpinned(),
        environment: action.environment,
    }
}

/// The failure response when `work` gets no container, or `None` if it may get one later or on another node.
fn no_container(work: &AcceptedWork, error: &AcquireError) -> Option<Response> {
    let (status, text) = match error {
        AcquireError::Full | AcquireError::Deadline | AcquireError::ShuttingDown => return None,
        AcquireError::Create(CreateError::Developer(text)) => (ActivationStatus::DeveloperError, text.as_str()),
        AcquireError::Create(CreateError::Platform(_)) | AcquireError::TooLarge { .. } => {
            tracing::error!(activation_id = %work.activation_id, %error, "failed to start container");
            (ActivationStatus::WhiskError, messages::RESOURCE_PROVISION_ERROR)
        }
    };
    Some(failure(status, text))
}

/// The record of an activation that no container ran.
fn never_ran(work: &AcceptedWork, action: &ResolvedAction, response: Response) -> Activation {
    record::record(work, action, response, &Times::never_ran(work.received_ms, clock::unix_ms()))
}

/// A response that is only an error text.
pub(crate) fn failure(status: ActivationStatus, text: &str) -> Response {
    Response { status, result: Some(RawJson::from(serde_json::json!({ "error": text }))), size: None }
}
