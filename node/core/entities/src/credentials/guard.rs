//! Keeps a caller who may not read a function's credentials from sending them elsewhere.
//!
//! Nobody knows which parameter of a user's function is an address. So while a credential is in effect, such a caller overrides
//! nothing that the credential's owner has set. It may repeat a value, as a sequence's step does that passes its input on.

use std::{
    collections::{HashMap, HashSet},
    fmt,
};

use protocol::{
    EntityName, RawJson,
    call::{Arguments, Setter},
    entity::{Exec, Parameter},
    json::{Members, compact},
};

use super::is_credential;
use crate::{arguments::environment_text, encryption::Keyring, resolved::ResolvedAction};

/// The credentials of a resolved action.
#[derive(Clone, Default)]
pub(crate) struct CredentialGuard {
    /// Those that its own namespace has set.
    of_home: Vec<String>,
    has_secrets: bool,
    /// Those of another namespace's binding.
    of_binding: Vec<String>,
    /// The first name with which that binding overrides what the action's namespace has set.
    binding_override: Option<String>,
    /// The values of the encrypted parameters that a caller may repeat.
    decrypted: HashMap<String, RawJson>,
}

/// A call that could send a credential to an address of its caller's choice.
#[derive(Debug, PartialEq, Eq)]
pub struct CredentialOverride {
    credential: InEffect,
    name: String,
    is_variable: bool,
    is_of_binding: bool,
}

#[derive(Debug, PartialEq, Eq)]
enum InEffect {
    Secrets,
    Credential(String),
}

/// A call of `action` whose arguments are merged.
#[derive(Clone, Copy)]
pub struct MergedCall<'a> {
    pub action: &'a ResolvedAction,
    /// The invoking namespace.
    pub namespace: &'a EntityName,
    pub arguments: &'a Arguments,
    pub variables: &'a [(String, String)],
}

/// An argument or a variable of a call that is not a parameter of its action.
#[derive(Clone, Copy)]
struct Given<'a> {
    name: &'a str,
    /// JSON, unless it is a variable.
    value: &'a str,
    is_variable: bool,
}

impl CredentialGuard {
    /// Gives `action` and its stable version their guards. They have their secrets already.
    pub fn install(action: &mut ResolvedAction, keyring: &Keyring) {
        if let Some(stable) = action.stable_version_mut() {
            Self::install(stable, keyring);
        }
        // Neither the steps of a sequence nor the requests of an app are merged with these parameters. The destinations of
        // a built-in action are known, and have a rule of their own.
        let is_sequence = matches!(action.action.exec, Exec::Sequence { .. });
        if !is_sequence && action.app.is_none() && action.connection().is_none() {
            action.guard = Self::of(action, keyring);
        }
    }

    fn of(action: &ResolvedAction, keyring: &Keyring) -> Self {
        let has_foreign_binding = !action.is_own_code_of(&action.action.path.namespace);
        let mut guard = Self { has_secrets: action.secrets.is_some(), ..Self::default() };
        for parameter in &action.parameters.0 {
            let name = parameter.key.to_string();
            match harmless_value(parameter, keyring) {
                Some(value) if parameter.encryption.is_some() => drop(guard.decrypted.insert(name, value)),
                Some(_) => {}
                None if has_foreign_binding && action.sharing.binding_keys.contains(&name) => {
                    guard.of_binding.push(name);
                }
                None => guard.of_home.push(name),
            }
        }
        if guard.is_empty() {
            return Self::default();
        }
        if has_foreign_binding {
            let is_changed = |provided: &&Parameter| {
                let bound = action.parameter(&provided.key).and_then(|bound| harmless_value(bound, keyring));
                bound.is_none() || bound != harmless_value(provided, keyring)
            };
            let changed = action.sharing.replaced.values().filter(is_changed).map(|entry| entry.key.to_string()).min();
            guard.binding_override = action.sharing.binding_variables.first().cloned().or(changed);
        }
        guard
    }

    pub fn is_empty(&self) -> bool {
        !self.has_secrets && self.of_home.is_empty() && self.of_binding.is_empty()
    }

    /// Whether the parameter `name` is a credential.
    pub fn protects(&self, name: &str) -> bool {
        self.of_home.iter().chain(&self.of_binding).any(|credential| credential == name)
    }

    /// A credential of the action's own namespace that `given` does not replace.
    fn in_effect_of_home(&self, given: &[Given<'_>]) -> Option<InEffect> {
        if self.has_secrets { Some(InEffect::Secrets) } else { in_effect(&self.of_home, given) }
    }
}

impl MergedCall<'_> {
    /// Checks a call from another namespace than the action's, and that namespace's binding. Other calls pass.
    ///
    /// # Errors
    /// [`CredentialOverride`]
    pub fn check_foreign(self) -> Result<(), CredentialOverride> {
        let (guard, sharing) = (&self.action.guard, &self.action.sharing);
        if !self.is_foreign() || !guard.has_secrets && guard.of_home.is_empty() {
            return Ok(());
        }
        // An array replaces all parameters.
        let Ok(members) = Members::parse(self.arguments) else { return Ok(()) };
        let given = self.given(&members);
        let Some(credential) = guard.in_effect_of_home(&given) else { return Ok(()) };
        if let Some(name) = &guard.binding_override {
            let is_variable = sharing.binding_variables.contains(name);
            return Err(CredentialOverride { credential, name: name.clone(), is_variable, is_of_binding: true });
        }
        let is_provided = |name: &str| !sharing.binding_keys.contains(name) || sharing.replaced.contains_key(name);
        // The binding may have changed since the merge, and so no longer show what it has set.
        let of_binding = Given::all(&members).filter(|it| self.arguments.setter_of(it.value) == Setter::ForeignBinding);
        match given.into_iter().chain(of_binding).find(|given| is_provided(given.name) && self.overrides(given)) {
            Some(given) => Err(given.refusal(credential)),
            None => Ok(()),
        }
    }

    /// Checks a call whose sender may not read the parameters of the invoking namespace. `stored` is the part of the input
    /// that a deployer has set, such as a trigger's parameters.
    ///
    /// # Errors
    /// [`CredentialOverride`]
    pub fn check_restricted(self, stored: Option<&RawJson>) -> Result<(), CredentialOverride> {
        let (guard, stored) = (&self.action.guard, stored.filter(|stored| stored.as_str() != "{}"));
        if guard.is_empty() && stored.is_none() || self.action.connection().is_some() {
            return Ok(());
        }
        let Ok(members) = Members::parse(self.arguments) else { return Ok(()) };
        let given = self.given(&members);
        let of_action =
            if self.is_foreign() { in_effect(&guard.of_binding, &given) } else { guard.in_effect_of_home(&given) };
        check_sent(&given, stored, of_action, |sent| self.overrides(sent))
    }

    fn is_foreign(self) -> bool {
        self.action.action.path.namespace != *self.namespace
    }

    /// The arguments may have been merged with earlier parameters, so only their setters tell which ones are the caller's.
    /// Release 0.7 marks only those that equal a parameter.
    fn given<'m>(&'m self, members: &'m Members<'_>) -> Vec<Given<'m>> {
        let action = self.action;
        let is_own = |given: &Given<'_>| {
            self.arguments.setter_of(given.value).is_caller()
                || action.parameter(given.name).is_none()
                || action.guard.is_empty() && !action.is_default(given.name, given.value)
        };
        let variables = self.variables.iter().map(|(name, value)| Given { name, value, is_variable: true });
        Given::all(members).filter(is_own).chain(variables).collect()
    }

    /// A credential or a variable cannot be repeated, because the answer would confirm a guess. A value that was a
    /// repeat at the merge still is one, because the work would have that value without the caller.
    fn overrides(self, given: &Given<'_>) -> bool {
        let guard = &self.action.guard;
        let Some(parameter) = self.action.parameter(given.name).filter(|it| !it.value.is_null()) else { return false };
        let is_repeat = || {
            guard.decrypted.get(given.name).unwrap_or(&parameter.value).as_str() == compact(given.value)
                || self.arguments.setter_of(given.value) == Setter::RepeatingCaller
        };
        given.is_variable || guard.protects(given.name) || !is_repeat()
    }
}

/// [`MergedCall::check_restricted`] for the `input` of a sequence or composition, which has no parameters of an action.
///
/// # Errors
/// [`CredentialOverride`]
pub fn check_flow_input(input: &str, stored: &RawJson) -> Result<(), CredentialOverride> {
    let Ok(members) = Members::parse(input) else { return Ok(()) };
    check_sent(&Vec::from_iter(Given::all(&members)), Some(stored), None, |_| false)
}

/// Checks the part of `given` that is not `stored`. `of_action` is the action's credential that is in effect, if there is one.
fn check_sent(
    given: &[Given<'_>],
    stored: Option<&RawJson>,
    of_action: Option<InEffect>,
    overrides_action: impl Fn(&Given<'_>) -> bool,
) -> Result<(), CredentialOverride> {
    let members = stored.and_then(|stored| Members::parse(stored.as_str()).ok());
    let stored = || members.iter().flat_map(Given::all);
    let values: HashMap<&str, &str> = stored().map(|stored| (stored.name, stored.value)).collect();
    let sent = || given.iter().filter(|given| !values.get(given.name).is_some_and(|json| given.has_value(json)));
    let overrides_stored = |name: &str| values.get(name).is_some_and(|json| *json != "null");
    let Some(overriding) = sent().find(|sent| overrides_stored(sent.name) || overrides_action(sent)) else {
        return Ok(());
    };
    let replaced: HashSet<&str> = sent().map(|sent| sent.name).collect();
    let of_stored = || {
        let kept = stored().find(|it| !replaced.contains(it.name) && is_credential(it.name, it.value))?;
        Some(InEffect::Credential(kept.name.to_owned()))
    };
    of_action.or_else(of_stored).map_or(Ok(()), |credential| Err(overriding.refusal(credential)))
}

fn in_effect(credentials: &[String], given: &[Given<'_>]) -> Option<InEffect> {
    let replaced: HashSet<&str> = given.iter().map(|given| given.name).collect();
    credentials.iter().find(|name| !replaced.contains(name.as_str())).cloned().map(InEffect::Credential)
}

/// The value of `parameter`, unless it is a credential or cannot be decrypted.
fn harmless_value(parameter: &Parameter, keyring: &Keyring) -> Option<RawJson> {
    keyring.unlock(parameter).ok().filter(|value| !is_credential(&parameter.key, value.as_str()))
}

impl<'a> Given<'a> {
    fn all(members: &'a Members<'a>) -> impl Iterator<Item = Self> {
        members.iter().map(|(name, value)| Self { name, value: value.get(), is_variable: false })
    }

    fn has_value(&self, json: &str) -> bool {
        if self.is_variable { environment_text(json) == self.value } else { json == self.value }
    }

    fn refusal(&self, credential: InEffect) -> CredentialOverride {
        let (name, is_variable) = (self.name.to_owned(), self.is_variable);
        CredentialOverride { credential, name, is_variable, is_of_binding: false }
    }
}

impl fmt::Debug for CredentialGuard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("CredentialGuard")
    }
}

impl fmt::Display for CredentialOverride {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let setter = if self.is_of_binding { "another namespace's binding" } else { "an argument" };
        let (kind, name) = (if self.is_variable { "variable" } else { "parameter" }, &self.name);
        let refusal = format!("so {setter} cannot set its {kind} '{name}'.");
        match &self.credential {
            InEffect::Secrets if self.is_variable => write!(f, "The action has secrets, {refusal}"),
            InEffect::Secrets => {
                write!(f, "The action has secrets, {refusal} Its owner can open it with the value null.")
            }
            InEffect::Credential(credential) => write!(
                f,
                "The action gets the credential '{credential}', which the caller may not read, {refusal} Pass your own value \
                 for each credential, or ask the owner to open the {kind} with the value null."
            ),
        }
    }
}

#[cfg(test)]
mod tests;
