//! Administration over the API listeners: tokens, transports, the audit log and key rotation.

use std::{
    fs,
    process::{Command, Output},
};

use cluster_tests::{
    client::{ActionOptions, Api},
    feeds::TestFeed,
    https::{self, LISTENER},
    machine,
    node::{Options, TestNode, program},
    wait,
};
use serde_json::{Value, json};

use crate::tls::{TIMEOUT, start};

/// An operator on another machine, whose environment names a node.
struct Operator(Vec<(&'static str, String)>);

impl Operator {
    fn of(node: &TestNode, token: &str) -> Self {
        Self(vec![
            ("WHISP_ADMIN_URL", format!("localhost:{}", https::address(node).port())),
            ("WHISP_CA_FILE", https::ca_file(node).display().to_string()),
            ("WHISP_ADMIN_TOKEN", token.to_owned()),
        ])
    }

    fn output(&self, arguments: &[&str]) -> Output {
        Command::new(program()).args(arguments).env_clear().envs(self.0.clone()).output().expect("whisp runs")
    }

    #[track_caller]
    fn run(&self, arguments: &[&str]) -> String {
        let output = self.output(arguments);
        assert!(output.status.success(), "{arguments:?}: {output:?}");
        String::from_utf8_lossy(&output.stdout).trim().to_owned()
    }

    #[track_caller]
    fn fails(&self, arguments: &[&str], code: i32, reason: &str) {
        let output = self.output(arguments);
        let is_explained = String::from_utf8_lossy(&output.stderr).contains(reason);
        assert!(output.status.code() == Some(code) && is_explained, "{arguments:?}: {output:?}");
    }
}

/// The audit lines, without their time, level, message and transaction id.
fn audit(node: &TestNode) -> Vec<String> {
    let fields = |line: &str| Some(line[line.find(" who=")? + 1..].split(" transid=").next()?.to_owned());
    node.log().lines().filter_map(fields).collect()
}

#[test]
fn every_command_works_remotely_and_changes_are_audited() {
    // Prewarming would change the free memory in `node list` between two calls.
    let (node, folder) = (start(&format!("containers.prewarm = []\n{LISTENER}")), tempfile::tempdir().unwrap());
    let token = node.command(&["admin-token", "create", "ops"]);
    let operator = Operator::of(&node, &token);
    for command in [
        &["node", "list"][..],
        &["limits", "enforce"],
        &["tls", "ca"],
        &["admin-token", "list"],
        &["domain", "list"],
        &["usage"],
    ] {
        assert_eq!(operator.run(command), node.command(command), "{command:?}");
    }
    assert!(operator.run(&["status"]).contains("node-under-test"));
    operator.run(&["cluster", "verify"]);
    let uid = rustix::process::geteuid().as_raw();
    let local = |action: &str, parameters: &str| {
        format!("who=uid:{uid} from=socket action=\"POST {action}\" parameters={parameters} outcome=ok status=200")
    };
    let mut expected = vec![
        local("/users/create", r#"{"revoke":false,"subject":"tester"}"#),
        local("/admin-tokens/create", r#"{"name":"ops"}"#),
    ];
    assert_eq!(audit(&node), expected, "reads are not audited");

    let key = operator.run(&["user", "create", "--generate", "alice"]);
    assert_eq!(operator.run(&["user", "create", "alice", "--auth", &key]), key);
    operator.fails(&["user", "create", "alice"], 1, "Namespace already exists");
    operator.fails(&["admin-token", "revoke", &token], 1, "a token's name must be");
    let remote =
        |action: &str, rest: &str| format!("who=token:ops from=127.0.0.1 action=\"{action}\" parameters={rest}");
    assert!(!operator.run(&["token"]).is_empty());
    expected.extend([
        remote(
            "POST /users/create",
            r#"{"credentials":"<redacted>","revoke":false,"subject":"alice"} outcome=ok status=200"#,
        ),
        remote("POST /users/create", r#"{"revoke":false,"subject":"alice"} outcome=refused status=400"#),
        remote("POST /admin-tokens/revoke", r#"{"name":"<redacted>"} outcome=refused status=400"#),
        remote("GET /token", "{} outcome=ok status=200"),
    ]);
    assert_eq!(audit(&node), expected);

    let backup = folder.path().join("backup");
    for command in [
        &["user", "get", "alice"][..],
        &["user", "whois", &key],
        &["user", "list", "alice"],
        &["user", "rotate", "alice"],
        &["user", "block", "alice"],
        &["user", "unblock", "alice"],
        &["limits", "set", "alice", "--invocationsPerMinute", "5"],
        &["limits", "delete", "alice"],
        &["user", "delete", "alice"],
        &["node", "drain"],
        &["node", "undrain"],
        &["cluster", "finalize"],
        &["admin-token", "create", "second"],
        &["cluster", "backup", backup.to_str().unwrap()],
    ] {
        let before = audit(&node).len();
        operator.run(command);
        let lines = audit(&node).split_off(before);
        assert!(
            matches!(&lines[..], [line] if line.starts_with("who=token:ops ") && line.contains("outcome=ok")),
            "{lines:?}"
        );
    }
    operator.fails(&["node", "remove", "nobody"], 1, "nobody");
    assert!(
        operator
            .run(&["admin-token", "list"])
            .lines()
            .any(|line| line.starts_with("second") && line.contains("token:ops"))
    );
    let stored = String::from_utf8_lossy(&fs::read(&backup).unwrap()).into_owned();
    for secret in [token.rsplit('.').next().unwrap(), key.rsplit(':').next().unwrap(), "PRIVATE KEY"] {
        assert!(!node.log().contains(secret) && !stored.contains(secret), "{secret}");
    }
}

#[test]
fn tokens_expire_and_are_revoked_and_mistakes_are_explained() {
    let (node, folder) = (start(LISTENER), tempfile::tempdir().unwrap());
    let token = node.command(&["admin-token", "create", "ops", "--expires-in", "1h"]);
    let operator = Operator::of(&node, &token);
    let file = |name: &str, text: &str| {
        let path = folder.path().join(name);
        fs::write(&path, text).map(|()| path.display().to_string()).unwrap()
    };
    let (plain, other_ca) = (format!("http://{}", node.address()), cluster_tests::servers::TestCa::generate().pem());
    operator.run(&["status", "--url", &plain, "--token-file", &file("token", &format!("{token}\r\n"))]);
    let from_windows = format!("\u{feff}{}", fs::read_to_string(https::ca_file(&node)).unwrap()).replace('\n', "\r\n");
    operator.run(&["status", "--ca-file", &file("windows", &from_windows)]);
    operator.fails(&["status", "--token-file", &file("key", node.key())], 2, "holds no admin token");
    operator.fails(&["status", "--ca-file", &file("empty", "")], 2, "holds no PEM certificate");
    operator.fails(&["status", "--ca-file", &file("other", &other_ca)], 3, "whisp tls ca");
    operator.fails(&["status", "--url", &node.address().to_string()], 3, "does not serve HTTPS");
    operator.fails(&["status", "--url", &format!("{plain}/wrong")], 1, "check the URL");
    operator.fails(&["status", "--data-dir", "/nonexistent"], 3, "data directory /nonexistent not found");
    operator.fails(&["status", "--data-dir", "/nonexistent", "--url", &plain], 2, "cannot be combined");
    Operator(Vec::new()).fails(&["status", "--url", &plain], 2, "needs an admin token");
    operator.fails(&["admin-token", "create", "ops"], 1, "exists already");
    operator.fails(&["admin-token", "create", "a b"], 1, "a token's name must be");
    operator.fails(&["admin-token", "create", "long", "--expires-in", "4000d"], 1, "at most 3650 days");
    operator.fails(&["admin-token", "revoke", "other"], 1, "there is no admin token other");

    let client = https::client(&https::cluster_ca(&node));
    let get =
        |path: &str, token: &str| client.get(format!("{plain}/_admin/v1{path}")).bearer_auth(token).send().unwrap();
    let expired = node.command(&["admin-token", "create", "brief", "--expires-in", "1ms"]);
    let refused = get("/nodes", &expired);
    assert_eq!(refused.status(), 401);
    assert_eq!(refused.headers()["www-authenticate"], r#"Bearer realm="Whisp admin""#);
    assert!(node.log().contains("invalid token from=127.0.0.1 outcome=denied"), "{}", node.log());
    // Enough attempts to pass the limit even if the minute ends among them.
    let statuses: Vec<u16> = (0..21).map(|_| get("/nodes", &format!("{token}x")).status().as_u16()).collect();
    assert!(statuses.contains(&429) && statuses.iter().all(|status| [401, 429].contains(status)), "{statuses:?}");
    assert_eq!([get("/nodes", &token).status(), get("/nothing", &token).status()], [200, 404]);
    let too_large = client.post(format!("{plain}/_admin/v1/users/get")).bearer_auth(&token).json(&"x".repeat(1 << 16));
    assert_eq!(too_large.send().unwrap().status(), 413);
    assert_eq!(get("/%74oken", &token).status(), 200);
    assert!(audit(&node).last().unwrap().contains("GET /%74oken"), "an encoded path is audited too");

    operator.run(&["admin-token", "revoke", "ops"]);
    operator.fails(&["status"], 1, "invalid, expired or revoked");
}

#[test]
fn a_proxy_on_loopback_must_vouch_for_https() {
    let (proto, client_address) = ("X-Forwarded-Proto", ("X-Forwarded-For", "192.0.2.9"));
    for (trusted, cases) in [
        ("", &[(false, None, 200), (false, Some(client_address), 403), (true, Some(client_address), 200)][..]),
        (
            "\"127.0.0.1\"",
            &[
                (false, None, 403),
                (false, Some((proto, "http")), 403),
                (false, Some((proto, "https, http")), 403),
                (false, Some((proto, "https")), 200),
                (true, Some((proto, "http")), 403),
                (true, None, 200),
            ],
        ),
    ] {
        let node = start(&format!("http.trusted_proxies = [{trusted}]\n{LISTENER}"));
        let (token, client) =
            (node.command(&["admin-token", "create", "ops"]), https::client(&https::cluster_ca(&node)));
        let urls = [format!("http://{}", node.address()), format!("https://{}", https::address(&node))];
        for &(is_tls, header, status) in cases {
            let request = client.get(format!("{}/_admin/v1/nodes", urls[usize::from(is_tls)])).bearer_auth(&token);
            let request = header.into_iter().fold(request, |request, (name, value)| request.header(name, value));
            assert_eq!(request.send().unwrap().status(), status, "[{trusted}] {is_tls} {header:?}");
        }
    }
}

/// Returns the API host that the action used.
fn assert_actions_are_refused(options: Options) -> String {
    const CALLER: &str = "async function main({ token }) {
        const [host, headers] = [process.env.__OW_API_HOST, { authorization: `Bearer ${token}` }]
        return { host, status: (await fetch(`${host}/_admin/v1/nodes`, { headers })).status }
    }";
    let node = TestNode::start(program(), options);
    let token = node.command(&["admin-token", "create", "ops"]);
    node.api().put_action("caller", "nodejs:default", CALLER, ActionOptions::default());
    let result = node.api().invoke("caller", &json!({ "token": token })).json()["response"]["result"].take();
    assert_eq!(result["status"], 403, "{result}");
    result["host"].as_str().unwrap().to_owned()
}

#[test]
fn an_action_cannot_use_a_token_without_tls_through_the_gateway_or_pasta() {
    const NOBODY: u32 = 65534;
    machine::own(|| {
        assert!(!assert_actions_are_refused(Options::default()).contains("127.0.0.1"));
        // pasta needs a default route, here into a link that leads nowhere, and a tun device that its user can open.
        let setup = "ip link add up0 type veth peer name up1; ip address add 198.51.100.2/24 dev up0
            ip link set up0 up; ip link set up1 up; ip route add default via 198.51.100.1
            mount -t tmpfs none /dev/net; mknod -m 666 /dev/net/tun c 10 200";
        machine::run("sh", &["-ec", setup]);
        let host = assert_actions_are_refused(Options { user: Some(NOBODY), ..Options::default() });
        assert!(host.contains("127.0.0.1"), "{host}");
    });
}

#[test]
fn feeds_and_queued_activations_continue_after_a_key_is_rotated() {
    let node = TestNode::start(program(), Options { memory: "768MB", ..cluster_tests::feeds::dev_options() });
    let (folder, old) = (tempfile::tempdir().unwrap(), node.api());
    let feed = TestFeed::create(&node, "tick", "alarms/alarm", &json!({ "cron": "* * * * * *" }));
    // The first activation takes most of the node's memory, so the second stays queued.
    let gate = folder.path().join("gate");
    let large = ActionOptions { memory_mb: Some(512), ..ActionOptions::default() };
    old.put_action("held", "nodejs:20", &json!({ "run": { "until": gate } }).to_string(), large);
    let ids = [1, 2].map(|n| old.fire("held", &json!({ "n": n })));
    wait::until(TIMEOUT, "the first activation to start", || node.busy("held") == 1);

    let key = node.command(&["user", "rotate", "tester"]);
    let uuid = |key: &str| key.split(':').next().map(str::to_owned);
    assert!(uuid(&key) == uuid(node.key()) && key != node.key());
    assert_eq!(node.command(&["user", "get", "tester"]), key);
    old.get("/actions").expect(401);
    assert_eq!(feed.invoke("READ", &json!({})).status, 401);

    let new = Api::new(node.address(), &key);
    fs::write(gate, "").unwrap();
    for id in ids {
        assert_eq!(new.record(&id, TIMEOUT)["response"]["status"], "success");
    }
    let fires = || new.get("/activations?name=tick&count=true").expect(200)["activations"].as_u64().unwrap();
    let before = fires();
    wait::until(TIMEOUT, "further fires", || fires() >= before + 2);

    let missing = node.try_command(&["user", "rotate", "tester", "--namespace", "other", "--json"]);
    assert!(String::from_utf8_lossy(&missing.stderr).contains("not found"), "{missing:?}");
    let rotated: Value = serde_json::from_str(&node.command(&["user", "rotate", "tester", "--json"])).unwrap();
    assert_eq!(rotated["namespace"], "tester");
}
