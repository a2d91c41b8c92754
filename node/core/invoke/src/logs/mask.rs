//! Decides what the output of a new container must not show.

use std::sync::Arc;

use whisp_containers::{Lease, logs::LogMask};
use whisp_entities::resolved::ResolvedAction;

use crate::grants;

/// Masks the secrets of `action` and the credentials in `env`, and returns that mask. Call it before the container
/// gets `env`.
pub(crate) async fn mask_output(lease: &mut Lease, action: &ResolvedAction, env: &[(String, String)]) -> Arc<LogMask> {
    let tokens: Vec<&str> = env.iter().filter_map(|(name, value)| credential(name, value)).collect();
    let mask = Arc::new(action.log_mask(&tokens));
    lease.container.mask_logs(&mask).await;
    mask
}

fn credential<'a>(name: &str, value: &'a str) -> Option<&'a str> {
    match name {
        grants::TOKEN | grants::APPS_TOKEN => Some(value),
        // The uuid is public, and clients separate it from the secret.
        "__OW_API_KEY" => value.split_once(':').map(|(_uuid, secret)| secret),
        _ => None,
    }
}
