//! Gives an action the secrets that its annotation names. They come from the namespace that stores the action, whoever
//! invokes it.

use std::{collections::BTreeSet, fmt, sync::Arc};

use protocol::{
    EntityName, FullyQualifiedName, Revision,
    app::{App, Form},
    entity::{Action, Entity, Exec},
};
use raft_store::mistakes::{self, Mistake};
use whisp_containers::logs::{LogMask, SecretPatterns};
use whisp_public_api::settings::secrets;

use super::{ProposedVariables, SecretName, dependency};
use crate::{Entities, EntityError, Source, environment_hash, resolved::ResolvedAction};

/// The environment reaches a sandbox in one message.
const MAX_BYTES_PER_ACTION: usize = 64 << 10;

/// The secrets of one resolved action.
pub struct ActionSecrets {
    /// By name. The error says why the action cannot run.
    pub(super) variables: Result<Vec<(String, String)>, String>,
    patterns: Arc<SecretPatterns>,
}

impl fmt::Debug for ActionSecrets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ActionSecrets")
    }
}

impl ActionSecrets {
    pub(super) fn new(variables: Result<Vec<(String, String)>, String>) -> Self {
        let patterns = SecretPatterns::new(variables.iter().flatten().map(|(_, value)| value.clone()).collect());
        Self { variables, patterns: Arc::new(patterns) }
    }

    /// Bytes in memory, roughly. Most belong to the searcher of `patterns`.
    pub(crate) fn weight(&self) -> usize {
        self.variables.iter().flatten().map(|(name, value)| name.len() + 32 * value.len()).sum()
    }
}

impl ResolvedAction {
    /// Checks that an activation whose payload sets the variables `from_payload` can run.
    ///
    /// A caller who can set a variable such as `HTTPS_PROXY` could have the secrets sent to it, so none is accepted.
    pub fn check_secrets(&self, from_payload: &[(String, String)]) -> Result<(), String> {
        let Some(secrets) = &self.secrets else { return Ok(()) };
        secrets.variables.as_ref().map_err(String::clone)?;
        match from_payload.first() {
            Some((name, _)) => Err(format!("The action has secrets, so an argument cannot set its variable '{name}'.")),
            None => Ok(()),
        }
    }

    /// Adds the secrets to `env`, in place of variables of the same name.
    pub fn add_secrets(&self, env: &mut Vec<(String, String)>) -> Result<(), String> {
        let Some(secrets) = &self.secrets else { return Ok(()) };
        let variables = secrets.variables.as_ref().map_err(String::clone)?;
        env.retain(|(name, _)| variables.iter().all(|(secret, _)| secret != name));
        env.extend_from_slice(variables);
        Ok(())
    }

    /// The mask for a container of this action that also holds `tokens`.
    pub fn log_mask(&self, tokens: &[&str]) -> LogMask {
        LogMask::new(self.secrets.as_ref().map(|secrets| Arc::clone(&secrets.patterns)), tokens)
    }

    /// Masks an app's last output.
    pub fn mask_lines(&self, lines: Vec<String>) -> Vec<String> {
        let mask = self.log_mask(&[]);
        lines.iter().map(|line| mask.apply(line)).collect()
    }
}

pub(super) fn named_by(action: &Action) -> Result<BTreeSet<SecretName>, String> {
    Ok(secrets::named_in(&action.annotations)?.into_iter().map(SecretName).collect())
}

/// What an action's secrets are now.
#[derive(Default)]
pub(super) struct Values {
    pub variables: Vec<(String, String)>,
    revisions: Vec<Revision>,
}

impl Entities {
    /// Gives `action` and its stable version their secrets, and adds those to `made_of`. An action whose secrets are
    /// unusable still resolves, so that it can be read and repaired. Blocks on the store.
    pub(crate) fn bind_secrets(
        &self,
        action: &mut ResolvedAction,
        made_of: &mut Vec<FullyQualifiedName>,
    ) -> Result<(), EntityError> {
        if let Some(stable) = action.stable_version_mut() {
            self.bind_secrets(stable, made_of)?;
        }
        let names = named_by(&action.action);
        if names.as_ref().is_ok_and(BTreeSet::is_empty) {
            return Ok(());
        }
        let namespace = &action.action.path.namespace;
        made_of.extend(names.iter().flatten().filter_map(|name| dependency(&name.key(namespace))));
        let values = match self.check_binding(action).and_then(|()| self.read_values(&action.action)) {
            Ok(values) => Ok(values),
            Err(EntityError::Refused(_, cause)) => Err(cause),
            Err(error) => return Err(error),
        };
        // Another hash selects another pool, so containers with earlier values get no more work.
        let revisions = values.as_ref().map(|values| values.revisions.as_slice()).unwrap_or_default();
        if !mistakes::makes(Mistake::KeepsOldSecrets) {
            action.environment = environment_hash::with_secrets(action.environment, revisions);
        }
        action.secrets = Some(Arc::new(ActionSecrets::new(values.map(|values| values.variables))));
        Ok(())
    }

    /// Checks that `action` could run with the secrets that it names. Blocks on the store.
    pub(crate) fn check_named_secrets(&self, action: &Action) -> Result<(), EntityError> {
        if named_by(action).map_err(EntityError::bad_request)?.is_empty() {
            return Ok(());
        }
        let is_static = App::of(action).ok().flatten().is_some_and(|app| app.form == Form::Static);
        if is_static || matches!(action.exec, Exec::Sequence { .. }) {
            return Err(EntityError::bad_request(secrets::NO_CONTAINER));
        }
        self.read_values(action).map(drop)
    }

    /// Another namespace's binding may set no variable, for the reason that a payload may not.
    fn check_binding(&self, action: &ResolvedAction) -> Result<(), EntityError> {
        let foreign = action.binding.as_ref().filter(|binding| binding.path.namespace != action.action.path.namespace);
        let Some(name) = foreign else { return Ok(()) };
        let Some((_, Entity::Package(binding))) = self.0.meta.entity(name)? else { return Err(EntityError::missing()) };
        let mut variables =
            action.parameters.0.iter().filter(|parameter| parameter.init).map(|parameter| &*parameter.key);
        match variables.find(|key| binding.parameters.get(key).is_some() && action.action.parameters.get(key).is_none())
        {
            Some(key) => Err(EntityError::bad_request(format!(
                "The action has secrets, so another namespace's binding cannot set its variable '{key}'."
            ))),
            None => Ok(()),
        }
    }

    fn read_values(&self, action: &Action) -> Result<Values, EntityError> {
        self.read_named(
            &action.path.namespace,
            named_by(action).map_err(EntityError::bad_request)?,
            &ProposedVariables::default(),
        )
    }

    /// The secrets that a build may read, by name. Blocks on the store.
    pub(crate) fn build_secrets(
        &self,
        namespace: &EntityName,
        names: &[String],
    ) -> Result<Vec<(String, String)>, EntityError> {
        let names = names.iter().map(|name| SecretName::new(name)).collect::<Result<_, _>>();
        Ok(self
            .read_named(namespace, names.map_err(EntityError::bad_request)?, &ProposedVariables::default())?
            .variables)
    }

    pub(super) fn read_named(
        &self,
        namespace: &EntityName,
        names: BTreeSet<SecretName>,
        proposed: &ProposedVariables,
    ) -> Result<Values, EntityError> {
        let (mut values, mut missing) = (Values::default(), Vec::new());
        for name in names {
            if let Some(value) = proposed.get(&name) {
                values.variables.push((name.0, value.to_owned()));
                continue;
            }
            let Some((revision, value)) = self.secret_value(namespace, &name)? else {
                missing.push(name.0);
                continue;
            };
            values.variables.push((name.0, value));
            values.revisions.push(revision);
        }
        if !missing.is_empty() {
            return Err(EntityError::bad_request(format!(
                "The action's namespace has no secret {}. Create it with `whisp secret set`.",
                missing.join(", ")
            )));
        }
        if values.variables.iter().map(|(_, value)| value.len()).sum::<usize>() > MAX_BYTES_PER_ACTION {
            return Err(EntityError::bad_request(format!(
                "An action's secrets may have {MAX_BYTES_PER_ACTION} bytes in all."
            )));
        }
        Ok(values)
    }
}
