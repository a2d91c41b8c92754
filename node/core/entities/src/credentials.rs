//! A caller cannot redirect credentials that it may not read. For users' functions, `parameter` finds them and `guard` checks
//! each call.
//!
//! Credentials that are bound to a built-in package go only to the destination that is bound with them.
//!
//! Callers override parameters, as in OpenWhisk, but most of them may not read the bound values. `connection` decides
//! whether a call redirects a credential. Every route to an action then passes two steps:
//!
//! 1. Merging leaves the credentials out of the arguments of a call that may redirect them, so queued and forwarded
//!    work never has them beside a caller's address.
//! 2. Just before the run, `run` adds the credentials that are still missing, or refuses the call. It can decrypt
//!    parameters and read secrets, which merging cannot.

mod connection;
mod guard;
mod parameter;
mod run;

use protocol::{
    EntityName, RawJson, annotations,
    entity::{Parameter, Parameters},
    json::{Members, ObjectWriter},
};
use serde::Deserialize;
use whisp_containers::kinds::BUILTIN;

pub use self::{
    connection::{ConnectionParameters, CredentialRedirect},
    guard::{CredentialOverride, MergedCall, check_flow_input},
};
pub(crate) use self::{guard::CredentialGuard, parameter::is_credential};
use crate::{
    arguments::{Arguments, ArgumentsError},
    encryption::Keyring,
    resolved::ResolvedAction,
};

impl ResolvedAction {
    /// Whether it has a secret, or a credential among its parameters, that a [`MergedCall`] must not redirect.
    pub fn has_credentials(&self) -> bool {
        !self.guard.is_empty()
    }

    /// Set if this is a built-in action that takes credentials.
    pub fn connection(&self) -> Option<ConnectionParameters> {
        let package = self.action.path.package.as_ref().filter(|_| self.action.exec.kind() == BUILTIN)?;
        ConnectionParameters::of(package.as_str())
    }

    /// The credentials that must not be merged with `payload`.
    pub(crate) fn deferred_credentials(&self, payload: &Members<'_>) -> Vec<&'static str> {
        let Some(connection) = self.connection() else { return Vec::new() };
        let may_redirect = connection.check(&self.parameters, payload, &Keyring::default()).is_err();
        let mut deferred = connection.inherited(&self.parameters, payload);
        deferred.retain(|(_, parameter)| {
            may_redirect || self.is_hidden_from_binding(parameter) || self.secret_in(&parameter.value).is_some()
        });
        deferred.into_iter().map(|(name, _)| name).collect()
    }

    /// [`Self::arguments`] for a deployer of `namespace` who invokes this action directly. It could read the bound
    /// credentials and pass them itself, so it may send them anywhere, as in OpenWhisk. That excludes secrets, and the
    /// credentials of another namespace.
    pub fn deployer_arguments(
        &self,
        namespace: &EntityName,
        keyring: &Keyring,
        payload: &str,
    ) -> Result<Arguments, ArgumentsError> {
        let arguments = self.arguments(payload)?;
        let Some(connection) = self.connection() else { return Ok(arguments) };
        let merged = Members::parse(arguments.run.as_str())?;
        if connection.check(&self.parameters, &merged, keyring).is_ok() {
            return Ok(arguments);
        }
        let readable = self.parameters_shown_to(namespace);
        let mut run = ObjectWriter::new(String::new());
        for (name, parameter) in connection.inherited(&readable, &merged) {
            // The run fails for a credential that is left out here.
            if let Ok(value) = keyring.unlock(parameter)
                && self.secret_in(&value).is_none()
            {
                run.raw(name, value.as_str());
            }
        }
        run.members_of(arguments.run.as_str());
        Ok(Arguments { run: run.into_json(), init_env: arguments.init_env.clone() })
    }

    /// Checks that the `payload` of a fire redirects no credential among the parameters of its `trigger`. Both are JSON
    /// objects, and this action gets them as one input.
    pub fn check_fire(&self, trigger: &RawJson, payload: &RawJson) -> Result<(), CredentialRedirect> {
        let (Some(connection), Ok(trigger), Ok(payload)) =
            (self.connection(), Members::parse(trigger.as_str()), Members::parse(payload.as_str()))
        else {
            return Ok(());
        };
        let trigger = trigger.iter().map(|(key, value)| Parameter::new(key.to_owned(), RawJson::compact(value)));
        let trigger = Parameters(trigger.collect());
        let Some(&(credential, _)) = connection.inherited(&trigger, &payload).first() else { return Ok(()) };
        connection.check_destination(credential, &self.parameters.overlaid_by(&trigger), &payload, &Keyring::default())
    }

    /// A binding's author cannot read the provider's credentials, and so may not redirect them either.
    fn is_hidden_from_binding(&self, credential: &Parameter) -> bool {
        !self.is_own_code_of(&self.action.path.namespace) && !self.sharing.binding_keys.contains(&*credential.key)
    }

    /// The secret whose value replaces the bound `credential`. A feed gets the name instead, to follow its changes.
    fn secret_in(&self, credential: &RawJson) -> Option<String> {
        named_secret(credential).filter(|_| !annotations::is_feed(&self.action.annotations))
    }
}

/// Reads `{"secret": "NAME"}`.
fn named_secret(value: &RawJson) -> Option<String> {
    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Reference {
        secret: String,
    }
    let reference: Reference = value.read().ok().filter(|_| value.as_str().starts_with('{'))?;
    Some(reference.secret)
}
