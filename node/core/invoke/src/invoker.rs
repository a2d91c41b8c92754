//! The entry points of invocation. A blocking call runs from here; everything answered with 202 goes to the backlog.
//!
//! | module | job |
//! | --- | --- |
//! | `blocking`, `flows` | run an action, or a sequence or composition, for a waiting caller |
//! | `idempotency`, `ordered_calls` | calls with an idempotency key or an ordering key |
//! | `delayed_calls` | accept, list and cancel calls that start later |
//! | `unanswered_requests` | find the call whose response a visitor did not get |
//! | `unfinished_calls` | find calls without a record, by their ID or their caller |
//! | `fire`, `rules` | persist a trigger fire and the activations of its rules |
//! | `feed_admission`, `feed_ordering`, `feed_commit` | do the same for a batch of a feed's events, with its position |
//! | `obsolete`, `restart` | end the containers of old versions, and replace an action's containers on request |
//! | `redrive`, `cancel` | accept a dead letter again, and list or stop active work |
//! | `tasks`, `ticks` | accept commands that run in apps, on request or by a schedule |
//! | `logs` | follow and search logs on all nodes |
//! | `load_check` | initialize a function before it is stored |
//! | `prefetch` | unpack new versions before their first call |
//! | `purge` | flush, end or delete what this node holds of a namespace |
//! | `serve`, `serve_streams` | run what peers forward |
//! | `kinds`, `min_warm` | background tasks for this node's kinds and warm containers |

mod blocking;
mod call_counts;
mod cancel;
mod delayed_calls;
mod demand;
mod feed_admission;
mod feed_commit;
mod feed_ordering;
mod fire;
mod flows;
mod idempotency;
mod kinds;
pub mod load_check;
mod logs;
mod memory;
mod min_warm;
mod obsolete;
mod ordered_calls;
mod prefetch;
mod purge;
mod redrive;
mod restart;
mod rules;
mod serve;
mod serve_streams;
mod tasks;
#[cfg(test)]
mod tests;
mod ticks;
mod unanswered_requests;
mod unfinished_calls;

use std::{
    convert::Infallible,
    sync::{Arc, atomic::AtomicBool},
    time::{Duration, Instant},
};

use futures_util::TryFutureExt;
use prometheus_client::registry::Registry;
use protocol::{
    ActivationId, EntityName,
    call::{ActionCall, Caller},
    identity::Identity,
};
use raft_store::mistakes::{self, Mistake};
use tokio_util::{sync::CancellationToken, task::TaskTracker};
use whisp_base::fair_permits::BudgetPermit;
use whisp_base::fair_permits::SharedBudget;
use whisp_base::{background::loops, clock, live::LiveSetting, thread_safe::ThreadSafe};
use whisp_cluster::{
    raft::Groups,
    sessions::{confirmation::StartConfirmer, recovery::Inbox},
};
use whisp_containers::Pools;
use whisp_entities::{
    Entities, EntityError,
    auth::{AdmittedInput, Authenticator},
    resolved::{ActionType, ResolvedAction},
};
use whisp_transport::liveness::Members;

pub use self::{
    call_counts::CallCountReader,
    cancel::Cancellation,
    delayed_calls::{DelayQuota, DelayedCalls},
    demand::NodeDemand,
    feed_admission::FeedHost,
    fire::{FireError, Firing},
    min_warm::MinWarmHealth,
    obsolete::ObsoleteContainers,
    ordered_calls::CallSource,
    prefetch::Prefetcher,
    purge::NodePurges,
    redrive::RedriveError,
    restart::{ActionRestarts, Restarted},
    rules::{RuleOutcome, has_active_rule, parameters_json},
    unanswered_requests::UnansweredRequests,
    unfinished_calls::UnfinishedCalls,
};
use crate::{
    FULL_PAUSE, Invocation, InvocationError, InvokeConfig, Invoked,
    app_host::AppHost,
    backlog::Backlog,
    context::{ARGUMENT_BYTES, ActiveTable, ContainerChains, Context, DetachOnDrop},
    grants::Grants,
    job::{Answered, Job},
    maps::{MapParts, MapSettings, Maps},
    responder::{Extension, NewResponder, Responder},
    scheduler::Scheduler,
    shortage::Shortages,
    stream::{self, First, Sink, StreamMetrics},
    throttle::{Permit, Throttle},
    traces::Tracer,
};
use whisp_records::activations::disk_shares;
use whisp_records::{
    activations::{dead_letters::DeadLetters, metrics::ActivationMetrics, store::Records},
    logs::{AppLogs, RunningLogs},
    usage::Meter,
};

/// How long interrupted activations may take to commit their records.
const INTERRUPT_TIMEOUT: Duration = Duration::from_secs(2);

/// Runs actions. Cheap to clone.
#[derive(Clone)]
pub struct Invoker(Arc<ThreadSafe<Inner>>);

/// What an [`Invoker`] needs of the node.
pub struct Setup {
    pub groups: Groups,
    pub entities: Entities,
    pub keys: Arc<Authenticator>,
    pub pools: Pools,
    pub members: Members,
    /// Set while this node is to take no new work.
    pub draining: Arc<AtomicBool>,
    pub records: Records,
    /// The runtime for tasks that are not tied to an HTTP worker.
    pub background: tokio::runtime::Handle,
    pub config: LiveSetting<InvokeConfig>,
    pub dead_letters: DeadLetters,
    pub max_call_depth: LiveSetting<u32>,
    /// `None` if tracing is off.
    pub tracer: Option<Tracer>,
    pub app_logs: Option<AppLogs>,
    pub grants: Option<Grants>,
    /// `None` if the node serves no web actions.
    pub new_responder: Option<NewResponder>,
}

struct Inner {
    context: Arc<Context>,
    scheduler: Arc<Scheduler>,
    backlog: Arc<Backlog>,
    throttle: Throttle,
    apps: Arc<dyn AppHost>,
    minimum_states: parking_lot::Mutex<min_warm::MinimumStates>,
    running_logs: RunningLogs,
    new_responder: Option<NewResponder>,
}

/// The caller of a web action, who always waits.
struct Visitor {
    responder: Arc<dyn Responder>,
    /// Set if the response can be a stream.
    stream: Option<Sink>,
}

impl Invoker {
    /// Also returns the host of apps, which `apps` makes.
    pub fn start<A: AppHost>(setup: Setup, registry: &mut Registry, apps: fn(&Arc<Scheduler>) -> A) -> (Self, Arc<A>) {
        let Setup {
            groups,
            entities,
            keys,
            pools,
            members,
            draining,
            records,
            background,
            config,
            dead_letters,
            max_call_depth,
            tracer,
            app_logs,
            grants,
            new_responder,
        } = setup;
        let throttle = Throttle::start(groups.clone(), entities.clone(), members.clone(), &background);
        disk_shares::start(groups.clone(), members.clone(), records.disk_shares().clone(), &background);
        if let Some(logs) = &app_logs {
            loops::APP_LOGS.spawn(&background, (logs.clone(), groups.clone()), |(logs, groups)| logs.run(groups));
        }
        let context = Arc::new(Context {
            meter: Meter::start(&groups, &entities, &keys.generations(), &background),
            active: ActiveTable::default(),
            callers: ContainerChains::default(),
            loans: crate::context::LoanLedger::default(),
            max_call_depth,
            generations: keys.generations(),
            logs: app_logs,
            affected_pools: groups.changed_keys(crate::context::AffectedPools::by),
            starts: StartConfirmer::new(groups.clone()),
            node_name: std::sync::OnceLock::new(),
            grants,
            tasks: TaskTracker::new(),
            arguments: SharedBudget::new(ARGUMENT_BYTES),
            stopping: CancellationToken::new(),
            config,
            groups,
            members,
            entities,
            keys,
            pools,
            records,
            metrics: ActivationMetrics::register(registry),
            stream_metrics: StreamMetrics::register(registry),
            tracer,
            background,
            draining,
        });
        let shortages = Arc::new(Shortages::new(context.pools.clone(), context.generations.clone(), Arc::default()));
        let scheduler = Arc::new(Scheduler::new(Arc::clone(&context), shortages));
        let apps = Arc::new(apps(&scheduler));
        let backlog = Arc::new(Backlog::new(Arc::clone(&context), Arc::clone(&scheduler), apps.clone(), dead_letters));
        let inner = Inner {
            context,
            scheduler,
            backlog,
            throttle,
            apps: apps.clone(),
            minimum_states: parking_lot::Mutex::default(),
            running_logs: RunningLogs::default(),
            new_responder,
        };
        (Self(Arc::new(ThreadSafe::new(inner))), apps)
    }

    pub fn disk_shares(&self) -> &disk_shares::DiskShares {
        self.0.context.records.disk_shares()
    }

    /// Runs or accepts an invocation, and holds the throttle's `permit` until its outcome. The work continues if this
    /// future is dropped.
    pub fn invoke_admitted(
        &self,
        invocation: AdmittedInput<Invocation>,
        permit: Option<Permit>,
    ) -> impl Future<Output = Result<Invoked, InvocationError>> {
        self.invoke_with_permit(invocation, permit, None)
    }

    /// Like [`Self::invoke_admitted`], for a web request. With the extension `.http`, it returns a streamed body as it
    /// is produced instead of collecting it. Dropping this future or the stream cancels the stream.
    pub async fn invoke_web(
        &self,
        invocation: AdmittedInput<Invocation>,
        permit: Option<Permit>,
        responder: Arc<dyn Responder>,
    ) -> Result<Answered, InvocationError> {
        let (stream, opening) = (responder.request().extension == Extension::Http).then(stream::sink).unzip();
        let call = std::pin::pin!(self.invoke_with_permit(invocation, permit, Some(Visitor { responder, stream })));
        let Some(opening) = opening else { return call.await.map(Answered::Whole) };
        match opening.race(call).await {
            First::Outcome(outcome) => outcome.map(Answered::Whole),
            First::Stream(opened, _) => Ok(Answered::Stream(opened)),
        }
    }

    async fn invoke_with_permit(
        &self,
        invocation: AdmittedInput<Invocation>,
        permit: Option<Permit>,
        visitor: Option<Visitor>,
    ) -> Result<Invoked, InvocationError> {
        let Some(permit) = permit else { return self.route(invocation, visitor).await };
        let invoker = self.clone();
        let invoke = async move {
            let outcome = invoker.route(invocation, visitor).await;
            if matches!(outcome, Ok(Invoked::Done(_))) {
                permit.release();
            }
            outcome
        };
        DetachOnDrop::new(invoke, &self.0.context.tasks).await
    }

    /// Sends `invocation` down its path. Only a blocking call of a primitive action may open a stream.
    async fn route(
        &self,
        invocation: AdmittedInput<Invocation>,
        visitor: Option<Visitor>,
    ) -> Result<Invoked, InvocationError> {
        let context = &self.0.context;
        let _under_way = context.enter()?;
        let deadline = invocation.blocking.map(|wait| Instant::now() + wait);
        let (work, action) = self.new_work(invocation);
        let direct = deadline.map(|_| (work.namespace.clone(), Arc::clone(&action), visitor.is_some()));
        let outcome = match (action.action_type, deadline) {
            (ActionType::Primitive, Some(deadline)) => {
                let mut job = Box::new(Job::new(work, None));
                if let Some(Visitor { responder, stream }) = visitor {
                    (job.responder, job.stream) = (Some(responder), stream);
                }
                self.run_for_caller(job, action, deadline).await
            }
            (ActionType::Primitive, None) => {
                let permit = context.reserve_arguments(&work)?;
                let job = Job { keeps_input: true, ..Job::new(work, None) };
                DetachOnDrop::new(self.accept(job, action, permit), &context.tasks).await
            }
            (_, Some(deadline)) => {
                let responder = visitor.map(|visitor| visitor.responder);
                DetachOnDrop::new(self.clone().run_flow(work, action, deadline, responder), &context.tasks).await
            }
            (_, None) => {
                let job = Job { keeps_input: true, ..Job::new(work, None) };
                DetachOnDrop::new(Arc::clone(&self.0.backlog).accept_flow(job, action, None), &context.tasks).await
            }
        };
        // A refused call has no record, so nothing else counts it.
        if let (Some((caller, action, is_web)), Err(error)) = (direct, &outcome)
            && let Some(cause) = error.shortage()
        {
            context.meter.calls.count_refusal(&caller, &action, is_web.then_some(503), &cause);
        }
        outcome
    }

    /// The caller of work that a feed or web action starts as `user`. Such work belongs to the
    /// namespace, and continues without that user.
    pub fn namespace_caller(&self, user: &Identity) -> Caller {
        if mistakes::makes(Mistake::TiesFeedWorkToUser) {
            user.into()
        } else {
            self.0.context.keys.namespace_caller(user)
        }
    }

    /// Gives `invocation` its activation id.
    fn new_work(&self, invocation: AdmittedInput<Invocation>) -> (ActionCall, Arc<ResolvedAction>) {
        let Invocation { caller, action, arguments, init_env, lineage, received_ms, extra_logging, .. } =
            invocation.into_inner();
        let call = action.call(ActivationId::new(clock::unix_ms()), caller, self.0.context.with_trace(lineage));
        (ActionCall { arguments: (&arguments).into(), init_env, received_ms, extra_logging, ..call }, action)
    }

    /// Accepts `job`, which has no idempotency key. `permit` covers the arguments' memory.
    fn accept(
        &self,
        mut job: Job,
        action: Arc<ResolvedAction>,
        permit: Option<BudgetPermit>,
    ) -> impl Future<Output = Result<Invoked, InvocationError>> + use<> {
        let late = job.responder.take().map(|_| {
            job.work.lineage.chain.accepted_web_call = Some(job.work.activation_id);
            (self.0.context.meter.calls.clone(), job.work.namespace.clone(), Arc::clone(&action))
        });
        Arc::clone(&self.0.backlog).accept(job, Some(action), permit, None).inspect_ok(move |_| {
            if let Some((calls, caller, action)) = late {
                calls.count_late_response(&caller, &action);
            }
        })
    }

    /// Starts the service for maps. Call it once.
    pub fn start_maps(&self, settings: LiveSetting<MapSettings>, registry: &mut Registry) -> Maps {
        let parts = MapParts {
            context: Arc::clone(&self.0.context),
            backlog: Arc::clone(&self.0.backlog),
            shortages: Arc::clone(&self.0.scheduler.shortages),
            throttle: self.throttle().clone(),
        };
        Maps::new(parts, settings, registry)
    }

    pub fn throttle(&self) -> &Throttle {
        &self.0.throttle
    }

    pub fn members(&self) -> &Members {
        &self.0.context.members
    }

    pub fn dead_letters(&self) -> &DeadLetters {
        &self.0.backlog.dead_letters
    }

    /// How many unfinished activations one ordering key of `namespace` may have.
    pub async fn ordering_limit(&self, namespace: &EntityName) -> Result<u32, EntityError> {
        self.0.backlog.ordering_limit(namespace).await
    }

    pub fn tracer(&self) -> Option<&Tracer> {
        self.0.context.tracer.as_ref()
    }

    /// Invocations under way on this node.
    pub fn running(&self) -> usize {
        self.0.context.tasks.len()
    }

    /// Accepted activations of this node that wait for a container.
    pub fn queued(&self) -> usize {
        self.0.backlog.queued()
    }

    /// Whether this node is drained or stopping, and so takes no new work if another can.
    pub fn is_draining(&self) -> bool {
        self.0.context.is_drained()
    }

    /// Whether this node advertises that it takes work.
    pub fn takes_work(&self) -> bool {
        self.0.scheduler.forwarder.node_load(Default::default()).takes_work()
    }

    /// Schedules work from `inbox`, which ended sessions of this node or others left behind. Returns when scheduling
    /// stops.
    pub async fn take_over(self, inbox: Inbox) {
        Arc::clone(&self.0.backlog).take_over(inbox).await;
    }

    /// Releases this node's unstarted activations to their shards for other nodes to run. Never returns, as more may
    /// arrive.
    pub async fn release_waiting(&self) -> Infallible {
        self.0.backlog.release_waiting().await
    }

    /// Does the same whenever this node is short of disk space. Returns when scheduling stops.
    pub async fn release_on_low_disk_space(self) {
        self.0.backlog.release_on_low_disk_space().await;
    }

    /// Handles session expiry: aborts accepted work, which this node no longer owns.
    pub fn end_session(&self) {
        self.0.backlog.end_session();
    }

    /// Another session was opened.
    pub fn begin_session(&self) {
        self.0.backlog.begin_session();
    }

    /// Stops scheduling work on this node. Unstarted accepted work stays in its shard for another node or the next
    /// process.
    pub fn stop_placing(&self) {
        self.0.backlog.stop();
        self.0.context.stopping.cancel();
        self.0.context.pools.remove_stored();
        self.0.context.records.stop_holding();
    }

    /// Waits until nothing uses or awaits a container. After [`Invoker::stop_placing`] this completes even under
    /// continued load.
    pub async fn containers_idle(&self) {
        while self.0.context.pools.in_use() > 0 {
            tokio::time::sleep(FULL_PAUSE).await;
        }
    }

    /// Refuses invocations from now on, and waits until none is under way and all records are committed.
    pub async fn drained(&self) {
        self.0.context.tasks.close();
        self.0.context.tasks.wait().await;
        self.0.apps.workers_ended(None).await;
        tokio::join!(self.0.context.records.settled(), self.0.context.meter.flush());
    }

    /// Stops the activations that a drain has given up on, and waits briefly for their records. Without this, a
    /// blocking call or a stream would end with the process and leave neither a record nor usage.
    pub async fn interrupt(&self) {
        self.0.context.active.interrupt_all();
        self.0.apps.interrupt_workers();
        // After a timeout, the shard records the accepted ones when the session ends.
        let _ = tokio::time::timeout(INTERRUPT_TIMEOUT, self.drained()).await;
    }
}
