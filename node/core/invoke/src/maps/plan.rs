//! Decides what a run of a map calls, for whom and with which parameters. The shard needs nothing else to complete it.

use std::sync::Arc;

use protocol::{
    ActivationId, FullyQualifiedName, RawJson,
    call::{ActionCall, CallChain, Lineage, Version},
    envelope::{Input, Work},
    hold::HeldVersion,
    identity::Identity,
    map::{Map, MapOptions, NewRun, RunPlan, SharedParameters, WorkTemplate},
    messages,
    retry::{RetryPolicy, RetryTerms},
};
use whisp_base::clock;
use whisp_entities::{
    EntityError,
    arguments::overlay,
    auth::Role,
    check_action_limits,
    holds::VersionHolds,
    resolve::{invoked_name, reference::Reference},
    resolved::{ActionType, ResolvedAction},
    retry_policy,
};

use super::{
    limits::MapLimitSource,
    request::{MAX_PARALLEL, MapRequest, RerunRequest},
    stored_parameters::ParameterReuse,
};
use crate::{
    backlog::{Backlog, record_if_lost},
    context::Context,
};

/// How many maps may be nested, each started by an item of the one before.
pub const MAX_DEPTH: u8 = 4;
/// The default window must outlast a commit, also with items that take no time.
const MIN_DEFAULT_PARALLEL: u32 = 128;
const DEFAULT_PARALLEL_PER_CORE: u32 = 8;
const NO_RETRIES: RetryPolicy = RetryPolicy { max: 0, backoff_ms: 1000 };

/// Who asks for a run.
pub struct Requester {
    pub identity: Arc<Identity>,
    pub role: Role,
    /// With the request's call chain.
    pub lineage: Lineage,
    pub extra_logging: bool,
}

pub(super) struct Planner {
    pub context: Arc<Context>,
    pub backlog: Arc<Backlog>,
    pub limits: Arc<MapLimitSource>,
}

impl Requester {
    /// The number of maps that the request comes from within.
    pub fn map_depth(&self) -> u8 {
        self.lineage.chain.map_depth
    }

    /// A call of `action` from within `depth` maps. It has the id of its `map`, to which the sealed parameters are bound.
    fn call(&self, map: ActivationId, action: &ResolvedAction, depth: u8) -> ActionCall {
        let mut chain = CallChain::in_maps(depth);
        chain.parentage.clone_from(&self.lineage.chain.parentage);
        let call = action.call(map, (&*self.identity).into(), self.lineage.clone().with_chain(chain));
        ActionCall { received_ms: clock::unix_ms(), extra_logging: self.extra_logging, ..call }
    }
}

impl Planner {
    pub async fn first_run(
        &self,
        requester: &Requester,
        id: ActivationId,
        request: &MapRequest,
    ) -> Result<NewRun, EntityError> {
        let parameters = request.parameters.as_ref();
        self.check_parameters(requester, [&request.action].into_iter().chain(&request.then), parameters).await?;
        let (held, action) = self.hold(requester, id, &request.action).await?;
        // The steps of a flow follow its policy by themselves.
        let own_policy =
            retry_policy::of(&action.action.annotations).filter(|_| action.action_type == ActionType::Primitive);
        let defaults = MapOptions {
            parallel: self.default_parallel(),
            retry: own_policy.unwrap_or(NO_RETRIES),
            max_failures: None,
            batch: None,
            then: request.then.clone(),
        };
        self.plan(requester, id, (held, &action), request.settings.over(defaults), parameters).await
    }

    pub async fn next_run(
        &self,
        requester: &Requester,
        map: &Map,
        request: RerunRequest,
    ) -> Result<NewRun, EntityError> {
        let name = invoked_name(&map.held.action, map.held.binding.as_ref());
        let (user, written_at) = (&map.namespace, map.held.taken_at);
        for name in [&name].into_iter().chain(map.options.then.as_ref().filter(|_| request.then.is_none())) {
            Reference { name, user, written_at }.check(&self.context.entities).await?;
        }
        let is_changed = request.then.is_some() || request.parameters.is_some();
        let stored = if is_changed { self.stored_parameters(map).await? } else { None };
        if let Some(stored) = stored.as_ref().filter(|_| requester.role < Role::Deployer) {
            ParameterReuse { map, stored, request: &request }.check(&self.context.entities).await?;
        }
        let then = request.then.or_else(|| map.options.then.clone());
        let parameters = match (request.parameters, stored) {
            (Some(changed), Some(stored)) => Some(overlay(&stored, &changed).map_err(|_| corrupted())?),
            (changed, _) => changed,
        };
        self.check_parameters(requester, [&name].into_iter().chain(&then), parameters.as_ref()).await?;
        let (held, action) = self.hold(requester, map.id, &name).await?;
        let options = request.settings.over(MapOptions { then, ..map.options.clone() });
        self.plan(requester, map.id, (held, &action), options, parameters.as_ref()).await
    }

    async fn stored_parameters(&self, map: &Map) -> Result<Option<RawJson>, EntityError> {
        let stored = self.context.groups.map_parameters(&map.namespace, map.id, map.run).await?;
        stored.map(|stored| self.backlog.unseal_parameters(map.id, &stored.sealed).ok_or_else(corrupted)).transpose()
    }

    async fn check_parameters(
        &self,
        requester: &Requester,
        actions: impl Iterator<Item = &FullyQualifiedName>,
        parameters: Option<&RawJson>,
    ) -> Result<(), EntityError> {
        for name in actions {
            let action = self.context.entities.resolve(&requester.identity.namespace, name).await?;
            let merged = action.arguments(parameters.map_or("{}", RawJson::as_str));
            merged.map_err(|error| EntityError::bad_request(error.to_string()))?;
        }
        Ok(())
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
        (held, action): (HeldVersion, &ResolvedAction),
        options: MapOptions,
        parameters: Option<&RawJson>,
    ) -> Result<NewRun, EntityError> {
        let call = requester.call(id, action, requester.map_depth().saturating_add(1));
        let item =
            template(&ActionCall { version: Version::Pinned(held.revision), cause: Some(id), ..call }, action, None);
        let then = match &options.then {
            Some(name) => Some(self.then_template(requester, id, name).await?),
            None => None,
        };
        let namespace = &requester.identity.namespace;
        let seal = |text: &str| SharedParameters { sealed: self.backlog.seal(id, text), bytes: text.len() as u64 };
        let parameters = parameters.map(|parameters| self.context.keys.admit_json(parameters.clone()));
        Ok(NewRun {
            plan: RunPlan { held, options, limits: self.limits.of_run(namespace).await?, item, then },
            limits: self.limits.shared(namespace).await?,
            parameters: parameters.map(|parameters| seal(parameters.as_str())),
            is_flow: action.action_type != ActionType::Primitive,
        })
    }

    /// The action that follows a map is outside it, so it can start the next round of a computation any number of times.
    async fn then_template(
        &self,
        requester: &Requester,
        id: ActivationId,
        name: &FullyQualifiedName,
    ) -> Result<WorkTemplate, EntityError> {
        let action = self.context.entities.resolve(&requester.identity.namespace, name).await?.routed();
        let terms = self.backlog.background_terms(&requester.identity.namespace, &action, false);
        Ok(template(&requester.call(id, &action, requester.map_depth()), &action, terms))
    }

    fn default_parallel(&self) -> u32 {
        let own = std::thread::available_parallelism().map_or(1, |cores| cores.get() as u32);
        let others: u32 = self.context.members.live().iter().map(|peer| u32::from(peer.load.cores)).sum();
        ((own + others) * DEFAULT_PARALLEL_PER_CORE).clamp(MIN_DEFAULT_PARALLEL, MAX_PARALLEL)
    }
}

fn corrupted() -> EntityError {
    EntityError::Corrupted(messages::CORRUPTED.to_owned())
}

fn template(call: &ActionCall, action: &ResolvedAction, terms: Option<RetryTerms>) -> WorkTemplate {
    let work = Work::new(call, Input::Map { parameters: None, arguments: String::new() }, None);
    WorkTemplate { terms, work, if_lost: record_if_lost(call, Some(action), call.received_ms) }
}
