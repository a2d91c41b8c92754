//! The key-value store on one node. `chaos` checks that it is linearizable, and `upgrade::team` its backup and upgrade.

mod changes;
mod tokens;

use std::{fs::File, time::Duration};

use cluster_tests::{
    archive::{Zip, input_text},
    client::{ActionOptions, Api, Reply},
    client_command::ClientCommand,
    node::{Options, TestNode, program},
    packages, wait,
};
use serde_json::{Value, json};
use whisp_testkit::skip;

const TIMEOUT: Duration = Duration::from_secs(90);
const BASE: &str = "//api/v1/state/containers/_";

pub fn at(key: &str) -> String {
    format!("{BASE}/data/{key}")
}

/// Increments the key `sum` with a sequential `idempotency_key`.
pub fn increment_as_writer(api: &Api, idempotency_key: &str) -> Reply {
    let api: Api = api.with_header("x-whisp-idempotency", "sequential").with_header("Idempotency-Key", idempotency_key);
    api.post(&at("sum?increment=1"), &json!({}))
}

fn start(settings: &str) -> TestNode {
    TestNode::start(
        program(),
        Options { config: format!("containers.prewarm = []\n{settings}\n"), ..Options::default() },
    )
}

fn batch(api: &Api, operations: Value) -> Reply {
    api.post(&format!("{BASE}/batch"), &json!({ "operations": operations }))
}

#[test]
fn adobes_client_works_unchanged_in_an_action() {
    let packages = match packages::adobe_state() {
        Ok(packages) => packages,
        Err(why) => return skip(&why),
    };
    let node = start("");
    let api = node.api();
    for row in 0..32 {
        batch(&api, (0..32).map(|n| json!({ "op": "increment", "key": format!("page.{row}.{n}") })).collect())
            .expect(200);
    }
    assert_eq!(ClientCommand::new(&node).ok(&["state", "list"]).lines().count(), 1024);
    let zip = Zip::default().file("index.js", 0o644, input_text("state.js"));
    let code = zip.folder("node_modules", &packages.join("node_modules")).code();
    let annotations = Some(json!([{ "key": "provide-api-key", "value": true }]));
    api.put_action("adobe", "nodejs:20", &code, ActionOptions { annotations, ..ActionOptions::default() });
    assert_eq!(api.invoke_to_record("adobe", &json!({}))["response"]["result"], json!({ "value": "grüezi" }));

    let code =
        "exports.main = async () => ({ key: await (await require('@adobe/aio-lib-state').init()).put('loop', 'x') })";
    let code =
        Zip::default().file("index.js", 0o644, code).folder("node_modules", &packages.join("node_modules")).code();
    let annotations = Some(json!([{ "key": "provide-api-key", "value": true }]));
    api.put_action("again", "nodejs:20", &code, ActionOptions { annotations, ..ActionOptions::default() });
    changes::assert_loop_is_stopped(&node, "again");
}

#[test]
fn a_key_expires_only_if_its_writer_says_so() {
    const NEVER: &str = "253402300799999";
    let node = start("");
    let api = node.api();
    let expiry_after = |api: &Api, path: &str| {
        api.put(path, &json!(1)).expect(200);
        api.get(&at("k")).headers["x-key-expires-ms"].clone()
    };
    let (named, node_fetch) = (at("k").replace("/_/", "/tester/"), api.with_header("User-Agent", "node-fetch/1.0"));
    assert_eq!(expiry_after(&api, &at("k?ttl=keep")), NEVER);
    assert_eq!(expiry_after(&api, &named), NEVER);
    assert_eq!(expiry_after(&node_fetch, &at("k")), NEVER);
    assert_ne!(expiry_after(&node_fetch, &named), NEVER, "this is how Adobe's client writes");
    let asked = expiry_after(&api, &at("k?ttl=600"));
    assert_eq!(expiry_after(&api, &at("k?ttl=keep")), asked);
    api.put(&at("k?ttl=0"), &json!(1)).expect(400);
}

#[test]
fn writes_are_conditional_atomic_durable_and_applied_once() {
    let mut node = start("");
    let (api, one) = (node.api(), json!(1));
    api.put(&at("brief?ttl=1"), &one).expect(200);
    let create = || api.with_header("If-None-Match", "*").put(&at("lock"), &one);
    let etag = create().headers["etag"].clone();
    create().expect(412);
    api.with_header("If-None-Match", &etag).get(&at("lock")).expect(304);
    let transfer =
        json!([{ "op": "increment", "key": "n", "by": 5 }, { "op": "delete", "key": "lock", "ifMatch": etag }]);
    let keyed =
        |api: &Api, operations: &Value| batch(&api.with_header("Idempotency-Key", "transfer"), operations.clone());
    let applied = keyed(&api, &transfer).expect(200);
    assert_eq!((&applied["values"], &applied["deleted"]), (&json!([5]), &one));
    assert!(batch(&api, transfer.clone()).expect(412)["error"].as_str().unwrap().contains("'lock'"));
    keyed(&api, &json!([transfer[0]])).expect(422);
    for wrong in ["n?tll=5", "n?ttl=-1", "n?ttl=31536001", "a%2Fb", &"k".repeat(1025)] {
        api.put(&at(wrong), &one).expect(400);
    }
    api.delete(BASE).expect(400);
    api.post(&at("n?increment=1"), &json!({ "by": 5 })).expect(400);
    // Storing the encoded bytes would lose the encoding.
    api.with_header("Content-Encoding", "gzip").put(&at("n"), &one).expect(400);

    node.kill();
    node.start_again();
    let api = node.api();
    assert_eq!(keyed(&api, &transfer).expect(200), applied);
    assert_eq!(api.post(&at("n?increment=-2"), &json!({})).expect(200)["value"], 3);
    wait::until(TIMEOUT, "the unread key to be reclaimed", || api.get(BASE).expect(200)["keys"] == 1);
    wait::until(TIMEOUT, "the gauge", || node.metric("whisp_state_keys") >= 1.0);
    api.put(&at("brief?ttl=1"), &one).expect(200);
    wait::until(TIMEOUT, "the expiry", || api.get(&format!("{BASE}/data")).expect(200)["keys"] == json!(["n"]));
    api.get(&at("brief")).expect(404);
}

#[test]
fn a_writer_has_one_receipt_until_its_namespace_is_purged() {
    let mut node: TestNode = start("");
    let sum = |api: &Api, key: &str| increment_as_writer(api, key).expect(200)["value"].take();
    assert_eq!(["a.1", "a.1", "a.2", "a.9"].map(|key| sum(&node.api(), key)), [1, 1, 2, 3]);
    node.kill();
    node.start_again();
    let api: Api = node.api();
    assert_eq!(sum(&api, "a.9"), 3);
    assert!(increment_as_writer(&api, "a.2").expect(422).to_string().contains("higher number"));
    assert_eq!(sum(&Api::new(node.address(), &node.create_user("tester2")), "a.2"), 1);

    for wrong in ["a", "a.", ".1", "a.-1", "a.18446744073709551616", &format!("{}.1", "a".repeat(65))] {
        assert!(increment_as_writer(&api, wrong).expect(400).to_string().contains("WRITER.NUMBER"), "{wrong}");
    }
    let in_mode = |mode: &str| api.with_header("x-whisp-idempotency", mode);
    in_mode("sequential").with_header("Idempotency-Key", "a.9").delete(&at("sum")).expect(422);
    in_mode("random").with_header("Idempotency-Key", "a.10").delete(&at("sum")).expect(400);
    in_mode("sequential").delete(&at("sum")).expect(400);
    in_mode("sequential").delete(&format!("{BASE}?matchData=*")).expect(400);

    node.command(&["user", "delete", "tester"]);
    assert_eq!(node.command(&["user", "purge", "tester", "--yes"]), "Purged tester: 1 idempotency key, 1 state key");
    assert_eq!(sum(&Api::new(node.address(), &node.create_user("tester")), "a.9"), 1);
}

#[test]
fn each_namespace_has_its_own_keys_and_limit_until_it_is_purged() {
    let node = start("state.max_size = '1.5MB'");
    let (user, other) = (ClientCommand::new(&node), ClientCommand::with_key(&node, &node.create_user("tester2")));
    let binary: Vec<u8> = (0..=255).cycle().take(1 << 20).collect();
    let file = user.write("binary", &binary);
    let put =
        |user: &ClientCommand, key| user.command(&["state", "put", key]).stdin(File::open(&file).unwrap()).output();
    assert!(put(&user, "first").unwrap().status.success());
    assert!(String::from_utf8_lossy(&put(&user, "second").unwrap().stderr).contains("would exceed 1572864 bytes"));
    assert!(put(&other, "second").unwrap().status.success());
    other.fails(148, &["state", "get", "first"]);
    node.api().post(&at("first?increment=1"), &json!({})).expect(409);

    let etag = user.json(&["state", "put", "text", "-5", "--if-absent"])["etag"].take();
    assert_eq!(
        user.json(&["state", "get", "text"]),
        json!({ "key": "text", "value": "-5", "etag": etag, "expires": null })
    );
    let swap = ["state", "put", "text", "new", "--ttl", "1h", "--if-match", etag.as_str().unwrap()];
    user.ok(&swap);
    assert!(user.fails(156, &swap).contains("does not hold"));
    assert_eq!(user.ok(&["state", "list", "te"]), "text\n");
    user.ok(&["state", "delete", "first"]);
    assert_eq!(user.ok(&["state", "usage"]), "keys: 1\nbytes: 71 of 1572864\n");

    node.command(&["user", "delete", "tester"]);
    assert!(String::from_utf8_lossy(&node.try_command(&["user", "create", "tester"]).stderr).contains("1 state key"));
    assert_eq!(node.command(&["user", "purge", "tester", "--yes"]), "Purged tester: 1 state key");
    Api::new(node.address(), &node.create_user("tester")).get(&at("text")).expect(404);
    assert!(other.command(&["state", "get", "second"]).output().unwrap().stdout == binary);
}

#[test]
fn state_stops_growing_before_the_disk_is_short() {
    let mut node = start("");
    node.api().put(&at("kept"), &json!(1)).expect(200);
    node.stop();
    let disk = rustix::fs::statvfs(node.data_dir()).unwrap();
    node.configure(&format!("min_free_disk = '{}MB'", (disk.f_bavail * disk.f_frsize / 2) >> 20));
    node.start_again();
    let api = node.api();
    assert!(api.put(&at("new"), &json!(1)).expect(503)["error"].as_str().unwrap().contains("low on disk space"));
    api.put(&at("kept"), &json!(2)).expect(200);
    api.delete(&at("kept")).expect(204);
    api.put("/packages/tools", &json!({})).expect(200);
}
