//! What the dashboard's origin serves, to whom, and with which headers.

use std::{
    io::{Read, Write},
    net::TcpStream,
};

use cluster_tests::{
    client::{ActionOptions, Api, Reply},
    cluster::with_config,
    feeds::TestFeed,
    https::{self, LISTENER},
    node::{TestNode, program},
};
use serde_json::{Value, json};

use super::{address, client, start, url};
use crate::{gateway::add, tls::TIMEOUT};

const OVERVIEW: &str = "//_admin/v1/overview";
const DEV_TOKEN: &str = "whisp-admin.dev";

fn bearer(api: &Api, token: &str) -> Api {
    api.with_header("Authorization", &format!("Bearer {token}"))
}

#[track_caller]
fn assert_secured(reply: &Reply) {
    let header = |name: &str| reply.headers.get(name).map_or("", String::as_str);
    assert!(header("content-security-policy").starts_with("default-src 'none';"), "{reply:?}");
    assert_eq!([header("x-content-type-options"), header("x-frame-options")], ["nosniff", "DENY"]);
    for absent in ["www-authenticate", "set-cookie", "access-control-allow-origin"] {
        assert_eq!(header(absent), "", "{absent} in {reply:?}");
    }
}

/// Sends `text` as it is, and returns all that the node sends before it closes the connection.
fn exchange(node: &TestNode, text: &str) -> Vec<u8> {
    let (mut stream, mut response) = (TcpStream::connect(address(node)).unwrap(), Vec::new());
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    stream.write_all(text.as_bytes()).unwrap();
    stream.read_to_end(&mut response).unwrap();
    response
}

#[test]
fn files_are_cached_compressed_and_served_within_the_apis_limits() {
    let node = start(with_config("[http]\nhead_timeout = '2s'"));
    let anyone = client(&node, "");
    assert!(node.log().contains(&url(&node)), "{}", node.log());

    let page = anyone.get("//");
    assert_secured(&page);
    assert_eq!((page.status, page.headers["content-type"].as_str()), (200, "text/html; charset=utf-8"));
    let policy = &page.headers["content-security-policy"];
    assert!(policy.contains("script-src 'self';") && !policy.contains("unsafe"), "{policy}");
    assert_eq!(page.headers["cache-control"], "no-cache");
    let unchanged = anyone.with_header("If-None-Match", &page.headers["etag"]).get("//dashboard/");
    assert_eq!((unchanged.status, &unchanged.headers["content-security-policy"]), (304, policy));

    let script = page.text.split('"').find(|value| value.ends_with(".js")).expect("the page loads a script");
    let plain = anyone.get(&format!("//dashboard/{}", script.trim_start_matches("./")));
    assert_eq!(plain.headers["content-type"], "text/javascript; charset=utf-8");
    assert!(plain.headers["cache-control"].ends_with("immutable"), "{:?}", plain.headers);
    let compressed = anyone.with_header("Accept-Encoding", "br, gzip").get("//dashboard/licenses.txt");
    let licenses = anyone.with_header("Accept-Encoding", "gzip;q=0").get("//dashboard/licenses.txt").text;
    assert!(licenses.contains("@codemirror/view") && licenses.contains("Permission is hereby granted"));
    assert_eq!(compressed.headers["content-encoding"], "gzip");
    assert!(compressed.headers["content-length"].parse::<usize>().unwrap() < licenses.len() / 2);

    for path in ["//dashboard/absent.js", "//dashboard/../Cargo.toml", "//metrics"] {
        anyone.get(path).expect(404);
    }
    anyone.post("//dashboard/", &json!({})).expect(404);
    node.api().get("//dashboard/").expect(404);
    let long_header = format!("GET /dashboard/ HTTP/1.1\r\nX: {}\r\n\r\n", "x".repeat(40_000));
    assert!(exchange(&node, &long_header).starts_with(b"HTTP/1.1 431"));
    assert!(exchange(&node, "GET /dashboard/ HTTP/1.1\r\nHost").starts_with(b"HTTP/1.1 408"));
}

#[test]
fn the_origin_serves_the_apis_but_nothing_that_users_wrote() {
    let node = start(with_config(""));
    let (anyone, owner) = (client(&node, ""), client(&node, node.key()));
    let html = json!({ "headers": { "content-type": "text/html" }, "body": "<h1>mine</h1>" });
    let code = json!({ "run": { "then": { "answer": { "status": 200, "body": html } } } }).to_string();
    let annotations = Some(json!([{ "key": "web-export", "value": true }]));
    owner.put_action("page", "nodejs:20", &code, ActionOptions { annotations, ..ActionOptions::default() });
    let api_url = format!("http://{}", node.address());
    let created = add(&owner, "/dashboard", "GET /index.html", "page", "http").expect(200);
    assert_eq!(created["gwApiUrl"], format!("{api_url}/api/tester/dashboard"));
    node.command(&["domain", "grant", "shop.test", "tester"]);

    let on_api = Api::new(node.address(), "");
    for (host, path) in [
        ("localhost", "//api/v1/web/tester/default/page"),
        ("localhost", "//api/tester/dashboard/index.html"),
        ("shop.test", "//dashboard/index.html"),
    ] {
        assert_eq!(on_api.with_header("host", host).get(path).text, "<h1>mine</h1>");
        let reply = anyone.with_header("host", host).get(path);
        assert_secured(&reply);
        assert!(!reply.text.contains("<h1>mine"), "{path}");
    }
    let token = "0123456789abcdef0123456789abcdef";
    TestFeed::create(&node, "hook", "webhook/receive", &json!({ "token": token }));
    let hook = format!("//api/v1/hooks/tester/hook/{token}");
    assert_eq!([&on_api, &anyone].map(|api| api.post(&hook, &json!({})).status), [202, 404]);

    let admin = bearer(&anyone, &node.command(&["admin-token", "create", "ops"]));
    for (reply, status) in [
        (owner.post("/actions/page?blocking=true&result=true", &json!({})), 200),
        (owner.get("//api/v1/web/whisk.system/apimgmt/getApi"), 200),
        (admin.get(OVERVIEW), 200),
        (anyone.get("/actions"), 401),
        (anyone.request("OPTIONS", OVERVIEW, None).unwrap(), 401),
        (owner.get(OVERVIEW), 401),
        (bearer(&anyone, DEV_TOKEN).get(OVERVIEW), 401),
        (admin.with_header("X-Forwarded-For", "192.0.2.1").get(OVERVIEW), 403),
    ] {
        assert_secured(&reply);
        assert!(reply.headers["content-security-policy"].ends_with("sandbox"));
        assert_eq!([&reply.headers["content-type"], &reply.headers["cache-control"]], ["application/json", "no-store"]);
        reply.expect(status);
    }
    let (config, root) = (anyone.get("//dashboard/config.json").expect(200), on_api.get("//").expect(200));
    assert_eq!((&config["dev"], &config["apiUrl"]), (&Value::Null, &json!(api_url)));
    assert_eq!((&config["runtimes"], &config["limits"]), (&root["runtimes"], &root["limits"]));
}

#[test]
fn the_dev_token_opens_only_the_admin_pages_routes_and_only_locally() {
    let node = start(with_config("dev = true"));
    let anyone = client(&node, "");
    let dev = anyone.get("//dashboard/config.json").expect(200)["dev"].take();
    assert_eq!(client(&node, dev["key"].as_str().unwrap()).get("//api/v1/namespaces").expect(200), json!(["guest"]));
    assert_eq!(dev["adminToken"], DEV_TOKEN);
    let rotated = node.command(&["user", "rotate", "guest"]);
    assert_eq!(anyone.get("//dashboard/config.json").expect(200)["dev"]["key"], rotated);

    let developer = bearer(&anyone, DEV_TOKEN);
    developer.with_header("host", "localhost:1").get(OVERVIEW).expect(200);
    developer.get("//_admin/v1/usage?by=day").expect(200);
    developer.post("//_admin/v1/nodes/drain", &json!({ "on": true })).expect(200);
    assert_eq!(developer.get(OVERVIEW).expect(200)["nodes"][0]["state"], "draining");
    assert!(node.log().contains("who=dev from=127.0.0.1"), "{}", node.log());

    anyone.get(OVERVIEW).expect(401);
    developer.get("//_admin/v1/token").expect(401);
    developer.get("//_admin/v1/token?/usage").expect(401);
    developer.post("//_admin/v1/users/get", &json!({ "subject": "tester" })).expect(401);
    bearer(&Api::new(node.address(), ""), DEV_TOKEN).get(OVERVIEW).expect(401);
    for (name, value, status) in [("host", "rebound.test", 401), ("X-Forwarded-For", "192.0.2.1", 403)] {
        developer.with_header(name, value).get(OVERVIEW).expect(status);
        assert_eq!(anyone.with_header(name, value).get("//dashboard/config.json").expect(200)["dev"], Value::Null);
    }
}

#[test]
fn it_is_off_by_default_and_serves_https_on_a_port_of_its_own() {
    let mut node = TestNode::start(program(), with_config(""));
    assert_eq!(node.status().get("dashboard_url"), None);
    node.stop();
    let shared = node.address().to_string();
    let refused = node.try_command(&["start", "--api-addr", &shared, "--dashboard-addr", &shared]);
    assert!(String::from_utf8_lossy(&refused.stderr).contains("needs a port of its own"), "{refused:?}");

    node.configure(&format!("{LISTENER}[dashboard]\naddr = '127.0.0.1:0'\ntls = true"));
    node.start_again();
    let (link, browser) = (url(&node), https::client(&https::cluster_ca(&node)));
    assert!(link.starts_with("https://127.0.0.1:"), "{link}");
    assert_eq!(browser.get(&link).send().unwrap().status(), 200);
    let overview = browser.get(link.replace("/dashboard/", "/_admin/v1/overview"));
    let overview: Value =
        overview.bearer_auth(node.command(&["admin-token", "create", "ops"])).send().unwrap().json().unwrap();
    assert_eq!(overview["nodes"][0]["report"]["dashboard_url"], link);
    assert!(client(&node, "").get("//dashboard/").text.contains("This port expects HTTPS"));
    node.stop();
}
