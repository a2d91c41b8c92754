//! Rollouts of a copy of a stored version. They need no source and no build, and run no release command.

use std::collections::BTreeSet;

use protocol::{
    FullyQualifiedName, RawJson,
    annotations::SECRETS,
    app::{App, Form},
    deployment::DeploymentStamp,
    entity::Action,
};
use serde_json::json;
use whisp_cluster::audit::current_actor;
use whisp_public_api::bodies::rollouts::EnvChange;

use super::{Delivery, Operation, Provenance, Rollout, RolloutRequest};
use crate::{DiskUse, Entities, EntityError, actions::check_app, resolve::stored_action, versions::Rollback};

#[derive(Debug)]
pub enum AppChange {
    Restart,
    Rollback(Rollback),
    Env(EnvChange),
}

impl Entities {
    /// Stores the version that results from `change`, and starts its rollout.
    ///
    /// # Errors
    /// 400 if the version could not run; 409 during another rollout, or during a canary unless it is a rollback.
    pub async fn change_app(
        &self,
        name: FullyQualifiedName,
        change: AppChange,
        id: Option<String>,
    ) -> Result<Rollout, EntityError> {
        let actor = current_actor();
        let delivery = Delivery::Rollout(RolloutRequest { id, ..RolloutRequest::default() });
        self.write_versions(name.clone(), DiskUse::Grows, move |entities, mut versions| {
            let not_an_app = || EntityError::bad_request(format!("The action '{name}' is not an app."));
            let app = App::of(&versions.current).ok().flatten().ok_or_else(not_an_app)?;
            let (source, code) = match &change {
                AppChange::Rollback(request) => entities.rollback_target(&mut versions, *request)?,
                _ if versions.edit.has_canary() => {
                    versions.check_released()?;
                    return Err(EntityError::conflict(
                        "The app has a canary. First run `whisp action canary promote` or `abort`.",
                    ));
                }
                _ => (versions.current.clone(), stored_action(&entities.0.meta, &name)?.2),
            };
            let (operation, copy) = match &change {
                AppChange::Restart => (Operation::Restart, source.clone()),
                AppChange::Rollback(_) => (Operation::Rollback, source.clone()),
                AppChange::Env(env) => (Operation::Env, entities.with_env(source.clone(), &app, env)?),
            };
            if operation != Operation::Rollback {
                entities.check_servable(&copy)?;
            }
            let provenance = Provenance { operation, actor: actor.clone(), source: Some(&source) };
            let (rollout, txn) = entities.plan_copy(versions, copy, code, &delivery, provenance)?;
            Ok((rollout.ok_or_else(not_an_app)?, txn))
        })
        .await
    }

    fn with_env(&self, mut action: Action, app: &App, change: &EnvChange) -> Result<Action, EntityError> {
        if app.form == Form::Static && !change.set.is_empty() {
            return Err(EntityError::bad_request(
                "A static site reads variables only during its build. Deploy it again with --env.",
            ));
        }
        change_variables(change, &mut action).map_err(EntityError::bad_request)?;
        DeploymentStamp::remove_from(&mut action.annotations);
        self.check_named_secrets(&action)?;
        // The limits apply to all variables together, including those that are stored encrypted.
        let mut plain = action.clone();
        for parameter in &mut plain.parameters.0 {
            parameter.value =
                self.0.keyring.unlock(parameter).map_err(|error| EntityError::bad_request(error.to_string()))?;
            parameter.encryption = None;
        }
        let limit = self.limits_in_effect(&action.path.namespace).sizes.parameters;
        if plain.parameters.size() > limit.bytes() {
            return Err(EntityError::bad_request(format!("The variables may have {} bytes.", limit.bytes())));
        }
        check_app(app, &plain).map_err(EntityError::bad_request)?;
        Ok(action)
    }
}

/// Keeps the quadratic merge short.
const MAX_NAMES: usize = 2000;

fn change_variables(change: &EnvChange, action: &mut Action) -> Result<(), String> {
    let mut names = BTreeSet::new();
    if let Some(name) = change.set.keys().chain(&change.secrets).chain(&change.unset).find(|name| !names.insert(*name))
    {
        return Err(format!("The variable {name:?} is named twice."));
    }
    if !(1..=MAX_NAMES).contains(&names.len()) {
        return Err(format!("Name 1 to {} variables to set or unset.", MAX_NAMES));
    }
    let mut bound: Vec<String> =
        action.annotations.get(SECRETS).and_then(|names| names.read().ok()).unwrap_or_default();
    if let Some(name) = change.set.keys().find(|name| bound.contains(name)) {
        return Err(format!("{name} is a secret of the app. Change it with `whisp secret set`, or unset it first."));
    }
    if let Some(name) = change.unset.iter().find(|name| !bound.contains(name) && action.parameters.get(name).is_none())
    {
        return Err(format!("The app has no variable or secret {name:?} of its own."));
    }

    names.iter().for_each(|name| action.parameters.remove(name));
    for (name, value) in &change.set {
        action.parameters.set(name.clone(), RawJson::string(value));
    }
    bound.retain(|name| !names.contains(name));
    bound.extend(change.secrets.iter().cloned());
    if bound.is_empty() {
        action.annotations.remove(SECRETS);
    } else {
        action.annotations.set(SECRETS, json!(bound));
    }
    Ok(())
}
