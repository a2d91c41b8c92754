//! Decides what the output and the errors of a container must not show.
//!
//! A container gets its mask before its code, with the action's secrets and the credentials in its environment. Each
//! call then adds its own keys, because calls by different keys share a container. The forks of a template share one
//! mask, as they share their files.

use std::sync::Arc;

use protocol::EntityName;
use whisp_base::clock;
use whisp_containers::{Lease, logs::LogMask};
use whisp_entities::{
    auth::{AUTH_KEY, Authenticator, keys_in_forms, passed_keys},
    encryption::Keyring,
    resolved::ResolvedAction,
};

/// The variables with the credentials of a container for its state and for its namespace's apps.
pub const STATE_TOKEN: &str = "__OW_STATE_TOKEN";
pub const APPS_TOKEN: &str = "__OW_APPS_TOKEN";

/// A container whose mask has this many keys and tokens is replaced, because a mask cannot forget one.
const MAX_KEYS: usize = 128;

/// Masks the secrets of `action` and the credentials in `env`, and returns that mask. Call it before the container
/// gets `env`.
pub async fn mask_output(lease: &mut Lease, action: &ResolvedAction, env: &[(String, String)]) -> Arc<LogMask> {
    install(lease, action.log_mask(&credentials(env))).await
}

/// Like [`mask_output`], for a function. If another namespace than `caller` owns it, its variables are masked too.
pub async fn mask_function_output(
    lease: &mut Lease,
    action: &ResolvedAction,
    caller: &EntityName,
    keyring: &Keyring,
    env: &[(String, String)],
) -> Arc<LogMask> {
    install(lease, action.log_mask_for(caller, keyring, &credentials(env))).await
}

async fn install(lease: &mut Lease, mask: LogMask) -> Arc<LogMask> {
    let mask = Arc::new(mask);
    lease.container.mask_logs(&mask).await;
    mask
}

/// Masks the keys that a call is about to give to an initialized container or a fork: its `api_key`, and those in its
/// `arguments`. An argument that is no valid key is left out, so that visitors cannot fill the mask.
pub fn mask_call_keys(lease: &Lease, keys: &Authenticator, api_key: Option<&str>, arguments: &str) {
    let Some(mask) = mask_of(lease) else { return };
    let passed = passed_keys(arguments).map(|range| arguments[range].to_owned()).chain(keys_in_forms(arguments));
    let valid = passed.filter(|key| keys.holder_of(key, clock::unix_ms()).is_some());
    api_key.and_then(secret_of).into_iter().for_each(|secret| mask.add_token(secret));
    for key in valid {
        mask.add_token(secret_of(&key).unwrap_or_default());
    }
}

/// The line for the call's log, if the container must be replaced because its mask is full.
pub fn check_key_limit(lease: &Lease) -> Option<String> {
    mask_of(lease).filter(|mask| mask.token_count() >= MAX_KEYS)?;
    lease.replace_template();
    Some(format!("The container is replaced, because it has had {MAX_KEYS} different keys."))
}

fn mask_of(lease: &Lease) -> Option<&Arc<LogMask>> {
    lease.error_mask.as_ref().map(|error_mask| error_mask.log_mask())
}

fn credentials(env: &[(String, String)]) -> Vec<&str> {
    env.iter().filter_map(|(name, value)| credential(name, value)).collect()
}

fn credential<'a>(name: &str, value: &'a str) -> Option<&'a str> {
    match name {
        STATE_TOKEN | APPS_TOKEN => Some(value),
        "__OW_API_KEY" | AUTH_KEY => secret_of(value),
        _ => None,
    }
}

/// The uuid of a key is public, and clients separate it from the secret.
fn secret_of(key: &str) -> Option<&str> {
    key.split_once(':').map(|(_uuid, secret)| secret)
}
