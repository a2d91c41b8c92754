//! Sequences: validation, data flow and records. Every flow is run both blocking and accepted.

use serde_json::{Value, json};

use super::{client::Client, golden, invoke::script, user};

pub fn definition(components: &[&str]) -> Value {
    let components: Vec<String> = components
        .iter()
        .map(|name| if name.starts_with('/') { (*name).to_owned() } else { format!("/_/{name}") })
        .collect();
    json!({"exec": {"kind": "sequence", "components": components}})
}

pub fn sequence(user: &Client, name: &str, components: &[&str]) -> Value {
    user.action(name, &definition(components))
}

/// An action that always returns `result`.
pub fn returning(user: &Client, name: &str, result: Value) {
    script(user, name, json!({"then": {"answer": {"status": 200, "body": result}}}));
}

/// An action that returns its arguments, which include the parameter `key`.
pub fn adding(user: &Client, name: &str, key: &str) {
    let parameters = json!([{"key": key, "value": name}]);
    user.action(name, &json!({"exec": {"kind": "nodejs:20", "code": "echo it"}, "parameters": parameters}));
}

/// The stored records of a blocking and of a non-blocking invocation.
pub fn both_ways(user: &Client, name: &str, payload: &Value) -> [Value; 2] {
    ["true", "false"].map(|blocking| {
        let answer = user.post(&format!("actions/{name}?blocking={blocking}"), payload);
        assert_eq!(answer.status == 202, blocking == "false", "{answer:?}");
        user.record(&answer.header("x-openwhisk-activation-id").unwrap_or_else(|| panic!("{answer:?}")))
    })
}

/// The records that `record` names in its logs.
pub fn components(user: &Client, record: &Value) -> Vec<Value> {
    let components: Vec<Value> =
        record["logs"].as_array().unwrap().iter().map(|id| user.record(id.as_str().unwrap())).collect();
    for component in &components {
        assert_eq!(component["cause"], record["activationId"]);
        assert_eq!(annotation(component, "causedBy"), "sequence");
    }
    let durations = components.iter().map(|component| component["duration"].as_u64().unwrap());
    assert_eq!(record["duration"], durations.sum::<u64>());
    components
}

pub fn names(records: &[Value]) -> Vec<&str> {
    records.iter().map(|record| record["name"].as_str().unwrap()).collect()
}

pub fn annotation<'a>(entity: &'a Value, key: &str) -> &'a Value {
    let found = entity["annotations"].as_array().unwrap().iter().find(|annotation| annotation["key"] == key);
    found.map_or(&Value::Null, |annotation| &annotation["value"])
}

pub fn assert_fails(record: &Value, status: &str, error: &str) {
    assert_eq!(record["response"]["status"], status, "{record}");
    assert_eq!(record["response"]["result"], json!({"error": error}));
}

#[test]
fn a_sequence_shows_its_components_as_its_only_parameter() {
    let user = user("it-sequence-document");
    adding(&user, "a", "a");
    let mut body = definition(&["a", "a"]);
    body["parameters"] = json!([{"key": "ignored", "value": 1}]);
    let created = user.action("s", &body);
    golden("sequence", &created);
    assert_eq!(user.get("actions/s").ok(), created);
    let updated = user.action("s", &json!({"parameters": [{"key": "ignored", "value": 1}]}));
    assert_eq!(updated["parameters"], created["parameters"]);
    let code = user.action("s", &json!({"exec": {"kind": "nodejs:20", "code": "echo it"}}));
    assert_eq!((&code["parameters"], annotation(&code, "exec")), (&json!([]), &json!("nodejs:20")));
}

#[test]
fn invalid_sequences_are_refused_and_not_stored() {
    let (user, other) = (user("it-sequence-invalid"), user("it-sequence-other"));
    other.put("packages/private", &json!({})).ok();
    adding(&user, "a", "a");
    user.put("packages/p", &json!({})).ok();
    user.put("packages/bound", &json!({"binding": {"namespace": "_", "name": "p"}})).ok();
    sequence(&user, "half", &["a"; 25]);
    sequence(&user, "full", &["half", "half"]);
    let forbidden = "The supplied authentication is not authorized to access \
                     'it-sequence-other/a, it-sequence-other/private'.";
    for (components, status, text) in [
        (&[][..], 400, "No component specified for the sequence."),
        (
            &["a", "missing"],
            400,
            "Sequence component does not exist. There is no action '/it-sequence-invalid/missing'.",
        ),
        (&["p"], 400, "Sequence component does not exist. There is no action '/it-sequence-invalid/p'."),
        (&["nowhere/a"], 404, "The requested resource does not exist."),
        (&["a", "p/s"], 400, "Sequence may not refer to itself."),
        (&["bound/s"], 400, "Sequence may not refer to itself."),
        (&["a"; 51], 400, "Too many actions in the sequence."),
        (&["full", "a"], 400, "Too many actions in the sequence."),
        (&["/it-sequence-other/private/a", "a", "/it-sequence-other/a"], 403, forbidden),
    ] {
        user.put("actions/p/s", &definition(components)).refused(status, text);
    }
    assert_eq!(user.get("actions/p/s").status, 404);
    user.put("actions/half?overwrite=true", &definition(&["full"])).refused(400, "Sequence may not refer to itself.");
    user.put("actions/half", &definition(&[])).refused(409, "resource already exists");
}

#[test]
fn results_flow_through_nested_sequences() {
    let user = user("it-sequence-flow");
    adding(&user, "a", "first");
    adding(&user, "b", "first");
    let limits = json!({"memory": 512});
    user.action("c", &json!({"exec": {"kind": "nodejs:20", "code": "echo it"}, "limits": limits}));
    user.put("packages/p", &json!({"parameters": [{"key": "package", "value": "not merged"}]})).ok();
    sequence(&user, "inner", &["b", "c"]);
    sequence(&user, "p/outer", &["a", "inner", "b"]);
    for record in both_ways(&user, "p/outer", &json!({"given": 1})) {
        assert_eq!(record["response"]["result"], json!({"given": 1, "first": "a"}));
        let steps = components(&user, &record);
        assert_eq!(names(&steps), ["a", "inner", "b"]);
        assert_eq!(names(&components(&user, &steps[1])), ["b", "c"]);
        assert_eq!(steps[1]["response"]["result"], record["response"]["result"]);
        assert_eq!(annotation(&steps[1], "topmost"), false);
        let mut record = record;
        record["logs"] = "<ids>".into();
        golden("sequence_activation", &record);
    }
    let answer = user.post("actions/p/outer?blocking=true", &json!({})).ok();
    assert_eq!(answer["logs"].as_array().unwrap().len(), 3, "a blocking response names the components");
}

#[test]
fn an_array_replaces_the_parameters_of_the_next_component() {
    let user = user("it-sequence-array");
    returning(&user, "list", json!([1, 2]));
    adding(&user, "a", "a");
    sequence(&user, "s", &["list", "a"]);
    for record in both_ways(&user, "s", &json!({"error": "only a result stops a sequence"})) {
        assert_eq!(record["response"]["result"], json!([1, 2]));
        assert_eq!(names(&components(&user, &record)), ["list", "a"]);
    }
}

#[test]
fn a_failure_stops_all_enclosing_sequences() {
    let user = user("it-sequence-failure");
    adding(&user, "a", "a");
    returning(&user, "fails", json!({"error": "no"}));
    sequence(&user, "inner", &["fails", "a"]);
    sequence(&user, "outer", &["a", "inner", "a"]);
    for record in both_ways(&user, "outer", &json!({})) {
        assert_fails(&record, "application error", "no");
        let steps = components(&user, &record);
        assert_eq!(names(&steps), ["a", "inner"]);
        assert_fails(&steps[1], "application error", "no");
        assert_eq!(names(&components(&user, &steps[1])), ["fails"]);
    }
    assert_eq!(user.post("actions/outer?blocking=true", &json!({})).status, 502);

    // An accepted sequence records its missing step, whose dead letter can continue it.
    for (deleted, steps) in [("fails", [&["a", "inner"][..]; 2]), ("a", [&[][..], &["a"][..]])] {
        user.delete(&format!("actions/{deleted}")).ok();
        for (record, steps) in both_ways(&user, "outer", &json!({})).into_iter().zip(steps) {
            let text =
                format!("Sequence component does not exist. There is no action '/it-sequence-failure/{deleted}'.");
            assert_fails(&record, "application error", &text);
            assert_eq!(names(&components(&user, &record)), steps);
            assert_eq!(annotation(&record, "limits").is_null(), deleted == "a");
        }
    }
}

#[test]
fn length_and_depth_are_limited_at_run_time() {
    let user = user("it-sequence-limits");
    adding(&user, "a", "a");
    sequence(&user, "inner", &["a"]);
    sequence(&user, "outer", &["inner", "inner"]);
    sequence(&user, "inner", &["a"; 26]);
    for record in both_ways(&user, "outer", &json!({})) {
        assert_fails(&record, "application error", "Too many actions in the sequence.");
        assert_eq!(components(&user, &record)[1]["logs"].as_array().unwrap().len(), 24);
    }

    // Repointing a binding creates a cycle that no validation sees.
    let bind =
        |to: &str| user.put("packages/bound?overwrite=true", &json!({"binding": {"namespace": "_", "name": to}}));
    user.put("packages/p", &json!({})).ok();
    user.put("packages/q", &json!({})).ok();
    adding(&user, "p/s", "a");
    bind("p").ok();
    sequence(&user, "q/s", &["bound/s"]);
    bind("q").ok();
    for record in both_ways(&user, "q/s", &json!({})) {
        assert_fails(&record, "application error", "Too many actions in the sequence.");
    }
}

#[test]
fn components_are_authorized_at_each_invocation() {
    let (user, provider) = (user("it-sequence-user"), user("it-sequence-provider"));
    provider.put("packages/p", &json!({"publish": true})).ok();
    adding(&provider, "p/a", "a");
    sequence(&user, "inner", &["/it-sequence-provider/p/a"]);
    sequence(&user, "outer", &["inner"]);
    assert_eq!(user.post("actions/outer?blocking=true&result=true", &json!({})).ok(), json!({"a": "p/a"}));
    provider.put("packages/p?overwrite=true", &json!({"publish": false})).ok();
    let forbidden = "The supplied authentication is not authorized to access 'it-sequence-provider/p'.";
    user.post("actions/inner", &json!({})).refused(403, forbidden);
    for record in both_ways(&user, "outer", &json!({})) {
        assert_fails(&record, "application error", forbidden);
    }
}

#[test]
fn a_blocking_sequence_continues_after_its_caller_got_202() {
    let user = user("it-sequence-late");
    let folder = tempfile::tempdir().unwrap();
    let (gate, runs) = (folder.path().join("gate"), folder.path().join("runs"));
    script(&user, "noted", json!({"noted_in": runs}));
    script(&user, "gated", json!({"noted_in": runs, "until": gate}));
    sequence(&user, "inner", &["gated", "noted"]);
    sequence(&user, "outer", &["noted", "inner", "noted"]);
    // The short timeout expires before or during the first step, the long one in the gated step.
    let ids = [1, 500].map(|timeout| {
        let answer = user.post(&format!("actions/outer?blocking=true&timeout={timeout}"), &json!({"n": 1}));
        assert_eq!(answer.status, 202, "{answer:?}");
        answer.json()["activationId"].as_str().unwrap().to_owned()
    });
    std::fs::write(&gate, "").unwrap();
    for id in ids {
        let record = user.record(&id);
        assert_eq!((&record["name"], &record["response"]["result"]), (&json!("outer"), &json!({"n": 1})));
        assert_eq!(names(&components(&user, &record)), ["noted", "inner", "noted"]);
    }
    assert_eq!(std::fs::read_to_string(&runs).unwrap().lines().count(), 8, "each step ran once");
}

#[test]
fn the_largest_results_and_long_logs_pass_through() {
    let user = user("it-sequence-large");
    let lines = vec!["l".repeat(1000); 40];
    script(&user, "logs", json!({"stdout": lines}));
    sequence(&user, "inner", &["logs"]);
    sequence(&user, "outer", &["inner", "logs"]);
    let payload = json!({"text": "x".repeat((1 << 20) - 20)});
    for record in both_ways(&user, "outer", &payload) {
        assert!(record["response"]["result"] == payload);
        assert_eq!(components(&user, &record)[1]["logs"].as_array().unwrap().len(), 40);
    }
}

#[test]
fn the_parameters_of_an_accepted_step_take_no_room_in_its_log_entry() {
    let user = user("it-sequence-oversized");
    script(&user, "echo", json!({}));
    returning(&user, "heavy", json!({"done": true}));
    user.action("heavy", &json!({"parameters": [{"key": "large", "value": "p".repeat(900 << 10)}]}));
    sequence(&user, "s", &["echo", "heavy"]);
    let answer = user.post("actions/s", &json!({"text": "x".repeat(900 << 10)}));
    let record = user.record(&answer.header("x-openwhisk-activation-id").unwrap());
    assert_eq!(record["response"]["result"], json!({"done": true}));
    assert_eq!(names(&components(&user, &record)), ["echo", "heavy"]);
}
