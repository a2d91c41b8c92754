//! A function's container between its calls (P18), and the causes of failures, on real nodes.

mod causes;
mod cluster;
mod declared;
mod forks;
mod slow;

use std::{
    io::{Read, Write},
    net::{Shutdown, SocketAddr, TcpListener, TcpStream},
    sync::{Arc, Mutex},
    thread,
    time::Duration,
};

use cluster_tests::{
    apps::TIMEOUT,
    client::{Api, annotation, logs},
    client_command::ClientCommand,
    node::{Options, TestNode, program},
    wait,
};
use serde_json::{Value, json};

/// An HTTP server that keeps its connections open.
struct Peer {
    address: SocketAddr,
    connections: Arc<Mutex<Vec<TcpStream>>>,
}

impl Peer {
    fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let peer = Self { address: listener.local_addr().unwrap(), connections: Arc::default() };
        let connections = Arc::clone(&peer.connections);
        thread::spawn(move || {
            for mut connection in listener.incoming().flatten() {
                connections.lock().unwrap().push(connection.try_clone().unwrap());
                thread::spawn(move || {
                    while connection.read(&mut [0; 4096]).is_ok_and(|read| read > 0) {
                        let _ = connection.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n");
                    }
                });
            }
        });
        peer
    }

    fn hang_up(&self) {
        for connection in self.connections.lock().unwrap().drain(..) {
            let _ = connection.shutdown(Shutdown::Both);
        }
    }
}

struct Site {
    api: Api,
    user: ClientCommand,
    node: TestNode,
}

impl Site {
    /// `containers` has lines of that table.
    fn start(containers: &str) -> Self {
        let config = format!("[containers]\nprewarm = []\n{containers}\n");
        let node = TestNode::start(program(), Options { config, ..Options::default() });
        Self { api: node.api(), user: ClientCommand::new(&node), node }
    }

    /// Its functions are paused soon, and can reach `servers`.
    fn pausing(servers: &[SocketAddr]) -> Self {
        let allowed: Vec<String> = servers.iter().map(SocketAddr::to_string).collect();
        Self::start(&format!("pause_grace = \"200ms\"\nallowed_networks = {allowed:?}"))
    }

    /// The action is named after its `file`.
    fn deploy(&self, file: &str, source: &str, flags: &[&str]) {
        self.user.write(file, source);
        self.user.ok(&[&["action", "update", file, file, "--no-check"], flags].concat());
    }

    /// The result of a call that succeeds.
    #[track_caller]
    fn call(&self, name: &str, arguments: &Value) -> Value {
        self.api.invoke(name, arguments).expect(200)["response"]["result"].take()
    }

    /// How many containers of `name` have one of the `states`.
    fn containers(&self, name: &str, states: &[&str]) -> u64 {
        let pools = self.node.status()["containers"]["actions"].take();
        let own = pools.as_array().unwrap().iter().filter(|pool| pool["action"] == format!("tester/{name}"));
        own.flat_map(|pool| states.iter().map(|state| pool[state].as_u64().unwrap())).sum()
    }

    #[track_caller]
    fn until_paused(&self, name: &str) {
        wait::until(TIMEOUT, "the pause", || self.containers(name, &["idle", "busy"]) == 0);
        // A container counts as paused from the beginning of its pause.
        thread::sleep(Duration::from_millis(50));
    }

    #[track_caller]
    fn until_gone(&self, name: &str) {
        wait::until(TIMEOUT, "the container's end", || self.containers(name, &["idle", "busy", "paused"]) == 0);
    }

    /// Waits until the output of `name` between calls has `text`, and returns it.
    #[track_caller]
    fn idle_log(&self, name: &str, text: &str) -> String {
        idle_log(&self.api, name, text)
    }
}

#[track_caller]
pub fn idle_log(api: &Api, name: &str, text: &str) -> String {
    wait::eventually(TIMEOUT, text, || {
        let page = api.get(&format!("/livelogs?name={name}&process=idle&tail=1000")).expect(200);
        let lines: Vec<&str> =
            page["lines"].as_array().unwrap().iter().map(|it| it["text"].as_str().unwrap()).collect();
        let log = lines.join("\n");
        if log.contains(text) { Ok(log) } else { Err(log) }
    })
}

/// Takes a little more of a resource in each call, and fails once that is used up.
const LEAKS: &str = "import os, resource, tempfile, threading
resource.setrlimit(resource.RLIMIT_NOFILE, (300, 300))
threading.stack_size(65536)
kept, calls = [], 0
def main(args):
    global calls
    calls += 1
    if args['leak'] == 'scratch space':
        with tempfile.NamedTemporaryFile(delete=False) as file:
            file.write(bytes(20 << 20))
    if args['leak'] == 'file descriptors':
        kept.extend(os.dup(0) for _ in range(100))
    for _ in range(400 if args['leak'] == 'processes and threads' else 0):
        threading.Thread(target=threading.Event().wait, daemon=True).start()
    while args['leak'] == 'memory' and calls > 1 and anonymous_mb() < 243:
        kept.append(b'x' * (1 << 20))
    return {'calls': calls}
def anonymous_mb():
    return int(open('/proc/self/status').read().split('RssAnon:')[1].split()[0]) >> 10
";

#[test]
fn a_container_near_a_limit_is_replaced_and_the_log_says_why() {
    let site = Site::start("scratch = \"64MB\"");
    site.deploy("leaks.py", LEAKS, &["--instances", "1"]);
    for leak in ["scratch space", "file descriptors", "processes and threads", "memory"] {
        let (mut failures, arguments) = (0, json!({ "leak": leak }));
        let line = wait::eventually(TIMEOUT, leak, || {
            let record = site.api.invoke_to_record("leaks.py", &arguments);
            failures += u32::from(record["response"]["success"] == false);
            let line = logs(&record).into_iter().find(|line| line.contains("The container is replaced"));
            line.map(str::to_owned).ok_or_else(|| record.to_string())
        });
        assert!(line.ends_with(&format!(" {leak}.")) && failures <= 1, "{line} after {failures} failures");
    }
    assert_eq!(site.call("leaks.py", &json!({ "leak": "nothing" })), json!({ "calls": 1 }));

    // A developer error ends the container anyway, but its log still names the limit.
    let source = LEAKS.replace("range(100)", "range(280)").replace("return {'calls': calls}", "return 42");
    site.deploy("broken.py", &source, &[]);
    let record = site.api.invoke_to_record("broken.py", &json!({ "leak": "file descriptors" }));
    assert!(logs(&record).join("\n").contains("of its 300 file descriptors"), "{record:#}");
}

const KEEP_ALIVE: &str = "const http = require('http');
const agent = new http.Agent({ keepAlive: true });
setInterval(() => { for (const end = Date.now() + 30; Date.now() < end; ); }, 100);
let calls = 0;
const main = ({ port }) => new Promise((resolve, reject) => {
  const done = () => resolve({ calls: ++calls });
  http.get({ host: '127.0.0.1', port, agent }, (response) => response.resume().on('end', done)).on('error', reject);
});";

const FRAGILE_POOL: &str = "let socket;
function main({ port }) {
  socket ??= require('net').connect(port, '127.0.0.1').resume().on('close', () => { throw new Error('a pool broke'); });
  return new Promise((resolve) => setTimeout(resolve, 100, {}));
}";

const ASYNC_POOL: &str = "import asyncio, os
reader = writer = None
calls = 0
async def exit_when_closed(reader):
    await reader.read()
    os._exit(7)
async def main(args):
    global reader, writer, calls
    calls += 1
    if reader is None or reader.at_eof():
        reader, writer = await asyncio.open_connection('127.0.0.1', args['port'])
    writer.write(b'?')
    await reader.readuntil(b'\\r\\n\\r\\n')
    if args.get('fragile'):
        main.task = asyncio.ensure_future(exit_when_closed(reader))
    return {'calls': calls}
";

#[test]
fn a_call_never_meets_what_happened_while_its_container_stood_still() {
    let peer = Peer::start();
    let site = Site::pausing(&[peer.address]);
    let arguments = json!({ "port": peer.address.port() });
    site.deploy("agent.js", KEEP_ALIVE, &["--instances", "1"]);
    site.deploy("shared.js", KEEP_ALIVE, &["--instances", "1", "--concurrency", "2"]);
    site.deploy("async.py", ASYNC_POOL, &["--instances", "1"]);
    for name in ["agent.js", "shared.js", "async.py"] {
        for round in 1..=3 {
            assert_eq!(site.call(name, &arguments), json!({ "calls": round }), "{name}");
            site.until_paused(name);
            peer.hang_up();
        }
    }

    site.deploy("fragile.js", FRAGILE_POOL, &[]);
    for _ in 0..3 {
        site.call("fragile.js", &arguments);
        site.until_paused("fragile.js");
        peer.hang_up();
    }
    assert!(
        site.idle_log("fragile.js", "ended between calls. The process exited with code 1").contains("a pool broke")
    );
}

#[test]
fn pythons_event_loop_settles_without_a_pause_and_its_crash_moves_the_call() {
    let peer = Peer::start();
    let site = Site::start(&format!("pause_grace = \"0s\"\nallowed_networks = [\"{}\"]", peer.address));
    site.deploy("async.py", ASYNC_POOL, &["--instances", "1"]);
    for (is_fragile, calls) in [(false, 1), (false, 2), (true, 3), (false, 1)] {
        let arguments = json!({ "port": peer.address.port(), "fragile": is_fragile });
        assert_eq!(site.call("async.py", &arguments), json!({ "calls": calls }));
        peer.hang_up();
        // The node relays the end of the connection.
        thread::sleep(Duration::from_millis(200));
    }
    site.idle_log("async.py", "ended between calls. The process exited with code 7");

    // Every other container would end in the same way.
    let source = "import asyncio, sys\nloop = asyncio.new_event_loop()\nasyncio.set_event_loop(loop)\n\
        loop.call_soon(sys.exit, 'no URL')\ndef main(args):\n    loop.run_forever()";
    site.deploy("early.py", source, &[]);
    let record = site.api.invoke("early.py", &json!({})).expect(502);
    assert!(annotation(&record, "errorCause").unwrap().as_str().unwrap().starts_with("SystemExit: no URL"), "{record}");
}

const LATE_NODEJS: &str = "function main() {
  setTimeout(() => {
    for (let n = 0; n < 900; n++) console.log('x'.repeat(100));
    throw new Error(`the relay refused ${process.env.TOKEN}`);
  }, 300);
  return {};
}";

const LATE_PYTHON: &str = "import ctypes, os, threading
def crash():
    print('x' * 100000, 'the relay refused', os.environ['TOKEN'])
    ctypes.string_at(0)
def main(args):
    threading.Timer(0.3, crash).start()
    return {}
";

const LATE_PROGRAM: &str = "#!/bin/sh
read -r request; echo '{}' >&3; /bin/sleep 0.3; echo \"the relay refused $TOKEN\"; exit 9
";

#[test]
fn output_and_crashes_between_calls_are_kept_under_the_actions_name() {
    let site = Site::start("");
    site.api.put("/secrets/TOKEN", &json!({ "value": "tk-0123456789" })).expect(200);
    for (name, source, flags, exit) in [
        ("a.js", LATE_NODEJS, &[][..], "exited with code 1"),
        ("shared.js", LATE_NODEJS, &["--concurrency", "2"], "exited with code 1"),
        ("a.py", LATE_PYTHON, &[], "was killed by SIGSEGV"),
        ("a.sh", LATE_PROGRAM, &["--kind", "go:default"], "exited with code 9"),
    ] {
        site.deploy(name, source, &[&["--secret", "TOKEN"], flags].concat());
        site.call(name, &json!({}));
        let log = site.idle_log(name, &format!("The container ended between calls. The process {exit}"));
        assert!(log.contains("the relay refused ***"), "{name}: {log}");
        site.until_gone(name);
        site.call(name, &json!({}));
    }
    assert!(site.user.ok(&["logs", "a.js", "--tail", "50"]).contains("a.js[idle]"));

    // A line that a busy machine writes before it has ended the call belongs to the record.
    site.deploy("late.js", "const main = ({ text }) => { setTimeout(() => console.log(text), 800); return {}; }", &[]);
    for (text, is_stored) in [("first", "true"), ("private", "false"), ("last", "true")] {
        site.node.command(&["limits", "set", "tester", "--storeActivations", is_stored]);
        site.call("late.js", &json!({ "text": text }));
        if is_stored == "true" {
            site.idle_log("late.js", text);
        } else {
            // Nothing shows that the node has dropped a line.
            thread::sleep(Duration::from_secs(2));
        }
    }
    assert_eq!(site.idle_log("late.js", "last"), "first\nlast");
}

const CLOSES_NODEJS: &str = "process.on('SIGTERM', () => setTimeout(() => console.log('pool closed'), 100));
function main({ hang }) { return hang ? new Promise(() => {}) : {}; }";

const CLOSES_PYTHON: &str = "import signal, sys
signal.signal(signal.SIGTERM, lambda *_: sys.exit('pool closed'))
def main(args):
    return {}
";

const CLOSES_ASYNC: &str = "import asyncio, signal
async def main(args):
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, print, 'pool closed')
    return {}
";

const CLOSES_PROGRAM: &str = "#!/bin/sh
trap '/bin/sleep 0.1; echo pool closed; exit' TERM
while read -r request; do echo '{}' >&3; done
";

#[test]
fn the_containers_of_a_deleted_or_replaced_function_get_sigterm_and_go() {
    let site = Site::pausing(&[]);
    let functions = [
        ("a.js", CLOSES_NODEJS, &[][..]),
        ("shared.js", CLOSES_NODEJS, &["--concurrency", "2"]),
        ("a.py", CLOSES_PYTHON, &[]),
        ("async.py", CLOSES_ASYNC, &[]),
        ("a.sh", CLOSES_PROGRAM, &["--kind", "go:default"]),
    ];
    site.api.put("/packages/shop", &json!({})).expect(200);
    site.deploy("kept.js", "let calls = 0; const main = () => ({ calls: ++calls });", &[]);
    site.user.ok(&["action", "create", "shop/kept", "kept.js"]);
    let region = json!([{ "key": "REGION", "value": "eu", "init": true }]);
    let binding = json!({ "binding": { "namespace": "tester", "name": "shop" }, "parameters": region });
    site.api.put("/packages/bound", &binding).expect(200);
    site.api.put("/packages/plain", &json!({ "binding": { "namespace": "tester", "name": "shop" } })).expect(200);
    for (name, source, flags) in functions {
        site.deploy(name, source, flags);
    }
    for name in functions.map(|(name, ..)| name).into_iter().chain(["kept.js", "bound/kept", "plain/kept"]) {
        site.call(name, &json!({}));
    }
    site.until_paused("shop/kept");

    site.deploy("a.js", "const main = () => ({});", &[]);
    site.api.delete("/packages/plain").expect(200);
    functions[1..].iter().for_each(|(name, ..)| drop(site.api.delete(&format!("/actions/{name}")).expect(200)));
    for (name, ..) in functions {
        assert!(!site.idle_log(name, "pool closed").contains("between calls"), "{name}");
        site.until_gone(name);
    }
    site.idle_log("a.js", "killed while it stopped, because its grace period had ended");
    // This outlasts the idle timeout of the binding's container, if that were taken for obsolete.
    thread::sleep(Duration::from_secs(2));
    for name in ["kept.js", "bound/kept", "shop/kept"] {
        assert_eq!(site.call(name, &json!({})), json!({ "calls": 2 }), "{name}");
    }
}

#[test]
fn a_function_gets_no_grace_after_its_time_limit_or_for_another_containers_memory() {
    let site = Site::start("pause_grace = \"0s\"");
    site.deploy("large.js", CLOSES_NODEJS, &["--memory", "512", "--timeout", "2000"]);
    site.api.invoke("large.js", &json!({ "hang": true })).expect(502);
    site.call("large.js", &json!({}));
    for name in ["b.js", "c.js", "d.js", "e.js"] {
        site.deploy(name, CLOSES_NODEJS, &["--memory", "512"]);
        site.call(name, &json!({}));
    }
    assert_eq!(site.node.metric("node_container_evictions_total"), 1.0);

    site.api.post("/restarts/e.js", &json!({})).expect(200);
    site.idle_log("e.js", "pool closed");
    assert_eq!(site.api.get("/livelogs?process=idle").expect(200)["lines"].as_array().unwrap().len(), 1);
}
