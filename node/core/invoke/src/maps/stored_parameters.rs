//! Keeps a map's stored parameters from an invoker who reruns it. No route shows them, so a rerun must not send them to an
//! action or an address that the invoker has chosen. A deployer may, because it could deploy code that returns them.

use std::collections::HashSet;

use protocol::{ErrorCode, RawJson, json::Members, map::Map};
use whisp_entities::{
    Entities, EntityError,
    arguments::overlay,
    credentials::MergedCall,
    resolve::invoked_name,
    resolved::{ActionType, ResolvedAction},
};

use super::request::RerunRequest;
use crate::flow::{connecting_first_steps, known_steps};

const NEEDS_DEPLOYER: &str = "A rerun that gives the map's stored parameters to another action needs the role 'deployer'. \
    Use a deployer's key, or send all parameters again.";

/// A rerun by an invoker, of a map that has the parameters `stored`.
pub(super) struct ParameterReuse<'a> {
    pub map: &'a Map,
    pub stored: &'a RawJson,
    pub request: &'a RerunRequest,
}

impl ParameterReuse<'_> {
    pub async fn check(&self, entities: &Entities) -> Result<(), EntityError> {
        let Self { map, stored, request } = *self;
        let action = invoked_name(&map.held.action, map.held.binding.as_ref());
        let recipients = || [&action].into_iter().chain(&map.options.then);
        let is_new = |then| recipients().all(|recipient| recipient != then);
        if request.then.as_ref().is_some_and(is_new) && keeps_any(stored, request.parameters.as_ref()) {
            return Err(EntityError::refused(ErrorCode::Forbidden, NEEDS_DEPLOYER));
        }
        let Some(changed) = &request.parameters else { return Ok(()) };
        for name in [&action].into_iter().chain(request.then.as_ref().or(map.options.then.as_ref())) {
            let recipient = entities.resolve(&map.namespace, name).await?;
            for step in connecting_first_steps(entities, &map.namespace, &recipient).await {
                let redirect = step.check_fire(stored, changed);
                redirect.map_err(|redirect| EntityError::refused(ErrorCode::Forbidden, redirect.to_string()))?;
            }
            for step in known_steps(entities, &map.namespace, &recipient).await {
                if step.is_first && step.action.action_type != ActionType::Sequence {
                    self.check_overrides(&step.action, changed)?;
                }
            }
        }
        Ok(())
    }

    /// Checks that the `changed` parameters redirect no credential that `action` gets with them.
    fn check_overrides(&self, action: &ResolvedAction, changed: &RawJson) -> Result<(), EntityError> {
        let input = overlay(self.stored, changed).map_err(|error| EntityError::bad_request(error.to_string()))?;
        let merged = action.step_arguments(&input).map_err(|error| EntityError::bad_request(error.to_string()))?;
        let (namespace, arguments) = (&self.map.namespace, &(&merged.run).into());
        let call = MergedCall { action, namespace, arguments, variables: &merged.init_env };
        let checked = call.check_restricted(Some(self.stored));
        checked.map_err(|refusal| EntityError::refused(ErrorCode::Forbidden, refusal.to_string()))
    }
}

/// Whether a member of `stored` is not among those that are `changed`. Both are JSON objects.
fn keeps_any(stored: &RawJson, changed: Option<&RawJson>) -> bool {
    let changed = changed.and_then(|changed| Members::parse(changed.as_str()).ok());
    let (Ok(stored), Some(changed)) = (Members::parse(stored.as_str()), changed) else { return true };
    let changed: HashSet<&str> = changed.iter().map(|(name, _)| name).collect();
    stored.iter().any(|(name, _)| !changed.contains(name))
}
