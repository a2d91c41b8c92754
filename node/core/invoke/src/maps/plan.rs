//! Decides what a run of a map calls, for whom and within which limits. The shard needs nothing else to complete it.

use std::sync::Arc;

use protocol::{
    ActivationId, EntityName, FullyQualifiedName, RawJson, TransactionId,
    command::AcceptedWork,
    envelope::{Input, Work},
    hold::HeldVersion,
    identity::Identity,
    map::{Map, MapLimits, MapOptions, RunPlan, WorkTemplate},
    retry::{RetryPolicy, RetryTerms},
};
use whisp_base::{clock, live::LiveSetting};
use whisp_entities::{
    EntityError, check_action_limits,
    holds::VersionHolds,
    resolve::invoked_name,
    resolved::{ActionType, ResolvedAction},
    retry_policy,
};

use super::{
    MapSettings,
    request::{MAX_PARALLEL, MapRequest, RunSettings},
};
use crate::{
    backlog::{Backlog, record_if_lost},
    call_chain::CallChain,
    context::Context,
    lineage::Lineage,
};

/// How many maps may be nested, each started by an item of the one before.
pub const MAX_DEPTH: u8 = 4;
/// An item of a flow must fit into a log entry together with a result.
const MAX_ITEM_BYTES: u64 = 1 << 20;
/// The default window must outlast a commit, also with items that take no time.
const MIN_DEFAULT_PARALLEL: u32 = 128;
const DEFAULT_PARALLEL_PER_CORE: u32 = 8;
const NO_RETRIES: RetryPolicy = RetryPolicy { max: 0, backoff_ms: 1000 };
const MINUTE_US: u64 = 60_000_000;

/// Who asks for a run.
pub struct Requester {
    pub identity: Arc<Identity>,
    /// With the request's call chain.
    pub transaction_id: TransactionId,
    pub extra_logging: bool,
}

pub(super) struct Planner {
    pub context: Arc<Context>,
    pub backlog: Arc<Backlog>,
    pub settings: LiveSetting<MapSettings>,
}

impl Requester {
    /// The number of maps that the request comes from within.
    pub fn map_depth(&self) -> u8 {
        Lineage::decode(&self.transaction_id.0).chain.map_depth
    }

    /// A call of `action` from within `depth` maps. It has the id of its `map`, to which the sealed parameters are bound.
    fn call(&self, map: ActivationId, action: &ResolvedAction, depth: u8) -> AcceptedWork {
        AcceptedWork {
            activation_id: map,
            action: action.action.fqn(),
            binding: action.binding.clone(),
            revision: action.revision,
            subject: self.identity.subject.clone(),
            namespace: self.identity.namespace.clone(),
            key_uuid: self.identity.uuid.clone(),
            transaction_id: Lineage::decode(&self.transaction_id.0)
                .with_chain(CallChain::in_maps(depth))
                .encode()
                .into_owned(),
            arguments: String::new(),
            init_env: Vec::new(),
            cause: None,
            received_ms: clock::unix_ms(),
            extra_logging: self.extra_logging,
        }
    }
}

impl Planner {
    pub async fn first_run(
        &self,
        requester: &Requester,
        id: ActivationId,
        request: &MapRequest,
    ) -> Result<RunPlan, EntityError> {
        for name in [&request.action].into_iter().chain(&request.then) {
            let action = self.context.entities.resolve(&requester.identity.namespace, name).await?;
            let merged = action.arguments(request.parameters.as_ref().map_or("{}", RawJson::as_str));
            merged.map_err(|error| EntityError::bad_request(error.to_string()))?;
        }
        let (held, action) = self.hold(requester, id, &request.action).await?;
        // The steps of a flow follow its policy by themselves.
        let own_policy =
            retry_policy::of(&action.action.annotations).filter(|_| action.action_type == ActionType::Primitive);
        let defaults = MapOptions {
            parallel: self.default_parallel(),
            retry: own_policy.unwrap_or(NO_RETRIES),
            max_failures: None,
            batch: request.batch,
            then: request.then.clone(),
        };
        self.plan(requester, id, held, &action, request.settings.over(defaults)).await
    }

    pub async fn next_run(
        &self,
        requester: &Requester,
        map: &Map,
        settings: RunSettings,
    ) -> Result<RunPlan, EntityError> {
        let name = invoked_name(&map.held.action, map.held.binding.as_ref());
        let (held, action) = self.hold(requester, map.id, &name).await?;
        self.plan(requester, map.id, held, &action, settings.over(map.options.clone())).await
    }

    pub async fn limits(&self, namespace: &EntityName) -> Result<MapLimits, EntityError> {
        let entities = &self.context.entities;
        let rates = entities.rates(namespace).await?;
        let backlog_limit = self.context.config.backlog_limit.min(rates.concurrent_invocations.unwrap_or(u32::MAX));
        Ok(MapLimits {
            max_bytes: self.settings.max_size.bytes(),
            max_item_bytes: entities.limits_in_effect(namespace).sizes.payload.bytes().min(MAX_ITEM_BYTES),
            retention_ms: self.settings.retention.as_millis() as u64,
            backlog_share: backlog_limit / 2,
            interval_us: rates.invocations_per_minute.map_or(0, |allowed| MINUTE_US / u64::from(allowed.max(1))),
        })
    }

    async fn hold(
        &self,
        requester: &Requester,
        id: ActivationId,
        name: &FullyQualifiedName,
    ) -> Result<(HeldVersion, Arc<ResolvedAction>), EntityError> {
        let (entities, namespace) = (&self.context.entities, &requester.identity.namespace);
        let (held, action) = VersionHolds::new(entities.clone()).take(namespace, name, id).await?;
        if action.action_type != ActionType::Sequence {
            check_action_limits(&action.action, &entities.limits_in_effect(namespace))
                .map_err(EntityError::bad_request)?;
        }
        Ok((held, action))
    }

    async fn plan(
        &self,
        requester: &Requester,
        id: ActivationId,
        held: HeldVersion,
        action: &ResolvedAction,
        options: MapOptions,
    ) -> Result<RunPlan, EntityError> {
        let call = requester.call(id, action, requester.map_depth().saturating_add(1));
        let item = template(&AcceptedWork { revision: held.revision.pinned(), cause: Some(id), ..call }, action, None);
        let then = match &options.then {
            Some(name) => Some(self.then_template(requester, id, name).await?),
            None => None,
        };
        let limits = self.limits(&requester.identity.namespace).await?;
        Ok(RunPlan { held, options, limits, item, then })
    }

    /// The action that follows a map is outside it, so it can start the next round of a computation any number of times.
    async fn then_template(
        &self,
        requester: &Requester,
        id: ActivationId,
        name: &FullyQualifiedName,
    ) -> Result<WorkTemplate, EntityError> {
        let action = self.context.entities.resolve(&requester.identity.namespace, name).await?.routed();
        let terms = self.backlog.retry_terms(Some(&action), None, false);
        Ok(template(&requester.call(id, &action, requester.map_depth()), &action, terms))
    }

    fn default_parallel(&self) -> u32 {
        let own = std::thread::available_parallelism().map_or(1, |cores| cores.get() as u32);
        let others: u32 = self.context.members.live().iter().map(|peer| u32::from(peer.load.cores)).sum();
        ((own + others) * DEFAULT_PARALLEL_PER_CORE).clamp(MIN_DEFAULT_PARALLEL, MAX_PARALLEL)
    }
}

fn template(call: &AcceptedWork, action: &ResolvedAction, terms: Option<RetryTerms>) -> WorkTemplate {
    let work = Work::new(call, Input::Map { parameters: None, arguments: String::new() }, None);
    WorkTemplate { terms, work, if_lost: record_if_lost(call, Some(action), call.received_ms) }
}
