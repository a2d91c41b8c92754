//! Credentials that name a secret of the trigger's namespace, as in `"password": {"secret": "NAME"}`.
//!
//! The stored configuration has the reference in place of the value. Sources see only values.

#[cfg(test)]
mod tests;

use std::ops::ControlFlow;

use protocol::{EntityName, Revision};
use serde_json::{Value, json};
use whisp_cluster::{data_key::DataKey, raft::Groups};

use crate::{
    context::Unavailable,
    source::{Invalid, Parameters, Request, Source},
    sources::credentials::{self, Credential},
    subscription::{Release, Spec, Subscription},
};

/// The result of [`Host::secret`](crate::host::Host::secret).
type Lookup = Result<Option<(Revision, String)>, Unavailable>;

/// A credential of a stored feed that names a secret.
pub(crate) struct Reference {
    pub credential: &'static Credential,
    pub name: String,
    /// The secret's revision, or why it cannot be used. The configuration then has a [`placeholder`].
    pub state: Result<Revision, String>,
}

/// The value of a secret that a request names.
pub(crate) struct Given {
    parameter: &'static str,
    value: String,
}

/// The result of [`configure`].
pub(crate) struct Configured {
    pub with_values: Value,
    pub with_references: Value,
}

impl Reference {
    pub fn to_json(&self) -> Value {
        json!({ "secret": self.name })
    }
}

/// Why a feed with these `references` cannot run.
pub(crate) fn problem(references: &[Reference]) -> Option<&String> {
    references.iter().find_map(|reference| reference.state.as_ref().err())
}

/// Replaces the references in the stored `config` by their values. A feed with an unusable secret still resolves, so
/// that it can be read, repaired and deleted.
pub(crate) fn resolve(
    source: &str,
    config: &mut Value,
    lookup: impl Fn(&str) -> Lookup,
) -> Result<Vec<Reference>, Unavailable> {
    let mut references = Vec::new();
    let named = stored_names(source, config);
    // Parsing one credential may read the whole configuration.
    named.iter().for_each(|(credential, _)| credential.replace(config, placeholder()));
    for (credential, name) in named {
        let state = require(&name, lookup(&name)?).and_then(|(revision, value)| {
            let value =
                credential.parse(value, config).map_err(|cause| format!("The secret {name} is invalid: {cause}"))?;
            credential.replace(config, value.into());
            Ok(revision)
        });
        references.push(Reference { credential, name, state });
    }
    Ok(references)
}

/// The parameters that name a secret, each with that name.
pub(crate) fn given_names(source: &str, parameters: &Parameters) -> Result<Vec<(&'static str, String)>, Invalid> {
    let mut names = Vec::new();
    for Credential { parameter, .. } in credentials::of(source) {
        if let Some(object) = parameters.get(*parameter).filter(|value| value.is_object()) {
            let malformed =
                || Invalid(format!(r#"The parameter '{parameter}' must be a string or {{"secret": "NAME"}}."#));
            names.push((*parameter, name_in(object).ok_or_else(malformed)?));
        }
    }
    Ok(names)
}

/// Reads the secrets of [`given_names`], all of which must exist.
pub(crate) fn read(
    names: Vec<(&'static str, String)>,
    lookup: impl Fn(&str) -> Lookup,
) -> Result<Vec<Given>, Unavailable> {
    let read = |(parameter, name): (_, String)| {
        let (_, value) = require(&name, lookup(&name)?).map_err(Unavailable)?;
        Ok(Given { parameter, value })
    };
    names.into_iter().map(read).collect()
}

/// [`Source::configure`] with the values of the `given` secrets. An UPDATE keeps those of the `current` references
/// whose credential it neither replaces nor removes.
pub(crate) fn configure(
    source: &dyn Source,
    request: &Request<'_>,
    given: &[Given],
    current: &[Reference],
) -> Result<Configured, Invalid> {
    let (mut parameters, mut config, replaced) = (request.parameters.clone(), request.current.cloned(), placeholder());
    // The reference to store for each credential, or why that is impossible.
    let mut references = Vec::new();
    for credential in credentials::of(source.name()) {
        let argument = request.parameters.get(credential.parameter).filter(|value| !value.is_null() && *value != "");
        let new = given.iter().find(|given| given.parameter == credential.parameter);
        let old = current.iter().find(|old| old.credential.parameter == credential.parameter);
        match (argument, new, old) {
            (Some(argument), Some(new), _) => {
                parameters.insert(new.parameter.to_owned(), new.value.as_str().into());
                references.push((credential, Ok(argument.clone())));
            }
            (None, _, Some(old)) => references.push((credential, old.state.clone().map(|_| old.to_json()))),
            _ => {}
        }
        // Some sources refuse an UPDATE that changes no value, and moving a password into a secret changes none.
        if let Some(config) = &mut config
            && argument.is_some()
            && (new.is_some() || old.is_some())
        {
            credential.replace(config, replaced.clone());
        }
    }
    let with_values = source.configure(&Request { parameters: &parameters, current: config.as_ref(), ..*request })?;
    let is_ignored = |credential: &&Credential| with_values.pointer(credential.pointer) == Some(&replaced);
    if let Some(Credential { parameter, .. }) = credentials::of(source.name()).iter().find(is_ignored) {
        return Err(Invalid(format!("The parameter '{parameter}' is blank, or is for another host than the feed's.")));
    }
    let mut with_references = with_values.clone();
    for (credential, reference) in references {
        if with_values.pointer(credential.pointer).is_some_and(Value::is_string) {
            credential.replace(&mut with_references, reference.map_err(Invalid)?);
        }
    }
    Ok(Configured { with_values, with_references })
}

/// A warning if the `parameters` of a READ, which come from a binding, have another credential than the feed. `config`
/// and `references` are the results of [`resolve`].
pub(crate) fn outdated_credential(
    source: &str,
    config: &Value,
    references: &[Reference],
    parameters: &Parameters,
) -> Option<String> {
    let differs = |credential: &&Credential| {
        let reference = references.iter().find(|used| used.credential.parameter == credential.parameter);
        let Some(bound) = parameters.get(credential.parameter).filter(|value| !value.is_null() && *value != "") else {
            return false;
        };
        if reference.is_some() || bound.is_object() {
            return reference.map(Reference::to_json).as_ref() != Some(bound);
        }
        let text = bound.as_str().map_or_else(|| bound.to_string(), str::to_owned);
        let used = config.pointer(credential.pointer).and_then(Value::as_str);
        used.is_some() && credential.parse(text, config).ok().as_deref() != used
    };
    let Credential { parameter, .. } = credentials::of(source).iter().find(differs)?;
    Some(format!(
        "The feed uses another '{parameter}' than its package binding. To apply the binding's parameters, run \
         `whisp trigger update` with the trigger's name."
    ))
}

/// Describes the feeds of `namespace` that need the secret `name`, to run or to be released. Blocking.
///
/// # Errors
/// If the feeds cannot be read.
pub fn users_of_secret(
    groups: &Groups,
    key: &DataKey,
    namespace: &EntityName,
    name: &str,
) -> Result<Vec<String>, Unavailable> {
    let (prefix, mut users) = (format!("{namespace}/"), Vec::new());
    let uses = |spec: &Spec| {
        spec.unseal(key).is_some_and(|config| stored_names(&spec.source, &config).iter().any(|(_, used)| used == name))
    };
    groups.visit_documents::<Subscription>(&prefix, |_, stored| {
        let spec = stored.value.spec;
        users.extend(uses(&spec).then(|| format!("the feed of {}", spec.trigger.name)));
        ControlFlow::Continue(())
    })?;
    groups.visit_documents::<Release>(&prefix, |_, stored| {
        let spec = stored.value.spec;
        if spec.needs_release() && uses(&spec) {
            users.push(format!("the pending cleanup of a feed of {}", spec.trigger.name));
        }
        ControlFlow::Continue(())
    })?;
    Ok(users)
}

fn stored_names(source: &str, config: &Value) -> Vec<(&'static Credential, String)> {
    let named = |credential: &'static Credential| Some((credential, name_in(config.pointer(credential.pointer)?)?));
    credentials::of(source).iter().filter_map(named).collect()
}

fn name_in(reference: &Value) -> Option<String> {
    reference.as_object().filter(|members| members.len() == 1)?.get("secret")?.as_str().map(str::to_owned)
}

/// Sources take an empty parameter for an absent one, which would turn authentication off.
fn require(name: &str, secret: Option<(Revision, String)>) -> Result<(Revision, String), String> {
    match secret {
        None => Err(format!("The namespace has no secret {name}. Create it with `whisp secret set`.")),
        Some((_, value)) if value.is_empty() => Err(format!("The secret {name} is empty.")),
        Some(secret) => Ok(secret),
    }
}

/// Keeps a configuration readable. It is random, so that it equals no credential and verifies no signature.
fn placeholder() -> Value {
    hex::encode(rand::random::<[u8; 16]>()).into()
}
