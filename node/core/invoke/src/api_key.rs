//! The API key of an app. A server reads it only at its start, so the key selects the pool, as a secret does: after a
//! rotation, a user's departure or the first key with a lower role, requests go to new containers.

use std::hash::{DefaultHasher, Hash, Hasher};

use protocol::identity::Identity;
use whisp_entities::{auth::Authenticator, resolved::ResolvedAction};

/// The `init_env` of work that stands for a request to `action`, if that is an app. The container starts with this very
/// value, so its key and its pool always agree.
pub(crate) fn variables(keys: &Authenticator, owner: &Identity, action: &ResolvedAction) -> Vec<(String, String)> {
    if action.app.is_none() || !action.provides_api_key {
        return Vec::new();
    }
    Vec::from_iter(keys.credentials_of(&owner.uuid).map(|key| ("__OW_API_KEY".to_owned(), key)))
}

/// The `environment` in the pool key of work with this `init_env`.
pub(crate) fn pool_environment(action: &ResolvedAction, init_env: &[(String, String)]) -> u64 {
    if action.app.is_none() || init_env.is_empty() {
        return action.environment;
    }
    let mut hasher = DefaultHasher::new();
    (action.environment, init_env).hash(&mut hasher);
    hasher.finish()
}
