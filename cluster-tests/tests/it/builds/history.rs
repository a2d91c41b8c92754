//! The logs that builds leave behind.

use super::*;

pub fn builds(api: &Api, query: &str) -> Vec<Value> {
    api.get(&format!("/buildlogs?{query}")).expect(200)["builds"].as_array().unwrap().clone()
}

fn output(api: &Api, build: &Value) -> Vec<String> {
    let found = builds(api, &format!("id={}", build["id"].as_str().unwrap()));
    serde_json::from_value(found[0]["output"].clone()).unwrap()
}

fn running(command: &str) -> Value {
    commanded(&zip(&[("index.js", "exports.main = () => ({});")]), command, "")
}

#[test]
fn a_builds_log_is_bounded_masked_private_and_kept_until_a_purge() {
    let mut node = TestNode::start(program(), Options::default());
    let api = node.api();
    set_secret(&api, "TOKEN", "correct horse");
    api.put("/actions/a", &with_token(running("echo got $TOKEN"))).expect(200);
    api.put("/actions/A", &running("seq 20000; exit 3")).expect(400);
    api.delete("/actions/a").expect(200);
    node.kill();
    node.start_again();

    let api = node.api();
    let [failed, succeeded]: [Value; 2] = builds(&api, "").try_into().unwrap();
    assert_eq!([&failed["outcome"], &succeeded["outcome"]], ["failed", "succeeded"]);
    assert_eq!(failed["error"], "The build failed: `seq 20000; exit 3` failed with exit code 3");
    let lines = output(&api, &failed);
    assert!(lines[0].ends_with(" earlier lines were left out)"), "{}", lines[0]);
    assert_eq!((lines.len(), lines.last().unwrap().as_str()), (1001, "20000"));
    assert!(output(&api, &succeeded).contains(&"got ***".to_owned()));
    assert_eq!(builds(&api, "name=a"), [succeeded]);

    // A viewer may call these routes.
    for route in ["livelogs", "logsearch"] {
        assert_eq!(api.get(&format!("/{route}")).expect(200)["lines"], json!([]));
        api.get(&format!("/{route}?name=%23builds")).expect(400);
    }
    api.get("/buildlogs?id=latest").expect(400);
    let neighbour = Api::new(node.address(), &node.create_user("neighbour"));
    assert!(builds(&neighbour, &format!("id={}", failed["id"].as_str().unwrap())).is_empty());

    node.command(&["user", "delete", "tester"]);
    node.command(&["user", "purge", "tester", "--yes"]);
    assert!(builds(&Api::new(node.address(), &node.create_user("tester")), "").is_empty());
}
