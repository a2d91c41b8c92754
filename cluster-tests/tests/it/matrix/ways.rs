//! The ways in which an input reaches the function.

use cluster_tests::{
    client::{ActionOptions, Reply},
    feeds::TestFeed,
    wait,
};
use serde_json::{Value, json};

use super::{
    TIMEOUT,
    function::{Behavior, WORK, annotation_list},
    tenant::{Role, Tenant},
};

pub const FLOW: &str = "flow";
pub const TRIGGER: &str = "event";
pub const RULE: &str = "on-event";
/// The first step of a sequence, and the action of a map that has a reducer.
const PASS: &str = "pass";
const PASS_CODE: &str = "function main({ __ow_headers, ...rest }) { return rest; }";
/// Calls the function with its input, and ends with the function's result or error, as Composer's conductor does.
const CONDUCTOR_CODE: &str = "function main({ $done, ...params }) {
    if (!$done) return { action: 'work', params, state: { $done: true } };
    return params.error ? params : { params };
}";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Way {
    Blocking,
    NonBlocking,
    Delayed,
    Ordered,
    Web,
    Gateway,
    WebSequenceStep,
    WebConductorStep,
    SequenceStep,
    AcceptedSequenceStep,
    ConductorStep,
    AcceptedConductorStep,
    Fire,
    Feed,
    Schedule,
    MapItem,
    Reducer,
    Retry,
    Redrive,
}

impl Way {
    /// The slowest come first.
    pub const ALL: [Self; 19] = [
        Self::MapItem,
        Self::Reducer,
        Self::Retry,
        Self::Redrive,
        Self::Schedule,
        Self::Feed,
        Self::Fire,
        Self::ConductorStep,
        Self::AcceptedConductorStep,
        Self::SequenceStep,
        Self::AcceptedSequenceStep,
        Self::WebConductorStep,
        Self::WebSequenceStep,
        Self::Web,
        Self::Gateway,
        Self::Blocking,
        Self::Delayed,
        Self::NonBlocking,
        Self::Ordered,
    ];

    /// What the function needs to be run in this way.
    pub fn annotations(self) -> Value {
        match self {
            Self::Web | Self::Gateway => json!({ "web-export": true, "protect-parameters": true }),
            Self::Retry => json!({ "retry": { "max": 1, "backoff": "1h" } }),
            Self::Redrive => json!({ "retry": { "max": 0 } }),
            _ => json!({}),
        }
    }

    /// How often an input that fails runs the function.
    pub fn attempts(self) -> usize {
        if matches!(self, Self::Retry | Self::Redrive) { 2 } else { 1 }
    }

    /// Otherwise a caller, a conductor or a map has the failure and its input.
    pub fn leaves_dead_letter(self) -> bool {
        self.incident().0 == "work" && !matches!(self, Self::AcceptedConductorStep | Self::MapItem)
    }

    /// The web action whose response a visitor waits for.
    pub fn web_action(self) -> Option<&'static str> {
        match self {
            Self::Web | Self::Gateway => Some(WORK),
            Self::WebSequenceStep | Self::WebConductorStep => Some(FLOW),
            _ => None,
        }
    }

    /// Whether anybody can send the input, without a key.
    pub fn is_open(self) -> bool {
        self.web_action().is_some() || self == Self::Feed
    }

    /// Whether the function gets the key for actions of an owner, whoever has sent its input.
    pub fn runs_as_owner(self) -> bool {
        self.is_open() || self == Self::Schedule
    }

    /// The kind and the name of the incident that a failure opens.
    pub fn incident(self) -> (&'static str, &'static str) {
        match self {
            Self::Blocking | Self::Web | Self::Gateway => ("calls", WORK),
            Self::SequenceStep | Self::ConductorStep | Self::WebSequenceStep | Self::WebConductorStep => {
                ("calls", FLOW)
            }
            Self::AcceptedSequenceStep | Self::AcceptedConductorStep => ("work", FLOW),
            Self::NonBlocking | Self::Delayed | Self::Ordered | Self::Retry | Self::Redrive => ("work", WORK),
            Self::Fire | Self::Feed | Self::Schedule | Self::MapItem | Self::Reducer => ("work", WORK),
        }
    }

    /// Creates what leads to the function.
    pub fn prepare(self, tenant: &Tenant<'_>) {
        let owner = tenant.owner();
        let put = |name: &str, code: &str, annotations: Value| {
            let annotations = Some(annotation_list([annotations]));
            owner.put_action(
                name,
                "nodejs:20",
                code,
                ActionOptions { memory_mb: Some(128), annotations, ..Default::default() },
            );
        };
        let put_trigger = |annotations: Value| {
            owner.put(&format!("/triggers/{TRIGGER}"), &json!({ "annotations": annotations })).expect(200);
            owner.put_rule(RULE, TRIGGER, WORK);
        };
        let put_feed = |parameters: Value| {
            let action = format!("whisk.system/actions/{}", self.feed_action());
            wait::until(TIMEOUT, "the feed action", || {
                owner.get(&format!("//api/v1/namespaces/{action}")).status == 200
            });
            let feed = json!({ "key": "feed", "value": format!("/whisk.system/{}", self.feed_action()) });
            put_trigger(json!([feed, { "key": "protect-parameters", "value": true }]));
            self.feed(tenant).succeeds("CREATE", &parameters);
        };
        let of_flow = if self.is_open() { Self::Web.annotations() } else { json!({}) };
        match self {
            Self::Blocking | Self::NonBlocking | Self::Ordered | Self::Web | Self::Retry | Self::Redrive => {}
            Self::Delayed | Self::MapItem => {}
            Self::Reducer => put(PASS, "function main() { return {}; }", json!({})),
            Self::Gateway => _ = crate::gateway::add(&owner, "/shop", "POST /orders", WORK, "json").expect(200),
            Self::SequenceStep | Self::AcceptedSequenceStep | Self::WebSequenceStep => {
                put(PASS, PASS_CODE, json!({}));
                let exec = json!({ "kind": "sequence", "components": [format!("/_/{PASS}"), format!("/_/{WORK}")] });
                let sequence = json!({ "exec": exec, "annotations": annotation_list([of_flow]) });
                owner.put(&format!("/actions/{FLOW}"), &sequence).expect(200);
            }
            Self::ConductorStep | Self::AcceptedConductorStep | Self::WebConductorStep => {
                let mut annotations = of_flow;
                annotations["conductor"] = true.into();
                annotations["conductor-inputs"] = json!(["*"]);
                put(FLOW, CONDUCTOR_CODE, annotations);
            }
            Self::Fire => put_trigger(json!([])),
            Self::Feed => put_feed(json!({})),
            Self::Schedule => put_feed(json!({ "cron": "0 0 29 2 *" })),
        }
    }

    /// Sends `input` with the key of `sender`. The function has the `behavior` in its last attempt. Returns the response
    /// to the input, which may have refused it.
    pub fn send(self, tenant: &Tenant<'_>, sender: Role, input: &Value, behavior: Behavior) -> Reply {
        let has_failed_before = self.attempts() == 2 && input["succeeds"] != true;
        tenant.deploy(if has_failed_before { Behavior::Throws } else { behavior });
        let (reader, reply) = self.request(tenant, sender, input);
        tenant.responses.lock().unwrap().push((reader, reply.clone()));
        if has_failed_before && reply.status == 202 {
            let (owner, id) = (tenant.owner(), reply.activation_id());
            owner.record(&id, TIMEOUT);
            tenant.deploy(behavior);
            let path = match self {
                Self::Retry => format!("/activations/{id}/retry"),
                _ => format!("/dead-letters/{id}/redrive"),
            };
            let again = owner.post(&path, &json!({}));
            assert!(again.status < 300, "{path}: {}", again.text);
        }
        reply
    }

    /// The response, and who gets it.
    fn request(self, tenant: &Tenant<'_>, sender: Role, input: &Value) -> (Role, Reply) {
        let (api, visitor, namespace) = (tenant.api(sender), tenant.api(Role::Visitor), &tenant.name);
        let call = |path: &str| (sender, api.post(path, input));
        match self {
            Self::Blocking => call(&format!("/actions/{WORK}?blocking=true")),
            Self::NonBlocking | Self::Retry | Self::Redrive => call(&format!("/actions/{WORK}")),
            Self::Delayed => {
                let accepted = call(&format!("/delayed-calls/{WORK}?delay=100ms"));
                wait::until(TIMEOUT, "the due time", || tenant.list("/delayed-calls").is_empty());
                accepted
            }
            Self::Ordered => {
                (sender, api.with_header("x-whisp-ordering-key", "a").post(&format!("/actions/{WORK}"), input))
            }
            // A caller's key changes nothing in the response, so a visitor could get it too.
            Self::Web => (Role::Visitor, api.post(&format!("//api/v1/web/{namespace}/default/{WORK}.json"), input)),
            Self::WebSequenceStep | Self::WebConductorStep => {
                (Role::Visitor, visitor.post(&format!("//api/v1/web/{namespace}/default/{FLOW}.json"), input))
            }
            Self::Gateway => (Role::Visitor, visitor.post(&format!("//api/{namespace}/shop/orders"), input)),
            Self::SequenceStep | Self::ConductorStep => call(&format!("/actions/{FLOW}?blocking=true")),
            Self::AcceptedSequenceStep | Self::AcceptedConductorStep => call(&format!("/actions/{FLOW}")),
            Self::Fire => call(&format!("/triggers/{TRIGGER}")),
            Self::Feed => {
                let url = self.feed(tenant).read()["config"]["url"].as_str().unwrap().to_owned();
                (Role::Visitor, visitor.post(&format!("/{}", &url[url.find("/api/v1/").unwrap()..]), input))
            }
            Self::Schedule => {
                self.feed(tenant).succeeds("UPDATE", &json!({ "trigger_payload": input }));
                (Role::Owner, tenant.owner().post(&format!("/schedules?name={TRIGGER}&operation=run"), &json!({})))
            }
            // The owner uploads its input in a request of its own.
            Self::MapItem if sender == Role::Owner => {
                let id = api.post("/maps", &json!({ "action": WORK })).expect(202)["id"].as_str().unwrap().to_owned();
                api.post(&format!("/maps/{id}/inputs"), &json!({ "from": 0, "inputs": [input] })).expect(200);
                (sender, api.post(&format!("/maps/{id}/start"), &json!({ "total": 1 })))
            }
            Self::MapItem => (sender, api.post("/maps", &json!({ "action": WORK, "inputs": [input] }))),
            Self::Reducer => {
                let map = json!({ "action": PASS, "inputs": [{}], "parameters": input, "then": WORK });
                (sender, api.post("/maps", &map))
            }
        }
    }

    fn feed_action(self) -> &'static str {
        if self == Self::Feed { "webhook/receive" } else { "alarms/alarm" }
    }

    fn feed(self, tenant: &Tenant<'_>) -> TestFeed {
        TestFeed::existing(tenant.node(), tenant.key(Role::Owner), TRIGGER, self.feed_action())
    }
}
