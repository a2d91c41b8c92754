//! `/api/v1/state/containers/{namespace}…`: a namespace's key-value store.
//!
//! The protocol is that of adobe/aio-lib-state `lib/AdobeState.js`. Conditions, increments, batches and permanent keys
//! are additions. That client takes 404 for success, so 404 must only ever mean that something is absent.

mod caller;
mod input;

use actix_web::{
    HttpRequest, HttpResponse,
    http::{
        Method, StatusCode,
        header::{CACHE_CONTROL, CONTENT_TYPE, ETAG, X_CONTENT_TYPE_OPTIONS},
    },
    web::Data,
};
use protocol::{
    ByteSize, ErrorCode, TransactionId,
    call::Lineage,
    kv::{Applied, Change, Condition, Effect, MAX_VALUE_BYTES, NEVER_MS},
    level::FeatureLevel,
};
use serde_json::json;
use whisp_public_api::bodies::state::{AppliedBatch, StateKeyPage};
use whisp_public_api::routes::{PathArguments, RouteTable, StateRoute};
use whisp_state::{Kv, KvError};

use crate::api::{
    ApiState, caught_up,
    request::{
        body::{Body, BodyBudget, LARGE},
        error::ApiError,
        extract::{Call, segments},
        respond, roles,
    },
};

/// Follows `/api/v1`.
pub(crate) const PATH: &str = "/state";
/// What Adobe's client expects of a `PUT` without a `ttl`, or with 0.
const ADOBE_TTL_MS: u64 = 86_400_000;
const MAX_BATCH_BODY: ByteSize = ByteSize::mib(2);

/// Authenticates and routes a request. `path` follows [`PATH`].
pub(crate) async fn answer(
    request: &HttpRequest,
    path: &str,
    body: &mut Body,
    state: Data<ApiState>,
    bodies: Data<BodyBudget>,
    transaction: &TransactionId,
    received_ms: u64,
) -> Result<HttpResponse, ApiError> {
    // State is read at its shard's leader, so only the credential has to be current here.
    if !state.groups.has_lease() {
        Box::pin(caught_up(&state)).await?;
    }
    let (caller, mut container) = caller::authenticate(request, &state, received_ms).await?;
    let (call, path) =
        (Call::admitted(request, caller, state, bodies, transaction.clone(), received_ms), segments(path)?);
    let path: Vec<&str> = path.iter().map(AsRef::as_ref).collect();
    let mut path = &path[..];
    if let ["from", id, rest @ ..] = path {
        (container, path) = (container.or(call.state.services.grants.find(id)), rest);
    }
    let depth = container.map_or(0, |container| container.depth()).max(Lineage::new(transaction.clone()).watch_depth());
    match path {
        ["containers", namespace, rest @ ..] if !namespace.is_empty() => {
            route(&call, namespace, rest, depth, body).await
        }
        _ => Err(ApiError::no_route()),
    }
}

/// `path` follows the namespace. Every route answers 401 for another namespace, 429 and 503, and every write 508 if it
/// changes a watched key at too great a `depth`.
async fn route(
    call: &Call,
    namespace: &str,
    path: &[&str],
    depth: u8,
    body: &mut Body,
) -> Result<HttpResponse, ApiError> {
    if call.namespace(namespace)? != call.caller.namespace {
        return Err(ApiError::new(ErrorCode::Unauthenticated, "The key belongs to another namespace."));
    }
    // A client turns the keys `.` and `..` into a trailing slash, and would take 404 for success.
    if matches!(path, [""] | ["data", ""]) {
        return Err(ApiError::bad_request("The key is missing, or is '.' or '..'."));
    }
    let (route, PathArguments { name, .. }) =
        StateRoute::find(call.method().as_str(), path).ok_or_else(ApiError::no_route)?;
    roles::require_for(&call.access, route)?;
    let kv = &call.state.services.kv;
    match route {
        StateRoute::GetSize => size(call, kv).await,
        StateRoute::DeleteMatching => delete_matching(call, kv, depth).await,
        StateRoute::ListKeys => list(call, kv).await,
        StateRoute::GetValue => get(call, kv, name).await,
        StateRoute::PutValue => {
            let is_adobe = caller::is_adobes_client(call.headers(), namespace);
            put(call, kv, name, is_adobe, depth, body).await
        }
        StateRoute::Increment => increment(call, kv, name, depth, body).await,
        StateRoute::DeleteValue => delete(call, kv, name, depth).await,
        StateRoute::WriteBatch => batch(call, kv, depth, body).await,
        StateRoute::GetMapResults => Box::pin(super::maps::results(call, &call.caller.namespace, name)).await,
    }
}

/// 200 with the value · 304 · 404 · 412.
async fn get(call: &Call, kv: &Kv, key: &str) -> Result<HttpResponse, ApiError> {
    let [] = input::parameters(call, [])?;
    let (namespace, Change { condition, .. }) = (&call.caller.namespace, input::change(call, key, Effect::Check)?);
    let (mut entry, mut permit) = (kv.get(namespace, key, LARGE).await?, None);
    if entry.as_ref().is_some_and(|entry| entry.value.is_none() && condition.holds(Some(entry.version))) {
        permit = call.bodies.reserve(namespace, MAX_VALUE_BYTES as u64).await?;
        entry = kv.get(namespace, key, MAX_VALUE_BYTES).await?;
    }
    let entry = entry.ok_or_else(ApiError::missing)?;
    let mut response = HttpResponse::Ok();
    response.insert_header((ETAG, etag(entry.version))).insert_header((CACHE_CONTROL, "no-store"));
    response.insert_header(("x-key-expires-ms", entry.expires_ms.unwrap_or(NEVER_MS)));
    match (condition.holds(Some(entry.version)), condition, entry.value) {
        (false, Condition::Version(_), _) => Err(KvError::ConditionFailed(key.to_owned()).into()),
        (false, ..) => Ok(response.status(StatusCode::NOT_MODIFIED).finish()),
        (true, _, None) => Err(ApiError::default_of(ErrorCode::Internal)),
        (true, _, Some(value)) => {
            response.insert_header((CONTENT_TYPE, "application/octet-stream"));
            response.insert_header((X_CONTENT_TYPE_OPTIONS, "nosniff"));
            Ok(if permit.is_some() { response.body(respond::in_pieces(value, permit)) } else { response.body(value) })
        }
    }
}

/// 200 · 412 · 413.
async fn put(
    call: &Call,
    kv: &Kv,
    key: &str,
    is_adobe: bool,
    depth: u8,
    body: &mut Body,
) -> Result<HttpResponse, ApiError> {
    let [ttl] = input::parameters(call, ["ttl"])?;
    let body = body.decoded(&call.caller.namespace, ByteSize(MAX_VALUE_BYTES as u64)).await?;
    // A slice would keep the connection's whole buffer alive in the cache of Raft entries.
    let value = body.bytes.to_vec().into();
    let effect = match ttl {
        Some("keep") => {
            call.state.groups.require_level(FeatureLevel::V8, "ttl=keep needs")?;
            Effect::Replace { value }
        }
        None | Some("0") if is_adobe => Effect::Put { value, ttl_ms: Some(ADOBE_TTL_MS) },
        ttl => Effect::Put { value, ttl_ms: ttl.map_or(Ok(None), input::ttl_ms)? },
    };
    let etag = etag(write(call, kv, depth, vec![input::change(call, key, effect)?]).await?.version);
    Ok(HttpResponse::Ok().insert_header((ETAG, etag.as_str())).json(json!({ "etag": etag })))
}

/// 200 with the sum · 409 not an integer · 412 · 413.
async fn increment(call: &Call, kv: &Kv, key: &str, depth: u8, body: &mut Body) -> Result<HttpResponse, ApiError> {
    let [by, ttl] = input::parameters(call, ["increment", "ttl"])?;
    let by = by.and_then(|by| by.parse().ok()).ok_or_else(|| ApiError::query("increment", "expected an integer"))?;
    // Some clients send an empty object with every POST.
    if !matches!(body.decoded(&call.caller.namespace, MAX_BATCH_BODY).await?.bytes.trim_ascii(), b"" | b"{}") {
        return Err(ApiError::bad_request("An increment takes no body. Pass the amount as ?increment=N."));
    }
    let effect = Effect::Increment { by, ttl_ms: ttl.map_or(Ok(None), input::ttl_ms)? };
    let applied = write(call, kv, depth, vec![input::change(call, key, effect)?]).await?;
    let etag = etag(applied.version);
    Ok(HttpResponse::Ok()
        .insert_header((ETAG, etag.as_str()))
        .json(json!({ "etag": etag, "value": applied.counters.first() })))
}

/// 204 · 404 · 412.
async fn delete(call: &Call, kv: &Kv, key: &str, depth: u8) -> Result<HttpResponse, ApiError> {
    let [] = input::parameters(call, [])?;
    match write(call, kv, depth, vec![input::change(call, key, Effect::Delete)?]).await?.deleted {
        0 => Err(ApiError::missing()),
        _ => Ok(HttpResponse::NoContent().finish()),
    }
}

/// 200 · 409 · 412 · 413.
async fn batch(call: &Call, kv: &Kv, depth: u8, body: &mut Body) -> Result<HttpResponse, ApiError> {
    let [] = input::parameters(call, [])?;
    input::refuse_headers(call, &["If-Match", "If-None-Match"])?;
    let body = body.json(&call.caller.namespace, MAX_BATCH_BODY).await?;
    let (changes, _permit) = body.decode(|body| input::batch(body.text()?)).await?;
    let Applied { version, deleted, counters } = write(call, kv, depth, changes).await?;
    Ok(respond::ok(&AppliedBatch { etag: etag(version), deleted, values: counters }))
}

async fn write(call: &Call, kv: &Kv, depth: u8, changes: Vec<Change>) -> Result<Applied, ApiError> {
    let request = input::request_id(call, &changes)?;
    let writer = input::writer(call)?;
    Ok(kv.write(&call.caller.namespace, changes, request, writer, depth).await?)
}

/// The cursor is `k` and the last key, so that it is never the 0 that begins and ends a listing.
async fn list(call: &Call, kv: &Kv) -> Result<HttpResponse, ApiError> {
    // Earlier versions of Adobe's client send a hint that its servers no longer follow.
    let [pattern, cursor, _] = input::parameters(call, ["match", "cursor", "countHint"])?;
    let invalid = || ApiError::query("cursor", "expected 0 or the cursor of the previous page");
    let after = cursor.filter(|it| *it != "0").map(|it| it.strip_prefix('k').ok_or_else(invalid)).transpose()?;
    let pattern = input::pattern("match", pattern.unwrap_or("*"))?;
    let page = kv.list(&call.caller.namespace, pattern, after.map(str::to_owned)).await?;
    let cursor = page.next.map_or(json!(0), |key| json!(format!("k{key}")));
    Ok(respond::ok(&StateKeyPage { keys: page.keys, cursor }))
}

/// Deletes page by page, so it is not atomic.
async fn delete_matching(call: &Call, kv: &Kv, depth: u8) -> Result<HttpResponse, ApiError> {
    let [pattern] = input::parameters(call, ["matchData"])?;
    input::refuse_headers(call, &["If-Match", "If-None-Match", "Idempotency-Key", input::IDEMPOTENCY_MODE])?;
    let (namespace, pattern) = (&call.caller.namespace, input::pattern("matchData", pattern.unwrap_or_default())?);
    let (mut after, mut deleted) = (None, 0_u64);
    loop {
        let interrupted =
            move |error: KvError| ApiError::from(error).followed_by(&format!("At least {deleted} keys were deleted."));
        let page = kv.list(namespace, pattern, after).await.map_err(interrupted)?;
        if !page.keys.is_empty() {
            let changes = page.keys.into_iter().map(|key| Change::unconditional(key, Effect::Delete)).collect();
            deleted += u64::from(kv.write(namespace, changes, None, None, depth).await.map_err(interrupted)?.deleted);
        }
        after = page.next;
        if after.is_none() {
            return Ok(respond::ok(&json!({ "keys": deleted })));
        }
    }
}

/// 200 · 404 to `HEAD` if there are no keys.
async fn size(call: &Call, kv: &Kv) -> Result<HttpResponse, ApiError> {
    let [] = input::parameters(call, [])?;
    let size = kv.size(&call.caller.namespace).await?;
    if size.keys == 0 && call.method() == Method::HEAD {
        return Err(ApiError::missing());
    }
    Ok(respond::ok(&json!({
        "keys": size.keys, "bytesKeys": size.key_bytes, "bytesValues": size.value_bytes,
        "bytesUsed": size.charged_bytes(), "bytesAllowed": kv.max_size.bytes(),
    })))
}

fn etag(version: u64) -> String {
    format!("\"{version}\"")
}

impl From<KvError> for ApiError {
    fn from(error: KvError) -> Self {
        let code = match error {
            KvError::ConditionFailed(_) => return Self::precondition_failed(error.to_string()),
            KvError::TooDeep(_) => return Self::loop_detected(error.to_string()),
            KvError::NotAnInteger(_) => ErrorCode::Conflict,
            KvError::Full(_) => ErrorCode::TooLarge,
            KvError::Mismatch | KvError::Superseded => ErrorCode::Unprocessable,
            KvError::TooManyReceipts | KvError::ChangeLogFull(_) | KvError::Overloaded => ErrorCode::TooManyRequests,
            KvError::LowDisk => ErrorCode::Unavailable,
            KvError::Unavailable(error) => return error.into(),
        };
        Self::new(code, error.to_string())
    }
}
