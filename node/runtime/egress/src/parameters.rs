//! Reads the parameters with which users describe a server. Null and the empty string mean absent.

use std::{net::Ipv6Addr, ops::RangeInclusive};

use serde_json::{Map, Value};
use url::Host;

/// Maximum size of a text parameter in bytes.
const MAX_TEXT: usize = 8 << 10;
/// Maximum size of `caCertificate` in bytes.
const MAX_CERTIFICATES: usize = 32 << 10;

pub type Parameters = Map<String, Value>;

/// Why a request's parameters are invalid, as the user reads it.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Invalid(pub String);

pub fn missing(name: &str) -> Invalid {
    Invalid(format!("You must supply a '{name}' parameter."))
}

pub fn get<'a>(parameters: &'a Parameters, name: &str) -> Option<&'a Value> {
    parameters.get(name).filter(|value| !value.is_null() && value.as_str() != Some(""))
}

/// The members of `parameters` that are in `names` and not absent.
pub fn select(parameters: &Parameters, names: &[&str]) -> Parameters {
    names.iter().filter_map(|name| Some(((*name).to_owned(), get(parameters, name)?.clone()))).collect()
}

/// A string without control characters. A number counts as its text, because `wsk -p password 1234` sends a number.
pub fn text(parameters: &Parameters, name: &str) -> Result<Option<String>, Invalid> {
    match get(parameters, name) {
        None => Ok(None),
        Some(Value::Number(number)) => Ok(Some(number.to_string())),
        Some(Value::String(text)) if text.len() <= MAX_TEXT && !text.contains(char::is_control) => {
            Ok(Some(text.clone()))
        }
        Some(_) => Err(Invalid(format!(
            "The {name} parameter must be a string of at most {MAX_TEXT} bytes without control characters."
        ))),
    }
}

/// A boolean, or `"true"` or `"false"` in any case.
pub fn flag(parameters: &Parameters, name: &str) -> Result<Option<bool>, Invalid> {
    match get(parameters, name) {
        None => Ok(None),
        Some(Value::Bool(flag)) => Ok(Some(*flag)),
        Some(Value::String(text)) if text.trim().eq_ignore_ascii_case("true") => Ok(Some(true)),
        Some(Value::String(text)) if text.trim().eq_ignore_ascii_case("false") => Ok(Some(false)),
        Some(_) => Err(Invalid(format!("The parameter '{name}' must be true or false."))),
    }
}

/// An integer, as a number or a string.
pub fn integer(parameters: &Parameters, name: &str, range: RangeInclusive<i64>) -> Result<Option<i64>, Invalid> {
    let Some(value) = get(parameters, name) else { return Ok(None) };
    match value.as_i64().or_else(|| value.as_str()?.parse().ok()) {
        Some(number) if range.contains(&number) => Ok(Some(number)),
        _ => {
            Err(Invalid(format!("The {name} parameter must be an integer from {} to {}.", range.start(), range.end())))
        }
    }
}

pub fn port(parameters: &Parameters) -> Result<Option<u16>, Invalid> {
    Ok(integer(parameters, "port", 1..=65_535)?.and_then(|port| port.try_into().ok()))
}

/// A host name or an IP address, and so neither a path nor a URL.
pub fn host(text: &str) -> Result<Host, Invalid> {
    let is_name = |name: &str| name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-_".contains(&byte));
    match text.parse::<Ipv6Addr>().map(Host::Ipv6).or_else(|_| Host::parse(text)) {
        Ok(Host::Domain(name)) if !is_name(&name) => None,
        host => host.ok(),
    }
    .ok_or_else(|| Invalid("The host parameter must be a host name or an IP address.".into()))
}

/// PEM text. Only the connector parses it.
pub fn ca_certificate(parameters: &Parameters) -> Result<Option<String>, Invalid> {
    match get(parameters, "caCertificate") {
        None => Ok(None),
        Some(Value::String(pem)) if pem.len() <= MAX_CERTIFICATES && pem.contains("-----BEGIN CERTIFICATE-----") => {
            Ok(Some(pem.clone()))
        }
        Some(_) => Err(Invalid(format!(
            "The caCertificate parameter must be PEM text of at most {MAX_CERTIFICATES} bytes, not a file name."
        ))),
    }
}
