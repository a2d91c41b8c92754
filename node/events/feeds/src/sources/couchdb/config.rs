//! The parameters of `cloudant/changes`, with OpenWhisk's error texts. The stored configuration has the same form.

use serde_json::Value;
use whisp_egress::parameters::{ca_certificate, get, integer, port, select, text};

use super::account::Account;
use crate::source::{Invalid, Parameters, SourceError};

const TEXTS: [&str; 9] =
    ["host", "protocol", "dbname", "username", "password", "iamApiKey", "iamUrl", "since", "filter"];
const CREDENTIALS: [&str; 4] = ["username", "password", "iamApiKey", "caCertificate"];
/// These options of `_changes` would break the position or the size limits.
const RESERVED: [&str; 10] = [
    "feed",
    "since",
    "last-event-id",
    "limit",
    "timeout",
    "heartbeat",
    "descending",
    "filter",
    "seq_interval",
    "include_docs",
];
/// Maximum size of `query_params` as JSON, in bytes.
const MAX_QUERY_PARAMS: usize = 16 << 10;

pub(super) struct Config {
    pub account: Account,
    pub dbname: String,
    /// `None` is the time of CREATE.
    pub since: Option<String>,
    pub filter: Option<String>,
    pub query_params: Parameters,
}

impl Config {
    pub(super) fn stored(config: &Value) -> Result<Self, SourceError> {
        let text = |name: &str| config[name].as_str().map(str::to_owned);
        let account = Account::parse(config.as_object().unwrap_or(&Parameters::new()));
        Ok(Self {
            account: account.map_err(|invalid| SourceError(invalid.0))?,
            dbname: text("dbname").unwrap_or_default(),
            since: text("since").filter(|since| since != "now"),
            filter: text("filter"),
            query_params: config["query_params"].as_object().cloned().unwrap_or_default(),
        })
    }
}

/// The configuration to store for a CREATE.
pub(super) fn create(parameters: &Parameters) -> Result<Parameters, Invalid> {
    let has = |name| get(parameters, name).is_some();
    if let Some(name) = ["dbname", "host"].into_iter().find(|name| !has(name)) {
        return Err(Invalid(format!("cloudant trigger feed: missing {name} parameter")));
    }
    if !(has("iamApiKey") || (has("username") && has("password"))) {
        return Err(Invalid(
            "cloudant trigger feed: Must specify parameter/s of iamApiKey or username/password".into(),
        ));
    }
    let mut config = Parameters::from_iter([("protocol".into(), "https".into())]);
    let mut set = |name: &str, value: Option<Value>| config.extend(value.map(|value| (name.to_owned(), value)));
    for name in TEXTS {
        set(name, text(parameters, name)?.map(Value::from));
    }
    set("port", port(parameters)?.map(Value::from));
    set("caCertificate", ca_certificate(parameters)?.map(Value::from));
    set("query_params", query_params(parameters)?.map(Value::from));
    // As in OpenWhisk, -1 and 0 mean unlimited.
    set("maxTriggers", integer(parameters, "maxTriggers", -1..=i64::MAX)?.filter(|max| *max > 0).map(Value::from));
    Account::parse(&config)?;
    Ok(config)
}

/// The configuration to store for an UPDATE. OpenWhisk updates only the filter; new credentials for the same host are
/// accepted too, so that a password change does not lose the position.
pub(super) fn update(current: &Parameters, parameters: &Parameters) -> Result<Parameters, Invalid> {
    let filter = select(parameters, &["filter", "query_params"]);
    let mut merged = current.clone();
    merged.extend(filter.clone());
    if get(parameters, "host").is_none_or(|host| Some(host) == current.get("host")) {
        merged.extend(select(parameters, &CREDENTIALS));
    }
    let updated = create(&merged)?;
    if filter.is_empty() && updated == *current {
        return Err(Invalid("At least one of filter or query_params parameters must be supplied".into()));
    }
    Ok(updated)
}

fn query_params(parameters: &Parameters) -> Result<Option<Parameters>, Invalid> {
    let invalid = |problem: &str| Invalid(format!("The query_params parameter {problem}"));
    let value = match get(parameters, "query_params") {
        None => return Ok(None),
        Some(_) if get(parameters, "filter").is_none() => {
            return Err(invalid("is only allowed if the filter parameter is defined"));
        }
        Some(Value::String(json)) => {
            serde_json::from_str(json).map_err(|_| invalid("cannot be parsed. Ensure it is valid JSON."))?
        }
        Some(value) => value.clone(),
    };
    if value.to_string().len() > MAX_QUERY_PARAMS {
        return Err(invalid(&format!("is larger than {MAX_QUERY_PARAMS} bytes")));
    }
    let Value::Object(members) = value else { return Err(invalid("is not a valid JSON Object")) };
    // CouchDB ignores the case of these names.
    match members.keys().find(|name| RESERVED.iter().any(|reserved| name.eq_ignore_ascii_case(reserved))) {
        Some(name) => Err(invalid(&format!("cannot set {name}, which the feed controls"))),
        None => Ok(Some(members)),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn create_with(extra: Value) -> Result<Parameters, Invalid> {
        let mut parameters = json!({"dbname": "mail", "host": "db.example", "username": "u", "password": "p"});
        parameters.as_object_mut().unwrap().extend(extra.as_object().unwrap().clone());
        create(parameters.as_object().unwrap())
    }

    #[test]
    fn stored_form_is_frozen_and_has_only_allow_listed_parameters() {
        let extra = json!({
            "port": "6984", "since": 0, "maxTriggers": "3", "filter": "d/f", "query_params": r#"{"a": 1}"#,
            "authKey": "k", "url": "http://elsewhere.example",
        });
        let expected = json!({
            "dbname": "mail", "host": "db.example", "port": 6984, "protocol": "https", "username": "u", "password": "p",
            "since": "0", "maxTriggers": 3, "filter": "d/f", "query_params": {"a": 1},
        });
        assert_eq!(Value::from(create_with(extra).unwrap()), expected);
        assert!(!create_with(json!({"maxTriggers": -1})).unwrap().contains_key("maxTriggers"));
    }

    #[test]
    fn errors_have_openwhisks_texts() {
        let query = |value: Value| json!({"filter": "d/f", "query_params": value});
        for (extra, expected) in [
            (json!({"dbname": ""}), "cloudant trigger feed: missing dbname parameter"),
            (json!({"host": null}), "cloudant trigger feed: missing host parameter"),
            (
                json!({"password": ""}),
                "cloudant trigger feed: Must specify parameter/s of iamApiKey or username/password",
            ),
            (
                json!({"query_params": {}}),
                "The query_params parameter is only allowed if the filter parameter is defined",
            ),
            (query(json!("{")), "The query_params parameter cannot be parsed. Ensure it is valid JSON."),
            (query(json!(1)), "The query_params parameter is not a valid JSON Object"),
            (query(json!({"Since": 0})), "The query_params parameter cannot set Since, which the feed controls"),
            (query(json!({"a": "x".repeat(20_000)})), "The query_params parameter is larger than 16384 bytes"),
        ] {
            assert_eq!(create_with(extra).unwrap_err().0, expected);
        }
    }

    #[test]
    fn an_update_changes_only_the_filter_and_the_credentials() {
        let current = create_with(json!({"filter": "d/f", "query_params": {"a": 1}})).unwrap();
        let update = |parameters: Value| update(&current, parameters.as_object().unwrap());
        let updated = update(json!({"query_params": {"a": 2}, "dbname": "other"})).unwrap();
        assert_eq!(Value::from(select(&updated, &["dbname", "filter"])), json!({"dbname": "mail", "filter": "d/f"}));
        assert_eq!(updated["query_params"], json!({"a": 2}));
        assert_eq!(update(json!({"host": "db.example", "password": "new"})).unwrap()["password"], "new");
        for parameters in [json!({"password": "p"}), json!({"host": "other.example", "password": "new"})] {
            let error = update(parameters).unwrap_err().0;
            assert_eq!(error, "At least one of filter or query_params parameters must be supplied");
        }
    }
}
