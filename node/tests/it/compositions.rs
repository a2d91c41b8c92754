//! Conductor actions. The simulated conductors return their input, so a payload scripts the composition.

use serde_json::{Value, json};

use super::{
    TestNode,
    client::Client,
    sequences::{adding, annotation, assert_fails, both_ways, components, names, returning, sequence},
    user,
};

/// A conductor that does what `run` says. The annotation is an object, as Composer writes it.
fn conductor(user: &Client, name: &str, run: Value) {
    let code = json!({"run": run}).to_string();
    let annotations = json!([{"key": "conductor", "value": {"type": "script"}}]);
    user.action(name, &json!({"exec": {"kind": "nodejs:20", "code": code}, "annotations": annotations}));
}

/// A conductor that always invokes `action`.
fn looping(user: &Client, name: &str, action: &str) {
    conductor(user, name, json!({"then": {"answer": {"status": 200, "body": {"action": action}}}}));
}

#[test]
fn a_conductor_alternates_with_its_components() {
    let user = user("it-composition");
    conductor(&user, "c", json!({}));
    adding(&user, "a", "a");
    adding(&user, "b", "b");
    sequence(&user, "s", &["b", "a"]);
    let then = json!({"action": "/_/s", "params": 7, "state": {"kept": true}});
    for record in both_ways(&user, "c", &json!({"action": "a", "params": {"n": 1}, "state": then})) {
        assert_eq!(record["response"]["result"], json!({"value": 7, "a": "a", "b": "b", "kept": true}));
        let steps = components(&user, &record);
        assert_eq!(names(&steps), ["c", "a", "c", "s", "c"]);
        assert_eq!(steps[1]["response"]["result"], json!({"n": 1, "a": "a"}));
        let annotations = ["conductor", "kind", "topmost"].map(|key| annotation(&record, key).clone());
        assert_eq!(annotations, [json!(true), json!("sequence"), json!(true)]);
        assert_eq!(annotation(&steps[0], "kind"), "nodejs:20");
    }
    for record in both_ways(&user, "c", &json!({"params": {"only": "this"}, "state": 1})) {
        assert_eq!(record["response"]["result"], json!({"only": "this"}));
    }
}

#[test]
fn a_composition_can_be_a_component() {
    let user = user("it-composition-nested");
    conductor(&user, "c", json!({}));
    adding(&user, "a", "a");
    sequence(&user, "s", &["c", "a"]);
    for record in both_ways(&user, "s", &json!({"action": "c", "params": {"params": {"n": 1}}})) {
        assert_eq!(record["response"]["result"], json!({"n": 1, "a": "a"}));
        let outer = &components(&user, &record)[0];
        assert_eq!(annotation(outer, "topmost"), false);
        assert_eq!(names(&components(&user, &components(&user, outer)[1])), ["c"]);
    }
}

#[test]
fn errors_are_given_to_the_conductor() {
    let user = user("it-composition-errors");
    conductor(&user, "c", json!({}));
    returning(&user, "fails", json!({"error": "no"}));
    for (action, ran, error) in [
        (json!("fails"), &["c", "fails", "c"][..], "no"),
        (json!(7), &["c", "c"], "Failed to parse action name from json value 7 during composition."),
        (
            json!("gone"),
            &["c", "c"],
            "Failed to resolve action with name 'it-composition-errors/gone' during composition.",
        ),
        (json!("/other/a"), &["c", "c"], "Failed entitlement check for action with name 'other/a' during composition."),
    ] {
        for record in both_ways(&user, "c", &json!({"action": action})) {
            assert_fails(&record, "application error", error);
            assert_eq!(names(&components(&user, &record)), ran);
        }
    }
}

#[test]
fn a_composition_has_50_components_and_101_conductor_runs() {
    let user = user("it-composition-limits");
    adding(&user, "a", "a");
    looping(&user, "endless", "a");
    for record in both_ways(&user, "endless", &json!({})) {
        assert_fails(&record, "application error", "Too many actions in the composition.");
        let steps = components(&user, &record);
        let count = |name| names(&steps).into_iter().filter(|ran| *ran == name).count();
        assert_eq!((count("a"), count("endless")), (50, 101));
    }
}

#[test]
fn recursion_shares_one_limit() {
    let user = user("it-composition-recursion");
    looping(&user, "direct", "direct");
    looping(&user, "indirect", "through");
    sequence(&user, "through", &["indirect"]);
    for name in ["direct", "indirect"] {
        let answer = user.post(&format!("actions/{name}?blocking=true"), &json!({}));
        assert_fails(&answer.json(), "application error", "Too many actions in the composition.");
    }
}

#[test]
fn the_state_of_nested_compositions_is_limited() {
    let user = user("it-composition-state");
    let body = json!({"action": "hoarding", "state": {"text": "x".repeat(900 << 10)}});
    conductor(&user, "hoarding", json!({"then": {"answer": {"status": 200, "body": body}}}));
    for record in both_ways(&user, "hoarding", &json!({})) {
        assert_fails(&record, "application error", protocol::messages::STEP_TOO_LARGE);
        assert_eq!(names(&components(&user, &record)), ["hoarding", "hoarding"]);
    }
}

#[test]
fn a_platform_failure_ends_the_composition_without_its_conductor() {
    let node = TestNode::start("small", |config| config.containers.memory = protocol::ByteSize::mib(256));
    let user = node.user("it-composition-platform");
    conductor(&user, "c", json!({}));
    user.action("large", &json!({"exec": {"kind": "nodejs:20", "code": "echo it"}, "limits": {"memory": 512}}));
    let error = "Failed to provision resources to run the action. It needs 512 MB of memory, but the node has at most \
                 256 MB for a container. Lower its memory limit, or have an operator raise the node's --memory.";
    for record in both_ways(&user, "c", &json!({"action": "large"})) {
        assert_fails(&record, "whisk internal error", error);
        assert_eq!(names(&components(&user, &record)), ["c", "large"]);
    }
}
