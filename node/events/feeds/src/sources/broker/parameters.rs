//! Typed access to an invocation's parameters. No error quotes a value, because it may be a credential.

use base64::{Engine, engine::general_purpose::STANDARD};
use serde_json::Value;
pub(crate) use whisp_egress::parameters::{flag, get, missing};

use crate::source::{Invalid, Parameters, Request};

/// The parameters of a CREATE, or those of an UPDATE on top of the current configuration, whose members are named like
/// the parameters. An empty string therefore removes a setting.
pub(crate) fn merged(request: &Request<'_>) -> Parameters {
    let mut merged = request.current.and_then(Value::as_object).cloned().unwrap_or_default();
    let given = request.parameters.iter().filter(|(_, value)| !value.is_null());
    merged.extend(given.map(|(name, value)| (name.clone(), value.clone())));
    merged
}

/// A string of at most `max_bytes`. An integer counts as its digits, because `wsk -p password 1234` sends a number.
pub(crate) fn text(parameters: &Parameters, name: &str, max_bytes: usize) -> Result<Option<String>, Invalid> {
    let text = match get(parameters, name) {
        None => return Ok(None),
        Some(Value::String(text)) => text.clone(),
        Some(Value::Number(number)) if !number.is_f64() => number.to_string(),
        Some(_) => return Err(Invalid(format!("The parameter '{name}' must be a string."))),
    };
    if text.len() > max_bytes || text.contains('\0') {
        return Err(Invalid(format!("The parameter '{name}' must have at most {max_bytes} bytes and no NUL.")));
    }
    Ok(Some(text))
}

/// One of `choices`, matched in any case.
pub(crate) fn choice(
    parameters: &Parameters,
    name: &str,
    choices: &[&'static str],
) -> Result<Option<&'static str>, Invalid> {
    let Some(value) = get(parameters, name) else { return Ok(None) };
    let found = choices.iter().find(|choice| value.as_str().is_some_and(|text| text.eq_ignore_ascii_case(choice)));
    let invalid = || Invalid(format!("The parameter '{name}' must be one of {}.", choices.join(", ")));
    found.map(|choice| Some(*choice)).ok_or_else(invalid)
}

/// The bytes to send for the parameter `name`: a string's text, decoded if the parameter `base64_flag` is true, or the
/// JSON of any other value. `None` if it is absent or null.
pub(crate) fn bytes(parameters: &Parameters, name: &str, base64_flag: &str) -> Result<Option<Vec<u8>>, Invalid> {
    let is_base64 = flag(parameters, base64_flag)?.unwrap_or(false);
    let text = match parameters.get(name) {
        None | Some(Value::Null) => return Ok(None),
        Some(Value::String(text)) => text.clone(),
        Some(other) => other.to_string(),
    };
    if !is_base64 {
        return Ok(Some(text.into_bytes()));
    }
    // The `base64` command wraps its lines.
    let digits: Vec<u8> = text.bytes().filter(|byte| !byte.is_ascii_whitespace()).collect();
    STANDARD.decode(digits).map(Some).map_err(|_| Invalid(format!("{name} parameter is not Base64 encoded")))
}

/// The check of the actions that send a message, with the text of OpenWhisk's `kafkaProduce`. `value` may be null or
/// empty.
pub(crate) fn require_with_value(parameters: &Parameters, names: &[&str]) -> Result<(), Invalid> {
    let mut absent: Vec<&str> = names.iter().copied().filter(|name| get(parameters, name).is_none()).collect();
    absent.extend((!parameters.contains_key("value")).then_some("value"));
    if absent.is_empty() {
        return Ok(());
    }
    Err(Invalid(format!("You must supply all of the following parameters: {}", absent.join(", "))))
}
