//! `/api/v1/sso/…`: single sign-on. Only signing out needs a key. Not in OpenWhisk.

use actix_web::{
    HttpRequest, HttpResponse,
    http::{
        Method, StatusCode,
        header::{AUTHORIZATION, CACHE_CONTROL, HeaderValue},
    },
};
use protocol::{ByteSize, EntityName, ErrorCode};
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::json;
use whisp_cluster::audit::{Actor, acting};
use whisp_entities::auth::RoleKeys;
use whisp_public_api::bodies::{
    sign_in::{DeviceFlowRequest, SignInOutcome, SignInRequest},
    team::IssuedKey,
};
use whisp_public_api::routes::{RouteTable, SignInRoute};

use crate::{
    api::{
        ApiState,
        request::{body::Body, error::ApiError, respond},
        transport::proxies::client_address,
    },
    sso::{Grant, Progress, Provider, Sso, SsoError},
};

pub(crate) const PATH: &str = "/api/v1/sso/";
const MAX_BODY: ByteSize = ByteSize::kib(64);

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
struct Authorize {
    provider: String,
    redirect_uri: String,
}

/// `path` follows [`PATH`]. 400 unknown provider or flow · 401 bad token or code · 403 no rule · 429 · 503 the provider
/// or the leader is unreachable.
pub(crate) async fn route(
    request: &HttpRequest,
    path: &str,
    body: &mut Body,
    state: &ApiState,
    now_ms: u64,
) -> Result<HttpResponse, ApiError> {
    let sso = &state.services.sso;
    let route = SignInRoute::find(request.method().as_str(), &[path]).ok_or_else(ApiError::no_route)?.0;
    if request.method() == Method::POST && route != SignInRoute::SignOut {
        sso.admit(client_address(request), now_ms)?;
    }
    let mut response = match route {
        SignInRoute::ListProviders => respond::ok(&sso.providers.iter().map(Provider::summary).collect::<Vec<_>>()),
        SignInRoute::BeginCodeFlow => {
            let Authorize { provider, redirect_uri } = read(body).await?;
            respond::ok(&sso.provider(&provider)?.begin_code_flow(&redirect_uri).await?)
        }
        SignInRoute::BeginDeviceFlow => {
            let DeviceFlowRequest { provider } = read(body).await?;
            respond::ok(&sso.provider(&provider)?.begin_device_flow().await?)
        }
        SignInRoute::SignIn => login(request, read(body).await?, sso, state, now_ms).await?,
        SignInRoute::SignOut => logout(request, state, now_ms).await?,
    };
    response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    Ok(response)
}

/// 200 with a key · 202 with the `status` of an unfinished flow.
async fn login(
    request: &HttpRequest,
    login: SignInRequest,
    sso: &Sso,
    state: &ApiState,
    now_ms: u64,
) -> Result<HttpResponse, ApiError> {
    let (provider, data_key) = (sso.provider(&login.provider)?, state.keys.data_key());
    let unfinished = |body: SignInOutcome| Ok(respond::json(StatusCode::ACCEPTED, &body));
    let grant = match (&login.authorization, &login.device_code, &login.token, &login.ticket) {
        (Some(code), None, None, None) => provider.redeem_code(code).await?,
        (None, Some(device_code), None, None) => match provider.poll_device(device_code).await? {
            Progress::Granted(grant) => grant,
            Progress::Pending => return unfinished(SignInOutcome::Pending),
            Progress::SlowDown => return unfinished(SignInOutcome::SlowDown),
        },
        (None, None, Some(token), None) => provider.exchange_token(token).await?,
        // Without a namespace, one ticket would yield the next, without end.
        (None, None, None, Some(ticket)) if login.namespace.is_some() => Grant::from_ticket(ticket, data_key, now_ms)?,
        _ => return Err(ApiError::malformed("send one of authorization, deviceCode, token, or ticket with namespace")),
    };
    let Some((namespace, &role)) = grant.select(login.namespace.as_ref())? else {
        let ticket = grant.to_ticket(data_key, now_ms);
        return unfinished(SignInOutcome::Choose { namespaces: grant.roles.clone(), ticket });
    };
    let actor = Actor {
        namespace: Some(namespace.clone()),
        who: grant.person.audit_name(),
        key: None,
        from: client_address(request).to_string(),
        request: format!("sign in as {role}"),
    };
    let (keys, _guard) = (RoleKeys::new(state.groups.clone(), state.keys.clone()), sso.write_lock.lock().await);
    let issued = keys.sign_in(grant.person.clone(), namespace, role, grant.lifetime);
    let (info, credentials) = acting(Some(actor), issued).await?;
    tracing::info!(%namespace, %role, person = ?grant.person, key = info.name, "signed in");
    let mut shown =
        IssuedKey { info, key: credentials.to_string(), namespace: Some(namespace.to_string()), warnings: Vec::new() };
    if let Some(cause) = &grant.warning {
        tracing::warn!(person = ?grant.person, cause, "signed in with incomplete claims");
        shown.warnings.push(format!("You may have less access than intended. {cause}"));
    }
    Ok(respond::ok(&shown))
}

/// 200 · 400 the key is not from a sign-in · 401.
async fn logout(request: &HttpRequest, state: &ApiState, now_ms: u64) -> Result<HttpResponse, ApiError> {
    // A client takes 401 to mean that the key has ended, so a stale node must not answer.
    state.groups.up_to_date(whisp_cluster::raft::PROPOSE_TIMEOUT).await?;
    let (header, from) = (request.headers().get(AUTHORIZATION).map(HeaderValue::as_bytes), client_address(request));
    let caller = state.keys.admit(header, || from, now_ms)?.identity;
    let actor = state.keys.actor(&caller, from.to_string(), "sign out".to_owned());
    acting(Some(actor), RoleKeys::new(state.groups.clone(), state.keys.clone()).sign_out(&caller.uuid)).await?;
    Ok(respond::ok(&json!({})))
}

async fn read<T: DeserializeOwned>(body: &mut Body) -> Result<T, ApiError> {
    // The caller has no namespace yet, and a body of this size counts against none.
    let anonymous = EntityName::new("whisk.system").map_err(ApiError::malformed)?;
    serde_json::from_str(body.json(&anonymous, MAX_BODY).await?.text()?).map_err(ApiError::malformed)
}

impl From<SsoError> for ApiError {
    fn from(error: SsoError) -> Self {
        let code = match error {
            SsoError::BadRequest(_) => ErrorCode::BadRequest,
            SsoError::Rejected(_) => ErrorCode::Unauthenticated,
            SsoError::Forbidden(_) => ErrorCode::Forbidden,
            SsoError::TooManyRequests => ErrorCode::TooManyRequests,
            SsoError::Unavailable { .. } => ErrorCode::Unavailable,
        };
        let cause = error.to_string();
        match code {
            ErrorCode::Unavailable => tracing::warn!(cause, "sign-in failed"),
            ErrorCode::Unauthenticated | ErrorCode::Forbidden => {
                tracing::info!(cause, "sign-in refused")
            }
            _ => {}
        }
        Self::new(code, cause)
    }
}
