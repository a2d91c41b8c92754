//! Who sends a state request: the holder of a key, or a container of this node with its token.

use std::sync::Arc;

use actix_web::{
    HttpRequest,
    http::header::{AUTHORIZATION, HeaderMap, USER_AGENT},
};
use protocol::ErrorCode;
use whisp_entities::auth::{Access, Caller, Role};
use whisp_invoke::grants::Grant;

use crate::api::{
    ApiState,
    request::{
        container_tokens::{bearer, is_sent_directly_to},
        error::ApiError,
    },
    transport::proxies::client_address,
};

/// `@adobe/aio-lib-state` does not name itself. It sends an API key through `node-fetch`, and spells out the `namespace`.
pub(super) fn is_adobes_client(headers: &HeaderMap, namespace: &str) -> bool {
    let is_node_fetch = headers.get(USER_AGENT).is_some_and(|agent| agent.as_bytes().starts_with(b"node-fetch"));
    is_node_fetch && namespace != "_" && headers.get(AUTHORIZATION).and_then(bearer).is_none()
}

/// The caller, with its container if it sent a token.
pub(super) async fn authenticate(
    request: &HttpRequest,
    state: &ApiState,
    now_ms: u64,
) -> Result<(Caller, Option<Arc<Grant>>), ApiError> {
    let header = request.headers().get(AUTHORIZATION);
    let Some(token) = header.and_then(bearer) else {
        return Ok((state.keys.admit(header.map(|value| value.as_bytes()), || client_address(request), now_ms)?, None));
    };
    let refused = |text: &str| ApiError::new(ErrorCode::Unauthenticated, text);
    let grants = &state.services.grants;
    let grant = grants.verify(token).filter(|_| is_sent_directly_to(grants.address.ip(), request));
    let grant =
        grant.ok_or_else(|| refused("A state token works only at __OW_STATE_URL, while its container exists."))?;
    if let Some((action, binding)) = &grant.consent {
        let current = state.entities.action(action, Some(binding)).await?;
        if !current.is_some_and(|action| action.gets_state_of(&grant.namespace)) {
            return Err(refused("The package binding no longer provides state to this action."));
        }
    }
    let identity = state.keys.owner(&grant.namespace)?.ok_or_else(|| refused("The namespace has no active user."))?;
    Ok((Caller { identity, access: Access { role: Role::Deployer, is_withheld: true, account: None } }, Some(grant)))
}
