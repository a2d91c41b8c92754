//! Action history: retention, reading and invoking earlier versions, rollback, and who may do these.

mod canary;

use serde_json::{Value, json};

use super::{
    TestNode,
    client::Client,
    sequences::{annotation, both_ways, sequence},
    user,
};

const MISSING: &str = "The requested resource does not exist.";

/// The definition of an action that returns `{"code": label}`.
fn returning(label: &str) -> Value {
    let script = json!({"run": {"then": {"answer": {"status": 200, "body": {"code": label}}}}});
    json!({"exec": {"kind": "nodejs:20", "code": script.to_string()}})
}

/// `definition` with the members of the object `annotations`.
fn annotated(mut definition: Value, annotations: &Value) -> Value {
    let pairs = annotations.as_object().unwrap().iter().map(|(key, value)| json!({"key": key, "value": value}));
    definition["annotations"] = pairs.collect();
    definition
}

/// `definition` with history turned on, for five versions.
fn with_history(mut definition: Value) -> Value {
    let mut annotations = definition["annotations"].as_array().cloned().unwrap_or_default();
    annotations.push(json!({"key": "keep-versions", "value": 5}));
    definition["annotations"] = annotations.into();
    definition
}

/// One member of each version in the history of `name`.
#[track_caller]
fn history(user: &Client, name: &str, member: &str) -> Value {
    user.get(&format!("versions/{name}")).ok().as_array().unwrap().iter().map(|it| it[member].clone()).collect()
}

#[track_caller]
fn run(user: &Client, name: &str, query: &str) -> Value {
    user.post(&format!("actions/{name}?blocking=true&result=true{query}"), &json!({})).ok()["code"].take()
}

#[test]
fn every_action_keeps_ten_versions_and_rollbacks_push_none_out() {
    let user = user("it-versions-default");
    for n in 1..=12 {
        user.action("a", &returning(&n.to_string()));
    }
    let numbers = |numbers: &[u32]| Value::from_iter(numbers.iter().map(|n| format!("0.0.{n}")));
    assert_eq!(history(&user, "a", "version"), numbers(&[12, 11, 10, 9, 8, 7, 6, 5, 4, 3, 2]));
    for expected in ["11", "12", "11"] {
        user.post("versions/a", &json!({})).ok();
        assert_eq!(run(&user, "a", ""), expected);
    }
    assert_eq!(history(&user, "a", "version"), numbers(&[15, 14, 11, 10, 9, 8, 7, 6, 5, 4, 3, 2]));
    assert_eq!(run(&user, "a", "&version=0.0.14"), "12");
}

#[test]
fn history_stays_off_until_the_action_turns_it_on_again() {
    let user = user("it-versions-off");
    user.action("a", &annotated(returning("one"), &json!({"keep-versions": 0})));
    user.action("a", &returning("two"));
    assert_eq!((history(&user, "a", "version"), history(&user, "a", "keepVersions")), (json!(["0.0.2"]), json!([0])));
    for (answer, status) in [
        (user.post("versions/a", &json!({})), 409),
        (user.post("versions/a", &json!({"version": "0.0.1"})), 404),
        (user.get("actions/a?version=0.0.1"), 404),
        (user.post("actions/a?version=0.0.1", &json!({})), 404),
    ] {
        assert!(answer.status == status && answer.body.contains("-a keep-versions 5"), "{answer:?}");
    }

    // The update that turns it on keeps the version that it replaces, and restoring that version leaves it on.
    user.action("a", &with_history(returning("three")));
    user.post("versions/a", &json!({})).ok();
    assert_eq!(run(&user, "a", ""), "two");
    user.action("a", &returning("five"));
    assert_eq!(history(&user, "a", "version"), json!(["0.0.5", "0.0.4", "0.0.3", "0.0.2"]));
    assert_eq!(history(&user, "a", "keepVersions"), json!([5, null, null, null]));
}

#[test]
fn earlier_versions_are_listed_read_invoked_and_restored() {
    let user = user("it-versions");
    let mut first = with_history(returning("one"));
    first["parameters"] = json!([{"key": "p", "value": 1}]);
    first["limits"] = json!({"memory": 128});
    let first = user.action("a", &first);
    user.post("versions/a", &json!({})).refused(409, "The action has no earlier version.");
    // Too large to be stored inline.
    let mut large = returning("two");
    large["exec"]["code"] = json!(large["exec"]["code"].as_str().unwrap().to_owned() + &" ".repeat(100 << 10));
    user.action("a", &large);
    let mut third = annotated(returning("three"), &json!({"added": 1}));
    third["parameters"] = json!([{"key": "p", "value": 3}]);
    third["limits"] = json!({"memory": 512});
    user.action("a", &third);

    assert_eq!(history(&user, "a", "version"), json!(["0.0.3", "0.0.2", "0.0.1"]));
    assert_eq!(history(&user, "a", "weight"), json!([100, 0, 0]));
    assert_eq!(user.get("actions/a?version=0.0.1").ok(), first);
    assert_eq!(user.get("actions/a?version=0.0.2").ok()["exec"]["code"], large["exec"]["code"]);
    let oldest = history(&user, "a", "revision")[2].take();
    for (version, label) in [("0.0.1", "one"), ("0.0.2", "two"), ("0.0.3", "three"), (&format!("r{oldest}"), "one")] {
        assert_eq!(run(&user, "a", &format!("&version={version}")), label);
    }
    let accepted = user.post("actions/a?version=0.0.1", &json!({})).json();
    let record = user.record(accepted["activationId"].as_str().unwrap());
    assert_eq!((&record["version"], &record["response"]["result"]["code"]), (&json!("0.0.1"), &json!("one")));
    assert_eq!(annotation(&record, "pinnedRevision"), &oldest);

    assert_eq!(user.post("versions/a", &json!({})).ok(), json!({"version": "0.0.4", "restored": "0.0.2"}));
    assert_eq!(run(&user, "a", ""), "two");
    user.post("versions/a", &json!({"version": "0.0.1"})).ok();
    let restored = user.get("actions/a").ok();
    for member in ["exec", "parameters", "annotations", "limits"] {
        assert_eq!(restored[member], first[member], "{member}");
    }
    assert_eq!(restored["version"], "0.0.5");
    assert_eq!(user.get("actions").ok().as_array().unwrap().len(), 1, "versions are not listed as actions");

    user.get("actions/a?version=9.9.9").refused(404, "The action has no version 9.9.9.");
    user.post("actions/a?version=r1", &json!({})).refused(404, "The action has no version r1.");
    user.post("versions/a", &json!({"version": "0.0.5"}))
        .refused(400, "Version 0.0.5 is the current one; choose an earlier one.");
    for invalid in ["", "3", "latest"] {
        let (query, body) = (format!("a?version={invalid}"), json!({"version": invalid}));
        let answers = [
            user.post(&format!("actions/{query}"), &json!({})),
            user.delete(&format!("versions/{query}")),
            user.post("versions/a", &body),
        ];
        for answer in answers {
            assert!(answer.status == 400 && answer.body.contains("a version such as 0.0.3"), "{answer:?}");
        }
    }
    assert_eq!(user.post("versions/a", &json!({"verison": "0.0.1"})).status, 400);
    assert_eq!(history(&user, "a", "version").as_array().unwrap().len(), 5, "refusals change nothing");
}

#[test]
fn history_is_bounded_and_deleted_with_its_action() {
    let user = user("it-versions-retention");
    user.put("packages/p", &json!({})).ok();
    for n in 1..=8 {
        user.action("p/a", &with_history(returning(&n.to_string())));
        // Caches the version, which must still expire.
        assert_eq!(run(&user, "p/a", &format!("&version=0.0.{n}")), n.to_string());
    }
    assert_eq!(history(&user, "p/a", "version"), json!(["0.0.8", "0.0.7", "0.0.6", "0.0.5", "0.0.4", "0.0.3"]));
    user.post("actions/p/a?version=0.0.2", &json!({})).refused(404, "The action has no version 0.0.2.");
    assert_eq!(run(&user, "p/a", "&version=0.0.6"), "6");
    assert_eq!(user.delete("versions/p/a?version=0.0.6").ok(), json!({"deleted": 1}));
    user.get("actions/p/a?version=0.0.6").refused(404, "The action has no version 0.0.6.");

    let keep = |count: Value| annotated(json!({}), &json!({"keep-versions": count}));
    for invalid in [json!(51), json!(-1), json!(1.5), json!("3")] {
        user.put("actions/p/a?overwrite=true", &keep(invalid))
            .refused(400, "The annotation 'keep-versions' must be a whole number from 0 to 50.");
    }
    user.action("p/a", &keep(json!(2)));
    assert_eq!(history(&user, "p/a", "version"), json!(["0.0.9", "0.0.8", "0.0.7"]));
    assert_eq!(user.delete("versions/p/a").ok(), json!({"deleted": 2}));
    user.action("p/a", &keep(json!(0)));
    assert_eq!(history(&user, "p/a", "version"), json!(["0.0.10"]));

    for deletion in ["actions/p/a", "packages/p?force=true"] {
        user.action("p/a", &keep(json!(2)));
        user.put("actions/p/a?overwrite=true&canary=0", &returning("candidate")).ok();
        user.delete(deletion).ok();
        user.get("versions/p/a").refused(404, MISSING);
        user.put("packages/p?overwrite=true", &json!({})).ok();
        user.action("p/a", &returning("new"));
        assert_eq!((history(&user, "p/a", "version"), run(&user, "p/a", "")), (json!(["0.0.1"]), json!("new")));
    }
}

#[test]
fn other_namespaces_reach_only_the_versions_in_service() {
    let (owner, other) = (user("it-versions-owner"), user("it-versions-other"));
    owner.put("packages/p", &json!({"publish": true})).ok();
    owner.action("p/a", &with_history(returning("old")));
    owner.action("p/a", &returning("new"));
    let binding = json!({"binding": {"namespace": "it-versions-owner", "name": "p"}});
    for user in [&owner, &other] {
        user.put("packages/bound", &binding).ok();
    }
    // The owner goes first, so that the versions are cached.
    assert_eq!(run(&owner, "p/a", "&version=0.0.1"), "old");
    assert_eq!(run(&owner, "bound/a", "&version=0.0.1"), "old");

    let forbidden = "The supplied authentication is not authorized to access 'it-versions-owner/p/a'.";
    for path in ["/api/v1/namespaces/it-versions-owner/actions/p/a", "actions/bound/a"] {
        other.get(path).ok();
        for version in ["0.0.1", "0.0.2", "9.9.9"] {
            other.get(&format!("{path}?version={version}")).refused(403, forbidden);
            other.post(&format!("{path}?version={version}"), &json!({})).refused(403, forbidden);
        }
    }
    other.get("/api/v1/namespaces/it-versions-owner/versions/p/a").refused(403, forbidden);
    assert_eq!(other.get("versions/bound/a").status, 400);

    owner.put("canaries/p/a", &json!({"weight": 0})).ok();
    for record in both_ways(&other, "bound/a", &json!({})) {
        assert_eq!(record["response"]["result"]["code"], "old");
    }
    assert_eq!(other.get("actions/bound/a").ok()["version"], "0.0.2");
}

#[test]
fn a_rollback_repeats_the_checks_of_an_update() {
    let user = user("it-versions-checks");
    let web =
        || Client::new(super::node().addr, None).get("/api/v1/web/it-versions-checks/default/w.json?version=0.0.1");
    user.action("w", &with_history(annotated(returning("open"), &json!({"web-export": true}))));
    user.action("w", &annotated(returning("secured"), &json!({"require-whisk-auth": "secret"})));
    user.post("versions/w", &json!({})).refused(
        409,
        "Version 0.0.1 allows more than the current one, by its annotations require-whisk-auth. Force the rollback to restore them.",
    );
    assert_eq!(web().status, 401, "a web URL cannot choose a version");
    user.post("versions/w", &json!({"force": true})).ok();
    assert_eq!(web().ok()["code"], "open");
    user.post("versions/w", &json!({})).ok();
    assert_eq!(web().status, 401, "narrowing access needs no force");

    user.action("b", &returning("b"));
    sequence(&user, "a", &["b"]);
    user.action("a", &with_history(returning("a")));
    sequence(&user, "b", &["a"]);
    user.post("versions/a", &json!({})).refused(400, protocol::messages::SEQUENCE_CYCLIC);
}

#[test]
fn queued_work_keeps_its_version() {
    let node = TestNode::start("it-versions-queue", |config| config.containers.memory = protocol::ByteSize::mib(256));
    let user = node.user("it-versions-queue");
    let folder = tempfile::tempdir().unwrap();
    let (started, gate) = (folder.path().join("started"), folder.path().join("gate"));
    super::invoke::script(&user, "blocker", json!({"noted_in": started, "until": gate}));
    let accept = |path: &str| {
        let accepted = user.post(&format!("actions/{path}"), &json!({})).json();
        accepted["activationId"].as_str().unwrap_or_else(|| panic!("{accepted}")).to_owned()
    };
    // It takes all memory, so the others stay queued.
    accept("blocker");
    crate::cluster::levels::until("the blocker to start", || started.exists());

    for name in ["pinned", "split"] {
        user.action(name, &returning("old"));
    }
    let mut queued = vec![(accept("pinned?version=0.0.1"), "old")];
    user.action("pinned", &with_history(returning("new")));
    user.put("actions/split?overwrite=true&canary=0", &returning("new")).ok();
    queued.push((accept("split"), "old"));
    user.put("canaries/split", &json!({"weight": 100})).ok();
    queued.extend([(accept("split"), "new"), (accept("pinned"), "new"), (accept("pinned?version=0.0.1"), "old")]);
    user.put("canaries/split", &json!({"weight": 50})).ok();

    std::fs::write(gate, "").unwrap();
    for (id, expected) in queued {
        let record = user.record(&id);
        assert_eq!(record["response"]["result"]["code"], expected, "{record}");
    }
}
