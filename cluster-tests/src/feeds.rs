//! Feeds as `wsk` manages them, and the fires that they cause.

use std::{collections::BTreeMap, time::Duration};

use serde_json::{Value, json};

use crate::{
    client::{ActionOptions, Api, Reply},
    cluster::RELAXED,
    node::{Options, TestNode},
    wait,
};

/// The action of every rule that [`TestFeed::new`] creates. It returns its arguments.
pub const HANDLER: &str = "feed-handler";
/// Long enough for a failover in a debug build on a busy machine.
pub const TIMEOUT: Duration = Duration::from_secs(90);

/// A node without containers whose connectors can reach servers on loopback. Also suits `Cluster::start_like`.
pub fn dev_options() -> Options {
    Options { backend: "simulated", config: format!("dev = true\n{RELAXED}"), ..Options::default() }
}

/// A trigger with a feed and one rule, named `TRIGGER-rule`, for [`HANDLER`].
#[derive(Debug, Clone)]
pub struct TestFeed {
    api: Api,
    key: String,
    trigger: String,
    action: String,
}

impl TestFeed {
    /// Creates the trigger and its rule, but not the feed. `action` is below `/whisk.system`, such as `alarms/once`.
    /// Waits until the cluster has installed it.
    ///
    /// # Panics
    /// If a request is refused.
    #[track_caller]
    pub fn new(node: &TestNode, trigger: &str, action: &str) -> Self {
        Self::as_user(node, node.key(), trigger, action)
    }

    /// Like [`Self::new`], for the user with `key`.
    ///
    /// # Panics
    /// If a request is refused.
    #[track_caller]
    pub fn as_user(node: &TestNode, key: &str, trigger: &str, action: &str) -> Self {
        let api = Api::new(node.address(), key);
        let path = format!("//api/v1/namespaces/whisk.system/actions/{action}");
        wait::until(TIMEOUT, "the feed action", || api.get(&path).status == 200);
        let annotations = json!([{ "key": "feed", "value": format!("/whisk.system/{action}") }]);
        api.put(&format!("/triggers/{trigger}"), &json!({ "annotations": annotations })).expect(200);
        if api.get(&format!("/actions/{HANDLER}")).status == 404 {
            api.put_action(HANDLER, "nodejs:default", "function main(args) { return args }", ActionOptions::default());
        }
        api.put_rule(&format!("{trigger}-rule"), trigger, HANDLER);
        Self::existing(node, key, trigger, action)
    }

    /// A feed that the user with `key` has created before.
    pub fn existing(node: &TestNode, key: &str, trigger: &str, action: &str) -> Self {
        let api = Api::new(node.address(), key);
        Self { api, key: key.to_owned(), trigger: trigger.to_owned(), action: action.to_owned() }
    }

    /// Creates the trigger, its rule and the feed.
    ///
    /// # Panics
    /// If CREATE fails.
    #[track_caller]
    pub fn create(node: &TestNode, trigger: &str, action: &str, parameters: &Value) -> Self {
        let feed = Self::new(node, trigger, action);
        feed.succeeds("CREATE", parameters);
        feed
    }

    /// The same feed, managed and observed through another node.
    pub fn through(&self, node: &TestNode) -> Self {
        Self { api: Api::new(node.address(), &self.key), ..self.clone() }
    }

    /// Invokes the feed action with the lifecycle `event`. The body of the reply is the action's result.
    #[track_caller]
    pub fn invoke(&self, event: &str, parameters: &Value) -> Reply {
        let mut arguments = json!({ "triggerName": format!("/_/{}", self.trigger), "authKey": self.key });
        arguments["lifecycleEvent"] = event.into();
        for (name, value) in parameters.as_object().into_iter().flatten() {
            arguments[name] = value.clone();
        }
        let path = format!("//api/v1/namespaces/whisk.system/actions/{}?blocking=true&result=true", self.action);
        self.api.post(&path, &arguments)
    }

    /// The result of `event`.
    ///
    /// # Panics
    /// If it fails.
    #[track_caller]
    pub fn succeeds(&self, event: &str, parameters: &Value) -> Value {
        self.invoke(event, parameters).expect(200)
    }

    /// The error text of `event`, in either dialect.
    ///
    /// # Panics
    /// Unless it ends in an application error.
    #[track_caller]
    pub fn fails(&self, event: &str, parameters: &Value) -> String {
        let result = self.invoke(event, parameters).expect(502);
        let text = result["error"].as_str().or(result["error"]["error"].as_str());
        text.unwrap_or_else(|| panic!("no error text in {result}")).to_owned()
    }

    /// The result of READ, with its members `config` and `status`.
    #[track_caller]
    pub fn read(&self) -> Value {
        self.succeeds("READ", &json!({}))
    }

    /// Waits until the `status` of READ satisfies `wanted`, and returns it.
    #[track_caller]
    pub fn wait_for_status(&self, what: &str, wanted: impl Fn(&Value) -> bool) -> Value {
        wait::eventually(TIMEOUT, what, || {
            let result = self.invoke("READ", &json!({})).json();
            let status = &result["status"];
            if status.is_object() && wanted(status) { Ok(status.clone()) } else { Err(result) }
        })
    }

    /// Waits until READ shows `state`, such as `active` or `retrying`, and returns the status.
    #[track_caller]
    pub fn wait_for_state(&self, state: &str) -> Value {
        self.wait_for_status(&format!("the feed of {} to be {state}", self.trigger), |status| status["state"] == state)
    }

    /// Deletes the feed and then the trigger.
    ///
    /// # Panics
    /// If either fails.
    #[track_caller]
    pub fn delete(&self) {
        self.succeeds("DELETE", &json!({}));
        self.api.delete(&format!("/triggers/{}", self.trigger)).expect(200);
    }

    /// The trigger's records, oldest first.
    ///
    /// # Errors
    /// The answer that was no list, as during an election.
    pub fn try_records(&self) -> Result<Vec<Value>, String> {
        // Keyed by id, because new records shift those of the previous page into the next.
        let (mut records, mut skip) = (BTreeMap::new(), 0);
        loop {
            let path = format!("/activations?name={}&docs=true&limit=200&skip={skip}", self.trigger);
            let reply = self.api.request("GET", &path, None).map_err(|error| error.to_string())?;
            let Value::Array(page) = reply.json() else { return Err(reply.text) };
            let is_last = page.len() < 200;
            skip += page.len();
            let key = |record: &Value| (record["start"].as_u64(), record["activationId"].to_string());
            records.extend(page.into_iter().map(|record| (key(&record), record)));
            if is_last {
                return Ok(records.into_values().collect());
            }
        }
    }

    /// The trigger's records, oldest first.
    #[track_caller]
    pub fn records(&self) -> Vec<Value> {
        wait::eventually(TIMEOUT, "the trigger's records", || self.try_records())
    }

    /// The payloads of the fires so far, oldest first.
    #[track_caller]
    pub fn payloads(&self) -> Vec<Value> {
        let fires = self.records().into_iter().filter(|record| record["response"]["success"] == true);
        fires.map(|mut record| record["response"]["result"].take()).collect()
    }

    /// The error texts of the trigger's failed records, oldest first: gaps, and events that could not fire.
    #[track_caller]
    pub fn failures(&self) -> Vec<String> {
        let failed = self.records().into_iter().filter(|record| record["response"]["success"] == false);
        failed.map(|record| record["response"]["result"]["error"].as_str().unwrap_or_default().to_owned()).collect()
    }

    /// Waits until the payloads satisfy `wanted`, and returns them.
    #[track_caller]
    pub fn wait_for(&self, what: &str, wanted: impl Fn(&[Value]) -> bool) -> Vec<Value> {
        wait::eventually(TIMEOUT, what, || match self.payloads() {
            payloads if wanted(&payloads) => Ok(payloads),
            payloads => Err(format!("{} fires; {}", payloads.len(), self.invoke("READ", &json!({})).text)),
        })
    }

    /// Waits for at least `count` fires, and returns all payloads.
    #[track_caller]
    pub fn wait_for_fires(&self, count: usize) -> Vec<Value> {
        self.wait_for(&format!("{count} fires of {}", self.trigger), |payloads| payloads.len() >= count)
    }

    /// Waits for at least `count` failed records, and returns all their texts.
    #[track_caller]
    pub fn wait_for_failures(&self, count: usize) -> Vec<String> {
        wait::eventually(TIMEOUT, &format!("{count} failed records of {}", self.trigger), || match self.failures() {
            failures if failures.len() >= count => Ok(failures),
            failures => Err(format!("{failures:?}")),
        })
    }
}
