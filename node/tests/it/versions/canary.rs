//! Canaries: their life cycle, the ways of invoking that they apply to, and their figures.

use serde_json::{Value, json};

use super::{annotated, history, returning, run, with_history};
use crate::{
    client::Client,
    cluster::levels::until,
    sequences::{annotation, both_ways, components, definition, sequence},
    user,
};

#[track_caller]
fn decide(user: &Client, decision: &str) -> Value {
    user.post("canaries/a", &json!({"decision": decision})).ok()
}

#[test]
fn a_canary_is_set_replaced_promoted_and_aborted() {
    let user = user("it-canary");
    let update = |query: &str, definition: &Value| user.put(&format!("actions/a?overwrite=true{query}"), definition);
    update("&canary=10", &returning("one")).refused(400, "A canary needs an existing action as its stable version.");
    user.action("a", &with_history(annotated(returning("one"), &json!({"web-export": true}))));
    let answer = user.put("canaries/a", &json!({"weight": 10}));
    assert!(answer.status == 409 && answer.body.contains("Start the canary with an update"), "{answer:?}");
    user.post("canaries/a", &json!({"decision": "abort"})).refused(404, "The action has no canary.");
    for weight in [json!(101), json!(-1), json!(0.5), json!("ten"), json!("")] {
        let query = format!("&canary={}", weight.to_string().trim_matches('"'));
        for answer in [update(&query, &returning("two")), user.put("canaries/a", &json!({"weight": weight}))] {
            assert!(answer.status == 400 && answer.body.contains("a whole percentage from 0 to 100"), "{answer:?}");
        }
    }
    update("&canary=10", &json!({"version": "0.0.1"}))
        .refused(400, "The versions of a canary need different numbers, but both are 0.0.1.");
    let secured = annotated(json!({}), &json!({"require-whisk-auth": true, "final": true}));
    let answer = update("&canary=10", &secured);
    assert!(answer.status == 400 && answer.body.contains("annotations require-whisk-auth, final."), "{answer:?}");
    assert_eq!(history(&user, "a", "version"), json!(["0.0.1"]), "refusals change nothing");

    update("&canary=0", &returning("two")).ok();
    assert_eq!((run(&user, "a", ""), run(&user, "a", "&version=0.0.2")), (json!("one"), json!("two")));
    let answer = user.delete("versions/a");
    assert!(answer.status == 409 && answer.body.contains("Promote or abort"), "{answer:?}");
    update("&canary=30", &returning("three")).ok();
    let canary = user.get("canaries/a").ok();
    assert_eq!(json!([canary["candidate"], canary["stable"], canary["weight"]]), json!(["0.0.3", "0.0.1", 30]));
    assert_eq!(history(&user, "a", "weight"), json!([30, 70, 0]));
    assert_eq!(user.put("canaries/a", &json!({"weight": 0})).ok()["started"], canary["started"]);

    decide(&user, "promote");
    assert_eq!(run(&user, "a", ""), "three");
    user.get("canaries/a").refused(404, "The action has no canary.");
    assert_eq!(user.post("versions/a", &json!({})).ok()["restored"], "0.0.1", "not the replaced candidate");

    user.put("canaries/a", &json!({"weight": 100, "stable": "0.0.2"})).ok();
    assert_eq!(run(&user, "a", ""), "one");
    assert_eq!(decide(&user, "abort"), json!({"version": "0.0.5", "restored": "0.0.2"}));
    assert_eq!(run(&user, "a", ""), "two");

    update("", &secured).ok();
    assert_eq!(user.put("canaries/a", &json!({"weight": 10})).status, 400, "the stable version has no authentication");
}

#[test]
fn a_canary_without_history_keeps_its_stable_version_until_it_ends() {
    let user = user("it-canary-no-history");
    user.action("a", &annotated(returning("stable"), &json!({"keep-versions": 0})));
    for (decision, label, left) in [("abort", "stable", "0.0.3"), ("promote", "candidate", "0.0.4")] {
        user.put("actions/a?overwrite=true&canary=0", &returning("candidate")).ok();
        assert_eq!((run(&user, "a", ""), history(&user, "a", "stable")), (json!("stable"), json!([false, true])));
        decide(&user, decision);
        assert_eq!((run(&user, "a", ""), history(&user, "a", "version")), (json!(label), json!([left])));
    }
}

#[test]
fn an_ordinary_update_with_code_ends_the_canary() {
    let user = user("it-canary-update");
    for (name, keep, left) in [("a", 0, json!(["0.0.3"])), ("b", 5, json!(["0.0.3", "0.0.1", "0.0.2"]))] {
        let path = format!("actions/{name}?overwrite=true");
        user.action(name, &annotated(returning("stable"), &json!({"keep-versions": keep})));
        user.put(&format!("{path}&canary=0"), &returning("candidate")).ok();
        let answer = user.put(&path, &json!({"limits": {"memory": 128}}));
        assert!(answer.status == 409 && answer.body.contains("an update without code"), "{answer:?}");
        assert_eq!(run(&user, name, ""), "stable");

        user.put(&path, &returning("fix")).ok();
        user.get(&format!("canaries/{name}")).refused(404, "The action has no canary.");
        assert_eq!((run(&user, name, ""), history(&user, name, "version")), (json!("fix"), left));
    }
    assert_eq!(user.post("versions/b", &json!({})).ok()["restored"], "0.0.1", "not the unfinished candidate");
}

#[test]
fn a_rule_checks_the_version_that_its_fire_chose() {
    let user = user("it-canary-rules");
    user.put("packages/gone", &json!({})).ok();
    user.action("gone/step", &returning("step"));
    user.put("triggers/t", &json!({})).ok();
    let (valid, broken) = (returning("valid"), definition(&["gone/step"]));
    for (name, stable, candidate) in [("bad-stable", &broken, &valid), ("bad-candidate", &valid, &broken)] {
        user.action(name, stable);
        user.put(&format!("actions/{name}?overwrite=true&canary=0"), candidate).ok();
        user.put(&format!("rules/to-{name}"), &json!({"trigger": "/_/t", "action": format!("/_/{name}")})).ok();
    }
    user.delete("packages/gone?force=true").ok();

    for (weight, rejected) in [(0, "bad-stable"), (100, "bad-candidate")] {
        for name in ["bad-stable", "bad-candidate"] {
            user.put(&format!("canaries/{name}"), &json!({"weight": weight})).ok();
        }
        let fire = user.record(user.post("triggers/t", &json!({})).json()["activationId"].as_str().unwrap());
        let lines = fire["logs"].as_array().unwrap();
        assert_eq!(lines.len(), 2);
        for line in lines {
            let line: Value = serde_json::from_str(line.as_str().unwrap()).unwrap();
            if line["action"].as_str().unwrap().ends_with(rejected) {
                assert_eq!(line["error"], super::MISSING, "{line}");
            } else {
                let record = user.record(line["activationId"].as_str().unwrap_or_else(|| panic!("{line}")));
                assert_eq!(record["response"]["result"]["code"], "valid");
            }
        }
    }
}

#[test]
fn every_way_of_invoking_follows_the_split() {
    let user = user("it-canary-ways");
    user.action("a", &annotated(returning("stable"), &json!({"web-export": true})));
    user.put("actions/a?overwrite=true&canary=0", &returning("candidate")).ok();
    sequence(&user, "s", &["a"]);
    user.put("triggers/t", &json!({})).ok();
    user.put("rules/r", &json!({"trigger": "/_/t", "action": "/_/a"})).ok();
    // The simulated conductor returns its input, so the payload makes it run twice.
    user.action("c", &annotated(json!({"exec": {"kind": "nodejs:20", "code": "echo"}}), &json!({"conductor": true})));
    user.put("actions/c?overwrite=true&canary=0", &json!({})).ok();
    let composition = json!({"action": "a"});
    let conductor_versions = |record: &Value| {
        let steps = components(&user, record);
        json!([record["version"], steps[0]["version"], steps[2]["version"]])
    };

    for (weight, role, version) in [(0, "stable", "0.0.1"), (100, "candidate", "0.0.2")] {
        for name in ["a", "c"] {
            user.put(&format!("canaries/{name}"), &json!({"weight": weight})).ok();
        }
        let mut records = both_ways(&user, "a", &json!({})).to_vec();
        records.extend(both_ways(&user, "s", &json!({})).iter().flat_map(|record| components(&user, record)));
        let web = user.get("/api/v1/web/it-canary-ways/default/a.json");
        records.push(user.record(&web.header("x-openwhisk-activation-id").unwrap()));
        let fire = user.record(user.post("triggers/t", &json!({})).json()["activationId"].as_str().unwrap());
        let rule: Value = serde_json::from_str(fire["logs"][0].as_str().unwrap()).unwrap();
        records.push(user.record(rule["activationId"].as_str().unwrap()));
        for record in both_ways(&user, "c", &composition) {
            assert_eq!(conductor_versions(&record), json!([version, version, version]));
            records.push(components(&user, &record).swap_remove(1));
        }
        for record in records {
            let seen = json!([record["response"]["result"]["code"], annotation(&record, "canary"), record["version"]]);
            assert_eq!(seen, json!([role, role, version]), "{record}");
        }
    }

    let pinned = user.post("actions/c?blocking=true&version=0.0.1", &composition).ok();
    assert_eq!(conductor_versions(&pinned), json!(["0.0.1", "0.0.1", "0.0.1"]));
    user.put("canaries/c", &json!({"weight": 50})).ok();
    for _ in 0..8 {
        let record = user.post("actions/c?blocking=true", &composition).ok();
        let version = &record["version"];
        assert_eq!(conductor_versions(&record), json!([version, version, version]), "a composition keeps its side");
    }
}

#[test]
fn errors_and_latency_are_counted_per_version() {
    // Its own node, because metrics are per node.
    let node = crate::TestNode::start("it-canary-stats", |_| {});
    let user = node.user("it-canary-stats");
    user.action("a", &returning("stable"));
    let failing = json!({"run": {"after_ms": 5, "then": {"answer": {"status": 200, "body": {"error": "no"}}}}});
    let candidate = json!({"exec": {"kind": "nodejs:20", "code": failing.to_string()}});
    user.put("actions/a?overwrite=true&canary=25", &candidate).ok();

    let failed = (0..200).filter(|_| user.post("actions/a?blocking=true", &json!({})).status == 502).count();
    // The mean is 50. A correct split leaves this range less than once in 10^9 runs.
    assert!((15..=92).contains(&failed), "{failed} of 200 ran the candidate");
    let stats = || user.get("activationstats?name=a").ok();
    until("all records", || stats()["total"]["activations"] == 200);
    let versions = stats()["versions"].take();
    let counts = [0, 1].map(|n| json!([versions[n]["version"], versions[n]["activations"], versions[n]["failures"]]));
    assert_eq!(counts, [json!(["0.0.2", failed, failed]), json!(["0.0.1", 200 - failed, 0])]);
    assert!(versions[0]["duration"]["p50"].as_u64() >= Some(4), "the candidate waits for 5 ms: {versions}");

    for (series, count) in [
        (r#"activations_total{role="candidate",status="application_error"}"#, failed),
        (r#"activations_total{role="stable",status="success"}"#, 200 - failed),
        (r#"duration_seconds_count{role="candidate"}"#, failed),
    ] {
        user.until_metrics_have(&format!("whisp_canary_{series} {count}"));
    }
}

#[test]
fn sequences_are_checked_through_both_versions_of_a_canary() {
    const CYCLIC: &str = "Sequence may not refer to itself.";
    const TOO_LONG: &str = "Too many actions in the sequence.";
    let user = user("it-canary-cycles");
    let update = |name: &str, query: &str, components: &[&str]| {
        user.put(&format!("actions/{name}?overwrite=true{query}"), &definition(components))
    };
    user.action("leaf", &returning("leaf"));
    sequence(&user, "inner", &["leaf"]);
    sequence(&user, "a", &["inner"; 25]);
    update("a", "&canary=10", &["leaf"]).ok();

    // Only the stable version of `a` contains `inner`, and only it is long.
    update("inner", "", &["a"]).refused(400, CYCLIC);
    update("inner", "&canary=0", &["a"]).refused(400, CYCLIC);
    update("outer", "", &["a", "a", "leaf"]).refused(400, TOO_LONG);
    update("outer", "", &["a", "a"]).ok();

    // A component grows, which makes the stable version too long.
    update("inner", "", &["leaf"; 3]).ok();
    user.put("canaries/a", &json!({"weight": 20})).refused(400, TOO_LONG);
    update("a", "&canary=20", &["leaf"]).refused(400, TOO_LONG);
    user.put("canaries/a", &json!({"weight": 100})).ok();

    // A component that only the stable version lacks blocks nothing.
    user.delete("actions/inner").ok();
    user.put("canaries/a", &json!({"weight": 20})).ok();
    update("outer", "", &["a"]).ok();
}

#[test]
fn nested_canaries_are_checked_once_each() {
    let user = user("it-canary-nested");
    user.action("s0", &returning("leaf"));
    // Following each of the 2^50 paths would never end.
    for level in 1..=50 {
        let (name, inner) = (format!("s{level}"), format!("s{}", level - 1));
        sequence(&user, &name, &[&inner]);
        user.put(&format!("actions/{name}?overwrite=true&canary=50"), &definition(&[&inner])).ok();
    }
    user.put("actions/s51", &definition(&["s50"])).refused(400, "Too many actions in the sequence.");
}
