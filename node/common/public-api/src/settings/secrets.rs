//! The annotation `whisp-secrets`, and the rule for a secret's name.

use protocol::{RawJson, entity::Parameters};

use super::{Annotated, Flaw, SECRETS, Subject};

const MAX_NAME: usize = 128;
pub(super) const MAX_PER_ACTION: usize = 64;
pub const NO_CONTAINER: &str = "A sequence or static site has no container, so it cannot have secrets.";

/// Checks that `name` is valid for an environment variable, and is none of Whisp's own.
///
/// # Errors
/// The text does not quote `name`, which may be a value that was typed in its place.
pub fn check_name(name: &str) -> Result<(), String> {
    let is_word = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
    if !is_word || name.len() > MAX_NAME || !name.starts_with(|first: char| !first.is_ascii_digit()) {
        return Err(format!(
            "A secret's name has 1 to {MAX_NAME} letters, digits and '_', and does not start with a digit."
        ));
    }
    if name == "PORT" || name.starts_with("__") {
        return Err("Whisp sets PORT and variables that start with '__', so no secret can have such a name.".to_owned());
    }
    Ok(())
}

/// The secrets that an action with these `annotations` names.
///
/// # Errors
/// The text of a 400.
pub fn named_in(annotations: &Parameters) -> Result<Vec<String>, String> {
    annotations.get(SECRETS.name).map_or(Ok(Vec::new()), parse)
}

fn parse(value: &RawJson) -> Result<Vec<String>, String> {
    let names = value.read::<Vec<String>>().ok().filter(|names| names.len() <= MAX_PER_ACTION);
    let too_many = || format!("The annotation '{}' must list at most {MAX_PER_ACTION} names.", SECRETS.name);
    let names = names.ok_or_else(too_many)?;
    names.iter().try_for_each(|name| check_name(name))?;
    Ok(names)
}

pub(super) fn check(value: &RawJson, subject: &Subject<'_>) -> Result<(), Flaw> {
    let names = parse(value).map_err(Flaw::Refused)?;
    if !names.is_empty() && (subject.entity == Annotated::Sequence || subject.is_static_site) {
        return Err(Flaw::Refused(NO_CONTAINER.to_owned()));
    }
    Ok(())
}
