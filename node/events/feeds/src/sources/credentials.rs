//! Where the declared credentials of each source are in a feed's configuration.

use std::{collections::HashMap, sync::LazyLock};

use serde_json::Value;
use whisp_public_api::packages::{self, BuiltinPackage, Parameter};

use super::{broker, github, webhook};
use crate::source::{Invalid, Parameters};

/// Validates and normalizes the named parameter as `Source::configure` does, for a feed with this configuration.
type Parse = fn(&Parameters, &str, &Value) -> Result<Option<String>, Invalid>;

pub(crate) struct Credential {
    pub parameter: &'static str,
    /// The JSON pointer of its value in the configuration, which must have no other copy of it.
    pub pointer: &'static str,
    parse: Parse,
}

pub(crate) const SIGNING_SECRET: Credential = Credential {
    parameter: "secret",
    pointer: "/endpoint/signature/secret",
    parse: |given, _, config| {
        let current = webhook::Endpoint::of(config).and_then(|endpoint| endpoint.signature);
        Ok(webhook::signature(given, current)?.map(|signature| signature.secret))
    },
};

pub(crate) const PREVIOUS_SECRET: Credential = Credential {
    parameter: webhook::PREVIOUS_SECRET,
    pointer: "/endpoint/previous_secret",
    parse: |given, _, config| {
        webhook::previous_secret(given, &webhook::Endpoint::of(config).ok_or_else(webhook::unreadable)?)
    },
};

/// The declared credentials of the source with this `Source::name`.
pub(crate) fn of(source: &str) -> &'static [Credential] {
    static BY_SOURCE: LazyLock<HashMap<&str, Vec<Credential>>> = LazyLock::new(|| {
        let sources = packages::ALL.iter().filter_map(|package| Some((package.source.as_ref()?.name, package)));
        let stored =
            |source, package: &BuiltinPackage| package.feed_credentials().map(|it| stored(source, it)).collect();
        sources.map(|(source, package)| (source, stored(source, package))).collect()
    });
    BY_SOURCE.get(source).map_or(&[], Vec::as_slice)
}

/// How `source` stores its credential `parameter`. Most are plain text under their own name.
fn stored(source: &str, parameter: &'static str) -> Credential {
    let text: Parse = |given, name, _| whisp_egress::parameters::text(given, name);
    let plain = Credential { parameter, pointer: format!("/{parameter}").leak(), parse: text };
    match (source, parameter) {
        ("kafka" | "mqtt", "password") => {
            Credential { parse: |given, _, _| broker::Credentials::password(given), ..plain }
        }
        ("kafka" | "mqtt", "clientKey") => {
            Credential { parse: |given, _, _| broker::Credentials::client_key(given), ..plain }
        }
        ("github", "accessToken") => {
            Credential { parameter, pointer: "/access_token", parse: |given, _, _| github::access_token(given) }
        }
        ("webhook", "secret") => SIGNING_SECRET,
        ("webhook", webhook::PREVIOUS_SECRET) => PREVIOUS_SECRET,
        _ => plain,
    }
}

/// The values of the credentials in `config`, which errors must not show.
pub(crate) fn values(source: &str, config: &Value) -> Vec<String> {
    let value = |credential: &Credential| config.pointer(credential.pointer)?.as_str().map(str::to_owned);
    of(source).iter().filter_map(value).collect()
}

/// `config` without the declared parameters that results must not show.
pub(crate) fn without_hidden(source: &str, config: &Value) -> Parameters {
    let mut shown = config.as_object().cloned().unwrap_or_default();
    for hidden in BuiltinPackage::of_source(source).iter().flat_map(|package| package.names(Parameter::is_hidden)) {
        shown.remove(hidden);
    }
    shown
}

/// The names of the credentials that `config` has.
pub(crate) fn present(source: &str, config: &Value) -> Vec<&'static str> {
    let is_set = |credential: &&Credential| config.pointer(credential.pointer).is_some_and(|value| !value.is_null());
    of(source).iter().filter(is_set).map(|credential| credential.parameter).collect()
}

impl Credential {
    /// A secret can change after CREATE, so its value is checked each time that it is read.
    pub fn parse(&self, value: String, config: &Value) -> Result<String, Invalid> {
        let given = Parameters::from_iter([(self.parameter.to_owned(), value.into())]);
        (self.parse)(&given, self.parameter, config)?.ok_or_else(|| Invalid("It is blank.".to_owned()))
    }

    /// Does nothing if `config` does not have this credential.
    pub fn replace(&self, config: &mut Value, value: Value) {
        if let Some(member) = config.pointer_mut(self.pointer).filter(|member| !member.is_null()) {
            *member = value;
        }
    }
}
