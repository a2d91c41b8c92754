//! The parameters of `s3/changes`. The stored configuration has the same form.

use std::time::Duration;

use serde_json::Value;
use whisp_egress::parameters::{integer, select};
use whisp_s3::{Bucket, CREDENTIALS, MAX_KEY};

use crate::{
    source::{Invalid, Parameters, Request, SourceError},
    sources::broker::parameters::{flag, get, merged, text},
};

/// These choose the objects that a position stands for.
const ORIGIN: [&str; 4] = ["endpoint", "bucket", "prefix", "suffix"];
const DEFAULT_POLL_SECONDS: i64 = 30;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Change {
    Created,
    Changed,
    Deleted,
}

impl Change {
    const ALL: [Self; 3] = [Self::Created, Self::Changed, Self::Deleted];

    pub fn name(self) -> &'static str {
        match self {
            Self::Created => "created",
            Self::Changed => "changed",
            Self::Deleted => "deleted",
        }
    }
}

pub(super) struct Config {
    pub bucket: Bucket,
    pub prefix: String,
    pub suffix: String,
    pub events: Vec<Change>,
    /// From the end of one listing to the start of the next.
    pub interval: Duration,
    pub includes_existing: bool,
}

impl Config {
    pub fn stored(config: &Value) -> Result<Self, SourceError> {
        Self::parse(config.as_object().unwrap_or(&Parameters::new())).map_err(|Invalid(text)| SourceError(text))
    }

    fn parse(parameters: &Parameters) -> Result<Self, Invalid> {
        let seconds = integer(parameters, "pollSeconds", 1..=86_400)?.unwrap_or(DEFAULT_POLL_SECONDS);
        Ok(Self {
            bucket: Bucket::parse(parameters)?,
            prefix: text(parameters, "prefix", MAX_KEY)?.unwrap_or_default(),
            suffix: text(parameters, "suffix", MAX_KEY)?.unwrap_or_default(),
            events: events(parameters)?,
            interval: Duration::from_secs(seconds.unsigned_abs()),
            includes_existing: flag(parameters, "includeExisting")?.unwrap_or(false),
        })
    }
}

/// The configuration to store for a CREATE or an UPDATE.
pub(super) fn configure(request: &Request<'_>) -> Result<Parameters, Invalid> {
    let parameters = merged(request);
    let config = Config::parse(&parameters)?;
    let mut stored = select(&parameters, &["caCertificate"]);
    let mut set = |name: &str, value: Option<Value>| stored.extend(value.map(|value| (name.to_owned(), value)));
    for name in ["endpoint", "bucket", "region"].into_iter().chain(CREDENTIALS) {
        set(name, whisp_egress::parameters::text(&parameters, name)?.map(Value::from));
    }
    for name in ["prefix", "suffix"] {
        set(name, text(&parameters, name, MAX_KEY)?.map(Value::from));
    }
    for name in ["pathStyle", "includeExisting"] {
        set(name, flag(&parameters, name)?.map(Value::from));
    }
    set("events", Some(config.events.iter().map(|change| change.name()).collect()));
    set("pollSeconds", Some(config.interval.as_secs().into()));
    let differs = |name: &&str| request.current.is_some_and(|current| current.get(*name) != stored.get(*name));
    match ORIGIN.into_iter().find(differs) {
        Some(name) => Err(Invalid(format!("The {name} of a feed cannot be updated. Create the feed again."))),
        None => Ok(stored),
    }
}

/// An array or a comma-separated list, in which `*` stands for all.
fn events(parameters: &Parameters) -> Result<Vec<Change>, Invalid> {
    let names: Vec<&str> = match get(parameters, "events") {
        None => vec!["*"],
        Some(Value::String(list)) => list.split(',').map(str::trim).collect(),
        Some(Value::Array(names)) => names.iter().map(|name| name.as_str().unwrap_or_default()).collect(),
        Some(_) => Vec::new(),
    };
    let covers = |name: &str, change: Change| name == "*" || name == change.name();
    if names.is_empty() || !names.iter().all(|name| Change::ALL.into_iter().any(|change| covers(name, change))) {
        return Err(Invalid("The parameter 'events' must list some of created, changed and deleted.".to_owned()));
    }
    Ok(Change::ALL.into_iter().filter(|change| names.iter().any(|name| covers(name, *change))).collect())
}

#[cfg(test)]
mod tests {
    use protocol::FullyQualifiedName;
    use serde_json::json;

    use super::*;

    fn write(parameters: &Value, current: Option<&Value>) -> Result<Value, String> {
        let (trigger, parameters) = (&FullyQualifiedName::parse("n/t").unwrap(), parameters.as_object().unwrap());
        let request = Request { action: "", trigger, id: "0", parameters, current, public_url: "", now_ms: 0 };
        configure(&request).map(Value::Object).map_err(|error| error.0)
    }

    #[test]
    fn stored_form_is_frozen_and_has_only_allow_listed_parameters() {
        let parameters = json!({
            "bucket": "b", "endpoint": "http://s3.example", "accessKeyId": 1, "secretAccessKey": "s", "prefix": 2026,
            "suffix": "", "events": "deleted, created", "includeExisting": "true", "authKey": "k",
        });
        let expected = json!({
            "bucket": "b", "endpoint": "http://s3.example", "accessKeyId": "1", "secretAccessKey": "s",
            "prefix": "2026", "events": ["created", "deleted"], "includeExisting": true, "pollSeconds": 30,
        });
        assert_eq!(write(&parameters, None).unwrap(), expected);
        for invalid in [json!("create"), json!([]), json!(["created", 1]), json!(true)] {
            assert!(write(&json!({"bucket": "b", "events": invalid}), None).unwrap_err().contains("'events'"));
        }
        assert!(write(&json!({"bucket": "b", "pollSeconds": 0}), None).unwrap_err().contains("from 1 to 86400"));
    }

    #[test]
    fn an_update_cannot_choose_other_objects() {
        let current = write(&json!({"bucket": "b", "prefix": "in/"}), None).unwrap();
        let updated = write(&json!({"bucket": "b", "pollSeconds": 5}), Some(&current)).unwrap();
        assert_eq!((&updated["prefix"], &updated["pollSeconds"]), (&json!("in/"), &json!(5)));
        for (name, value) in [("endpoint", "http://other.example"), ("bucket", "c"), ("prefix", ""), ("suffix", "x")] {
            let error = write(&json!({ name: value }), Some(&current)).unwrap_err();
            assert!(error.starts_with(&format!("The {name} of a feed cannot be updated")), "{error}");
        }
    }
}
