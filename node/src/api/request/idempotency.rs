//! The `Idempotency-Key` header of invocations and fires.
//!
//! Source: IETF `draft-ietf-httpapi-idempotency-key-header`.

use std::time::Duration;

use actix_web::{
    HttpRequest, HttpResponse,
    http::header::{
        ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_EXPOSE_HEADERS, ACCESS_CONTROL_REQUEST_HEADERS, HeaderMap,
        HeaderName, HeaderValue,
    },
};
use prometheus_client::{
    metrics::{counter::Counter, family::Family},
    registry::Registry,
};
use protocol::{
    ActivationId, FullyQualifiedName,
    idempotency::{Fingerprint, KeyClaim, KeyDigest, KeyRefusal},
};
use sha2::{Digest, Sha256};
use whisp_base::{clock, live::LiveSetting, metrics::list};
use whisp_cluster::raft::PROPOSE_TIMEOUT;
use whisp_invoke::{FireError, InvocationError};

use super::{error::ApiError, extract::Call, ordered_calls, respond};
use crate::{api::transport::headers, config::idempotency::KeyLimits};

const KEY: HeaderName = HeaderName::from_static("idempotency-key");
/// Marks the response to a repeated request.
const REPLAYED: HeaderName = HeaderName::from_static("idempotent-replayed");
const MAX_KEY_LENGTH: usize = 255;
const UNCONFIRMED: &str = "The request was not confirmed in time. Repeat it with the same idempotency key.";

/// The node's settings and metrics for idempotency keys.
pub(crate) struct Idempotency {
    limits: LiveSetting<KeyLimits>,
    requests: Family<[(&'static str, &'static str); 1], Counter>,
}

impl Idempotency {
    pub fn new(limits: LiveSetting<KeyLimits>, registry: &mut Registry) -> Self {
        let this = Self { limits, requests: Family::default() };
        for outcome in ["started", "replayed", "mismatch", "too_many_keys"] {
            this.counter(outcome);
        }
        list::IDEMPOTENT_REQUESTS.register(registry, this.requests.clone());
        this
    }

    fn counter(&self, outcome: &'static str) -> Counter {
        self.requests.get_or_create(&[("outcome", outcome)]).clone()
    }
}

/// A request that has a key.
pub(crate) struct KeyedRequest<'a> {
    call: &'a Call,
    service: &'a Idempotency,
    claim: KeyClaim,
}

/// The activation that a key stands for.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Bound {
    pub id: ActivationId,
    /// An earlier request started it.
    pub is_replay: bool,
}

impl Bound {
    /// Marks `response` if it answers a repeated request.
    pub fn mark(self, mut response: HttpResponse) -> HttpResponse {
        if self.is_replay {
            response.headers_mut().insert(REPLAYED, HeaderValue::from_static("true"));
            response.headers_mut().insert(ACCESS_CONTROL_EXPOSE_HEADERS, HeaderValue::from_name(REPLAYED));
        }
        response
    }
}

impl<'a> KeyedRequest<'a> {
    /// Reads the key, if there is one, of a request that sends `payload` to the entity `name` in `collection`.
    ///
    /// # Errors
    /// 400 for a malformed key.
    pub fn of(
        call: &'a Call,
        collection: &str,
        name: &FullyQualifiedName,
        payload: &str,
    ) -> Result<Option<Self>, ApiError> {
        let Some(key) = parse(call.headers())? else { return Ok(None) };
        let service = &call.state.services.idempotency;
        let version = call.query.get("version").unwrap_or_default();
        let payload = protocol::json::compact(payload);
        let mut request: Vec<&str> = vec![version, &payload];
        request.extend(ordered_calls::parse(call.headers())?);
        let claim = KeyClaim {
            namespace: call.caller.namespace.clone(),
            digest: KeyDigest(hash(&[collection, &name.to_string(), key])),
            fingerprint: Fingerprint(hash(&request)),
            ttl_ms: service.limits.ttl.as_millis() as u64,
            max_keys: service.limits.max_keys,
        };
        Ok(Some(Self { call, service, claim }))
    }

    /// Makes `terms` part of the request, so that a repeat with other terms is refused.
    #[must_use]
    pub fn with_terms(mut self, terms: &str) -> Self {
        self.claim.fingerprint = Fingerprint(hash(&[&self.claim.fingerprint.0.to_be_bytes()[..], terms.as_bytes()]));
        self
    }

    /// Whether `call` has the header, valid or not.
    pub fn has_key(call: &Call) -> bool {
        call.headers().contains_key(KEY)
    }

    pub fn claim(&self) -> KeyClaim {
        self.claim.clone()
    }

    /// The activation of an earlier request with this key. Asking first spares a repeat the commit, and answers it even
    /// if its entity has since changed. Only the commit decides between concurrent requests.
    ///
    /// # Errors
    /// 422 if that request had another payload · 503.
    pub async fn earlier(&self) -> Result<Option<Bound>, ApiError> {
        let binding = self.call.state.activations.binding(&self.claim.namespace, self.claim.digest).await?;
        let refusal = binding.and_then(|binding| binding.refusal(&self.claim, clock::unix_ms()));
        refusal.map(|refusal| self.refused(refusal)).transpose()
    }

    /// Interprets the outcome of accepting this request with its [`Self::claim`].
    ///
    /// # Errors
    /// As [`Self::earlier`] · 429 too many keys · the errors of a request without a key.
    pub fn accepted(&self, outcome: Result<ActivationId, impl Into<FireError>>) -> Result<Bound, ApiError> {
        match outcome.map_err(Into::<FireError>::into) {
            Ok(id) => {
                self.service.counter("started").inc();
                Ok(Bound { id, is_replay: false })
            }
            Err(FireError::Refused(InvocationError::Key(refusal))) => self.refused(refusal),
            Err(error @ (FireError::Unconfirmed | FireError::Refused(InvocationError::NotRecorded(_)))) => {
                tracing::warn!(%error, "failed to confirm a request with an idempotency key");
                Err(ApiError::unavailable(UNCONFIRMED))
            }
            Err(error) => Err(error.into()),
        }
    }

    fn refused(&self, refusal: KeyRefusal) -> Result<Bound, ApiError> {
        let (label, outcome) = match refusal {
            KeyRefusal::Repeated(id) => ("replayed", Ok(Bound { id, is_replay: true })),
            KeyRefusal::Mismatch(_) => ("mismatch", Err(InvocationError::Key(refusal).into())),
            KeyRefusal::TooManyKeys { .. } => ("too_many_keys", Err(InvocationError::Key(refusal).into())),
        };
        self.service.counter(label).inc();
        outcome
    }
}

/// A claim on a random key, with which the shard keeps an unrecorded result for a caller who waits for `wait`.
pub(crate) fn result_claim(call: &Call, wait: Duration) -> KeyClaim {
    KeyClaim {
        namespace: call.caller.namespace.clone(),
        digest: KeyDigest(rand::random()),
        fingerprint: Fingerprint(0),
        // The wait begins after the commit.
        ttl_ms: (PROPOSE_TIMEOUT + wait).as_millis() as u64,
        max_keys: call.state.services.idempotency.limits.max_keys,
    }
}

/// Allows the headers of idempotency and ordering keys in the `response` to a CORS preflight that asks for them. Other
/// responses keep OpenWhisk's list.
pub(crate) fn allow_in_preflight(request: &HttpRequest, response: &mut HttpResponse) {
    let is_requested = |name: &&str| headers::has_token(request.headers(), ACCESS_CONTROL_REQUEST_HEADERS, name);
    let requested: Vec<&str> =
        ["Idempotency-Key", protocol::ordering::HEADER].into_iter().filter(is_requested).collect();
    if requested.is_empty() {
        return;
    }
    let allowed = [respond::ALLOW_HEADERS.as_bytes(), b", ".as_slice(), requested.join(", ").as_bytes()].concat();
    if let Ok(allowed) = HeaderValue::from_bytes(&allowed) {
        response.headers_mut().insert(ACCESS_CONTROL_ALLOW_HEADERS, allowed);
    }
}

/// The key in `headers`. The draft puts it in double quotes, and most clients do not.
pub(crate) fn parse(headers: &HeaderMap) -> Result<Option<&str>, ApiError> {
    let mut values = headers.get_all(KEY);
    let Some(value) = values.next() else { return Ok(None) };
    let text = value.to_str().unwrap_or_default();
    let key = text.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')).unwrap_or(text);
    let is_valid = (1..=MAX_KEY_LENGTH).contains(&key.len()) && key.bytes().all(|byte| (b' '..=b'~').contains(&byte));
    if !is_valid || values.next().is_some() {
        return Err(ApiError::bad_request(format!(
            "The Idempotency-Key header must occur once and have 1 to {MAX_KEY_LENGTH} printable ASCII characters."
        )));
    }
    Ok(Some(key))
}

/// The first 128 bits of the SHA-256 of `parts`, each preceded by its length. Hashes are stored, so this must not change.
pub(crate) fn hash<T: AsRef<[u8]> + ?Sized>(parts: &[&T]) -> u128 {
    let mut hasher = Sha256::new();
    for part in parts.iter().map(|part| part.as_ref()) {
        hasher.update((part.len() as u64).to_be_bytes());
        hasher.update(part);
    }
    hasher.finalize().iter().take(16).fold(0, |hash, byte| hash << 8 | u128::from(*byte))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(values: &[&[u8]]) -> Result<Option<String>, ()> {
        let mut headers = HeaderMap::new();
        values.iter().for_each(|value| headers.append(KEY, HeaderValue::from_bytes(value).unwrap()));
        parse(&headers).map(|key| key.map(str::to_owned)).map_err(drop)
    }

    #[test]
    fn a_key_is_short_printable_text_with_optional_quotes() {
        assert_eq!(parsed(&[]), Ok(None));
        assert_eq!(parsed(&[b"order 7"]), Ok(Some("order 7".to_owned())));
        assert_eq!(parsed(&[b"\"order 7\""]), parsed(&[b"order 7"]));
        assert!(parsed(&[&[b'k'; 255]]).is_ok());
        let wrong: [&[u8]; 5] = [b"", b"\"\"", b"a\tb", "ä".as_bytes(), &[b'k'; 256]];
        wrong.iter().for_each(|value| assert_eq!(parsed(&[value]), Err(()), "{value:?}"));
        assert_eq!(parsed(&[b"a", b"a"]), Err(()));
    }

    #[test]
    fn hashes_are_stable_and_keep_their_parts_apart() {
        assert_eq!(hash(&["a", "bc"]), 0x3faf_a1cf_2f19_a7c1_129b_eb20_cf09_83f7);
        assert_ne!(hash(&["a", "bc"]), hash(&["ab", "c"]));
    }
}
