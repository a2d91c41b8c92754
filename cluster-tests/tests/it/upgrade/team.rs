//! Keys with roles, secrets, state and the audit trail need feature level 3, and a backup keeps them. `slow` runs the
//! same checks in the rolling upgrade.

use cluster_tests::feeds::TestFeed;

use super::*;
use crate::{feeds::webhook::post_signed, state};

const VALUE: &str = "hunter2";
const TOKEN: &str = "0123456789abcdef0123456789abcdef";

/// What a team has stored.
#[derive(serde::Serialize, serde::Deserialize)]
pub struct Team {
    /// Of a viewer, an invoker and a revoked deployer.
    keys: [String; 3],
    /// The newest entries of the audit trail.
    trail: Value,
}

/// A simulated action returns the variable `ANSWER`.
fn action() -> Value {
    let named = json!({ "key": "whisp-secrets", "value": ["ANSWER"] });
    json!({ "exec": { "kind": "nodejs:20", "code": "echo" }, "annotations": [named] })
}

fn signed_webhook() -> Value {
    json!({ "token": TOKEN, "signature": "github", "secret": { "secret": "ANSWER" } })
}

impl Team {
    pub fn create(node: &TestNode) -> Self {
        let keys = ["viewer", "invoker", "deployer"].map(|role| node.api().create_key(role, role));
        let deployer = Api::new(node.address(), &keys[2]);
        deployer.put("/secrets/ANSWER", &json!({ "value": VALUE })).expect(200);
        deployer.put(&state::at("n?ttl=never"), &json!(40)).expect(200);
        deployer.put("/actions/confidential", &action()).expect(200);
        TestFeed::as_user(node, &keys[2], "signed", "webhook/receive").succeeds("CREATE", &signed_webhook());
        TestFeed::create(node, "watched", "state/changes", &json!({ "prefix": "n" }));
        node.api().delete("/keys/deployer").expect(200);
        let trail = node.api().get("/audit?limit=1000").expect(200);
        let is_of_secret = |entry: &Value| entry["request"] == "PUT secrets/ANSWER" && entry["key"] == "deployer";
        assert!(trail.as_array().expect("a list").iter().any(is_of_secret), "{trail}");
        Self { keys, trail }
    }

    pub fn assert_works(&self, node: &TestNode) {
        let [viewer, invoker, revoked] = self.keys.each_ref().map(|key| Api::new(node.address(), key));
        assert_eq!(viewer.get("/secrets").expect(200)[0]["name"], "ANSWER");
        viewer.invoke("confidential", &json!({})).expect(403);
        assert_eq!(invoker.invoke("confidential", &json!({})).expect(200)["response"]["result"]["ANSWER"], VALUE);
        invoker.delete("/actions/confidential").expect(403);
        revoked.get("/actions").expect(401);
        let add =
            |by| node.api().post(&state::at(&format!("n?increment={by}")), &json!({})).expect(200)["value"].take();
        assert_eq!([2, -2].map(add), [42, 40]);
        let etag = node.api().get(&state::at("n")).headers["etag"].clone();
        let changes = TestFeed::existing(node, node.key(), "watched", "state/changes");
        changes.wait_for("the change", |payloads| payloads.iter().any(|it| it["etag"] == etag));
        let url = format!("http://{}/api/v1/hooks/tester/signed/{TOKEN}", node.address());
        assert_eq!([VALUE, "wrong"].map(|secret| post_signed(&url, secret)), [202, 403]);
        let next = self.trail[0]["id"].as_u64().expect("an ID") + 1;
        assert_eq!(node.api().get(&format!("/audit?limit=1000&before={next}")).expect(200), self.trail);
    }
}

#[test]
fn roles_secrets_and_the_audit_trail_work_on_data_of_level_2_and_survive_a_restore() {
    let fixture = Fixture::of_level(2);
    let node = fixture.start_on_data_dir();
    work::open_gate(&node);
    let team = Team::create(&node);
    team.assert_works(&node);

    let folder = tempfile::tempdir().expect("a folder");
    let backup = folder.path().join("backup");
    wait::until(TIMEOUT, "the fixture's work to end", || {
        node.api().get("/active-activations").expect(200) == json!([])
    });
    node.command(&["cluster", "backup", text(&backup)]);
    let restored = start_restored(&current(), &backup, node.key());
    team.assert_works(&restored);

    let api = restored.api();
    api.put("/secrets/ANSWER", &json!({ "value": "changed" })).expect(200);
    assert_eq!(api.invoke("confidential", &json!({})).expect(200)["response"]["result"]["ANSWER"], "changed");
    let trail = api.get("/audit?limit=2").expect(200);
    assert_eq!((&trail[0]["request"], &trail[1]), (&json!("PUT secrets/ANSWER"), &team.trail[0]));
}

#[test]
fn a_writers_state_write_is_applied_once_across_a_restore() {
    let node: TestNode = Fixture::of_level(3).start_on_data_dir();
    let sum = |node: &TestNode, key: &str| state::increment_as_writer(&node.api(), key).expect(200)["value"].take();
    assert_eq!(["a.1", "a.2", "a.2", "a.3", "a.4"].map(|key| sum(&node, key)), [1, 2, 2, 3, 4]);

    let folder = tempfile::tempdir().expect("a folder");
    let backup = folder.path().join("backup");
    node.command(&["cluster", "backup", text(&backup)]);
    let restored: TestNode = start_restored(&current(), &backup, node.key());
    state::increment_as_writer(&restored.api(), "a.3").expect(422);
    assert_eq!(["a.4", "a.5"].map(|key| sum(&restored, key)), [4, 5]);
}
