//! Reads the parameters, conditions and batches of state requests.

use actix_web::http::header::{HeaderName, IF_MATCH, IF_NONE_MATCH};
use base64::{Engine, engine::general_purpose::STANDARD};
use protocol::{
    ByteSize, codec,
    kv::{Change, Condition, Effect, MAX_VALUE_BYTES, RequestId, check_key, writer::Writer},
};
use serde::Deserialize;
use serde_json::Value;

use crate::api::request::{error::ApiError, extract::Call, idempotency};

const MAX_TTL_SECONDS: u64 = 365 * 86_400;
const MAX_OPERATIONS: usize = 32;
/// With the value `sequential`, this header says that the idempotency key is a writer's name and its write's number.
pub(super) const IDEMPOTENCY_MODE: &str = "x-whisp-idempotency";
const MAX_WRITER_LENGTH: usize = 64;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Batch {
    operations: Vec<Operation>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
struct Operation {
    op: String,
    key: String,
    value: Option<String>,
    value_base64: Option<String>,
    by: Option<i64>,
    ttl: Option<Value>,
    #[serde(default, deserialize_with = "not_null")]
    if_match: Option<String>,
    #[serde(default, deserialize_with = "not_null")]
    if_none_match: Option<String>,
}

/// A client that has no ETag, because its key was absent, must not get an unconditional write.
fn not_null<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<Option<String>, D::Error> {
    String::deserialize(deserializer).map(Some)
}

/// The values of `names`. Others are refused, because a misspelled `ttl` would leave a lock for ever.
pub(super) fn parameters<'a, const N: usize>(
    call: &'a Call,
    names: [&str; N],
) -> Result<[Option<&'a str>; N], ApiError> {
    match call.query.names().find(|name| !name.is_empty() && !names.contains(name)) {
        Some(name) => Err(ApiError::query(name, format_args!("this request takes only {names:?}"))),
        None => Ok(names.map(|name| call.query.get(name))),
    }
}

pub(super) fn refuse_headers(call: &Call, names: &[&str]) -> Result<(), ApiError> {
    let found = names.iter().find(|name| call.headers().contains_key(**name));
    found.map_or(Ok(()), |name| Err(ApiError::bad_request(format!("This request does not take the header {name}."))))
}

pub(super) fn ttl_ms(text: &str) -> Result<Option<u64>, ApiError> {
    match text.parse::<u64>() {
        Ok(seconds @ 1..=MAX_TTL_SECONDS) => Ok(Some(seconds * 1000)),
        _ if text == "never" => Ok(None),
        _ => Err(ApiError::bad_request(format!(
            "The ttl must be 1 to {MAX_TTL_SECONDS} seconds (365 days), or 'never'."
        ))),
    }
}

pub(super) fn pattern<'a>(name: &str, text: &'a str) -> Result<&'a str, ApiError> {
    let checked = check_key(&text.replace('*', "x"));
    checked.map(|()| text).map_err(|_| ApiError::query(name, "expected a key, in which '*' stands for any text"))
}

/// `effect` on `key`, under the condition of the request's headers.
pub(super) fn change(call: &Call, key: &str, effect: Effect) -> Result<Change, ApiError> {
    check_key(key).map_err(ApiError::bad_request)?;
    let header = |name: HeaderName| {
        let values = call.headers().get_all(name).map(|value| String::from_utf8_lossy(value.as_bytes()).into_owned());
        values.reduce(|list, value| format!("{list},{value}"))
    };
    Ok(Change { key: key.to_owned(), condition: condition(header(IF_MATCH), header(IF_NONE_MATCH))?, effect })
}

pub(super) fn request_id(call: &Call, changes: &[Change]) -> Result<Option<RequestId>, ApiError> {
    Ok(idempotency::parse(call.headers())?.map(|key| RequestId {
        digest: idempotency::hash(&[key]),
        fingerprint: idempotency::hash(&[&codec::encode(changes)]),
    }))
}

pub(super) fn writer(call: &Call) -> Result<Option<Writer>, ApiError> {
    let mut modes = call.headers().get_all(IDEMPOTENCY_MODE);
    let Some(mode) = modes.next() else { return Ok(None) };
    if mode != "sequential" || modes.next().is_some() {
        return Err(ApiError::bad_request(format!(
            "The {IDEMPOTENCY_MODE} header must occur once and be 'sequential'."
        )));
    }
    let Some((name, number)) = idempotency::parse(call.headers())?.and_then(split_sequential_key) else {
        return Err(ApiError::bad_request(format!(
            "With {IDEMPOTENCY_MODE}, the Idempotency-Key header must be WRITER.NUMBER: a name of 1 to \
             {MAX_WRITER_LENGTH} characters, a dot and an unsigned 64-bit integer."
        )));
    };
    Ok(Some(Writer { name: name.to_owned(), number }))
}

fn split_sequential_key(key: &str) -> Option<(&str, u64)> {
    let (name, number) = key.rsplit_once('.')?;
    let number: u64 = number.parse().ok()?;
    (1..=MAX_WRITER_LENGTH).contains(&name.len()).then_some((name, number))
}

pub(super) fn batch(json: &str) -> Result<Vec<Change>, ApiError> {
    let Batch { operations } = serde_json::from_str(json).map_err(ApiError::malformed)?;
    if !(1..=MAX_OPERATIONS).contains(&operations.len()) {
        return Err(ApiError::bad_request(format!("A batch must have 1 to {MAX_OPERATIONS} operations.")));
    }
    let mut changes: Vec<Change> = Vec::new();
    for operation in operations {
        let change = operation.into_change()?;
        if changes.iter().any(|other| other.key == change.key) {
            return Err(ApiError::bad_request(format!("The batch names the key '{}' twice.", change.key)));
        }
        changes.push(change);
    }
    match changes.iter().map(Change::value_bytes).sum() {
        ..=MAX_VALUE_BYTES => Ok(changes),
        bytes => Err(ApiError::too_large("Values", bytes as u64, ByteSize(MAX_VALUE_BYTES as u64))),
    }
}

impl Operation {
    fn into_change(self) -> Result<Change, ApiError> {
        let Self { op, key, value, value_base64, by, ttl, if_match, if_none_match } = self;
        check_key(&key).map_err(ApiError::bad_request)?;
        let ttl_ms = ttl.as_ref().map_or(Ok(None), |ttl| ttl_ms(ttl.to_string().trim_matches('"')))?;
        let effect = match (op.as_str(), value, value_base64, by, ttl) {
            ("put", Some(text), None, None, _) => Effect::Put { value: text.into(), ttl_ms },
            ("put", None, Some(encoded), None, _) => {
                let decoded = STANDARD.decode(encoded).map_err(|_| ApiError::malformed("valueBase64 is not Base64"))?;
                Effect::Put { value: decoded.into(), ttl_ms }
            }
            ("increment", None, None, by, _) => Effect::Increment { by: by.unwrap_or(1), ttl_ms },
            ("delete", None, None, None, None) => Effect::Delete,
            ("check", None, None, None, None) => Effect::Check,
            _ => {
                return Err(ApiError::bad_request(format!(
                    "The op on '{key}' must be put (value or valueBase64, ttl), increment (by, ttl), delete or check."
                )));
            }
        };
        Ok(Change { key, condition: condition(if_match, if_none_match)?, effect })
    }
}

fn condition(if_match: Option<String>, if_none_match: Option<String>) -> Result<Condition, ApiError> {
    // A proxy that compresses a response marks its ETag as weak.
    let version = |etag: &str| etag.trim_start_matches("W/").trim_matches('"').parse().ok();
    let condition = match (if_match.as_deref(), if_none_match.as_deref()) {
        (None, None) => Some(Condition::Always),
        (Some("*"), None) => Some(Condition::Exists),
        (None, Some("*")) => Some(Condition::Absent),
        (Some(etag), None) => version(etag).map(Condition::Version),
        (None, Some(etag)) => version(etag).map(Condition::NotVersion),
        (Some(_), Some(_)) => None,
    };
    condition
        .ok_or_else(|| ApiError::bad_request("A condition is either If-Match or If-None-Match, with '*' or one ETag."))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn an_invalid_batch_is_refused_with_its_cause() {
        let half = |key| json!({ "op": "put", "key": key, "value": "x".repeat(MAX_VALUE_BYTES / 2 + 1) });
        for (operations, cause) in [
            (json!([]), "1 to 32"),
            (json!([half("a"), half("a")]), "'a' twice"),
            (json!([half("a"), half("b")]), "larger than allowed"),
            (json!([{ "op": "delete", "key": "~0" }]), "A key must"),
            (json!([{ "op": "delete", "key": ".." }]), "A key must"),
            (json!([{ "op": "put", "key": "a" }]), "The op on 'a'"),
            (json!([{ "op": "delete", "key": "a", "ttl": 5 }]), "The op on 'a'"),
            (json!([{ "op": "increment", "key": "a", "ttl": 0 }]), "The ttl"),
            (json!([{ "op": "delete", "key": "a", "ifMatch": null }]), "expected a string"),
            (json!([{ "op": "delete", "key": "a", "ifMatch": "\"1\", \"2\"" }]), "one ETag"),
            (json!([{ "op": "delete", "key": "a", "ifmatch": "1" }]), "unknown field"),
        ] {
            let error = batch(&json!({ "operations": operations }).to_string()).unwrap_err().into_text();
            assert!(error.contains(cause), "{cause}: {error}");
        }
    }
}
