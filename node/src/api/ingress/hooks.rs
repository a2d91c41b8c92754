//! `POST /api/v1/hooks/{namespace}/{trigger}/{token}`: fires a trigger that has a webhook feed, without an API key.
//!
//! The token is a secret, so the path must appear in no log or trace.

use actix_web::{
    HttpRequest, HttpResponse,
    http::{
        Method, StatusCode,
        header::{ACCESS_CONTROL_ALLOW_HEADERS, HeaderValue, LOCATION, RETRY_AFTER},
    },
};
use protocol::{ByteSize, EntityName, EntityPath, ErrorCode, FullyQualifiedName, TransactionId, messages};
use serde_json::json;
pub(crate) use whisp_feeds::sources::webhook::PATH;
use whisp_feeds::{
    PushError, Pushed,
    source::MAX_PAYLOAD,
    sources::webhook::{Endpoint, Headers, Received, Rejection},
};

use crate::api::{
    ApiState,
    openwhisk::invoke,
    request::{
        body::Body,
        error::ApiError,
        extract::{all_values, header_members, percent_decoded},
        respond,
    },
};

const RETRY_AFTER_SECONDS: HeaderValue = HeaderValue::from_static("10");
/// The request headers that a script of any origin may set.
const ALLOW_HEADERS: HeaderValue = HeaderValue::from_static("Content-Type, Idempotency-Key, *");

/// Handles a delivery. `path` is the undecoded path after [`PATH`].
///
/// 202 fired · 200 duplicate, ping, challenge or any success for Slack · 303 form with a redirect · 400 ·
/// 403 signature · 404 no such webhook · 413 · 415 · 429 · 503, also without an active rule.
pub(crate) async fn answer(
    request: &HttpRequest,
    path: &str,
    body: &mut Body,
    state: &ApiState,
    transaction: &TransactionId,
    received_ms: u64,
) -> HttpResponse {
    let outcome = match (request.method(), &path.split('/').collect::<Vec<_>>()[..]) {
        (&Method::OPTIONS, _) => Ok(respond::text("OK")),
        (&Method::POST, &[namespace, trigger, token]) => {
            deliver(request, trigger_name(namespace, trigger), token, body, state, received_ms).await
        }
        _ => Err(ApiError::no_route()),
    };
    let mut response = outcome.unwrap_or_else(|error| error.respond(transaction));
    respond::finish(&mut response, transaction, true);
    response.headers_mut().insert(ACCESS_CONTROL_ALLOW_HEADERS, ALLOW_HEADERS);
    if matches!(response.status(), StatusCode::TOO_MANY_REQUESTS | StatusCode::SERVICE_UNAVAILABLE) {
        response.headers_mut().insert(RETRY_AFTER, RETRY_AFTER_SECONDS);
    }
    response
}

async fn deliver(
    request: &HttpRequest,
    trigger: Option<FullyQualifiedName>,
    token: &str,
    body: &mut Body,
    state: &ApiState,
    received_ms: u64,
) -> Result<HttpResponse, ApiError> {
    if state.serving.is_draining() {
        return Err(ApiError::unavailable(messages::NODE_STOPS));
    }
    // The read barrier: a URL works on every node once CREATE has returned, and on none after DELETE.
    state.groups.fresh(state.isolated_serving).await?;

    // Every miss gets the same 404, before the body is read, so that it reveals nothing about a namespace.
    let (services, trigger) = (&state.services, trigger.ok_or_else(ApiError::missing)?);
    let feed = services.feeds.feed(&trigger).await.map_err(push_error)?.ok_or_else(ApiError::missing)?;
    let endpoint = Endpoint::of(&feed.feed().config).filter(|endpoint| endpoint.has_token(token));
    let endpoint = endpoint.ok_or_else(ApiError::missing)?;
    feed.check_signing_secret().map_err(push_error)?;
    let needs_empty_response = endpoint.needs_empty_response();

    let namespace = &trigger.path.namespace;
    let limit = state.entities.limits(namespace).await?.sizes.payload.min(ByteSize(MAX_PAYLOAD as u64));
    let headers: Headers = header_members(request.headers())
        .map(|(name, last)| (name.to_owned(), all_values(request.headers(), name).unwrap_or_else(|| last.into_owned())))
        .collect();
    let query = request.query_string().to_owned();
    let body = body.bytes(namespace, limit).await?;
    let (received, _permit) =
        body.decode(move |body| Ok(endpoint.receive(&headers, &query, &body.bytes, received_ms))).await?;
    match &received {
        Err(Rejection::Signature(cause)) => services.signatures.report(&state.groups, &trigger, Some(cause)),
        Ok(Received::Event { .. }) => services.signatures.report(&state.groups, &trigger, None),
        _ => {}
    }
    let (payload, delivery_id, redirect) = match received.map_err(rejection)? {
        Received::Event { payload, delivery_id, redirect } => (payload, delivery_id, redirect),
        Received::Challenge(challenge) => return Ok(respond::ok(&json!({ "challenge": challenge }))),
        Received::Ping => return Ok(HttpResponse::Ok().finish()),
    };

    let pushed = services.feeds.push(&feed, delivery_id.as_deref(), payload).await.map_err(push_error)?;
    Ok(match (pushed, redirect) {
        _ if needs_empty_response => HttpResponse::Ok().finish(),
        (_, Some(location)) => HttpResponse::SeeOther().insert_header((LOCATION, location)).finish(),
        (Pushed::Fired(id), None) => invoke::accepted(&id),
        (Pushed::Duplicate, None) => respond::ok(&json!({ "duplicate": true })),
    })
}

fn trigger_name(namespace: &str, trigger: &str) -> Option<FullyQualifiedName> {
    let name = |segment| EntityName::new(&percent_decoded(segment, false)?).ok();
    Some(FullyQualifiedName::new(EntityPath::namespace(name(namespace)?), name(trigger)?))
}

fn rejection(rejection: Rejection) -> ApiError {
    match rejection {
        // A 401 would make browsers ask for a password.
        Rejection::Signature(text) => ApiError::new(ErrorCode::Forbidden, text),
        Rejection::Malformed(text) => ApiError::bad_request(text),
        Rejection::Unsupported(text) => ApiError::new(ErrorCode::UnsupportedMediaType, text),
        Rejection::TooLarge(text) => ApiError::new(ErrorCode::TooLarge, text),
    }
}

fn push_error(error: PushError) -> ApiError {
    match error {
        PushError::Gone => ApiError::missing(),
        PushError::Invalid(text) => ApiError::bad_request(text),
        PushError::TooLarge(text) => ApiError::new(ErrorCode::TooLarge, text),
        PushError::Backpressure(text) => ApiError::new(ErrorCode::TooManyRequests, text),
        PushError::Unavailable(text) => ApiError::unavailable(text),
    }
}
