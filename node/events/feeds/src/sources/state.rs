//! Changes of the namespace's own key-value store. They come from a change log in its shard, so there is no connector.

use base64::{Engine, engine::general_purpose::STANDARD};
use protocol::{
    RawJson,
    kv::{
        check_key,
        watch::{self, Events, Operation, Watch},
    },
    ordering::OrderingKeys,
};
use serde_json::{Value, json};
use whisp_egress::parameters::{get, text};

use crate::source::{Batch, Connector, Delivery, Dialect, Event, Feed, Invalid, Parameters, Request, Source};

const PREFIX: &str = "prefix";
const INCLUDE_VALUE: &str = "includeValue";

pub struct State;

impl Source for State {
    fn name(&self) -> &'static str {
        "state"
    }

    fn actions(&self) -> &'static [&'static str] {
        &["state/changes"]
    }

    fn dialect(&self) -> Dialect {
        Dialect::Alarms
    }

    fn delivery(&self) -> Delivery {
        Delivery::Stream
    }

    fn connector(&self) -> Option<&'static dyn Connector> {
        None
    }

    fn configure(&self, request: &Request<'_>) -> Result<Value, Invalid> {
        let current = request.current.map(watch_of);
        let prefix = prefix(request.parameters)?.or_else(|| Some(current.as_ref()?.prefix.clone()));
        let prefix = prefix.ok_or_else(|| Invalid("The prefix parameter is missing. '' watches every key.".into()))?;
        let includes_values = match get(request.parameters, INCLUDE_VALUE) {
            None => current.as_ref().is_some_and(|current| current.includes_values),
            Some(value) => (value.as_bool().or_else(|| value.as_str()?.parse().ok()))
                .ok_or_else(|| Invalid("The includeValue parameter must be true or false.".into()))?,
        };
        let config = json!({ PREFIX: prefix, INCLUDE_VALUE: includes_values });
        if request.current.is_some_and(|current| *current != config) {
            return Err(Invalid("The prefix and includeValue cannot be updated. Create the feed again.".into()));
        }
        Ok(config)
    }

    fn describe(&self, feed: &Feed, _public_url: &str) -> Parameters {
        feed.config.as_object().cloned().unwrap_or_default()
    }

    fn ordering_keys(&self, event: &Event) -> Option<OrderingKeys> {
        event.key_at("key")
    }

    fn secrets(&self, _config: &Value) -> Vec<String> {
        Vec::new()
    }

    fn watch(&self, config: &Value) -> Option<Watch> {
        Some(watch_of(config))
    }
}

fn prefix(parameters: &Parameters) -> Result<Option<String>, Invalid> {
    if parameters.get(PREFIX).is_some_and(|prefix| prefix == "") {
        return Ok(Some(String::new()));
    }
    // A client turns `1.10` into a number, which would watch `1.1`.
    let is_fraction = parameters.get(PREFIX).is_some_and(Value::is_f64);
    let is_valid = |prefix: &str| check_key(&prefix.replace('.', "x")).is_ok() && !is_fraction;
    match text(parameters, PREFIX)? {
        Some(prefix) if !is_valid(&prefix) => Err(Invalid(
            "The prefix parameter must be a string of up to 1024 letters, digits, '-', '_' or '.', without '*'.".into(),
        )),
        prefix => Ok(prefix),
    }
}

fn watch_of(config: &Value) -> Watch {
    let prefix = config[PREFIX].as_str().unwrap_or_default().to_owned();
    Watch { prefix, includes_values: config[INCLUDE_VALUE] == true }
}

/// The position is the number of the last event.
pub(crate) fn batch(Events { events, last, .. }: Events) -> Batch {
    Batch { events: events.into_iter().map(|event| Event::Fire(payload(event))).collect(), position: last.to_string() }
}

fn payload(watch::Event { key, operation, version, time_ms, depth }: watch::Event) -> RawJson {
    let mut payload = json!({ "key": key, "etag": format!("\"{version}\""), "time": time_ms, "depth": depth });
    payload["operation"] = match operation {
        Operation::Put { length, value } => {
            payload["size"] = length.into();
            match value.as_deref().map(|value| (str::from_utf8(value), value)) {
                Some((Ok(text), _)) => payload["value"] = text.into(),
                Some((Err(_), bytes)) => payload["valueBase64"] = STANDARD.encode(bytes).into(),
                None => {}
            }
            "put"
        }
        Operation::Delete => "delete",
        Operation::Expire => "expire",
    }
    .into();
    payload.into()
}

/// The depth in the payload of a change.
pub fn depth(payload: &RawJson) -> u8 {
    #[derive(serde::Deserialize)]
    struct Payload {
        depth: u8,
    }
    payload.read::<Payload>().map_or(0, |payload| payload.depth)
}

#[cfg(test)]
mod tests {
    use protocol::FullyQualifiedName;

    use super::*;

    fn configure(parameters: Value, current: Option<&Value>) -> Result<Value, String> {
        let (trigger, parameters) = (FullyQualifiedName::parse("n/t").unwrap(), parameters.as_object().unwrap());
        let request = Request { action: "", trigger: &trigger, id: "", parameters, current, public_url: "", now_ms: 0 };
        State.configure(&request).map_err(|Invalid(text)| text)
    }

    #[test]
    fn the_prefix_is_required_literal_and_fixed() {
        for (given, prefix) in [(json!(""), ""), (json!("."), "."), (json!(2026), "2026")] {
            assert_eq!(configure(json!({ "prefix": given }), None).unwrap()[PREFIX], prefix);
        }
        for wrong in [json!("user.*"), json!("a/b"), json!("~"), json!(1.10), json!(["a"]), json!(null)] {
            assert!(configure(json!({ "prefix": wrong }), None).unwrap_err().contains("The prefix parameter"));
        }
        assert!(configure(json!({ "prefix": "a", "includeValue": "yes" }), None).unwrap_err().contains("true or"));
        let stored = configure(json!({ "prefix": "a", "includeValue": true }), None).unwrap();
        assert_eq!(configure(json!({ "other": 1 }), Some(&stored)).unwrap(), stored);
        for change in [json!({ "prefix": "b" }), json!({ "includeValue": false })] {
            assert!(configure(change, Some(&stored)).unwrap_err().contains("cannot be updated"));
        }
    }

    #[test]
    fn a_binary_value_is_encoded() {
        let operation = Operation::Put { length: 1, value: Some(vec![0xff].into()) };
        let payload = payload(watch::Event { key: "k".into(), operation, version: 2, time_ms: 3, depth: 4 });
        let expected = json!({
            "key": "k", "operation": "put", "etag": "\"2\"", "time": 3, "depth": 4, "size": 1, "valueBase64": "/w==",
        });
        assert_eq!((payload.read::<Value>().unwrap(), depth(&payload)), (expected, 4));
    }
}
