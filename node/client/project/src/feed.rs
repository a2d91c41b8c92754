//! Recovers the inputs that a running feed was created with from its answer to READ.

use serde_json::{Map, Value, json};
use whisp_client::{Error, Lifecycle, Name, scalars};

use crate::host::{Host, Stored};

/// Members of `config` that are not inputs.
const BOOKKEEPING: [&str; 6] = ["name", "namespace", "triggerName", "authKey", "apikey", "lifecycleEvent"];

pub(crate) struct RunningFeed {
    pub inputs: Map<String, Value>,
    /// Inputs that the feed has and does not reveal.
    pub secrets: Vec<String>,
    /// Whether it reads from a server, and so has a position and perhaps certificates, neither of which it reveals.
    pub is_stream: bool,
    /// A suspended feed has not ended: it continues once its user is unblocked.
    pub has_ended: bool,
    pub is_paused: bool,
}

impl RunningFeed {
    /// `action` is the feed action as `feed` resolves it. Returns `None` if the answer has no `config`.
    pub fn read(host: &Host, feed: &Name, action: &Stored, trigger: &str) -> Result<Option<Self>, Error> {
        let options = if action.is_builtin_feed() { json!({ "listCredentials": true }) } else { json!({}) };
        let invocation = host.client.feed(feed, &host.own(trigger), Lifecycle::Read, &options)?;
        Ok(Self::parse(scalars::parse(invocation.result()).unwrap_or_default(), action))
    }

    fn parse(result: Value, action: &Stored) -> Option<Self> {
        let mut inputs = result["config"].as_object()?.clone();
        inputs.retain(|key, value| !value.is_null() && !BOOKKEEPING.contains(&key.as_str()));
        let package = action.system_package().unwrap_or_default();
        let usual = restore(package, &mut inputs);
        // OpenWhisk does not list them.
        let listed = serde_json::from_value(result["credentials"].clone());
        let mut secrets: Vec<String> = listed.unwrap_or_else(|_| usual.into_iter().map(str::to_owned).collect());
        // The feed gets the parameters of its package or binding again.
        for parameter in &action.parameters {
            secrets.retain(|secret| *secret != parameter.key);
            if inputs.get(&parameter.key) == Some(&parameter.json()) {
                inputs.remove(&parameter.key);
            }
        }
        secrets.retain(|secret| !inputs.contains_key(secret));
        let is_stream = matches!(package, "messaging" | "mqtt" | "postgres" | "cloudant" | "s3");
        let is_paused = is_paused(&result["status"]);
        let has_ended = !is_paused && result["status"]["active"] == false && result["status"]["state"] != "suspended";
        Some(Self { inputs, secrets, is_stream, has_ended, is_paused })
    }
}

/// Whether a user has paused the alarm with this `status`.
pub(crate) fn is_paused(status: &Value) -> bool {
    status["reason"]["kind"] == "USER"
}

/// Undoes what the feeds of a system package rename and add. Returns the secrets that such a feed usually has.
fn restore(package: &str, inputs: &mut Map<String, Value>) -> Vec<&'static str> {
    let mut remove_if = |key: &str, value: Value| inputs.retain(|other, stored| other != key || *stored != value);
    match package {
        "alarms" => {
            remove_if("payload", json!({ "payload": "" }));
            remove_if("maxTriggers", json!(-1));
            remove_if("strict", json!(false));
            remove_if("deleteAfterFire", json!("false"));
            if let Some(payload) = inputs.remove("payload") {
                inputs.insert("trigger_payload".to_owned(), payload);
            }
            Vec::new()
        }
        "webhook" | "github" => {
            remove_if("signature", json!("none"));
            remove_if("headers", json!([]));
            let url = inputs.remove("url");
            if package == "github" {
                return vec!["accessToken"];
            }
            let token = url.as_ref().and_then(|url| url.as_str()?.rsplit('/').next());
            inputs.extend(token.map(|token| ("token".to_owned(), token.into())));
            if inputs.contains_key("signature") { vec!["secret"] } else { Vec::new() }
        }
        "postgres" => {
            // A publication with the slot's name is the feed's own, made from `tables`.
            if inputs.remove("slot").as_ref() == inputs.get("publication") {
                inputs.remove("publication");
            }
            vec!["password"]
        }
        "cloudant" => vec![if inputs.contains_key("username") { "password" } else { "iamApiKey" }],
        "s3" if inputs.contains_key("accessKeyId") => vec!["secretAccessKey"],
        "messaging" | "mqtt" => {
            inputs.remove("clientId");
            // OpenWhisk's provider takes `user` and returns `username`.
            if let Some(user) = inputs.remove("username") {
                inputs.insert("user".to_owned(), user);
            }
            if inputs.contains_key("user") { vec!["password"] } else { Vec::new() }
        }
        _ => Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn restored(package: &str, bound: Value, config: Value) -> Value {
        let action = json!({ "namespace": format!("whisk.system/{package}"), "parameters": bound }).to_string();
        let feed = RunningFeed::parse(json!({ "config": config }), &serde_json::from_str(&action).unwrap()).unwrap();
        json!([feed.inputs, feed.secrets])
    }

    #[test]
    fn configurations_become_the_inputs_of_create() {
        let config =
            json!({ "name": "t", "apikey": "k", "cron": "* * * * *", "payload": { "n": 1 }, "maxTriggers": -1 });
        let expected = json!([{ "cron": "* * * * *", "trigger_payload": { "n": 1 } }, []]);
        assert_eq!(restored("alarms", json!([]), config), expected);

        let config = json!({ "username": "u", "tables": ["a"], "slot": "s", "publication": "s" });
        assert_eq!(
            restored("postgres", json!([]), config),
            json!([{ "username": "u", "tables": ["a"] }, ["password"]])
        );
        let config = json!({ "slot": "s", "publication": "mine" });
        assert_eq!(restored("postgres", json!([]), config)[0], json!({ "publication": "mine" }));

        let config = json!({ "topic": "t", "user": "u", "clientId": "c", "triggerName": "/n/t" });
        assert_eq!(restored("mqtt", json!([]), config), json!([{ "topic": "t", "user": "u" }, ["password"]]));

        let config = json!({ "bucket": "b", "accessKeyId": "a" });
        assert_eq!(restored("s3", json!([]), config.clone()), json!([config, ["secretAccessKey"]]));
    }

    #[test]
    fn a_suspended_feed_has_not_ended() {
        for (state, has_ended) in [("suspended", false), ("disabled", true)] {
            let read = json!({ "config": {}, "status": { "active": false, "state": state } });
            assert_eq!(RunningFeed::parse(read, &Stored::default()).unwrap().has_ended, has_ended);
        }
    }

    #[test]
    fn what_a_binding_supplies_is_not_an_input() {
        let bound = json!([{ "key": "username", "value": "u" }, { "key": "password", "value": "p" }]);
        let config = json!({ "username": "u", "dbname": "d" });
        assert_eq!(restored("cloudant", bound, config), json!([{ "dbname": "d" }, []]));
    }
}
