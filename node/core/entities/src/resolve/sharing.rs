//! Keeps the credentials, variables and encrypted parameters of a shared action from the other namespaces that call it.
//!
//! They are left out of documents, and masked in logs and exceptions. A variable such as `NODE_OPTIONS` or `DB_HOST`
//! could still have them sent elsewhere, so a caller may set only the variables that the owner has left `null`.

use std::{
    collections::{HashMap, HashSet},
    sync::Arc,
};

use protocol::{
    EntityName, FullyQualifiedName, Revision,
    annotations::PROVIDE_API_KEY,
    entity::{Action, Parameter, Parameters},
};
use whisp_containers::logs::{LogMask, SecretPatterns};

use super::reference::Reference;
use crate::{
    credentials::is_credential,
    encryption::Keyring,
    reach::Reached,
    resolved::{ActionType, ResolvedAction},
    secrets::sensitive_arguments,
};

/// Only the operator, who can read every key, stores actions there.
const SYSTEM_NAMESPACE: &str = "whisk.system";

/// What resolution has learned about the owner's and the binding's parts of an action.
#[derive(Debug, Clone, Default)]
pub(crate) struct Sharing {
    /// The keys of the parameters whose value is the binding's, and not the provider's.
    pub binding_keys: HashSet<String>,
    /// Those of them that add, change or remove a variable which the provider has not left open.
    pub binding_variables: Vec<String>,
    /// The provider's parameters that they replace, except for `null` ones.
    pub replaced: HashMap<String, Parameter>,
    /// The last purge of the action's namespace, if other namespaces can use its name.
    pub purged_at: Option<Revision>,
    /// What the binding itself says of `provide-api-key`. A provider's annotation cannot speak for it.
    binding_provides_key: Option<bool>,
}

/// Whether a caller lets an action have its key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum KeyConsent {
    Given,
    /// The code runs without the key.
    Withheld,
    /// The action asks for the key, and the caller has not decided.
    Missing,
}

impl Sharing {
    pub fn of(reached: &Reached, purged_at: Option<Revision>) -> Self {
        let mut sharing = Self { purged_at, ..Self::default() };
        let Some(provider) = &reached.provider else { return sharing };
        sharing.binding_provides_key = reached.package.annotations.get(PROVIDE_API_KEY).map(|it| it.as_str() == "true");
        let declared = |is_open: bool| -> HashSet<&str> {
            let variables = provider.parameters.0.iter().filter(|entry| entry.init && entry.value.is_null() == is_open);
            variables.map(|entry| &*entry.key).collect()
        };
        let (open, set) = (declared(true), declared(false));
        for entry in &reached.package.parameters.0 {
            sharing.binding_keys.insert(entry.key.to_string());
            if set.contains(&*entry.key) || entry.init && !open.contains(&*entry.key) {
                sharing.binding_variables.push(entry.key.to_string());
            }
        }
        let is_replaced = |entry: &&Parameter| !entry.value.is_null() && sharing.binding_keys.contains(&*entry.key);
        let replaced = provider.parameters.0.iter().filter(is_replaced);
        let replaced = replaced.map(|entry| (entry.key.to_string(), entry.clone())).collect();
        Self { replaced, ..sharing }
    }

    /// An action's own parameters replace the binding's.
    pub fn for_action(&self, action: &Action) -> Self {
        let mut sharing = self.clone();
        for overriding in &action.parameters.0 {
            sharing.binding_keys.remove(&*overriding.key);
            sharing.replaced.remove(&*overriding.key);
        }
        sharing.binding_variables.retain(|key| sharing.binding_keys.contains(key));
        sharing
    }
}

/// Whether only its own namespace may read `parameter`. Another could store ciphertext on an action of its own to have
/// it decrypted. Such parameters are left out rather than masked, so that a binding or a copy that is written from what
/// was read does not store the mask.
pub(crate) fn is_private(parameter: &Parameter) -> bool {
    joins_at_run(parameter) || is_credential(&parameter.key, parameter.value.as_str())
}

/// Whether `parameter` has a value that is not among the merged arguments.
fn joins_at_run(parameter: &Parameter) -> bool {
    parameter.encryption.is_some() || parameter.init && !parameter.value.is_null()
}

impl ResolvedAction {
    /// `parameters` as `caller`, who resolved the action, may read them.
    pub fn parameters_shown_to(&self, caller: &EntityName) -> Parameters {
        Parameters(self.parameters.0.iter().filter(|entry| !self.withholds(entry, caller)).cloned().collect())
    }

    /// Checks that neither the binding nor the variables `from_payload` of `caller` can redirect what it may not read.
    ///
    /// # Errors
    /// The sentence for the activation's record.
    pub fn check_variables(&self, caller: &EntityName, from_payload: &[(String, String)]) -> Result<(), String> {
        let is_owners = |name: &str| {
            !self.sharing.binding_keys.contains(name) && self.parameters.get(name).is_some_and(|value| !value.is_null())
        };
        let from_caller = from_payload.iter().map(|(name, _)| name).filter(|name| is_owners(name));
        let Some(name) = self.sharing.binding_variables.iter().chain(from_caller).next() else { return Ok(()) };
        // The guard of the action has checked its other credentials.
        let mut withheld = self.withheld(caller).filter(|entry| joins_at_run(entry));
        if withheld.all(|entry| from_payload.iter().any(|(name, _)| *name == entry.key)) {
            return Ok(());
        }
        Err(format!(
            "The action has variables or encrypted parameters of its owner, so another namespace cannot set its variable \
             '{name}'."
        ))
    }

    /// Whether `caller` gives its key to this action, which has `provide-api-key`.
    pub fn key_consent(&self, caller: &EntityName) -> KeyConsent {
        let home = &self.action.path.namespace;
        if home == caller {
            return KeyConsent::Given;
        }
        // An action without the annotation has not asked. Composer sets it on every composition, although few use the key.
        let has_asked =
            self.action.annotations.get(PROVIDE_API_KEY).is_some() && self.action_type != ActionType::Conductor;
        let is_callers = self.binding.as_ref().is_some_and(|binding| binding.path.namespace == *caller);
        match self.sharing.binding_provides_key.filter(|_| is_callers) {
            Some(true) => KeyConsent::Given,
            None if home.as_str() == SYSTEM_NAMESPACE => KeyConsent::Given,
            None if has_asked => KeyConsent::Missing,
            Some(false) | None => KeyConsent::Withheld,
        }
    }

    /// [`Self::log_mask`] for a container whose output and exceptions `caller` reads.
    pub fn log_mask_for(&self, caller: &EntityName, keyring: &Keyring, tokens: &[&str]) -> LogMask {
        let unlocked = self.withheld(caller).flat_map(|entry| keyring.unlock(entry));
        let mut values: Vec<_> = unlocked.flat_map(|value| sensitive_arguments(value.as_str(), &[], None)).collect();
        let mut secrets = Vec::new();
        if values.is_empty() || self.add_secrets(&mut secrets).is_err() {
            return self.log_mask(tokens);
        }
        values.extend(secrets.into_iter().map(|(_, value)| value));
        LogMask::new(Some(Arc::new(SecretPatterns::new(values))), tokens)
    }

    /// [`Reference::check`] for the `name` that has led `caller` to this action. It reads nothing.
    ///
    /// # Errors
    /// 403 if the name was written at a revision before the last purge of its namespace.
    pub fn check_reference(
        &self,
        caller: &EntityName,
        name: &FullyQualifiedName,
        written_at: Revision,
    ) -> Result<(), crate::EntityError> {
        Reference { name, user: caller, written_at }.check_against(self.sharing.purged_at)
    }

    fn withheld(&self, caller: &EntityName) -> impl Iterator<Item = &Parameter> {
        self.parameters.0.iter().filter(move |entry| self.withholds(entry, caller))
    }

    fn withholds(&self, parameter: &Parameter, caller: &EntityName) -> bool {
        self.action.path.namespace != *caller
            && is_private(parameter)
            && !self.sharing.binding_keys.contains(&*parameter.key)
    }
}
