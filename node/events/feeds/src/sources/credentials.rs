//! The parameters of each source that can name a secret.

use serde_json::Value;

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

const BROKER: [Credential; 2] = [
    Credential {
        parameter: "password",
        pointer: "/password",
        parse: |given, _, _| broker::Credentials::password(given),
    },
    Credential {
        parameter: "clientKey",
        pointer: "/clientKey",
        parse: |given, _, _| broker::Credentials::client_key(given),
    },
];
const PASSWORD: Credential = Credential {
    parameter: "password",
    pointer: "/password",
    parse: |given, name, _| whisp_egress::parameters::text(given, name),
};
const IAM_API_KEY: Credential = Credential { parameter: "iamApiKey", pointer: "/iamApiKey", ..PASSWORD };
const S3: [Credential; 3] = [
    Credential { parameter: "accessKeyId", pointer: "/accessKeyId", ..PASSWORD },
    Credential { parameter: "secretAccessKey", pointer: "/secretAccessKey", ..PASSWORD },
    Credential { parameter: "sessionToken", pointer: "/sessionToken", ..PASSWORD },
];
const ACCESS_TOKEN: Credential =
    Credential { parameter: "accessToken", pointer: "/access_token", parse: |given, _, _| github::access_token(given) };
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

/// By `Source::name`. A webhook's token is not among them, because results show it in the URL.
pub(crate) fn of(source: &str) -> &'static [Credential] {
    match source {
        "kafka" | "mqtt" => &BROKER,
        "postgres" => &[PASSWORD],
        "couchdb" => &[PASSWORD, IAM_API_KEY],
        "s3" => &S3,
        "github" => &[ACCESS_TOKEN],
        "webhook" => &[SIGNING_SECRET, PREVIOUS_SECRET],
        _ => &[],
    }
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
