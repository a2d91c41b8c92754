//! Events that a rule has dropped, with their records, their counts and the rule's incident.

use cluster_tests::{
    client::{ActionOptions, Api, annotation},
    wait,
};
use serde_json::{Value, json};

use crate::upgrade::TIMEOUT;

const DROPPED: u64 = 2;

/// Returns the ID of a fire, and the start of the incident.
pub fn write(api: &Api) -> Value {
    let options = ActionOptions {
        parameters: Some(json!([{ "key": "name", "value": "fixed" }])),
        annotations: Some(json!([{ "key": "final", "value": true }])),
        ..ActionOptions::default()
    };
    api.put_action("greet", "nodejs:20", "function main(args) { return args }", options);
    api.put("/triggers/signup", &json!({})).expect(200);
    api.put_rule("welcome", "signup", "greet");
    let fires: Vec<String> = (0..DROPPED).map(|_| fire_dropped_event(api)).collect();
    json!({ "fire": fires[0], "since": wait_for_incident(api, DROPPED)["since"] })
}

/// The event names the action's `final` parameter.
fn fire_dropped_event(api: &Api) -> String {
    api.fire_trigger("signup", &json!({ "name": "other" }))
}

fn incident(api: &Api) -> Option<Value> {
    let incidents = api.get("/incidents").expect(200);
    incidents.as_array().expect("a list").iter().find(|incident| incident["kind"] == "rule").cloned()
}

fn wait_for_incident(api: &Api, count: u64) -> Value {
    wait::eventually(TIMEOUT, &format!("an incident of {count} events"), || match incident(api) {
        Some(incident) if incident["count"] == count => Ok(incident),
        other => Err(json!(other)),
    })
}

pub fn assert_incident_continues(api: &Api, expected: &Value) {
    let fire = api.record(expected["fire"].as_str().expect("an id"), TIMEOUT);
    assert_eq!(annotation(&fire, "refusedRules"), Some(&json!(1)), "{fire}");
    assert_eq!(api.get("/activationstats?type=trigger").expect(200)["total"]["errors"], DROPPED);

    fire_dropped_event(api);
    assert_eq!(wait_for_incident(api, DROPPED + 1)["since"], expected["since"]);
    api.fire_trigger("signup", &json!({}));
    wait::until(TIMEOUT, "the end of the incident", || incident(api).is_none());
}
