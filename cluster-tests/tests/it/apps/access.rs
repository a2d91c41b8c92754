//! Private and team apps (P11). `own_code` has the calls from containers, and `deployments` the client's commands.

mod deployments;
pub mod own_code;

use std::net::TcpStream;

use cluster_tests::{
    apps::{Visitor, definition, deploy, read_until, server},
    archive::Zip,
    client::Api,
    client_command::ClientCommand,
    node::TestNode,
};
use serde_json::{Value, json};

use super::{
    hosts::start,
    http::{assert_closes, assert_echoes, open_socket},
};

#[track_caller]
fn set_access(api: &Api, app: &str, access: &str) {
    assert_eq!(api.put(&format!("/ingress/{app}"), &json!({ "access": access })).expect(200)["access"], access);
}

/// A client of `{label}.localhost` that sends `key`, unless that is empty.
fn client(node: &TestNode, label: &str, key: &str) -> Api {
    Api::new(node.address(), key).with_header("host", &format!("{label}.localhost"))
}

/// Who the app was told that its caller is.
fn identity(seen: &Value) -> [&str; 3] {
    ["x-whisp-user", "x-whisp-user-id", "x-whisp-role"].map(|name| seen["headers"][name].as_str().unwrap_or_default())
}

/// A WebSocket and an event stream that `key` has opened.
fn open_streams(visitor: &Visitor, key: &str) -> [TcpStream; 2] {
    let upgrade = "connection: Upgrade\r\nupgrade: websocket\r\n";
    [("/socket", upgrade, "hello"), ("/events", "", "data: first")].map(|(path, headers, greeting)| {
        let mut stream = visitor.send_head("GET", path, &format!("{headers}x-whisp-key: {key}\r\n"));
        read_until(&mut stream, greeting);
        stream
    })
}

#[test]
fn a_closed_app_admits_only_keys_that_may_invoke_and_never_sees_them() {
    let node = start("");
    let (api, stranger) = (node.api(), node.create_user("stranger"));
    let (invoker, viewer) = (api.create_key("ci", "invoker"), api.create_key("audit", "viewer"));
    let files = Zip::default().file("app.js", 0o644, include_str!("../../../inputs/app.js"));
    let files = files.file("public/assets/a-BxK3_a9Q.js", 0o644, "1").file("public/_redirects", 0o644, "/old /new 301");
    let app = json!({ "form": "server", "command": "node app.js", "static": { "dir": "public" } });
    // Without a rollout, so that no container exists.
    api.put("/actions/shop", &definition("nodejs:default", files, app)).expect(200);
    node.command(&["domain", "grant", "shop.test", "tester"]);
    for host in ["shop", "shop.test"] {
        api.put(&format!("/hosts/{host}"), &json!({ "action": "shop" })).expect(200);
    }
    ClientCommand::new(&node).ok(&["api", "create", "/shop", "/{proxy+}", "any", "shop"]);
    let entrances = [("shop.localhost", "/"), ("shop.test", "/"), ("localhost", "//api/tester/shop")];
    let wrong = format!("{}!", &invoker[..invoker.len() - 1]);

    println!("refusals wake no container");
    for access in ["team", "private"] {
        set_access(&api, "shop", access);
        for (host, base) in entrances {
            for (key, status) in [("", 401), (&*wrong, 401), (&*viewer, 403), (&*stranger, 403)] {
                let caller = Api::new(node.address(), key).with_header("host", host);
                for path in ["/cart", "/assets/a-BxK3_a9Q.js", "/old"] {
                    caller.get(&format!("{base}{path}")).expect(status);
                }
            }
        }
        let (_, head) = Visitor::new(node.address(), "shop").upgrade("/socket");
        assert!(head.starts_with("HTTP/1.1 401 ") && !head.contains("Basic"), "{head}");
        client(&node, "shop", "").request("OPTIONS", "//", None).unwrap().expect(401);
    }
    assert_eq!(api.get("/appstats/shop").expect(200)["containers"], 0);

    println!("the app gets the identity, and no credential");
    for (host, base) in entrances {
        let caller = Api::new(node.address(), &invoker).with_header("host", host);
        caller.with_header("x.whisp_role", "owner").get(&format!("{base}/a")).expect(400);
        let seen =
            caller.with_header("cookie", "__Host-whisp-session=forged; a=1").get(&format!("{base}/a")).expect(200);
        assert_eq!(identity(&seen), ["ci", "key:ci", "invoker"]);
        assert_eq!((&seen["headers"]["authorization"], &seen["headers"]["cookie"]), (&Value::Null, &json!("a=1")));
        assert!(!seen.to_string().contains("forged"), "{seen}");
        let asset = caller.get(&format!("{base}/assets/a-BxK3_a9Q.js"));
        assert_eq!(asset.headers["cache-control"], "private, max-age=31536000, immutable");
    }
    let beside =
        |basic: &str| client(&node, "shop", basic).with_header("x-whisp-key", node.key()).get("//").expect(200);
    let seen = beside("a:b");
    assert_eq!(identity(&seen), ["tester", "user:tester", "owner"]);
    assert_eq!(
        (&seen["headers"]["authorization"], &seen["headers"]["x-whisp-key"]),
        (&json!("Basic YTpi"), &Value::Null)
    );
    assert_eq!(beside(&invoker)["headers"]["authorization"], Value::Null);

    println!("only a deployer's valid request opens it, and the trail shows that");
    for invalid in [json!({ "access": "" }), json!({ "access": "Public" }), json!({ "level": "public" })] {
        api.put("/ingress/shop", &invalid).expect(400);
    }
    Api::new(node.address(), &invoker).put("/ingress/shop", &json!({ "access": "public" })).expect(403);
    assert_eq!(api.put("/ingress/shop", &json!({ "httpsRedirect": false })).expect(200)["access"], "private");
    set_access(&api, "shop", "public");
    assert_eq!(api.get("/audit").expect(200)[0]["request"], r#"PUT ingress/shop {"access":"public"}"#);
    assert_eq!(identity(&client(&node, "shop", "").get("//").expect(200)), [""; 3]);

    println!("a public app gets no key either, and only its namespace's `__Host-` cookies");
    let bearer = Api::new(node.address(), "").with_header("authorization", &format!("Bearer {stranger}"));
    for (host, base) in entrances {
        for caller in [&Api::new(node.address(), &stranger), &bearer] {
            let cookies = "__Host-whisp-tester~__Host-a=1; __Host-whisp-other~__Host-a=2";
            let caller = caller.with_header("host", host).with_header("cookie", cookies);
            let seen = caller.get(&format!("{base}/a")).expect(200)["headers"].take();
            assert_eq!((&seen["authorization"], &seen["cookie"]), (&Value::Null, &json!("__Host-a=1")));
        }
    }

    println!("a namespace's next user finds the app closed");
    set_access(&api, "shop", "private");
    node.command(&["user", "delete", "tester"]);
    client(&node, "shop", &invoker).get("//").expect(404);
    let successor = node.command(&["user", "create", "tester", "--inherit"]);
    node.command(&["domain", "release", "shop"]);
    Api::new(node.address(), &successor).put("/hosts/shop", &json!({ "action": "shop" })).expect(200);
    assert_eq!(["", node.key(), &successor].map(|key| client(&node, "shop", key).get("//").status), [401, 401, 200]);
}

mod slow {
    mod cluster {
        use cluster_tests::{
            cluster::{Cluster, RELAXED},
            node::{Options, program},
        };

        use super::super::*;

        #[test]
        fn every_node_refuses_and_ends_the_streams_that_lose_their_access() {
            let config = format!("{RELAXED}[cluster]\nisolated_serving = \"3s\"\n[apps]\nidle_timeout = \"1h\"\n");
            let mut cluster = Cluster::start_like(program(), 3, Options { config, ..Options::default() });
            let (first, api) = (&cluster.nodes[0], cluster.nodes[0].api());
            // Two of the nodes forward its requests.
            let mut sticky = server(&[]);
            sticky["annotations"][0]["value"]["sticky"] = true.into();
            deploy(&api, "shop", &sticky);
            let visitors: Vec<_> = cluster.nodes.iter().map(|node| Visitor::new(node.address(), "shop")).collect();
            let open_all = |key: &str| -> Vec<_> { visitors.iter().flat_map(|it| open_streams(it, key)).collect() };
            let (kept, revoked) = (api.create_key("kept", "invoker"), api.create_key("revoked", "invoker"));

            let mut ending: Vec<_> = visitors.iter().map(open_socket).collect();
            set_access(&api, "shop", "private");
            for node in &cluster.nodes {
                client(node, "shop", "").get("//").expect(401);
                assert_eq!(identity(&client(node, "shop", &kept).get("//").expect(200))[0], "kept");
            }
            let mut staying = open_all(&kept);
            let brief =
                api.post("/keys", &json!({ "name": "brief", "role": "invoker", "expiresInMs": 8000 })).expect(200);
            ending.extend([brief["key"].as_str().unwrap(), &revoked, first.key()].into_iter().flat_map(open_all));
            api.delete("/keys/revoked").expect(200);
            first.command(&["user", "rotate", "tester"]);
            ending.iter_mut().for_each(assert_closes);
            staying.iter_mut().step_by(2).for_each(assert_echoes);

            println!("a node that is cut off cannot know of revocations");
            let home = cluster.nodes.iter().position(|node| node.busy("shop") > 0).unwrap();
            (1..3).for_each(|offset| cluster.nodes[(home + offset) % 3].kill());
            let status = client(&cluster.nodes[home], "shop", "").get("//").status;
            assert!(matches!(status, 401 | 503), "{status}");
            staying.iter_mut().for_each(assert_closes);
        }
    }
}
