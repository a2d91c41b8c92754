//! The header `x-whisp-ordering-key` of invocations.

use std::{net::SocketAddr, time::Duration};

use actix_web::{
    HttpRequest,
    http::header::{HeaderMap, HeaderName},
};
use protocol::{
    EntityName, ErrorCode, TransactionId,
    call::{Lineage, legacy::split_request_id},
    called_by,
    ordering::{self, MAX_KEY_BYTES},
};
use whisp_entities::auth::AdmittedInput;
use whisp_invoke::{CallSource, Invocation, InvocationError, Invoker};
use whisp_public_api::routes::NamespaceRoute;

use super::{
    error::ApiError,
    extract::Call,
    idempotency::{self, Bound, KeyedRequest},
    respond::REQUEST_ID,
};
use crate::api::transport::proxies::peer_address;

const KEY: HeaderName = HeaderName::from_static(ordering::HEADER);
const CALLER: HeaderName = HeaderName::from_static(called_by::HEADER);
const UNCONFIRMED: &str = "The call was not confirmed in time, and may still run, even after a later call with its \
                           ordering key. Only a call with an Idempotency-Key is safe to repeat.";

/// The key of `call`, if it has one.
///
/// # Errors
/// 400 for a malformed key.
pub(crate) fn key_of(call: &Call) -> Result<Option<&str>, ApiError> {
    parse(call.headers())
}

/// Accepts `invocation` behind the unfinished work of `key`.
///
/// # Errors
/// 409 if the key's holder waits for this call · 429 the key is full · the errors of any accepted work.
pub(crate) async fn accept(
    call: &Call,
    invocation: AdmittedInput<Invocation>,
    key: &str,
    keyed: Option<&KeyedRequest<'_>>,
) -> Result<Bound, ApiError> {
    let invoker = &call.state.invoker;
    if let Some(holder) = invoker.waiting_holder(&invocation, key).await? {
        let text = format!(
            "The call would wait for its own caller: the activation {holder} holds the ordering key {key:?}. \
             Use a non-blocking call or another key."
        );
        return Err(ApiError::new(ErrorCode::Conflict, text));
    }
    let terms = invoker.call_ordering(&invocation, key).await?;
    if let Some(keyed) = keyed {
        return keyed.accepted(invoker.accept_ordered(invocation, terms, Some(keyed.claim())).await);
    }
    let unrecorded_wait = invocation.blocking.filter(|_| !invoker.stores_every_record(&call.caller.namespace));
    let claim = unrecorded_wait.map(|wait| idempotency::result_claim(call, wait));
    match invoker.accept_ordered(invocation, terms, claim).await {
        Ok(id) => Ok(Bound { id, is_replay: false }),
        Err(InvocationError::NotRecorded(reason)) => {
            tracing::warn!(reason, "failed to confirm a call with an ordering key");
            Err(ApiError::unavailable(UNCONFIRMED))
        }
        Err(error) => Err(error.into()),
    }
}

/// The source of a request with a key, which may name its caller.
pub(crate) fn member_source(call: &Call) -> CallSource<'_> {
    let named = call.headers().get(CALLER).and_then(|value| value.to_str().ok()?.parse().ok());
    CallSource { named, ..visitor_source(call.request(), &call.caller.namespace) }
}

/// The source of a request that anybody can send to an action of `namespace`.
pub(crate) fn visitor_source<'a>(request: &HttpRequest, namespace: &'a EntityName) -> CallSource<'a> {
    let peer = SocketAddr::new(peer_address(request), request.peer_addr().map_or(0, |peer| peer.port()));
    CallSource { peer, namespace, named: None }
}

/// The lineage of the call `id`, with the call chain of the action that sent `request`, if any.
pub(crate) async fn lineage(
    invoker: &Invoker,
    request: &HttpRequest,
    source: CallSource<'_>,
    id: &TransactionId,
    received_ms: u64,
    wait: Option<Duration>,
) -> Result<Lineage, InvocationError> {
    let from_header = || split_request_id(request.headers().get(REQUEST_ID)?.to_str().ok()?).1;
    let chain = invoker.chain_of_request(source, from_header, received_ms, wait).await?;
    Ok(Lineage::new(id.clone()).with_chain(chain))
}

/// Refuses a key on the routes that start work, other than invocations.
pub(crate) fn refuse_elsewhere(call: &Call, route: NamespaceRoute) -> Result<(), ApiError> {
    use NamespaceRoute as R;
    if !call.headers().contains_key(KEY) {
        return Ok(());
    }
    let hint = match route {
        R::FireTrigger => "To order a trigger's events, give its rules the annotation 'ordered'.",
        R::RedriveDeadLetter => "A redrive keeps the key of its dead letter.",
        R::CreateMap | R::UploadMapInputs | R::StartMap | R::RerunMap | R::CancelMap => {
            "To run one input at a time, set 'parallel' to 1."
        }
        R::DelayCall => "A delayed call cannot be ordered.",
        R::SubmitTask | R::ControlSchedule => "Tasks cannot be ordered.",
        _ => return Ok(()),
    };
    Err(ApiError::bad_request(format!("The {} header is only for invocations. {hint}", ordering::HEADER)))
}

pub(crate) fn parse(headers: &HeaderMap) -> Result<Option<&str>, ApiError> {
    let mut values = headers.get_all(KEY);
    let Some(value) = values.next() else { return Ok(None) };
    match std::str::from_utf8(value.as_bytes()) {
        Ok(key) if (1..=MAX_KEY_BYTES).contains(&key.len()) && values.next().is_none() => Ok(Some(key)),
        _ => Err(ApiError::bad_request(format!(
            "The {} header must occur once and have 1 to {MAX_KEY_BYTES} bytes of UTF-8.",
            ordering::HEADER
        ))),
    }
}

#[cfg(test)]
mod tests {
    use actix_web::http::header::HeaderValue;

    use super::*;

    fn parsed(values: &[&[u8]]) -> Result<Option<String>, ()> {
        let mut headers = HeaderMap::new();
        values.iter().for_each(|value| headers.append(KEY, HeaderValue::from_bytes(value).unwrap()));
        parse(&headers).map(|key| key.map(str::to_owned)).map_err(drop)
    }

    #[test]
    fn a_key_occurs_once_and_has_1_to_256_bytes_of_utf8() {
        assert_eq!(parsed(&[]), Ok(None));
        let longest = "é".repeat(128);
        assert_eq!(parsed(&[longest.as_bytes()]), Ok(Some(longest)));
        let wrong: [&[u8]; 3] = [b"", b"\xe4", &[b'k'; 257]];
        wrong.iter().for_each(|value| assert_eq!(parsed(&[value]), Err(()), "{value:?}"));
        assert_eq!(parsed(&[b"a", b"a"]), Err(()));
    }
}
