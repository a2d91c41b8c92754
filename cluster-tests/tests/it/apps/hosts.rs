//! Who gets a host name, what serves it, and its certificate.

use std::{fs, io::Write, process::Command, sync::Barrier, thread};

use cluster_tests::{
    apps::{read_until, roll_out, server},
    client::{Api, Reply},
    cluster::{Cluster, RELAXED, with_config},
    https::{self, LISTENER},
    node::{Options, TestNode, program},
    servers::{Identity, Signal, TestCa},
};
use serde_json::{Value, json};

const STALE: &str = "whisp_stale_requests_total";
const DOMAIN: &str = "http.apps_domain = \"Apps.test.\"\n";

/// A node that runs apps. `config` begins at the top level.
pub fn start(config: &str) -> TestNode {
    TestNode::start(program(), Options { config: format!("containers.prewarm = []\n{config}"), ..Options::default() })
}

fn bind(owner: &Api, host: &str, action: &str) -> Reply {
    owner.put(&format!("/hosts/{host}"), &json!({ "action": action }))
}

#[track_caller]
fn assert_refused(reply: Reply, status: u16, cause: &str) {
    let body = reply.expect(status);
    assert!(body["error"].as_str().is_some_and(|error| error.contains(cause)), "{body}");
}

#[track_caller]
fn assert_command_fails(node: &TestNode, arguments: &[&str], cause: &str) {
    let output = node.try_command(arguments);
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.code() == Some(1) && stderr.contains(cause), "{arguments:?}: {stderr}");
}

/// Who answers `/ping` at `host`: the REST API, the gateway, nobody, or the app whose variable `NAME` is returned.
fn server_of(node: &TestNode, host: &str) -> String {
    let reply = Api::new(node.address(), "").with_header("host", host).get("//ping");
    let body = reply.json();
    match reply.status {
        200 if reply.text == "pong" => "api".to_owned(),
        200 => body["env"]["NAME"].as_str().expect("a name").to_owned(),
        404 if body["error"] == "No app is deployed here." => "nobody".to_owned(),
        404 if body["message"].is_string() => "gateway".to_owned(),
        _ => panic!("{host}: {reply:?}"),
    }
}

#[test]
fn labels_and_domains_lead_to_their_apps_and_to_nothing_else() {
    let node = start(&format!("{DOMAIN}http.public_url = \"https://fn.apps.test:8443/whisp\"\n"));
    let (owner, stranger) = (node.api(), Api::new(node.address(), &node.create_user("stranger")));
    assert_eq!(server_of(&node, "shop.apps.test"), "nobody");
    let label = json!({ "host": "shop", "action": "p/shop", "url": "https://shop.apps.test:8443", "isLocal": false });
    assert_eq!(bind(&owner, "Shop", "p/shop").expect(200), label);
    assert_eq!(bind(&owner, "shop.apps.test", "/_/p/shop").expect(200), label);
    assert_eq!(server_of(&node, "shop.apps.test"), "nobody");
    owner.put("/packages/p", &json!({})).expect(200);
    roll_out(&owner, "p/shop", &server(&[("NAME", "shop")])).expect(200);

    node.command(&["domain", "grant", "www.shop.test", "tester"]);
    node.command(&["domain", "grant", "theirs.apps.test", "stranger"]);
    crate::gateway::add(&owner, "/books", "GET /all", "echo", "json").expect(200);
    for (host, expected) in [
        ("shop.apps.test", "shop"),
        ("SHOP.apps.test.:8443", "shop"),
        ("fn.apps.test", "api"),
        ("apps.test", "api"),
        ("a.shop.apps.test", "api"),
        ("shop.localhost", "api"),
        ("shop", "api"),
        ("theirs.apps.test", "gateway"),
        ("www.shop.test", "gateway"),
    ] {
        assert_eq!(server_of(&node, host), expected, "{host}");
    }
    for (host, action, status, cause) in [
        ("shop", "a", 409, "belongs to another namespace"),
        ("shop.apps.test", "a", 409, "belongs to another namespace"),
        ("fn", "a", 409, "a name of the cluster itself"),
        ("www.shop.test", "a", 409, "granted to another namespace"),
        ("other.test", "a", 400, "whisp domain grant other.test stranger"),
        ("my_shop", "a", 400, "is not a host label"),
        ("free", "/tester/p/shop", 403, "tester/p/shop"),
        ("free", "a/b/c", 400, "name"),
    ] {
        assert_refused(bind(&stranger, host, action), status, cause);
    }
    assert_refused(bind(&owner, "theirs", "p/shop"), 409, "granted to another namespace");
    assert_refused(owner.put("/hosts/free", &json!({ "app": "a" })), 400, r#"send {"action": "NAME"}"#);
    assert_refused(stranger.delete("/hosts/shop"), 404, "No app of this namespace");
    assert_command_fails(&node, &["domain", "grant", "shop.apps.test", "stranger"], "whisp domain release shop");
    assert_eq!(stranger.get("/hosts").expect(200), json!([]));

    let bound = bind(&owner, "www.shop.test", "p/shop").expect(200);
    assert!(bound["warnings"][0].to_string().contains("remain under /api/tester/"), "{bound}");
    assert_eq!(server_of(&node, "www.shop.test"), "shop");
    assert_eq!(owner.get("/apis").expect(200)["domains"], json!([]));
    let app = owner.get("/apps/p/shop").expect(200);
    let expected = json!({
        "name": "p/shop", "namespace": "tester", "form": "server", "kind": app["kind"], "version": "0.0.1",
        "serving": "0.0.1", "candidate": null, "weight": null, "rollout": app["rollout"],
        "updated": app["updated"], "url": "https://www.shop.test:8443", "access": "public", "httpsRedirect": true,
        "hosts": [{ "host": "www.shop.test", "url": bound["url"] }, { "host": "shop", "url": label["url"] }],
    });
    owner.put("/actions/plain", &json!({ "exec": { "kind": "nodejs:default", "code": "" } })).expect(200);
    assert_eq!((app, owner.get("/apps").expect(200)), (expected.clone(), json!([expected])));
    assert_refused(owner.get("/apps/plain"), 404, "not an app");

    owner.delete("/hosts/www.shop.test").expect(200);
    assert_eq!(server_of(&node, "www.shop.test"), "gateway");
    bind(&owner, "www.shop.test", "p/shop").expect(200);
    node.command(&["domain", "revoke", "www.shop.test"]);
    assert_eq!(server_of(&node, "www.shop.test"), "api");
    node.command(&["domain", "grant", "www.shop.test", "tester"]);
    assert_eq!(server_of(&node, "www.shop.test"), "gateway");
    assert_eq!(owner.get("/hosts").expect(200), json!([label]));

    owner.delete("/actions/p/shop").expect(200);
    assert_eq!(server_of(&node, "shop.apps.test"), "nobody");
    bind(&stranger, "shop", "a").expect(409);
    assert_eq!(owner.delete("/hosts/shop").expect(200), label);
    bind(&stranger, "shop", "a").expect(200);
}

#[test]
fn a_label_survives_a_restore_and_is_retired_with_its_last_user() {
    let mut old = start("");
    roll_out(&old.api(), "shop", &server(&[("NAME", "shop")])).expect(200);
    let claimed = bind(&old.api(), "shop", "shop").expect(200);
    let url = format!("http://shop.localhost:{}", old.address().port());
    assert_eq!((&claimed["url"], &claimed["isLocal"]), (&json!(url), &json!(true)));
    assert_eq!(["shop.localhost", "free.localhost"].map(|host| server_of(&old, host)), ["shop", "api"]);
    // Under the next apps domain, these two are the label `api`.
    let stranger = old.create_user("stranger");
    old.command(&["domain", "grant", "api.apps.test", "stranger"]);
    bind(&old.api(), "api", "shop").expect(200);
    old.command(&["domain", "grant", "shop.test", "tester"]);
    bind(&old.api(), "shop.test", "shop").expect(200);

    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("backup");
    let file = file.to_str().unwrap();
    old.command(&["cluster", "backup", file]);
    old.kill();
    let options = Options { config: format!("{DOMAIN}containers.prewarm = []\n"), ..Options::default() };
    let node = TestNode::start_on(program(), options, |data_dir| {
        let status = Command::new(program()).args(["cluster", "restore", file, "--data-dir"]).arg(data_dir).status();
        assert!(status.unwrap().success());
    });
    let servers = || ["shop.apps.test", "shop.test", "api.apps.test"].map(|host| server_of(&node, host));
    assert_eq!(servers(), ["shop", "shop", "gateway"]);

    node.command(&["user", "create", "colleague", "--namespace", "tester"]);
    node.command(&["user", "delete", "tester"]);
    assert_eq!(servers(), ["shop", "shop", "gateway"]);
    node.command(&["user", "block", "colleague"]);
    assert_eq!(servers(), ["nobody", "nobody", "gateway"]);
    node.command(&["user", "delete", "colleague"]);
    let [successor, stranger] =
        [node.command(&["user", "create", "tester", "--inherit"]), stranger].map(|key| Api::new(node.address(), &key));
    assert_eq!(servers(), ["nobody", "api", "gateway"]);
    assert_eq!(successor.get("/apps/shop").expect(200)["url"], Value::Null);
    for user in [&successor, &stranger] {
        assert_refused(bind(user, "shop", "shop"), 409, "whisp domain release shop");
        user.delete("/hosts/shop").expect(404);
    }
    assert_eq!(
        node.command(&["domain", "hosts"]),
        "HOST  NAMESPACE  APP\napi   tester     (retired)\nshop  tester     (retired)"
    );

    node.command(&["domain", "release", "shop.apps.test"]);
    assert_command_fails(&node, &["domain", "release", "shop"], "no app has the host name shop");
    bind(&successor, "shop", "shop").expect(200);
    assert_eq!(server_of(&node, "shop.apps.test"), "shop");
}

/// A node waits only briefly for its leader, and then counts the request as stale. `stale` is that count beforehand.
#[track_caller]
fn assert_current(node: &TestNode, stale: f64, host: &str, expected: &str) {
    let found = server_of(node, host);
    assert!(found == expected || node.metric(STALE) > stale, "{host} is served by {found}");
}

/// Checks a request and a WebSocket to the app at `host`, whose certificate must be under `roots`.
fn assert_serves_over_tls(node: &TestNode, host: &str, roots: &str) {
    let send = |headers: &str| {
        let mut stream = https::connect(https::address(node), host, roots).unwrap_or_else(|it| panic!("{host}: {it}"));
        write!(stream, "GET / HTTP/1.1\r\nhost: {host}\r\n{headers}\r\n").unwrap();
        stream
    };
    read_until(&mut send(""), r#""x-forwarded-proto":"https""#);
    let mut socket = send("connection: Upgrade\r\nupgrade: websocket\r\n");
    assert!(read_until(&mut socket, "hello").starts_with("HTTP/1.1 101 "));
    socket.write_all(b"over TLS").unwrap();
    assert_eq!(read_until(&mut socket, "TLS"), "over TLS");
}

mod slow {
    use super::*;

    #[test]
    fn the_limit_of_labels_is_exact_for_claims_on_several_nodes() {
        let cluster = Cluster::start_like(program(), 3, with_config(RELAXED));
        let nodes = &cluster.nodes;
        let claim_many = |index: usize| {
            let owner = nodes[index].api();
            (0..70).filter(|number| bind(&owner, &format!("many-{index}-{number}"), "a").status == 200).count()
        };
        let claimed =
            thread::scope(|scope| [0, 1, 2].map(|index| scope.spawn(move || claim_many(index))).map(|it| it.join()));
        assert_eq!(claimed.map(Result::unwrap).iter().sum::<usize>(), 200);
        let owner = nodes[0].api();
        assert_refused(bind(&owner, "more", "a"), 400, "at most 200");
        let first = owner.get("/hosts").expect(200)[0]["host"].take();
        bind(&owner, first.as_str().unwrap(), "b").expect(200);
        nodes[1].command(&["domain", "release", first.as_str().unwrap()]);
        bind(&owner, "more", "a").expect(200);
        assert_eq!(nodes[0].different_copies(), [Value::Null; 0]);
    }

    #[test]
    fn one_of_the_racing_namespaces_wins_and_every_node_routes_at_once() {
        let cluster = Cluster::start_like(program(), 3, with_config(RELAXED));
        let nodes = &cluster.nodes;
        let user = |index: usize| Api::new(nodes[index].address(), &nodes[0].create_user(&format!("racer{index}")));
        let users = [0, 1, 2].map(user);
        // The simulated backend runs no app, but a claimed label no longer serves the API.
        for label in (0..5).map(|round| format!("label{round}")) {
            let (host, ready) = (format!("{label}.localhost"), Barrier::new(3));
            let stale: Vec<_> = nodes.iter().map(|node| node.metric(STALE)).collect();
            let assert_all = |expected| {
                nodes.iter().zip(&stale).for_each(|(node, stale)| assert_current(node, *stale, &host, expected));
            };
            let claim = |user| {
                ready.wait();
                bind(user, &label, "a").status
            };
            let statuses = thread::scope(|scope| {
                users.each_ref().map(|user| scope.spawn(move || claim(user))).map(|racer| racer.join().unwrap())
            });
            let mut sorted = statuses;
            sorted.sort_unstable();
            assert_eq!(sorted, [200, 409, 409]);
            assert_all("nobody");
            users[statuses.iter().position(|status| *status == 200).unwrap()]
                .delete(&format!("/hosts/{label}"))
                .expect(200);
            assert_all("api");
        }

        // A node that missed the claim has lost its lease, and catches up first.
        let leader = cluster.leader_of("meta").unwrap();
        let lagging = &nodes[(leader + 1) % 3];
        let stale = lagging.metric(STALE);
        lagging.signal(Signal::STOP);
        bind(&users[leader], "missed", "a").expect(200);
        lagging.signal(Signal::CONT);
        assert_current(lagging, stale, "missed.localhost", "nobody");
    }

    #[test]
    fn apps_have_certificates_from_the_clusters_ca_or_from_files() {
        let mut node = start(LISTENER);
        roll_out(&node.api(), "shop", &server(&[])).expect(200);
        bind(&node.api(), "shop", "shop").expect(200);
        node.command(&["domain", "grant", "shop.test", "tester"]);
        bind(&node.api(), "shop.test", "shop").expect(200);
        let cluster_ca = https::cluster_ca(&node);
        assert_serves_over_tls(&node, "shop.localhost", &cluster_ca);

        let (folder, ca) = (tempfile::tempdir().unwrap(), TestCa::generate());
        let file = folder.path().join("both.pem");
        let mut restart_with = |name: &str| {
            let Identity { certificate, key } = ca.issue(&[name]);
            fs::write(&file, key + &certificate).unwrap();
            node.stop();
            node.configure(&format!(
                "{DOMAIN}containers.prewarm = []\n{LISTENER}certificates = [{{ cert = {file:?} }}]\n"
            ));
            node.start_again();
            let is_covered = name == "*.apps.test";
            let roots = if is_covered { ca.pem() } else { cluster_ca.clone() };
            assert_serves_over_tls(&node, "shop.apps.test", &roots);
            assert_serves_over_tls(&node, "shop.test", &cluster_ca);
            assert_eq!(node.command(&["status"]).contains("no certificate file covers *.apps.test"), !is_covered);
            let url = format!("https://shop.apps.test:{}", https::address(&node).port());
            assert_eq!(node.api().get("/hosts").expect(200)[0]["url"], url);
        };
        restart_with("other.test");
        restart_with("*.apps.test");
    }
}
