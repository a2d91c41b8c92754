//! The flag `--env`, the protection of parameters, and the variables that a function would lack.

use protocol::{
    annotations::{CONDUCTOR, SECRETS, WEB_EXPORT},
    entity::Parameters,
};
use whisp_public_api::settings::PROTECT_PARAMETERS;

use crate::{
    Collection, Error, Name,
    commands::{
        entity::{Definition, Entity, Target, Write},
        reserved,
        update::Removals,
        values::{Pair, Values, raw},
    },
    platform, protection,
    secrets::parse_name,
    source::variable_files::VariableFiles,
};

/// Adds `protect-parameters` to the `annotations` of a write that makes a web action or a flow, unless its owner has decided.
pub(super) fn protect(
    target: &Target,
    write: Write,
    definition: &Definition,
    annotations: &mut Values,
) -> Result<(), Error> {
    let is_sequence = definition.exec.as_ref().map(|exec| exec.kind == "sequence");
    let is_given = |key: &str| annotations.get(key).is_some_and(|value| value.get() != "false");
    if platform::is_wsk() || !(is_sequence == Some(true) || is_given(WEB_EXPORT) || is_given(CONDUCTOR)) {
        return Ok(());
    }
    let stored = if write == Write::Update { target.find()?.unwrap_or_default() } else { Entity::default() };
    let is_deleted = |key: &str| definition.del_annotations.iter().any(|deleted| deleted == key);
    let annotation = |key: &str| match annotations.get(key) {
        Some(value) => serde_json::from_str(value.get()).ok(),
        None => stored.annotation(key).filter(|_| !is_deleted(key)),
    };
    let is_sequence = is_sequence.unwrap_or(stored.exec.kind == "sequence");
    if protection::is_missing_on_action(is_sequence, annotation) && !is_deleted(PROTECT_PARAMETERS.name) {
        annotations.insert(PROTECT_PARAMETERS.name.to_owned(), raw(true));
    }
    Ok(())
}

/// Adds the variables of `--env` flags to `parameters`, in place of those of the same name.
pub(super) fn add_variables(parameters: &mut Vec<Pair>, flags: &[String]) -> Result<(), Error> {
    for flag in flags {
        let (name, value) = flag.split_once('=').map_or((flag.as_str(), None), |(name, value)| (name, Some(value)));
        let key = parse_name(name).map_err(|cause| Error::Usage(format!("--env: {cause}")))?;
        reserved::check_for_function(name).map_err(|cause| Error::Usage(format!("--env: {cause}")))?;
        let value = value.map(str::to_owned).or_else(|| std::env::var(name).ok());
        let value = value.ok_or_else(|| {
            Error::Usage(format!("--env {name}: this shell has no such variable; write {name}=VALUE"))
        })?;
        parameters.retain(|parameter| parameter.key != key);
        parameters.push(Pair { key, value: raw(value), init: true });
    }
    Ok(())
}

/// Fails if the function would lack a variable that it loads from one of the withheld `files`. It is written with the
/// `given` parameters and the `removals`, and with `secrets` unless it keeps its own.
pub(super) fn check_variable_files(
    target: &Target,
    files: &VariableFiles,
    given: Option<&Parameters>,
    removals: &Removals,
    secrets: Option<&[String]>,
) -> Result<(), Error> {
    if files.is_empty() {
        return Ok(());
    }
    let (stored, inherited) = (target.find()?.unwrap_or_default(), inherited(target));
    let kept_secrets: Vec<String> = stored.annotation(SECRETS).unwrap_or_default();
    let kept = stored.parameters.iter().filter(|old| removals.spares(&old.key, given));
    let is_set = |name: &str| {
        kept.clone().chain(&inherited).any(|parameter| parameter.init && parameter.key == name)
            || given.is_some_and(|given| given.0.iter().any(|parameter| parameter.init && parameter.key == name))
            || secrets.unwrap_or(&kept_secrets).iter().any(|secret| secret == name)
    };
    files.check(&is_set).map_err(Error::Usage)
}

/// The parameters of the action's package.
fn inherited(target: &Target) -> Vec<Pair> {
    let Some(package) = target.name.package.clone() else { return Vec::new() };
    let package = Name { package: None, entity: package, ..target.name.clone() };
    target.client.get_as::<Entity>(&package.route(Collection::Packages)).unwrap_or_default().parameters
}
