//! What a user can do about a stuck key.

use cluster_tests::{background::Background, client_command::ClientCommand};
use serde_json::json;

use crate::retries::fixture::{TIMEOUT, attempts, dead_letter, put, put_failing, start};

#[test]
fn a_stuck_key_delays_no_other_redrive_and_can_be_retried_or_cancelled() {
    let mut node = start("[activations]\nbacklog = 30\n");
    let (api, user) = (node.api(), ClientCommand::new(&node));
    let send = |action: &str, key: &str| api.with_header("x-whisp-ordering-key", key).fire(action, &json!({}));
    put_failing(&api, "copy", json!({ "max": 0 }));
    let [of_full_key, of_idle_key] = ["full", "idle"].map(|key| {
        let id = send("copy", key);
        dead_letter(&api, &id);
        let letters = api.get("/dead-letters?orderingKeys=true").expect(200);
        let letter = letters.as_array().unwrap().iter().find(|letter| letter["activationId"] == id);
        assert_eq!(letter.unwrap()["orderingKeys"], json!([key]));
        id
    });
    for action in ["copy", "mail"] {
        put_failing(&api, action, json!({ "max": 1, "backoff": "1h" }));
    }
    let [full, unwanted, mail] = [("copy", "full"), ("copy", "unwanted"), ("mail", "unwanted")].map(|(action, key)| {
        let ids = [(); 3].map(|()| send(action, key));
        api.record(&ids[0], TIMEOUT);
        ids
    });
    put(&api, "copy", json!(null), json!({}));
    let mut redrive = Background::start(&mut user.command(&["dlq", "redrive", "--all"]));
    redrive.wait_for(&format!("redrove {of_idle_key}"));
    api.get(&format!("/dead-letters/{of_full_key}")).expect(200);

    let cancel = ["activation", "cancel", "--all", "copy", "--ordering-key", "unwanted"];
    assert_eq!(user.ok(&cancel), "ok: cancelled 3 activations of copy\n");
    for id in &unwanted[1..] {
        assert_eq!(api.record(id, TIMEOUT)["response"]["result"]["error"], "The activation was cancelled.");
    }
    assert!(user.fails(1, &cancel).contains("nothing to cancel"));

    assert!(user.fails(153, &["activation", "retry", &full[1]]).contains("does not wait for a retry"));
    ClientCommand::with_key(&node, &node.create_user("other")).fails(148, &["activation", "retry", &full[0]]);
    assert_eq!(user.ok(&["activation", "retry", "--all", "copy"]), "ok: retrying 1 activation of copy\n");
    assert_eq!(attempts(&api, &full[0])[1]["response"]["success"], true);
    assert!(redrive.wait().success(), "{}", redrive.output());

    user.ok(&["activation", "retry", &mail[0]]);
    assert_eq!(dead_letter(&api, &mail[0])["attempts"], 2);
    node.stop();
}
