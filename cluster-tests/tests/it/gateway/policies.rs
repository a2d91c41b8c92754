//! Gateway policies on real nodes: keys, sharing and rate limits here, and tokens in `tokens`.

mod tokens;

use std::{process::Command, thread, time::Duration};

use cluster_tests::{
    client::{ActionOptions, Api, Reply},
    cluster::{Cluster, with_config},
    node::{TestNode, program},
    wait,
};
use serde_json::{Value, json};

const TIMEOUT: Duration = Duration::from_secs(60);
const APIMGMT: &str = "//api/v1/web/whisk.system/apimgmt";

/// Stores the web action that all test APIs call. The simulated backend returns its arguments.
fn put_echo(owner: &Api) {
    let annotations = Some(json!([{ "key": "web-export", "value": true }]));
    owner.put_action("echo", "nodejs:20", "echo", ActionOptions { annotations, ..ActionOptions::default() });
}

/// Creates or replaces the API `base_path`, with `policies` at its root and a GET for each member of `operations`.
fn import(owner: &Api, base_path: &str, mut policies: Value, operations: Value) -> Reply {
    for (path, operation) in operations.as_object().unwrap() {
        policies["paths"][path]["get"] = operation.clone();
    }
    let invoke = json!({ "target-url": "https://localhost/api/v1/web/tester/default/echo.json", "verb": "keep" });
    policies["x-ibm-configuration"] = json!({ "assembly": { "execute": [{ "invoke": invoke }] } });
    (policies["swagger"], policies["basePath"], policies["info"]) = (json!("2.0"), json!(base_path), json!({}));
    owner.post(&format!("{APIMGMT}/createApi.http"), &json!({ "apidoc": { "namespace": "_", "swagger": policies } }))
}

fn call(node: &TestNode, path: &str, headers: &[(&str, &str)]) -> Reply {
    let client = headers.iter().fold(Api::new(node.address(), ""), |api, (name, value)| api.with_header(name, value));
    client.get(&format!("//api/tester{path}"))
}

/// A new key's id and secret.
#[track_caller]
fn issue(caller: &Api, base_path: &str) -> (String, String) {
    let key = caller.post(&format!("/apikeys?api={base_path}&owner=tester"), &json!({ "name": "test" })).expect(200);
    (key["id"].as_str().unwrap().to_owned(), key["key"].as_str().unwrap().to_owned())
}

#[track_caller]
fn assert_rejected(reply: &Reply, status: u16, message: &str) {
    assert_eq!(
        (reply.status, reply.json()),
        (status, json!({ "status": status, "message": format!("Error: {message}") }))
    );
}

#[track_caller]
fn assert_error(reply: Reply, status: u16, part: &str) {
    let body = reply.expect(status);
    assert!(body["error"].as_str().is_some_and(|error| error.contains(part)), "{body}");
}

fn is_on_disk(node: &TestNode, text: &str) -> bool {
    let grep = Command::new("grep").args(["-rqF", text]).arg(node.data_dir()).env("LC_ALL", "C").status();
    grep.unwrap().success()
}

fn api_key() -> Value {
    json!({ "securityDefinitions": { "key": { "type": "apiKey" } } })
}

#[test]
fn keys_are_issued_checked_shared_and_revoked() {
    let mut node = TestNode::start(program(), with_config(""));
    let owner = node.api();
    put_echo(&owner);
    import(&owner, "/shop", api_key(), json!({ "/items": {}, "/open": { "security": [] } })).expect(200);
    let (id, key) = issue(&owner, "/shop");
    assert!(is_on_disk(&node, &id), "the search must be able to find a record");
    assert_keys_are_checked(&node, &id, &key);
    assert!(!is_on_disk(&node, &key[22..]));
    assert_client_secrets_are_checked(&node, &key);
    assert_bad_requests_change_nothing(&node, &key);
    assert_shares_control_other_namespaces(&node);

    let listed = owner.get("/apikeys?api=/shop").expect(200);
    let expected =
        json!({ "id": id, "name": "test", "namespace": "tester", "enabled": true, "created": listed[0]["created"] });
    assert_eq!(listed, json!([expected]));
    node.stop();
    assert!(!node.log().contains(&key[22..]));
    node.start_again();
    let owner = node.api();
    let with_key = |key: &str| call(&node, "/shop/items", &[("x-api-key", key)]).status;
    assert_eq!(with_key(&key), 200);

    let (_, kept) = issue(&owner, "/shop");
    owner.delete(&format!("/apikeys/{id}?api=/shop")).expect(200);
    assert_error(owner.delete(&format!("/apikeys/{id}?api=/shop")), 404, "The key does not exist.");
    import(&owner, "/shop", api_key(), json!({ "/items": {} })).expect(200);
    assert_eq!([with_key(&key), with_key(&kept)], [401, 200]);

    owner.put("/apisharing?api=/shop", &json!({ "sharing": "public" })).expect(200);
    owner.delete(&format!("{APIMGMT}/deleteApi.http?basepath=/shop")).expect(200);
    let late = Api::new(node.address(), &node.create_user("later"));
    assert_eq!(late.get("/sharedapis").expect(200), json!([]));
    import(&owner, "/shop", api_key(), json!({ "/items": {} })).expect(200);
    assert_eq!((with_key(&kept), owner.get("/apikeys?api=/shop").expect(200)), (401, json!([])));
}

#[test]
fn an_action_gets_no_key_of_its_caller() {
    let node = TestNode::start(program(), with_config(""));
    let owner = node.api();
    put_echo(&owner);
    let policies = json!({
        "security": [{ "header": [] }, { "query": [] }, { "client_id": [], "client_secret": [] }],
        "securityDefinitions": {
            "header": { "type": "apiKey" },
            "query": { "type": "apiKey", "in": "query", "name": "key" },
            "client_id": { "type": "apiKey" },
            "client_secret": { "type": "apiKey" },
        },
    });
    import(&owner, "/shop", policies, json!({ "/items": {}, "/open": { "security": [] } })).expect(200);
    let (id, key) = issue(&owner, "/shop");
    for path in ["/shop/items", "/shop/open"] {
        for reply in [
            call(&node, &format!("{path}?a=b"), &[("X-API-Key", &key)]),
            call(&node, &format!("{path}?a=b"), &[("x-client-id", &id), ("x-client-secret", &key)]),
            call(&node, &format!("{path}?key={key}&a=b&k%65y={}", key.replace('_', "%5F")), &[]),
        ] {
            assert!(!reply.text.contains(&key[22..]), "{}", reply.text);
            let seen = reply.expect(200);
            assert_eq!(seen["a"], "b");
            assert!(seen["__ow_headers"]["x-forwarded-url"].as_str().unwrap().ends_with("?a=b"), "{seen}");
            assert_eq!(seen["__ow_headers"]["x-api-key-id"] == id, path == "/shop/items");
        }
    }
    assert_eq!(call(&node, "/shop/open?key=colour", &[]).expect(200)["key"], "colour");
}

#[test]
fn a_document_that_has_lost_an_operations_security_is_refused() {
    let node = TestNode::start(program(), with_config(""));
    let owner = node.api();
    put_echo(&owner);
    let mut policies = api_key();
    policies["security"] = json!([{ "key": [] }, {}]);
    let replace = |admin: Value| import(&owner, "/shop", policies.clone(), json!({ "/items": {}, "/admin": admin }));
    replace(json!({ "security": [{ "key": [] }] })).expect(200);
    assert_error(replace(json!({})), 502, "lacks the 'security' of GET /admin");
    assert_error(import(&owner, "/shop", json!({}), json!({ "/admin": {} })), 502, "would let anyone call GET /admin");
    call(&node, "/shop/admin", &[]).expect(401);
    replace(json!({ "security": [] })).expect(200);
    call(&node, "/shop/admin", &[]).expect(200);
}

fn assert_keys_are_checked(node: &TestNode, id: &str, key: &str) {
    let seen = call(node, "/shop/items", &[("X-API-Key", key)]).expect(200);
    assert_eq!(seen["__ow_headers"]["x-api-key-id"], id);
    call(node, "/shop/items", &[("X-API-Key", key), ("X-OIDC-Sub", "forged")]).expect(400);
    assert_eq!(call(node, "/shop/open", &[("X-API-Key", key)]).expect(200)["__ow_headers"].get("x-api-key-id"), None);
    assert_rejected(&call(node, "/shop/items", &[]), 401, "Unauthorized");
    for wrong in ["", id, &key[..key.len() - 1], &format!("{key}0")] {
        assert_rejected(&call(node, "/shop/items", &[("x-api-key", wrong)]), 401, "Unauthorized");
    }

    let in_query = json!({ "securityDefinitions": { "key": { "type": "apiKey", "in": "query", "name": "key" } } });
    import(&node.api(), "/query", in_query, json!({ "/items": {} })).expect(200);
    let (_, own) = issue(&node.api(), "/query");
    assert_eq!([&own, key].map(|key| call(node, &format!("/query/items?a=b&key={key}"), &[]).status), [200, 401]);
}

fn assert_client_secrets_are_checked(node: &TestNode, key_of_other_api: &str) {
    let part = |name, role| json!({ "in": "header", "name": name, "type": "apiKey", "x-key-type": role });
    let policies = json!({
        "security": [{ "client_id": [], "client_secret": [] }],
        "securityDefinitions": {
            "client_id": part("My-Id", "clientId"),
            "client_secret": part("My-Secret", "clientSecret"),
        },
    });
    import(&node.api(), "/pair", policies, json!({ "/items": {} })).expect(200);
    let ((id, secret), (other_id, _)) = (issue(&node.api(), "/pair"), issue(&node.api(), "/pair"));
    call(node, "/pair/items", &[("my-id", &id), ("my-secret", &secret)]).expect(200);
    assert_rejected(&call(node, "/pair/items", &[("my-secret", &secret)]), 401, "My-Id required");
    assert_rejected(&call(node, "/pair/items", &[("my-id", &id)]), 401, "My-Secret required");
    for (id, secret) in [(&*other_id, &*secret), (&key_of_other_api[6..22], key_of_other_api)] {
        let reply = call(node, "/pair/items", &[("my-id", id), ("my-secret", secret)]);
        assert_rejected(&reply, 401, "Secret mismatch or not subscribed to this api.");
    }
}

fn assert_bad_requests_change_nothing(node: &TestNode, key: &str) {
    let owner = node.api();
    let basic = json!({ "securityDefinitions": { "login": { "type": "basic" } } });
    assert_error(
        import(&owner, "/shop", basic, json!({ "/items": {} })),
        502,
        "Cannot enforce security definition 'login'",
    );
    assert_eq!([key, "none"].map(|key| call(node, "/shop/items", &[("x-api-key", key)]).status), [200, 401]);

    import(&owner, "/free", json!({}), json!({ "/items": {} })).expect(200);
    assert_error(owner.request("POST", "/apikeys?api=/free", None).unwrap(), 409, "does not check keys");
    assert_error(owner.put("/apisharing?api=/free", &json!({ "sharing": "private" })), 409, "does not check keys");
    assert_error(owner.get("/apikeys"), 400, "'api' is required");
    assert_error(owner.get("/apikeys?api=/none"), 404, "does not exist");
    assert_error(owner.post("/apikeys?api=/shop", &json!({ "name": "a\nb" })), 400, "no control characters");
    assert_error(owner.post("/apikeys?api=/shop", &json!({ "key": "mine" })), 400, "unknown field `key`");
    assert_error(owner.delete("/apikeys/xyz?api=/shop"), 400, "hexadecimal");
    let share = |body: Value| owner.put("/apisharing?api=/shop", &body);
    assert_error(share(json!({ "sharing": "all" })), 400, "`private`, `namespaces`, `public`");
    assert_error(share(json!({ "sharing": "public", "namespaces": ["a"] })), 400, "needs the sharing 'namespaces'");
    let many: Vec<String> = (0..101).map(|number| format!("n{number}")).collect();
    assert_error(share(json!({ "sharing": "namespaces", "namespaces": many })), 400, "at most 100");
}

fn assert_shares_control_other_namespaces(node: &TestNode) {
    const KEYS: &str = "/apikeys?api=/shop&owner=tester";
    let owner = node.api();
    let [alice, bob] = ["alice", "bobby"].map(|name| Api::new(node.address(), &node.create_user(name)));
    let share = |body: Value| owner.put("/apisharing?api=/shop", &body).expect(200);
    let with_key = |key: &str| call(node, "/shop/items", &[("x-api-key", key)]);
    assert_eq!(owner.get("/apisharing?api=/shop").expect(200)["sharing"], "private");
    let missing = alice.get("/apikeys?api=/none&owner=tester").expect(404);
    assert_eq!(alice.get(KEYS).expect(404)["error"], missing["error"]);
    alice.post(KEYS, &json!({})).expect(404);

    share(json!({ "sharing": "namespaces", "namespaces": ["alice"] }));
    let url = format!("http://{}/api/tester/shop", node.address());
    assert_eq!(alice.get("/sharedapis").expect(200), json!([{ "owner": "tester", "api": "/shop", "url": url }]));
    assert_eq!(bob.get("/sharedapis").expect(200), json!([]));
    bob.post(KEYS, &json!({})).expect(404);
    alice.put("/apisharing?api=/shop&owner=tester", &json!({ "sharing": "public" })).expect(403);
    let (alices_id, alices) = issue(&alice, "/shop");
    with_key(&alices).expect(200);

    share(json!({ "sharing": "private" }));
    assert_rejected(&with_key(&alices), 401, "The API is no longer shared with the namespace that issued this key.");
    let listed = alice.get(KEYS).expect(200);
    assert_eq!((listed.as_array().unwrap().len(), &listed[0]["enabled"]), (1, &json!(false)));

    share(json!({ "sharing": "public" }));
    with_key(&alices).expect(200);
    let bobs: Vec<String> = (0..20).map(|_| issue(&bob, "/shop").1).collect();
    assert_error(bob.post(KEYS, &json!({})), 409, "limit of 20 keys");
    bob.delete(&format!("/apikeys/{alices_id}?api=/shop&owner=tester")).expect(404);
    assert_eq!(owner.get(&format!("{KEYS}&count=true")).expect(200), json!({ "apikeys": 22 }));
    owner.delete(&format!("/apikeys/{alices_id}?api=/shop")).expect(200);
    assert_eq!([&alices, &bobs[0]].map(|key| with_key(key).status), [401, 200]);

    // A later user of the same name inherits neither keys nor shares.
    share(json!({ "sharing": "namespaces", "namespaces": ["alice", "bobby"] }));
    node.command(&["user", "delete", "bobby"]);
    assert_rejected(&with_key(&bobs[0]), 401, "Unauthorized");
    assert_eq!(owner.get("/apisharing?api=/shop").expect(200)["namespaces"], json!(["alice"]));
}

mod cluster {
    use super::*;

    #[test]
    fn keys_and_rate_limits_hold_across_nodes() {
        let cluster = Cluster::start(program(), 3);
        let (nodes, owner) = (&cluster.nodes, cluster.nodes[0].api());
        for node in nodes {
            wait::until(TIMEOUT, "gossip to list all nodes", || node.api().get("//invokers/ready").status == 200);
        }
        put_echo(&owner);
        let mut policies = api_key();
        policies["x-ibm-rate-limit"] =
            json!([{ "rate": 5, "unit": "hour" }, { "rate": 8, "unit": "day", "scope": "api" }]);
        import(&owner, "/shop", policies.clone(), json!({ "/items": {} })).expect(200);

        // Keys that are issued at the same time on different nodes all work on every node at once.
        let keys = thread::scope(|scope| {
            let issuing: Vec<_> =
                nodes.iter().map(TestNode::api).map(|api| scope.spawn(move || issue(&api, "/shop"))).collect();
            issuing.into_iter().map(|thread| thread.join().unwrap()).collect::<Vec<_>>()
        });
        let with_key = |node: usize, key: usize| call(&nodes[node % 3], "/shop/items", &[("x-api-key", &keys[key].1)]);
        let retry_after = |reply: Reply| {
            assert_rejected(&reply, 429, "Rate limit exceeded");
            reply.headers["retry-after"].parse::<u64>().unwrap()
        };
        assert_eq!(
            [0, 1, 2, 0, 1, 2, 0, 1].map(|node| with_key(node, 0).status),
            [200, 200, 200, 200, 200, 429, 429, 429]
        );
        assert!((1..=3600).contains(&retry_after(with_key(0, 0))));
        assert_eq!([0, 1, 2, 0].map(|node| with_key(node, 1).status), [200, 200, 200, 429]);
        assert!((3601..=86_400).contains(&retry_after(with_key(1, 2))));
        import(&owner, "/shop", policies, json!({ "/items": {}, "/more": {} })).expect(200);
        assert_eq!(with_key(2, 2).status, 429, "an update keeps the counts");
        owner.delete(&format!("/apikeys/{}?api=/shop", keys[2].0)).expect(200);
        assert_eq!([0, 1, 2].map(|node| with_key(node, 2).status), [401; 3]);

        // A burst on all nodes stays within the documented 95 to 100%.
        let limit = json!({ "x-ibm-rate-limit": [{ "rate": 200, "unit": "hour" }] });
        import(&owner, "/burst", limit, json!({ "/items": {} })).expect(200);
        let statuses: Vec<u16> = thread::scope(|scope| {
            let clients = nodes.iter().cycle().take(6).map(|node| Api::new(node.address(), ""));
            let burst =
                |client: Api| (0..40).map(|_| client.get("//api/tester/burst/items").status).collect::<Vec<_>>();
            let running: Vec<_> = clients.map(|client| scope.spawn(move || burst(client))).collect();
            running.into_iter().flat_map(|thread| thread.join().unwrap()).collect()
        });
        let count = |wanted| statuses.iter().filter(|status| **status == wanted).count();
        assert!((190..=200).contains(&count(200)) && count(200) + count(429) == statuses.len(), "{statuses:?}");
    }
}
