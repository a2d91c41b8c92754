//! Reports the inputs that a built-in feed ignores. They are no error, because OpenWhisk's providers ignore them too, and
//! a binding may have parameters for other actions. No message shows a value, which may be a secret.

use protocol::spelling::{closest, letters, shown};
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

/// Adds the `inputs` that the feed action at `path` ignores to the `result` of its CREATE or UPDATE.
pub(crate) fn report_ignored(path: &str, inputs: &Map<String, Value>, result: &mut Value) {
    let event = inputs.get("lifecycleEvent").and_then(Value::as_str);
    let (Some("CREATE" | "UPDATE"), Some((package, action))) = (event, packages::find(path)) else { return };
    let mut known: Vec<&str> = action.parameters.iter().chain(package.parameters).map(|input| input.name).collect();
    known.sort_unstable();
    known.dedup();
    let is_expected = |name: &str| {
        known.contains(&name)
            || LIFECYCLE.contains(&name)
            || COMMONLY_BOUND.contains(&(package.name, name))
            || name.starts_with("__ow_")
    };
    for name in inputs.keys().filter(|name| !is_expected(name)).take(MAX_REPORTED) {
        let name = shown(name);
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
            ("alarms/alarm", "timeZone", "did you mean `timezone`?"),
            ("alarms/alarm", "payload", "did you mean `trigger_payload`?"),
            ("alarms/once", "timezone", "its inputs are date, deleteAfterFire, includeTime, trigger_payload"),
            ("webhook/receive", "signingSecret", "did you mean `secret`?"),
            ("webhook/receive", "secret=hush", "did you mean `secret`?"),
            ("mqtt/feed", "username", "did you mean `user`?"),
            ("postgres/changes", "pasword", "did you mean `password`?"),
        ] {
            let result = reported(path, json!({ name: "hush" }), json!({ "warnings": ["earlier"] }));
            let text = result["warnings"][1].as_str().expect(name);
            assert!(text.ends_with(advice) && !text.contains("hush"), "{text}");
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
