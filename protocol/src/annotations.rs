//! The annotations of entities that Whisp interprets: their names, and readers for those with several users.
//!
//! The readers differ in what counts as true, because OpenWhisk's do. Activation records have annotations of their own,
//! which are not listed here.

use crate::{RawJson, entity::Parameters};

/// Action: serves HTTP requests without a key. See [`is_web_exported`].
pub const WEB_EXPORT: &str = "web-export";
/// Web action: receives the query and body unparsed. See [`is_raw_http`].
pub const RAW_HTTP: &str = "raw-http";
/// Web action: what a caller must present. See [`required_web_auth`].
pub const REQUIRE_WHISK_AUTH: &str = "require-whisk-auth";
/// Web action: handles `OPTIONS` and CORS itself. See [`has_web_custom_options`].
pub const WEB_CUSTOM_OPTIONS: &str = "web-custom-options";
/// Web action: a failure is a 500 that reveals nothing, and bodies need no base64.
pub const WEB_STRICT: &str = "web-strict";
/// Action: arguments cannot override its parameters. See [`is_final`].
pub const FINAL: &str = "final";
/// Action: its code receives the caller's key. See [`provides_api_key`].
pub const PROVIDE_API_KEY: &str = "provide-api-key";
/// Action or binding: whether the code gets a credential for the caller's state. See [`provides_state`].
pub const PROVIDE_STATE: &str = "provide-state";
/// Action: starts a composition. See [`crate::entity::Action::is_conductor`].
pub const CONDUCTOR: &str = "conductor";
/// Action: manages the subscriptions of a feed (see [`is_feed`]). Trigger: the name of that action.
pub const FEED: &str = "feed";
/// Action: its kind. Set by the server.
pub const EXEC: &str = "exec";
/// Action: its retry policy.
pub const RETRY: &str = "retry";
/// Action: how many of its calls must fail to open an incident. See [`crate::incident::threshold`].
pub const FAILURE_ALERT: &str = "failure-alert";
/// Action: how many earlier versions are kept.
pub const KEEP_VERSIONS: &str = "keep-versions";
/// Action: how many initialized containers the cluster keeps for it.
pub const MIN_WARM: &str = "min-warm";
/// Action: its containers are forks of one that has run its top level. See [`forks`].
pub const FORK: &str = "fork";
/// Action: the secrets that become its environment variables.
pub const SECRETS: &str = "whisp-secrets";
/// Action: the name of the single file that its code was read from, for stack traces. See [`source_file`].
pub const SOURCE_FILE: &str = "whisp-source";
/// Rule: its activations run in order per key. See [`crate::ordering::rule`].
pub const ORDERED: &str = "ordered";
/// Binding: its provider. Set by the server.
pub const BINDING: &str = "binding";
/// Action or package: descriptions of its parameters, for summaries.
pub const PARAMETERS: &str = "parameters";

/// The value of [`SOURCE_FILE`], if it is a file's name of at most 255 bytes.
pub fn source_file(annotations: &Parameters) -> Option<String> {
    let name: String = serde_json::from_str(annotations.get(SOURCE_FILE)?.as_str()).ok()?;
    let is_valid = name.len() <= 255 && name.contains('.') && !name.contains(|c: char| c == '/' || c.is_control());
    is_valid.then_some(name)
}

/// Whether the action is a web action. Only the JSON value `true` counts.
pub fn is_web_exported(annotations: &Parameters) -> bool {
    is_true(annotations, WEB_EXPORT)
}

/// Whether the web action receives the raw request. Only the JSON value `true` counts.
pub fn is_raw_http(annotations: &Parameters) -> bool {
    is_true(annotations, RAW_HTTP)
}

/// Whether the web action handles `OPTIONS` and CORS. Only the JSON value `true` counts.
pub fn has_web_custom_options(annotations: &Parameters) -> bool {
    is_true(annotations, WEB_CUSTOM_OPTIONS)
}

/// What a caller of the web action must present: `true` for a valid key, otherwise a secret. `None` if the annotation is
/// absent or `false`.
pub fn required_web_auth(annotations: &Parameters) -> Option<&RawJson> {
    annotations.get(REQUIRE_WHISK_AUTH).filter(|value| value.as_str() != "false")
}

/// Whether the action's parameters are protected from arguments. Only the JSON value `true` counts.
pub fn is_final(annotations: &Parameters) -> bool {
    is_true(annotations, FINAL)
}

/// Whether the function asks for forks. Only the JSON value `true` counts.
pub fn forks(annotations: &Parameters) -> bool {
    is_true(annotations, FORK)
}

/// Whether the action's code receives the caller's key: if the annotation is absent or [truthy](RawJson::is_truthy).
pub fn provides_api_key(annotations: &Parameters) -> bool {
    annotations.get(PROVIDE_API_KEY).is_none_or(RawJson::is_truthy)
}

/// `None` if the annotation is absent. Only the JSON value `true` allows the credential.
pub fn provides_state(annotations: &Parameters) -> Option<bool> {
    annotations.get(PROVIDE_STATE).map(|value| value.as_str() == "true")
}

/// Whether the action is a feed action. Any value counts, even `false`.
pub fn is_feed(annotations: &Parameters) -> bool {
    annotations.get(FEED).is_some()
}

fn is_true(annotations: &Parameters, name: &str) -> bool {
    annotations.get(name).is_some_and(|value| value.as_str() == "true")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::entity::Parameter;

    #[test]
    fn each_reader_keeps_its_own_rule_of_truth() {
        let values = [None, Some("true"), Some(r#""true""#), Some("1"), Some("false"), Some("0"), Some("null")];
        let read = |name: &'static str, reader: fn(&Parameters) -> bool| {
            values.map(|value| {
                let annotation = value.map(|json| Parameter::new(name, RawJson::parse(json).unwrap()));
                u8::from(reader(&annotation.into_iter().collect()))
            })
        };
        let only_true = [0, 1, 0, 0, 0, 0, 0];
        assert_eq!(read(WEB_EXPORT, is_web_exported), only_true);
        assert_eq!(read(RAW_HTTP, is_raw_http), only_true);
        assert_eq!(read(WEB_CUSTOM_OPTIONS, has_web_custom_options), only_true);
        assert_eq!(read(FINAL, is_final), only_true);
        assert_eq!(read(PROVIDE_API_KEY, provides_api_key), [1, 1, 1, 1, 0, 0, 0]);
        assert_eq!(read(FEED, is_feed), [0, 1, 1, 1, 1, 1, 1]);
        assert_eq!(read(REQUIRE_WHISK_AUTH, |given| required_web_auth(given).is_some()), [0, 1, 1, 1, 0, 1, 1]);
    }
}
