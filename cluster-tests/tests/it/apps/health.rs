//! Probes, hung servers, and requests during changes of an app.

use std::{
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use cluster_tests::{
    apps::{TIMEOUT, Visitor, read_until},
    client_command::ClientCommand,
    cluster::{Cluster, RELAXED},
    node::{Options, TestNode, program},
    wait,
};
use reqwest::Method;
use serde_json::Value;

use super::http::assert_closes;

/// The server answers 503 until it has been probed three times.
const LOADS_SLOWLY: &str = "--probe /ready --env READY_AT_PROBE=3";

fn user_of(node: &TestNode) -> ClientCommand {
    let user = ClientCommand::new(node);
    user.write("app/server.js", include_str!("../../../inputs/health-app.js"));
    user
}

#[track_caller]
fn run(user: &ClientCommand, line: &str) -> String {
    let finished = user.run(&line.split_whitespace().collect::<Vec<_>>());
    assert_eq!(finished.code, 0, "{finished:#?}");
    finished.stdout
}

fn instance(visitor: &Visitor) -> Value {
    visitor.json("/state")["instance"].take()
}

#[test]
fn every_container_passes_a_probe_that_looks_like_a_request() {
    let node = TestNode::start(program(), Options::default());
    let (user, visitor) = (user_of(&node), Visitor::new(node.address(), "shop"));
    run(&user, &format!("app deploy shop app --concurrency 1 {LOADS_SLOWLY}"));
    let first = visitor.json("/");
    for header in ["host", "forwarded", "x-forwarded-for", "x-forwarded-host", "x-forwarded-proto"] {
        assert_eq!(first["probe"][header], first["headers"][header].as_str().unwrap());
    }
    assert!(first["probe"]["x-request-id"].is_string(), "{first}");

    println!("a first deployment is probed with the domain that it is about to get");
    node.command(&["domain", "grant", "shop.test", "tester"]);
    node.command(&["domain", "grant", "blog.test", "tester"]);
    run(&user, "app deploy other app --domain shop.test --env ALLOWED=shop.test --probe /ready");

    println!("after a crash, and with a host name that the app refuses");
    run(&user, "app host add shop blog.test");
    assert_eq!(visitor.get("/exit").status(), 502);
    let second = instance(&visitor);
    assert_ne!(second, first["instance"]);

    println!("when the app grows");
    let mut events = visitor.send_head("GET", "/events", "");
    read_until(&mut events, "first");
    assert_ne!(instance(&visitor), second);
}

#[test]
fn a_server_that_keeps_failing_its_probe_is_replaced() {
    let node = TestNode::start(program(), Options::default());
    let user = user_of(&node);
    let visitors = ["route", "waiting", "broken"].map(|app| {
        run(&user, &format!("app deploy {app} app --env ALLOWED=* --probe /ready"));
        Visitor::new(node.address(), app)
    });
    let before = visitors.each_ref().map(instance);
    for (visitor, path) in visitors.iter().zip(["/error", "/fail?status=503", "/fail?status=500"]) {
        assert!(visitor.get(path).status().is_server_error());
    }
    let status = || node.api().get("/apps/broken?status=true").text;
    wait::until(TIMEOUT, "the replacement", || status().contains("failed 10 probes in a row"));
    let kept: Vec<bool> = visitors.iter().zip(before).map(|(visitor, old)| instance(visitor) == old).collect();
    assert_eq!(kept, [true, true, false]);
}

/// Deploys a server whose `handler` sees the request's `host` and `path`, and calls `send(status, body, headers)`. Returns
/// the error of a deployment that fails.
fn try_handler(user: &ClientCommand, handler: &str, arguments: &[&str]) -> Result<(), String> {
    let server = format!(
        "require('http').createServer(({{ headers, url: path }}, response) => {{
            const host = headers.host.split(':')[0];
            const send = (status, body, headers) => response.writeHead(status, headers).end(body);
            {handler}
        }}).listen(process.env.PORT);"
    );
    user.write("shop/server.js", server);
    let finished = user.run(arguments);
    if finished.code == 0 { Ok(()) } else { Err(finished.stderr) }
}

const DEPLOY: [&str; 4] = ["app", "deploy", "shop", "shop"];
const REJECTS_HOST: &str = "rejects its host name shop.localhost";

#[track_caller]
fn assert_refused(outcome: Result<(), String>, cause: &str) {
    assert!(outcome.as_ref().is_err_and(|error| error.contains(cause)), "no `{cause}` in {outcome:?}");
}

#[test]
fn a_version_that_would_fail_every_visitor_is_not_deployed() {
    let node = TestNode::start(program(), Options::default());
    let user = ClientCommand::new(&node);
    user.write("manifest.yaml", "apps: {shop: {source: shop}}");
    let only_local = "send(host == 'localhost' ? 200 : 400)";
    for command in [&DEPLOY[..], &["deploy"]] {
        assert_refused(try_handler(&user, "send(500)", command), "answered 500 to GET /");
        assert_refused(try_handler(&user, only_local, command), REJECTS_HOST);
        assert_eq!(user.json(&["app", "list"]), serde_json::json!([]));
    }
    try_handler(&user, "send(400, 'name a product')", &DEPLOY).unwrap();
    assert_refused(try_handler(&user, only_local, &DEPLOY), REJECTS_HOST);
    assert_eq!(Visitor::new(node.address(), "shop").get("/").text().unwrap(), "name a product");
}

mod slow {
    use rustix::process::Signal;

    use super::*;

    #[test]
    fn a_rejected_host_name_is_told_from_a_refusal_on_purpose() {
        let node = TestNode::start(program(), Options::default());
        let user = ClientCommand::new(&node);
        for handler in [
            "send(401)",
            "send(403)",
            "send(404)",
            "send(405)",
            "send(host == 'shop.localhost' ? 403 : 400)",
            "path == '/' ? send(400, 'Invalid host parameter') : send(404)",
            "send(path == '/' && host != 'localhost' ? 403 : 200)",
        ] {
            assert_eq!(try_handler(&user, handler, &DEPLOY), Ok(()), "{handler}");
        }
        for handler in [
            "send(400, '<title>Bad Request (400)</title>')",
            "send(host == '127.0.0.1' ? 403 : 400)",
            "console.log('Blocked hosts:', host); send(403)",
        ] {
            assert_refused(try_handler(&user, handler, &DEPLOY), REJECTS_HOST);
        }
        let probed = [&DEPLOY[..], &["--probe", "/up"]].concat();
        assert_refused(
            try_handler(&user, "path == '/up' ? send(200) : send(403, 'Blocked host')", &probed),
            REJECTS_HOST,
        );

        let second_name = "host == 'store.localhost' ? send(200) : send(400, 'Invalid host header')";
        try_handler(&user, second_name, &[&DEPLOY[..], &["--host", "store"]].concat()).unwrap();
    }

    #[test]
    fn a_broken_first_page_fails_a_deployment_unless_the_app_has_a_probe() {
        let node = TestNode::start(program(), Options::default());
        let user = ClientCommand::new(&node);
        let redirect = |location| format!("send(path == '/' ? 302 : 500, '', {{location: '{location}'}})");
        assert_refused(try_handler(&user, &redirect("/signin"), &DEPLOY), "answered 500");
        assert_refused(try_handler(&user, &redirect("/"), &DEPLOY), "form a loop");
        try_handler(&user, &redirect("//other.localhost/signin"), &DEPLOY).unwrap();
        try_handler(&user, "send(process.uptime() < 2 ? 502 : 200)", &DEPLOY).unwrap();

        let probed = |path| [&DEPLOY[..], &["--probe", path]].concat();
        try_handler(&user, "send(path == '/up' ? 200 : 500)", &probed("/up")).unwrap();
        assert_refused(try_handler(&user, "send(500)", &probed("/")), "The probe / answered 500");
    }

    #[test]
    fn a_secret_that_makes_the_app_reject_its_host_name_fails_its_check() {
        let node = TestNode::start(program(), Options::default());
        let user = ClientCommand::new(&node);
        user.write("hosts.env", "HOSTS=shop.localhost");
        user.ok(&["secret", "import", "hosts.env"]);
        let handler = "host == process.env.HOSTS ? send(200) : send(400, 'Invalid host header')";
        try_handler(&user, handler, &[&DEPLOY[..], &["--secret", "HOSTS"]].concat()).unwrap();
        user.write("hosts.env", "HOSTS=other.test");
        assert_refused(try_handler(&user, handler, &["secret", "import", "hosts.env", "--check"]), REJECTS_HOST);
        assert_eq!(Visitor::new(node.address(), "shop").get("/").status(), 200);
    }

    /// One worker, which needs 8 s for `/slow`.
    const SYNC_SERVER: &str = r#"
import http.server, json, os, time, uuid
instance = str(uuid.uuid4())
class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        time.sleep(8 if self.path == "/slow" else 0)
        self.send_response(200)
        self.end_headers()
        self.wfile.write(json.dumps({"instance": instance}).encode())
http.server.HTTPServer.request_queue_size = 128
http.server.HTTPServer(("", int(os.environ["PORT"])), Handler).serve_forever()
"#;

    fn three_nodes(memory: &'static str) -> Cluster {
        Cluster::start_like(program(), 3, Options { memory, config: RELAXED.to_owned(), ..Options::default() })
    }

    fn wait_for_replacement(user: &ClientCommand, app: &str) {
        wait::until(TIMEOUT, "the line in the log", || {
            std::thread::sleep(Duration::from_secs(1));
            run(user, &format!("app logs {app}")).contains("whisp: the app is hung")
        });
    }

    #[test]
    fn a_hung_server_is_replaced_and_a_slow_one_is_not() {
        let node = TestNode::start(program(), Options::default());
        let user = user_of(&node);
        user.write("sync/serve.py", SYNC_SERVER);
        user.write("sync/Procfile", "web: python serve.py");
        run(&user, "app deploy sync sync --timeout 3000 --probe /ready");
        run(&user, "app deploy stalled app --timeout 3000 --env ALLOWED=*");
        run(&user, "app deploy probed app --timeout 3000 --env ALLOWED=* --probe /ready");
        run(&user, "app deploy left app --env ALLOWED=*");
        let visitors = ["sync", "stalled", "probed", "left"].map(|app| Visitor::new(node.address(), app));
        let before = visitors.each_ref().map(instance);
        let [sync, stalled, probed, left] = &visitors;

        // The probe waits behind 80 s of work.
        let mut queued: Vec<_> = (0..10).map(|_| sync.send_head("GET", "/slow", "")).collect();
        queued.iter_mut().for_each(|stream| assert!(read_until(stream, "\r\n").contains(" 504 ")));
        assert_eq!(stalled.get("/?stall").status(), 504);
        let mut events = probed.send_head("GET", "/events", "");
        read_until(&mut events, "first");
        assert_eq!(probed.get("/hang").status(), 504);
        assert!(left.request(Method::GET, "/hang").timeout(Duration::from_secs(3)).send().unwrap_err().is_timeout());

        wait_for_replacement(&user, "probed");
        wait_for_replacement(&user, "left");
        assert_closes(&mut events);
        wait::until(TIMEOUT, "the worker's queue to empty", || sync.get("/").status() == 200);
        let kept: Vec<bool> = visitors.iter().zip(before).map(|(visitor, old)| instance(visitor) == old).collect();
        assert_eq!(kept, [true, true, false, false]);
    }

    #[test]
    fn a_peer_probes_and_replaces_the_server_behind_a_tunnel() {
        let cluster = three_nodes("2GB");
        let user = user_of(&cluster.nodes[0]);
        run(&user, &format!("app deploy shop app --sticky --timeout 3000 {LOADS_SLOWLY}"));
        let mut events = Visitor::new(cluster.nodes[0].address(), "shop").send_head("GET", "/events", "");
        read_until(&mut events, "first");
        let front = cluster.nodes.iter().find(|node| node.busy("shop") == 0).unwrap();
        let visitor = Visitor::new(front.address(), "shop");
        let first = instance(&visitor);
        assert_eq!(visitor.get("/hang").status(), 504);
        wait_for_replacement(&user, "shop");
        assert_ne!(instance(&visitor), first);
    }

    #[test]
    fn warm_containers_are_probed_and_a_failing_probe_names_its_cause() {
        let node = TestNode::start(program(), Options::default());
        let (user, visitor) = (user_of(&node), Visitor::new(node.address(), "shop"));
        run(&user, &format!("app deploy shop app --min-warm 3 --concurrency 1 {LOADS_SLOWLY}"));
        wait::until(TIMEOUT, "three containers", || node.api().get("/appstats/shop").expect(200)["containers"] == 3);
        let mut streams = [(); 3].map(|()| visitor.send_head("GET", "/events", ""));
        streams.iter_mut().for_each(|stream| assert!(read_until(stream, "\r\n").contains(" 200 ")));

        let refused = user.run(&["app", "deploy", "other", "app", "--probe", "/ready"]);
        assert!(refused.code != 0 && refused.stderr.contains("accepts the host name other.localhost"), "{refused:#?}");
    }

    /// Changes the app in every way while each node gets requests that cannot be repeated.
    fn assert_changes_fail_no_request(nodes: &[TestNode], flags: &str) {
        let user = user_of(&nodes[0]);
        let deploy = format!("app deploy shop app --memory 256 {LOADS_SLOWLY} {flags}");
        run(&user, &format!("{deploy} --env V=1"));
        let visitors: Vec<_> = nodes.iter().map(|node| Visitor::new(node.address(), "shop")).collect();
        let is_done = AtomicBool::new(false);
        let visit = |visitor: &Visitor| {
            while !is_done.load(Ordering::SeqCst) {
                let response = visitor.request(Method::POST, "/").body("order").send().unwrap();
                assert_eq!(response.status(), 200, "{:#?}", nodes[0].api().all_records());
                response.bytes().unwrap();
            }
        };
        let change = || {
            let update = format!("{deploy} --env V=2");
            for (line, version) in
                [(&*update, "2"), ("app env set shop V=3", "3"), ("app rollback shop", "2"), ("app restart shop", "2")]
            {
                run(&user, line);
                visitors.iter().for_each(|visitor| assert_eq!(visitor.json("/")["V"], version, "after {line}"));
            }
            assert_ne!(user.run(&["app", "deploy", "shop", "app", "--probe", "/exit"]).code, 0);
            visitors.iter().for_each(|visitor| assert_eq!(visitor.json("/")["V"], "2"));
        };
        std::thread::scope(|scope| {
            for visitor in visitors.iter().cycle().take(6) {
                scope.spawn(move || visit(visitor));
            }
            let changed = scope.spawn(change).join();
            is_done.store(true, Ordering::SeqCst);
            changed.unwrap();
        });
    }

    #[test]
    fn changes_fail_no_request_on_one_node() {
        for memory in ["2GB", "256MB"] {
            let node = TestNode::start(program(), Options { memory, ..Options::default() });
            assert_changes_fail_no_request(&[node], "");
        }
    }

    #[test]
    fn changes_fail_no_request_on_three_nodes() {
        for (memory, flags) in [("2GB", "--sticky"), ("256MB", "")] {
            assert_changes_fail_no_request(&three_nodes(memory).nodes, flags);
        }
    }

    #[test]
    fn changes_fail_no_request_while_the_apps_node_lags() {
        let cluster = three_nodes("2GB");
        run(&user_of(&cluster.nodes[0]), "app deploy shop app --sticky");
        let mut events = Visitor::new(cluster.nodes[0].address(), "shop").send_head("GET", "/events", "");
        read_until(&mut events, "first");
        let home = cluster.nodes.iter().find(|node| node.busy("shop") > 0).unwrap();
        std::thread::scope(|scope| {
            let changes = scope.spawn(|| assert_changes_fail_no_request(&cluster.nodes, "--sticky"));
            while !changes.is_finished() {
                for signal in [Signal::STOP, Signal::CONT] {
                    home.signal(signal);
                    std::thread::sleep(Duration::from_millis(700));
                }
            }
        });
    }

    #[test]
    fn a_rollout_that_waits_for_memory_lets_requests_pass() {
        let node = TestNode::start(program(), Options { memory: "256MB", ..Options::default() });
        let (user, visitor) = (user_of(&node), Visitor::new(node.address(), "shop"));
        run(&user, "app deploy shop app --memory 256 --env V=1");
        let mut events = visitor.send_head("GET", "/events", "");
        read_until(&mut events, "first");
        std::thread::scope(|scope| {
            scope.spawn(|| run(&user, "app env set shop V=2"));
            wait::until(TIMEOUT, "the rollout to queue", || node.status().to_string().contains(r#""waiters":1"#));
            (0..3).for_each(|_| assert_eq!(visitor.json("/")["V"], "1"));
            drop(events);
        });
        assert_eq!(visitor.json("/")["V"], "2");
    }

    #[test]
    fn a_version_has_its_warm_containers_when_it_is_promoted() {
        let cluster = three_nodes("2GB");
        let user = user_of(&cluster.nodes[0]);
        run(&user, "app deploy shop app --min-warm 6 --probe /ready --env READY_AT_PROBE=20");
        run(&user, "app restart shop");
        for node in &cluster.nodes {
            let status = node.status();
            let pools = status["containers"]["actions"].as_array().unwrap();
            let newest = pools.iter().max_by_key(|pool| pool["revision"].as_u64()).unwrap();
            let ready = ["idle", "paused"].map(|state| newest[state].as_u64().unwrap());
            assert_eq!(ready.iter().sum::<u64>(), 2, "{pools:?}");
        }
    }
}
