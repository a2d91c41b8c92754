//! The API key that code gets.
//!
//! An app's server reads it only at its start, so the key selects the pool, as a secret does: after a
//! rotation, a user's departure or the first key with a lower role, requests go to new containers.

use protocol::{call::ActionCall, identity::Identity};
use whisp_base::{clock, stable_hash::StableHasher};
use whisp_entities::{
    auth::{Authenticator, passed_keys},
    resolved::{KeyConsent, ResolvedAction},
};

const NO_CONSENT: &str = "The action belongs to another namespace, and asks for your API key. If you trust its owner, \
    call it through a binding with `-a provide-api-key true`. With `false`, it runs without the key.";

/// The key for a function's call. It is empty if the caller's key was revoked or is withheld, because a warm container
/// would otherwise keep that of its previous caller.
///
/// # Errors
/// The sentence for the activation's record, if another namespace's action asks for the key without consent.
pub(crate) fn of_call(
    keys: &Authenticator,
    work: &ActionCall,
    action: &ResolvedAction,
) -> Result<Option<String>, &'static str> {
    if !action.provides_api_key {
        return Ok(None);
    }
    let key = match action.key_consent(&work.namespace) {
        KeyConsent::Given => keys.api_key_for(work).unwrap_or_default(),
        KeyConsent::Withheld => passed_key(keys, work).unwrap_or_default(),
        KeyConsent::Missing => passed_key(keys, work).ok_or(NO_CONSENT)?,
    };
    Ok(Some(key))
}

/// A key of the caller's namespace in the argument `authKey`, which a feed action has anyway.
fn passed_key(keys: &Authenticator, work: &ActionCall) -> Option<String> {
    let is_callers = |key: &&str| {
        keys.holder_of(key, clock::unix_ms()).is_some_and(|holder| holder.identity.namespace == work.namespace)
    };
    let arguments: &str = &work.arguments;
    passed_keys(arguments).map(|range| &arguments[range]).find(is_callers).map(str::to_owned)
}

/// The `init_env` of work that stands for a request to `action`, if that is an app. The container starts with this very
/// value, so its key and its pool always agree.
pub fn variables(keys: &Authenticator, owner: &Identity, action: &ResolvedAction) -> Vec<(String, String)> {
    if action.app.is_none() || !action.provides_api_key || action.key_consent(&owner.namespace) != KeyConsent::Given {
        return Vec::new();
    }
    Vec::from_iter(keys.credentials_of(&owner.uuid).map(|key| ("__OW_API_KEY".to_owned(), key)))
}

/// The `environment` in the pool key of work with this `init_env`. A container keeps the variables with which it has started,
/// so a call that overrides one shares no container with calls that do not.
pub fn pool_environment(action: &ResolvedAction, init_env: &[(String, String)]) -> u64 {
    if init_env.is_empty() {
        return action.environment;
    }
    with_variables(action.environment, init_env)
}

/// Gossip names a pool by a hash that includes this one, so all releases must compute the same values.
fn with_variables(environment: u64, variables: &[(String, String)]) -> u64 {
    let hasher = StableHasher::new().u64(environment).u64(variables.len() as u64);
    variables.iter().fold(hasher, |hasher, (name, value)| hasher.str(name).str(value)).finish()
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_hash_of_the_key_is_frozen() {
        let variables = [("__OW_API_KEY".to_owned(), "id:secret".to_owned())];
        assert_eq!(super::with_variables(9, &variables), 0x657c_50bd_dcbc_8786);
    }
}
