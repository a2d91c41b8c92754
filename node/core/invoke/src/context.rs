//! What every layer shares: the node's services, its shutdown state, and its budgets of memory and disk space.

mod active;
mod affected;
mod chains;
mod detach;
mod hosts;
mod loans;
mod members;
mod pools;
mod traces;

use std::sync::{
    Arc, OnceLock,
    atomic::{AtomicBool, Ordering},
};

use protocol::EntityName;
use protocol::{
    Activation, ActivationStatus, NodeId, RawJson,
    activation::Response,
    call::ActionCall,
    call_stats::{CallVerdict, is_error},
    task::Task,
};
use raft_store::Space;
use tokio::runtime::Handle;
use tokio_util::{
    sync::CancellationToken,
    task::{TaskTracker, task_tracker::TaskTrackerToken},
};
use whisp_base::fair_permits::{BudgetPermit, SharedBudget};
use whisp_base::{background::WorkQueue, live::LiveSetting, task};
use whisp_cluster::{raft::Groups, sessions::confirmation::StartConfirmer};
use whisp_containers::{
    AcquireError, Lease, Pools,
    queue::{Lane, Origin, Request},
};
use whisp_entities::{
    Entities,
    auth::{Authenticator, Generations},
    resolved::ResolvedAction,
};
use whisp_transport::liveness::Members;

pub(crate) use self::{
    active::ListActive,
    chains::ContainerChains,
    detach::DetachOnDrop,
    loans::{Caps, Loan, LoanLedger, LoanList},
};
pub use self::{
    active::{ActiveGuard, ActiveTable},
    affected::AffectedPools,
    hosts::managed_kind,
    members::MemberAnswer,
};
use crate::{
    FULL_PAUSE, InvocationError, Invoked,
    config::{InvokeConfig, StoreLevel},
    grants::Grants,
    job::{entry_of, failure},
    large_payloads::is_large,
    stream::StreamMetrics,
    traces::Tracer,
};
use whisp_logging::in_this_transaction;
use whisp_records::{
    activations::{metrics::ActivationMetrics, store::Records},
    logs::AppLogs,
    usage::{CalledAction, EndedCall, Meter},
};

/// Memory budget for the arguments of waiting and running calls. Request bodies have a separate budget.
pub(crate) const ARGUMENT_BYTES: usize = 128 << 20;
/// The part of that budget that large arguments leave to others. A few long calls could otherwise hold all of it.
const SMALL_ARGUMENT_BYTES: usize = 32 << 20;
/// Arguments up to this size bypass the budget; the connection limit bounds their total.
pub(crate) const UNCOUNTED: usize = 16 << 10;

pub struct Context {
    pub config: LiveSetting<InvokeConfig>,
    pub groups: Groups,
    pub members: Members,
    pub entities: Entities,
    pub keys: Arc<Authenticator>,
    pub generations: Generations,
    pub pools: Pools,
    pub records: Records,
    pub metrics: ActivationMetrics,
    pub(crate) stream_metrics: StreamMetrics,
    pub meter: Meter,
    pub(crate) tracer: Option<Tracer>,
    pub active: ActiveTable,
    pub starts: StartConfirmer,
    pub(crate) callers: ContainerChains,
    pub(crate) max_call_depth: LiveSetting<u32>,
    pub(crate) loans: LoanLedger,
    /// `None` in a program that has no data directory.
    pub logs: Option<AppLogs>,
    /// The pools that may have become obsolete.
    pub(crate) affected_pools: WorkQueue<AffectedPools>,
    /// See [`Self::node_name`].
    pub node_name: OnceLock<RawJson>,
    /// `None` in a program that serves no state.
    pub grants: Option<Grants>,
    /// The runtime for tasks that are not tied to an HTTP worker.
    pub background: Handle,
    /// Every invocation under way; a drain waits for it.
    pub tasks: TaskTracker,
    /// Has [`ARGUMENT_BYTES`] permits.
    pub(crate) arguments: SharedBudget,
    /// Set while this node is to take no new work.
    pub draining: Arc<AtomicBool>,
    /// Cancelled when scheduling stops.
    pub stopping: CancellationToken,
}

impl Context {
    /// Counts a request as under way for as long as the token lives, unless the node refuses requests.
    pub fn enter(&self) -> Result<TaskTrackerToken, InvocationError> {
        // Register the task before checking for shutdown, so that a drain cannot miss it.
        let token = self.tasks.token();
        if self.tasks.is_closed() { Err(InvocationError::Stopping) } else { Ok(token) }
    }

    /// Runs `work` on the background runtime. A drain waits for it.
    pub fn spawn(&self, work: impl Future<Output = ()> + Send + 'static) {
        task::spawn_on(&self.background, self.tasks.track_future(work));
    }

    /// [`Self::spawn`], in the logging context of the caller.
    pub(crate) fn spawn_in_transaction(&self, work: impl Future<Output = ()> + Send + 'static) {
        self.spawn(in_this_transaction(work));
    }

    /// This node's name as a JSON string, once the cluster lists it.
    pub fn node_name(&self) -> Option<&RawJson> {
        self.node_name.get().or_else(|| {
            let members = self.groups.node_table().ok()?.value.0;
            let own = members.into_iter().find(|member| member.node == self.groups.node())?;
            Some(self.node_name.get_or_init(|| RawJson::string(&own.name)))
        })
    }

    pub fn is_stopping(&self) -> bool {
        self.stopping.is_cancelled()
    }

    /// Whether an operator has drained or stopped this node.
    pub fn is_drained(&self) -> bool {
        self.draining.load(Ordering::SeqCst) || self.is_stopping()
    }

    /// Whether this node is to take no new work, if another can.
    pub fn is_draining(&self) -> bool {
        self.is_drained() || self.pools.cannot_create()
    }

    /// Whether peers should send no work, because the disk is low, the clock is wrong or this member is unhealthy.
    pub(crate) fn is_impaired(&self) -> bool {
        let own = self.members.own_conditions();
        self.space().was_short() || self.members.is_lossy_outlier() || own.has_wrong_clock || own.is_unhealthy
    }

    /// The free disk space monitor.
    pub fn space(&self) -> &Space {
        self.groups.store().space()
    }

    /// Checks that the disks have room for new accepted work of `namespace`.
    pub(crate) fn check_space(&self, namespace: &EntityName) -> Result<(), InvocationError> {
        if self.space().is_short() {
            return Err(InvocationError::NoSpace);
        }
        if self.records.disk_shares().refuses_work(namespace) { Err(InvocationError::OverDiskShare) } else { Ok(()) }
    }

    /// Reserves memory for the arguments of `work`.
    pub(crate) fn reserve_arguments(&self, work: &ActionCall) -> Result<Option<BudgetPermit>, InvocationError> {
        let environment: usize = work.init_env.iter().map(|(name, text)| name.len() + text.len()).sum();
        self.reserve_bytes(&work.namespace, work.arguments.len() + environment)
    }

    /// Reserves `bytes` of the budget for arguments. Small arguments need no permit.
    pub(crate) fn reserve_bytes(
        &self,
        namespace: &EntityName,
        bytes: usize,
    ) -> Result<Option<BudgetPermit>, InvocationError> {
        if bytes <= UNCOUNTED {
            return Ok(None);
        }
        if is_large(bytes) && self.arguments.available() < bytes + SMALL_ARGUMENT_BYTES {
            return Err(InvocationError::Overloaded);
        }
        self.arguments.try_reserve(namespace.as_str(), bytes).map(Some).ok_or(InvocationError::Overloaded)
    }

    /// A container of this node for `work`, whose start is committed. No other node may run it, so this outlasts a full queue, and
    /// continues during shutdown and on low disk space. Cancel safe.
    pub(crate) async fn container_for_started(
        &self,
        work: &ActionCall,
        action: &ResolvedAction,
    ) -> Result<Lease, AcquireError> {
        let entry = entry_of(work, Lane::Recovered, Origin::Local);
        loop {
            let (spec, terms) = (self.pool_spec(work, action), self.hosts(action).terms());
            match self.pools.enqueue(Request { spec, terms, entry, router: None }).wait_here(None).await {
                Err(AcquireError::Full) => tokio::time::sleep(FULL_PAUSE).await,
                acquired => return acquired,
            }
        }
    }

    /// Whether to store `record`, which has the same caller as `work`. Meters its usage if not, and records its
    /// span, so call it once for each activation.
    pub(crate) fn stores(&self, level: StoreLevel, work: &ActionCall, record: &Activation) -> bool {
        if let Some(tracer) = &self.tracer {
            tracer.activation(&work.lineage, record);
        }
        let response = &record.response;
        // A rollout or a client waits for the outcome of a task.
        let stores = self.wants_record(level, work, status_for(level, record)) || Task::of(record).is_some();
        if !stores {
            self.meter.add(record);
        }
        if !stores && self.config.log_unstored {
            let path = record.annotations.get("path").and_then(|path| path.read::<String>().ok());
            tracing::info!(activation_id = %record.activation_id, namespace = %work.namespace,
                action = %path.unwrap_or_else(|| work.action.to_string()), status = response.status.as_str(),
                response_size = response.size.unwrap_or(0), "the activation is not recorded"
            );
        }
        stores
    }

    /// Whether `level` and the namespace's limits ask for the record of `work`, which has ended with `status`.
    pub fn wants_record(&self, level: StoreLevel, work: &ActionCall, status: ActivationStatus) -> bool {
        let limits = self.entities.limits_in_effect(&work.namespace);
        limits.store_activations.unwrap_or(true) && (work.extra_logging || level.stores(status))
    }

    /// Whether the record of unstarted `work` might not fit into the outbox. The outcome is still unknown, so this
    /// assumes a record unless the namespace stores none.
    pub(crate) fn may_lose_record(&self, work: &ActionCall) -> bool {
        self.records.are_full(&work.namespace)
            && self.entities.limits_in_effect(&work.namespace).store_activations.unwrap_or(true)
    }

    /// Returns the outcome of a blocking call that never ran, and stores its record in the background.
    pub(crate) fn end_without_run(&self, work: &ActionCall, record: Activation) -> Invoked {
        self.meter.calls.count(&record);
        self.count_direct(work, &EndedCall { record: &record, action: None, flow: None });
        self.end_counted(work, record)
    }

    /// Counts a blocking call towards the failure rate of its action, unless it is a step of a flow.
    pub fn count_direct(&self, work: &ActionCall, call: &EndedCall<'_>) {
        let record = call.record;
        if record.cause.is_some() {
            return;
        }
        let is_stored = || {
            let level = self.config.store_blocking;
            self.wants_record(level, work, status_for(level, record))
        };
        let failure = match CallVerdict::of(record) {
            CallVerdict::Ignored => return,
            CallVerdict::Succeeded => None,
            CallVerdict::Failed => Some(call.failure(is_stored())),
        };
        self.meter.calls.count_direct(CalledAction::of_work(work, &record.filter_name), failure);
    }

    /// [`Self::end_without_run`] for a call that the statistics already have.
    pub fn end_counted(&self, work: &ActionCall, record: Activation) -> Invoked {
        let record = Arc::new(record);
        self.metrics.ended(&record);
        if self.stores(self.config.store_blocking, work, &record) {
            let (records, record) = (self.records.clone(), Arc::clone(&record));
            self.tasks.spawn(in_this_transaction(async move {
                if let Some(place) = records.place(&record, false).await {
                    records.finish(record, true, place, ()).await;
                }
            }));
        }
        Invoked::Done(record)
    }

    /// The response of an activation that `node` did not finish.
    pub(crate) fn lost_with(&self, node: NodeId) -> Response {
        let name = self.name_of(node);
        failure(ActivationStatus::WhiskError, &format!("The node '{name}' was lost while it ran this activation."))
    }

    /// The response of an activation that this node's shutdown has stopped.
    pub(crate) fn interrupted(&self) -> Response {
        let name = self.name_of(self.groups.node());
        let text = format!("The activation was interrupted: the node '{name}' shut down after its drain_timeout.");
        failure(ActivationStatus::WhiskError, &text)
    }

    fn name_of(&self, node: NodeId) -> String {
        let table = self.groups.node_table().map(|table| table.value.0).unwrap_or_default();
        table.into_iter().find(|entry| entry.node == node).map(|entry| entry.name).unwrap_or_default()
    }
}

/// The status by which `level` decides whether to store `record`.
fn status_for(level: StoreLevel, record: &Activation) -> ActivationStatus {
    match record.response.status {
        // A visitor got a 5xx, or no result.
        ActivationStatus::Success if level == StoreLevel::StoreFailures && is_error(record) => {
            ActivationStatus::ApplicationError
        }
        status => status,
    }
}
