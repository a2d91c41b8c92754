//! One activation as the layers pass it on, and what is derived from it.

pub(crate) mod unmerged;

use std::{
    sync::{Arc, OnceLock},
    time::{Duration, Instant},
};

use protocol::{
    Activation, ActivationId, ActivationStatus, FullyQualifiedName, RawJson,
    activation::Response,
    call::{ActionCall, Caller, Lineage, Version},
    flow::Flow,
    json::Members,
    map::share::ItemRates,
    ordering::OrderingTerms,
    task::Task,
};
use whisp_base::{clock, stable_hash::StableHasher};
use whisp_cluster::sessions::confirmation::GrantedStart;
use whisp_containers::{
    PoolId, PoolSpec, Pools, Workload,
    queue::{Entry, Lane, Origin, ParentLink},
};
use whisp_entities::{Entities, EntityError, auth::Generations, incarnation::Incarnation, resolved::ResolvedAction};

use self::unmerged::Unmerged;
use crate::{
    api_key,
    responder::Responder,
    stream::{Opened, Sink},
};
use whisp_logging::Transaction;
use whisp_records::{
    activations::record::{self, Times},
    web::{self, HttpOutcome},
};

/// A validated request to run an action.
#[derive(Debug, Clone)]
pub struct Invocation {
    pub caller: Caller,
    pub action: Arc<ResolvedAction>,
    /// From [`ResolvedAction::arguments`].
    pub arguments: RawJson,
    /// Init parameters: name and text.
    pub init_env: Vec<(String, String)>,
    /// How long the caller waits for the result; `None`: not at all.
    pub blocking: Option<Duration>,
    pub lineage: Lineage,
    /// When the request arrived, milliseconds since the epoch.
    pub received_ms: u64,
    /// `X-OW-EXTRA-LOGGING: on`: the record is stored whatever the level.
    pub extra_logging: bool,
}

/// What the caller gets.
#[derive(Debug, Clone)]
pub enum Invoked {
    /// The activation ended in time. Its logs are not in yet.
    Done(Arc<Activation>),
    /// It is durable and ends in a record.
    Accepted(ActivationId),
}

/// What a caller that accepts a stream gets.
pub enum Answered {
    Whole(Invoked),
    Stream(Opened),
}

/// One activation on its way to a container.
#[derive(Debug, Clone)]
pub struct Job {
    pub work: ActionCall,
    /// The position of the sequence or composition that it is a step of.
    pub flow: Option<Arc<Flow>>,
    /// Set while the visitor of a web action waits for this job itself, and not for a flow around it.
    pub responder: Option<Arc<dyn Responder>>,
    /// Set if the caller accepts a streamed body.
    pub(crate) stream: Option<Sink>,
    /// Set if the job is a command in an app instead of an invocation.
    pub task: Option<Arc<Task>>,
    /// Set until its acceptance if the job has an ordering key. From then on, the shard keeps the order.
    pub ordering: Option<Box<OrderingTerms>>,
    /// Whether a failure leaves a dead letter even without retries, because no caller waits. A step follows its flow instead.
    pub(crate) keeps_input: bool,
    /// Set once the job is accepted work that has its start.
    pub granted: OnceLock<GrantedStart>,
    pub(crate) unmerged: Option<Box<Unmerged>>,
    /// Set for an item that its owner may return to its map: the limits under which it was admitted.
    pub(crate) admitted_under: Option<ItemRates>,
    /// Set if the job was loaded with the input of a fire, which includes these.
    pub(crate) trigger_parameters: Option<RawJson>,
    /// Set once a blocking call waits. Its arguments keep this version's parameters even if it then runs a newer one.
    pub(crate) first_action: Option<Arc<ResolvedAction>>,
    /// When the caller made the invocation that this step or attempt belongs to, in milliseconds since the epoch.
    pub invoked_ms: u64,
}

impl Job {
    pub fn new(work: ActionCall, flow: Option<Arc<Flow>>) -> Self {
        let invoked_ms = flow.as_ref().map_or(work.received_ms, |flow| flow.outermost().start_ms);
        Self {
            work,
            flow,
            responder: None,
            stream: None,
            task: None,
            ordering: None,
            keeps_input: false,
            granted: OnceLock::new(),
            unmerged: None,
            admitted_under: None,
            trigger_parameters: None,
            first_action: None,
            invoked_ms,
        }
    }

    /// The version that the job would run now, if there is one.
    pub async fn action(&self, entities: &Entities) -> Result<Option<Arc<ResolvedAction>>, EntityError> {
        action_of(entities, &self.work, self.task.as_ref()).await
    }

    /// `record` with what the job's visitor gets, if it has one. `at_deadline` is set if the visitor's wait has ended.
    pub fn with_http_status(&self, mut record: Activation, at_deadline: Option<HttpOutcome>) -> Activation {
        let Some(responder) = &self.responder else { return record };
        let outcome = match self.stream.as_ref().and_then(Sink::head) {
            Some(head) => responder.respond_to_stream(&head),
            None => at_deadline.unwrap_or_else(|| responder.respond(&record)),
        };
        outcome.annotate(&mut record);
        if web::is_notable(&record, self.work.received_ms) {
            web::note_request(&mut record, &self.work);
        }
        record
    }

    /// Whether this step stands for an action that its flow could not resolve.
    pub(crate) fn is_unresolved(&self) -> bool {
        self.work.version == Version::Unresolved
    }
}

/// [`Job::action`] for the parts of a job.
pub(crate) async fn action_of(
    entities: &Entities,
    work: &ActionCall,
    task: Option<&Arc<Task>>,
) -> Result<Option<Arc<ResolvedAction>>, EntityError> {
    match task {
        Some(task) => Box::pin(app_of(entities, work, task)).await,
        None => match entities.action_for(work).await? {
            Some(action) => Ok(Some(with_current_cap(entities, work, action).await)),
            None => Ok(None),
        },
    }
}

/// The function `action` with the `instances` of its current version, if `work` names another. The cap protects something
/// outside Whisp, such as a database, so an older version must not exceed it.
pub(crate) async fn with_current_cap(
    entities: &Entities,
    work: &ActionCall,
    mut action: Arc<ResolvedAction>,
) -> Arc<ResolvedAction> {
    let (Version::Pinned(revision), None) = (work.version, &action.app) else { return action };
    let unpinned = ActionCall { version: Version::Routed(revision), ..without_arguments(work) };
    if let Ok(Some(current)) = Box::pin(entities.action_for(&unpinned)).await
        && current.action.limits.instances != action.action.limits.instances
    {
        Arc::make_mut(&mut action).action.limits.instances = current.action.limits.instances;
    }
    action
}

/// A release runs in its candidate, and only while the rollout waits for it. Other tasks run in the version that serves.
/// No task runs in a later app of the same name.
async fn app_of(
    entities: &Entities,
    work: &ActionCall,
    task: &Arc<Task>,
) -> Result<Option<Arc<ResolvedAction>>, EntityError> {
    let app = if !task.is_release() {
        entities.serving_app(&work.action).await?
    } else if entities.awaits_release(&work.action, work.activation_id).await? {
        entities.action_for(work).await?
    } else {
        None
    };
    let is_same_app = Incarnation::read(entities, &work.action).await?.has(work.version);
    Ok(app.filter(|_| is_same_app).map(|app| Arc::new(app.for_task(task))))
}

/// Whether work that was prepared for `decided` may start as it is, now that it resolves to `current`.
pub(crate) fn is_unchanged(decided: &Arc<ResolvedAction>, current: &Arc<ResolvedAction>) -> bool {
    let is_equal = || {
        (decided.call_version(), decided.environment) == (current.call_version(), current.environment)
            && decided.parameters == current.parameters
    };
    Arc::ptr_eq(decided, current) || is_equal()
}

/// The member of a payload that holds the headers of an HTTP request.
pub(crate) const HEADERS: &str = "__ow_headers";

/// The members of the JSON object `payload`, if [`HEADERS`] is one of them.
pub(crate) fn members_with_headers(payload: &str) -> Option<Members<'_>> {
    // The search spares other payloads the parsing.
    memchr::memmem::find(payload.as_bytes(), HEADERS.as_bytes())?;
    Members::parse(payload).ok().filter(|members| members.get(HEADERS).is_some())
}

/// A copy of `work` that resolves to the same action and pool.
pub(crate) fn without_arguments(work: &ActionCall) -> ActionCall {
    let (binding, init_env) = (work.binding.clone(), work.init_env.clone());
    ActionCall { binding, version: work.version, init_env, ..unresolved(work, work.action.clone()) }
}

/// An invocation of `action` by the caller of `work`, without arguments. It has the id of `work` and no cause.
pub(crate) fn by_same_caller(work: &ActionCall, action: &ResolvedAction) -> ActionCall {
    ActionCall {
        binding: action.binding.clone(),
        version: action.call_version(),
        ..unresolved(work, action.action.fqn())
    }
}

/// [`by_same_caller`] for the action `name`, which has not been resolved.
pub(crate) fn unresolved(work: &ActionCall, name: FullyQualifiedName) -> ActionCall {
    let call = ActionCall::new(work.activation_id, name, Version::Unresolved, work.caller(), work.lineage.clone());
    ActionCall { received_ms: work.received_ms, extra_logging: work.extra_logging, ..call }
}

/// The pool that runs `work`.
pub fn pool_spec(pools: &Pools, generations: &Generations, work: &ActionCall, action: &ResolvedAction) -> PoolSpec {
    let image = match &action.action.exec {
        protocol::entity::Exec::Blackbox { image, .. } => {
            Some(action.image_descriptor.as_ref().unwrap_or(image).clone())
        }
        _ => None,
    };
    let (id, kind, limits) = (pool_id(generations, work, action), action.action.exec.kind(), &action.action.limits);
    let has_own_runtime =
        action.build.as_ref().is_some_and(|record| whisp_containers::built::has_own_runtime(record, kind));
    let is_isolated = work.lineage.chain.isolation.is_some();
    let slots = match id.workload {
        Workload::Function if is_isolated => 1,
        Workload::Function if has_own_runtime => pools.slots_with_own_runtime(kind, limits.concurrency),
        Workload::Function => pools.slots(kind, limits.concurrency),
        Workload::Server => limits.concurrency.max(1) as usize,
        Workload::Task | Workload::Worker => 1,
    };
    let has_large_files = id.workload == Workload::Function && crate::built::mounts_large_files(&action.action);
    let memory = protocol::ByteSize::mib(limits.memory_mb.into());
    let binding = work.binding.clone();
    // The forks of a template share its sandbox.
    let forks = id.workload == Workload::Function && action.forks && !is_isolated;
    PoolSpec { id, binding, kind: kind.to_owned(), image, has_own_runtime, has_large_files, forks, memory, slots }
}

/// The queue entry of `work` in `lane`, as of now.
pub fn entry_of(work: &ActionCall, lane: Lane, origin: Origin) -> Entry {
    let parentage = &work.lineage.chain.parentage;
    Entry {
        depth: parentage.depth,
        parent: ParentLink::new(parentage, &work.action),
        ..Entry::new(lane, origin, Instant::now())
    }
}

/// The logging context of `work`.
pub(crate) fn transaction(work: &ActionCall) -> Transaction {
    let lineage = &work.lineage;
    let (id, trace, origin) = (lineage.id().clone(), lineage.trace, lineage.origin.clone());
    Transaction { id, trace, origin, extra_logging: work.extra_logging }
}

/// Containers are shared by one revision of an action, with the same stored init parameters, and one generation of
/// one invoking namespace only. The isolated items of maps have pools of their own.
pub fn pool_id(generations: &Generations, work: &ActionCall, action: &ResolvedAction) -> PoolId {
    let environment = api_key::pool_environment(action, &work.init_env);
    let environment = match work.lineage.chain.isolation.filter(|_| action.app.is_none()) {
        Some(isolation) => StableHasher::new().u64(environment).str(isolation.element()).finish(),
        None => environment,
    };
    PoolId {
        namespace: work.namespace.clone(),
        generation: generations.current(&work.namespace).number,
        action: action.action.fqn(),
        revision: action.revision,
        environment,
        workload: workload(action),
    }
}

fn workload(action: &ResolvedAction) -> Workload {
    match (&action.app, &action.task, action.server_memory_mb) {
        (None, ..) => Workload::Function,
        (Some(_), Some(_), _) => Workload::Task,
        // Only a version that was prepared for a command keeps the memory of its servers apart.
        (Some(_), None, Some(_)) => Workload::Worker,
        (Some(_), None, None) => Workload::Server,
    }
}

/// The record of an activation that no container ran.
pub(crate) fn never_ran(work: &ActionCall, action: &ResolvedAction, response: Response) -> Activation {
    record::record(work, action, response, &Times::never_ran(work.received_ms, clock::unix_ms()))
}

/// A response that is only an error text.
pub fn failure(status: ActivationStatus, text: &str) -> Response {
    Response { status, result: Some(RawJson::from(serde_json::json!({ "error": text }))), size: None }
}

#[cfg(test)]
pub(crate) mod fixtures {
    use protocol::{
        EntityName, Revision,
        call::Principal,
        entity::{Action, ActionLimits, Exec, Parameters, SemVer},
    };

    use super::*;

    pub fn work() -> ActionCall {
        ActionCall {
            activation_id: ActivationId::new(clock::unix_ms()),
            action: FullyQualifiedName::parse("guest/a").unwrap(),
            binding: None,
            version: Version::Routed(Revision(1)),
            subject: "guest".into(),
            namespace: EntityName::new("guest").unwrap(),
            principal: Principal::Key("uuid".into()),
            lineage: "t".into(),
            arguments: "{}".into(),
            init_env: Vec::new(),
            cause: None,
            received_ms: clock::unix_ms(),
            extra_logging: false,
        }
    }

    /// The action of [`work`], with `parameters` in JSON.
    pub fn action(parameters: &str) -> Arc<ResolvedAction> {
        resolved(Exec::Blackbox { image: "i".into(), main: None, code: None }, parameters)
    }

    pub fn sequence() -> Arc<ResolvedAction> {
        resolved(Exec::Sequence { components: Vec::new() }, "[]")
    }

    fn resolved(exec: Exec, parameters: &str) -> Arc<ResolvedAction> {
        let FullyQualifiedName { path, name } = work().action;
        let action = Action {
            path,
            name,
            version: SemVer::FIRST,
            publish: false,
            exec,
            parameters: Parameters::from_json(serde_json::from_str(parameters).unwrap()).unwrap(),
            annotations: Parameters::default(),
            limits: ActionLimits::default(),
            updated_ms: 0,
        };
        Arc::new(ResolvedAction::new(action, Revision(1), None, None, None))
    }
}
