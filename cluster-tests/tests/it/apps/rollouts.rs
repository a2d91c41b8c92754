//! Rollouts that the cluster drives. Release commands and servers report to the test, which can hold them.

mod slow;

use std::net::TcpListener;

use cluster_tests::{
    apps::{TIMEOUT, Visitor, definition},
    archive::Zip,
    client::Api,
    collector::Collector,
    node::{Options, TestNode, program},
    rollouts::{begin, wait_for_state},
    wait,
};
use serde_json::{Value, json};

/// Reports as `release-V` or `web-V`, and waits until it may go on. It fails if `V` is `bad-release` or `bad-web`.
const PROGRAM: &str = "
const role = process.argv[2], instance = require('crypto').randomUUID(), { V, COLLECTOR } = process.env
if (role === 'release') process.on('SIGTERM', () => {})
const socket = require('net').connect(Number(COLLECTOR.split(':')[1]), '127.0.0.1')
socket.write(`${role}-${V} ${instance}\\n`)
socket.once('data', () => {
  if (V === `bad-${role}`) throw new Error('no database')
  if (role === 'release') process.exit(0)
  const answer = (_, response) => response.end(JSON.stringify({ instance, ...process.env }))
  require('http').createServer(answer).listen(process.env.PORT)
})";

struct Shop(Collector);

impl Shop {
    fn holding(tags: &[&str]) -> Self {
        Self(Collector::on(TcpListener::bind("127.0.0.1:0").unwrap(), tags))
    }

    fn version(&self, label: &str) -> Value {
        let files = Zip::default().file("a.js", 0o644, PROGRAM);
        let mut body = definition("nodejs:default", files, json!({ "form": "server", "command": "node a.js web" }));
        let processes = json!({ "release": "exec node a.js release", "stopGraceMs": 120_000 });
        annotate(&mut body, "whisp-processes", processes);
        body["parameters"] = json!([{ "key": "V", "value": label }, { "key": "COLLECTOR", "value": self.0.address() }]);
        body
    }

    #[track_caller]
    fn deploy(&self, api: &Api, label: &str, state: &str) -> Value {
        begin(api, "shop", &self.version(label));
        wait_for_state(api, "shop", state)
    }

    fn starts(&self, tag: &str) -> usize {
        self.0.started(tag).len()
    }

    #[track_caller]
    fn wait_for(&self, tag: &str) {
        wait::until(TIMEOUT, tag, || self.starts(tag) > 0);
    }
}

fn annotate(body: &mut Value, key: &str, value: Value) {
    body["annotations"].as_array_mut().unwrap().push(json!({ "key": key, "value": value }));
}

/// Without a sandbox, so that the app can reach the test.
fn options(config: &str) -> Options {
    Options { config: format!("{config}\n[containers]\nprewarm = []\n"), unsafe_no_sandbox: true, ..Options::default() }
}

fn start() -> (TestNode, Api, Visitor) {
    let node = TestNode::start(program(), options(""));
    let (api, visitor) = (node.api(), Visitor::new(node.address(), "shop"));
    api.put("/hosts/shop", &json!({ "action": "shop" })).expect(200);
    (node, api, visitor)
}

#[track_caller]
fn change(api: &Api, body: Value, state: &str) -> Value {
    api.put("/rollouts/shop", &body).expect(202);
    wait_for_state(api, "shop", state)
}

#[test]
fn a_version_is_released_once_and_a_failed_one_changes_nothing() {
    let ((_node, api, visitor), shop) = (start(), Shop::holding(&["release-1", "release-2"]));
    let mut first = shop.version("1");
    annotate(&mut first, "min-warm", json!(1));
    api.put("/actions/shop?rollout=true&commit=abc1234", &first).expect(200);
    shop.wait_for("release-1");
    assert_eq!(visitor.get("/").status(), 404);
    api.post("/rollouts/shop?version=0.0.1", &json!({})).expect(409);
    assert_eq!(shop.starts("web-1"), 0);
    shop.0.release("release-1");
    wait_for_state(&api, "shop", "succeeded");

    let mut second = shop.version("2");
    annotate(&mut second, "min-warm", json!(0));
    let mut statuses = std::thread::scope(|scope| {
        let put = || api.put("/actions/shop?overwrite=true&rollout=true", &second).status;
        [scope.spawn(put), scope.spawn(put)].map(|thread| thread.join().unwrap())
    });
    statuses.sort_unstable();
    assert_eq!(statuses, [200, 409]);
    assert_eq!(visitor.json("/")["V"], "1");
    shop.0.release("release-2");
    wait_for_state(&api, "shop", "succeeded");

    let serving = visitor.json("/");
    assert!(shop.deploy(&api, "bad-release", "failed")["error"].as_str().unwrap().contains("code 1"));
    assert!(shop.deploy(&api, "bad-web", "failed")["output"].to_string().contains("no database"));
    assert_eq!(visitor.json("/"), serving, "the same process serves");

    let rollback = change(&api, json!({ "operation": "rollback" }), "succeeded");
    assert_eq!([&rollback["version"], &rollback["commit"], &rollback["deployer"]], ["0.0.5", "abc1234", "user:tester"]);
    assert_eq!(visitor.json("/")["V"], "1");
    assert_eq!(["release-1", "release-2", "web-bad-release"].map(|tag| shop.starts(tag)), [1, 1, 0]);
}
