//! Finds the inputs that a built-in feed does not declare. A misspelled one is refused, because the feed would run without
//! the setting. The others only get a warning, because OpenWhisk's providers ignore them too, and a binding may have
//! parameters for other actions. No message shows a value, which may be a secret.

use protocol::spelling::{closest, letters, resembles, shown};
use serde_json::{Map, Value, json};

use crate::packages;

/// Maximum number of ignored inputs that a result names.
const MAX_REPORTED: usize = 20;
/// What clients send to every feed.
const LIFECYCLE: [&str; 4] = ["lifecycleEvent", "triggerName", "authKey", "replace"];
/// By package: what its bindings commonly hold for another of its actions, or for OpenWhisk's provider.
const COMMONLY_BOUND: [(&str, &str); 7] = [
    ("alarms", "cronDialect"),
    ("alarms", "limitCronFields"),
    ("cloudant", "overwrite"),
    ("messaging", "brokers"),
    ("messaging", "compression"),
    ("messaging", "kafka_admin_url"),
    ("s3", "encoding"),
];

/// The inputs of a CREATE or an UPDATE that the feed does not declare.
struct UnknownInputs<'a> {
    package: &'static str,
    names: Vec<&'a str>,
    /// The inputs that the feed declares, sorted.
    known: Vec<&'static str>,
}

impl<'a> UnknownInputs<'a> {
    fn of(path: &str, inputs: &'a Map<String, Value>) -> Option<Self> {
        let event = inputs.get("lifecycleEvent").and_then(Value::as_str);
        let (Some("CREATE" | "UPDATE"), Some((package, action))) = (event, packages::find(path)) else { return None };
        let mut known: Vec<&str> = action.parameters.iter().chain(package.parameters).map(|input| input.name).collect();
        known.sort_unstable();
        known.dedup();
        let is_expected = |name: &str| {
            known.contains(&name)
                || LIFECYCLE.contains(&name)
                || COMMONLY_BOUND.contains(&(package.name, name))
                || name.starts_with("__ow_")
        };
        let names = inputs.keys().map(String::as_str).filter(|name| !is_expected(name)).collect();
        Some(Self { package: package.name, names, known })
    }
}

/// Why the feed action at `path` must not run with `inputs`: one of them is meant as an input that they lack.
pub(crate) fn refusal(path: &str, inputs: &Map<String, Value>) -> Option<String> {
    let UnknownInputs { package, names, known } = UnknownInputs::of(path, inputs)?;
    names.into_iter().map(shown).find_map(|name| {
        // A webhook has no binding with foreign parameters, and one that misses its secret admits unsigned requests.
        let meant = match package {
            "webhook" => intended(&name, &known),
            _ => known.iter().copied().find(|input| resembles(&name, input)),
        }?;
        (!inputs.contains_key(meant)).then(|| format!("{path} has no input `{name}`; did you mean `{meant}`?"))
    })
}

/// Adds the `inputs` that the feed action at `path` ignores to the `result` of its CREATE or UPDATE.
pub(crate) fn report_ignored(path: &str, inputs: &Map<String, Value>, result: &mut Value) {
    let Some(UnknownInputs { names, known, .. }) = UnknownInputs::of(path, inputs) else { return };
    for name in names.into_iter().take(MAX_REPORTED).map(shown) {
        let ignored = format!("{path} ignores the input `{name}`");
        match (error_text(result), intended(&name, &known)) {
            // The record of a failure keeps only the error, whose cause may be this misspelling.
            (Some(error), Some(meant)) => error.push_str(&format!(" ({ignored}; did you mean `{meant}`?)")),
            (Some(_), None) => {}
            (None, Some(meant)) => warn(result, format!("{ignored}; did you mean `{meant}`?")),
            (None, None) if known.is_empty() => warn(result, format!("{ignored}; it has no inputs")),
            (None, None) => warn(result, format!("{ignored}; its inputs are {}", known.join(", "))),
        }
    }
}

/// The input that `name` is a misspelling of, or a longer or shorter name for.
fn intended<'a>(name: &str, known: &[&'a str]) -> Option<&'a str> {
    let word = letters(name);
    let overlaps = |input: &&str| word.contains(&letters(input)) || word.len() >= 4 && letters(input).contains(&word);
    closest(name, known.iter().copied()).or_else(|| known.iter().copied().find(overlaps))
}

/// Some feeds nest their message, as OpenWhisk's do.
fn error_text(result: &mut Value) -> Option<&mut String> {
    match result.get_mut("error")? {
        Value::String(text) => Some(text),
        nested => error_text(nested),
    }
}

fn warn(result: &mut Value, text: String) {
    match &mut result["warnings"] {
        Value::Array(earlier) => earlier.push(text.into()),
        absent => *absent = json!([text]),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::definition::Run;

    fn reported(path: &str, mut inputs: Value, mut result: Value) -> Value {
        inputs["lifecycleEvent"] = json!("CREATE");
        report_ignored(path, inputs.as_object().unwrap(), &mut result);
        result
    }

    #[test]
    fn an_ignored_input_gets_advice_without_its_value() {
        for (path, name, advice) in [
            ("alarms/alarm", "payload", "did you mean `trigger_payload`?"),
            ("alarms/once", "cron", "its inputs are date, deleteAfterFire, includeTime, timezone, trigger_payload"),
            ("mqtt/feed", "username", "did you mean `user`?"),
        ] {
            let result = reported(path, json!({ name: "hush" }), json!({ "warnings": ["earlier"] }));
            let text = result["warnings"][1].as_str().expect(name);
            assert!(text.ends_with(advice) && !text.contains("hush"), "{text}");
        }
    }

    #[test]
    fn a_misspelled_input_is_refused_unless_the_right_one_is_there_too() {
        for (path, name, meant) in [
            ("alarms/alarm", "timeZone", "timezone"),
            ("webhook/receive", "signingSecret", "secret"),
            ("webhook/receive", "secret=hush", "secret"),
            ("postgres/changes", "table", "tables"),
            ("postgres/changes", "sslmode", "sslMode"),
        ] {
            let mut inputs = json!({ "lifecycleEvent": "CREATE", name: "hush" });
            let text = refusal(path, inputs.as_object().unwrap()).expect(name);
            assert!(text.ends_with(&format!("did you mean `{meant}`?")) && !text.contains("hush"), "{text}");
            inputs[meant] = json!("hush");
            assert_eq!(refusal(path, inputs.as_object().unwrap()), None, "{name}");
        }
    }

    #[test]
    fn the_other_parameters_of_a_binding_and_a_deletion_are_not_refused() {
        for (path, event, name) in [
            ("messaging/messageHubFeed", "CREATE", "api_key"),
            ("messaging/kafkaFeed", "CREATE", "value"),
            ("cloudant/changes", "CREATE", "iam_apikey_name"),
            ("webhook/receive", "DELETE", "secert"),
        ] {
            assert_eq!(refusal(path, json!({ "lifecycleEvent": event, name: "a" }).as_object().unwrap()), None);
        }
    }

    #[test]
    fn a_failure_names_only_misspellings() {
        let result = reported("alarms/alarm", json!({ "corn": 1, "other": 1 }), json!({ "error": { "error": "no" } }));
        assert_eq!(result["error"]["error"], "no (alarms/alarm ignores the input `corn`; did you mean `cron`?)");
    }

    #[test]
    fn the_sample_of_each_feed_gets_no_warning() {
        for package in packages::ALL {
            for feed in package.actions.iter().filter(|action| matches!(action.run, Run::Feed)) {
                let path = format!("{}/{}", package.name, feed.name);
                assert_eq!(reported(&path, serde_json::from_str(feed.sample_input).unwrap(), json!({})), json!({}));
            }
        }
    }
}
