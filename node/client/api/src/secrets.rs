//! Names secrets on an action or app.

use std::{collections::BTreeSet, ffi::OsStr};

use clap::{Arg, Command, builder::TypedValueParser, error::ErrorKind};
use whisp_public_api::bodies::team::SecretInfo;

use crate::{Client, DEFAULT_NAMESPACE, Error, Route, oldest_host, output};

/// The flags `--secret` and `--unset-secret`.
#[derive(Debug, clap::Args)]
#[group(id = "secret_flags")]
pub struct Flags {
    /// Make a secret of the namespace an environment variable; later updates keep it
    #[arg(long, value_name = "NAME", value_parser = NameParser)]
    secret: Vec<String>,
    /// Stop passing a secret
    #[arg(long, value_name = "NAME", value_parser = NameParser)]
    unset_secret: Vec<String>,
}

impl Flags {
    pub fn is_empty(&self) -> bool {
        self.secret.is_empty() && self.unset_secret.is_empty()
    }

    /// The names after `--secret`.
    pub fn added(&self) -> &[String] {
        &self.secret
    }

    /// The names after `--unset-secret`.
    pub fn removed(&self) -> &[String] {
        &self.unset_secret
    }

    /// The names that replace the `stored` ones.
    ///
    /// # Errors
    /// If one that is added has no secret on the host.
    pub fn apply(&self, client: &Client, mut stored: BTreeSet<String>) -> Result<Vec<String>, Error> {
        if !self.secret.is_empty() {
            let existing = names(client)?;
            let missing: Vec<&str> =
                self.secret.iter().filter(|name| !existing.contains(*name)).map(String::as_str).collect();
            if !missing.is_empty() {
                return Err(Error::Failed(describe_missing(&missing.join(", "))));
            }
        }
        stored.extend(self.secret.iter().cloned());
        stored.retain(|name| !self.unset_secret.contains(name));
        Ok(stored.into_iter().collect())
    }

    /// Checks the variables that a command sets, and the `absent` ones that it removes, against the resulting `secrets`.
    ///
    /// # Errors
    /// If a secret would stay in effect in place of that change. With `--secret`, the user has asked for that.
    pub fn check_variables(&self, secrets: &[String], set: &[&str], absent: &[&str]) -> Result<(), Error> {
        for name in secrets {
            let (is_set, is_asked_for) = (set.contains(&name.as_str()), self.secret.contains(name));
            if is_set && is_asked_for {
                output::warning(format_args!(
                    "the secret {name} replaces the variable {name} at run time, so only a build gets the variable"
                ));
            } else if is_set {
                return Err(Error::Usage(format!(
                    "the secret {name} would replace the variable {name}; change it with `whisp secret set {name}`, add \
                     --unset-secret {name} to use the variable, or add --secret {name} if the variable is only for the build"
                )));
            } else if absent.contains(&name.as_str()) && !is_asked_for {
                return Err(Error::Usage(format!("{name} is a secret; stop passing it with --unset-secret {name}")));
            }
        }
        Ok(())
    }
}

pub fn describe_missing(names: &str) -> String {
    let name = if names.contains(',') { "NAME" } else { names };
    format!("the namespace has no secret {names}; create it with `whisp secret set {name}`")
}

/// Also keeps `..` out of a request's path.
///
/// # Errors
/// What a name must be.
pub fn parse_name(text: &str) -> Result<String, &'static str> {
    let is_word = text.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
    let is_name = is_word && text.starts_with(|first: char| !first.is_ascii_digit());
    is_name
        .then(|| text.to_owned())
        .ok_or("expected a name of letters, digits and `_` that does not start with a digit")
}

/// [`parse_name`] for a flag. Clap's own error would quote the argument, which may be `NAME=VALUE` or the value itself.
#[derive(Clone)]
pub struct NameParser;

impl TypedValueParser for NameParser {
    type Value = String;

    fn parse_ref(&self, command: &Command, flag: Option<&Arg>, text: &OsStr) -> Result<String, clap::Error> {
        parse_name(&text.to_string_lossy()).map_err(|cause| {
            let flag = flag.map(Arg::to_string).unwrap_or_default();
            let message = format!("invalid value for '{flag}': {cause}; `whisp secret set NAME` stores a value\n");
            clap::Error::raw(ErrorKind::ValueValidation, message).with_cmd(command)
        })
    }
}

pub fn route() -> Route {
    Route::new(["namespaces", DEFAULT_NAMESPACE, "secrets"])
}

/// The names of the namespace's secrets.
///
/// # Errors
/// Also if the host has no secrets, because it would store the annotation and ignore it.
pub fn names(client: &Client) -> Result<BTreeSet<String>, Error> {
    match client.get_as::<Vec<SecretInfo>>(&route()) {
        Err(error) if error.is_not_found() => Err(Error::Failed(oldest_host::needed_for("a secret"))),
        listed => Ok(listed?.into_iter().map(|secret| secret.name).collect()),
    }
}
