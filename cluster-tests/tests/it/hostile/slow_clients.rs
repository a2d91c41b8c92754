//! Clients that hold their connections and hardly use them.

use std::{
    io::{ErrorKind, Read, Write},
    net::TcpStream,
    time::Duration,
};

use base64::{Engine, engine::general_purpose::STANDARD};
use cluster_tests::{
    client::{ActionOptions, Api},
    node::TestNode,
    proc, wait,
};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use serde_json::json;

use super::{answers, calm, node};

const CONNECTIONS: usize = 2000;
const LARGE_CODE: usize = 8 << 20;
const TIMEOUT: Duration = Duration::from_secs(120);

/// What a slow client does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Habit {
    /// Says nothing.
    Silent,
    /// Sends the head of its first request byte by byte.
    SlowHead,
    /// Does so with its second, after one that was answered.
    SlowSecondHead,
    /// Declares a small body and sends a byte of it now and then.
    SlowBody,
    /// Declares a large one.
    SlowLargeBody,
    /// Asks for more than buffers take, and reads nothing.
    NoReader,
    /// The same with a list.
    NoReaderOfList,
}

const HABITS: [Habit; 7] = [
    Habit::Silent,
    Habit::SlowHead,
    Habit::SlowSecondHead,
    Habit::SlowBody,
    Habit::SlowLargeBody,
    Habit::NoReader,
    Habit::NoReaderOfList,
];

impl Habit {
    fn reads(self) -> bool {
        !matches!(self, Self::NoReader | Self::NoReaderOfList)
    }
}

struct Slow {
    habit: Habit,
    stream: TcpStream,
    /// What it will send, bit by bit.
    rest: Vec<u8>,
    answered: Vec<u8>,
    is_closed: bool,
}

impl Slow {
    fn new(habit: Habit, address: std::net::SocketAddr, key: &str) -> Self {
        let mut stream = TcpStream::connect(address).expect("the node listens");
        let known = format!("Host: whisp\r\nAuthorization: Basic {}\r\n", STANDARD.encode(key));
        let endless = format!("GET /ping HTTP/1.1\r\n{known}X: {}", "x".repeat(1000));
        let post = |length: u64| {
            format!(
                "POST /api/v1/namespaces/_/actions/echo HTTP/1.1\r\n{known}Content-Type: application/json\r\n\
                 Content-Length: {length}\r\n\r\n{{"
            )
        };
        let (now, later) = match habit {
            Habit::Silent => (String::new(), String::new()),
            Habit::SlowHead => (String::new(), endless),
            Habit::SlowSecondHead => (format!("GET /ping HTTP/1.1\r\n{known}\r\n"), endless),
            Habit::SlowBody => (post(1000), " ".repeat(900)),
            Habit::SlowLargeBody => (post(1 << 20), " ".repeat(900)),
            Habit::NoReader | Habit::NoReaderOfList => {
                let what = if habit == Habit::NoReader { "actions/large" } else { "packages" };
                let head = format!("GET /api/v1/namespaces/_/{what} HTTP/1.1\r\nConnection: close");
                (format!("{head}\r\n{known}\r\n"), String::new())
            }
        };
        stream.write_all(now.as_bytes()).expect("the node reads");
        stream.set_nonblocking(true).expect("a socket can be non-blocking");
        Self { habit, stream, rest: later.into_bytes(), answered: Vec::new(), is_closed: false }
    }

    /// Sends a byte, and looks whether it is told anything.
    fn step(&mut self) {
        if self.is_closed || !self.habit.reads() {
            return;
        }
        if let Some(byte) = self.rest.pop()
            && let Err(error) = self.stream.write_all(&[byte])
        {
            self.is_closed = error.kind() != ErrorKind::WouldBlock;
        }
        let mut buffer = [0; 1024];
        loop {
            match self.stream.read(&mut buffer) {
                Ok(0) => self.is_closed = true,
                Ok(read) => {
                    self.answered.extend_from_slice(&buffer[..read]);
                    continue;
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                Err(_) => self.is_closed = true,
            }
            return;
        }
    }
}

/// Starts a node with entities for both kinds of client. Returns it and the key of the slow clients.
fn prepare(config: &str) -> (TestNode, String) {
    // A login shell allows 1,024 descriptors.
    let allowed = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: allowed.maximum, ..allowed }).expect("the hard limit is allowed");
    let node = node(config);
    let api = node.api();
    let slow_key = node.create_user("slowly");
    let slow_api = Api::new(node.address(), &slow_key);
    let large = "x".repeat(LARGE_CODE);
    for api in [&api, &slow_api] {
        api.put_action("large", "nodejs:20", &large, ActionOptions::default());
        api.put_action("echo", "nodejs:20", &json!({ "run": {} }).to_string(), ActionOptions::default());
    }
    let annotation = json!([{ "key": "text", "value": "x".repeat(1_000_000) }]);
    for number in 0..10 {
        slow_api.put(&format!("/packages/p{number}"), &json!({ "annotations": annotation })).expect(200);
    }
    use_normally(&node, 0);
    (node, slow_key)
}

/// An invocation, then a write and a read that are large enough to need memory permits.
fn use_normally(node: &TestNode, n: u64) {
    let api = node.api();
    assert_eq!(api.post("/actions/echo?blocking=true&result=true", &json!({ "n": n })).expect(200), json!({ "n": n }));
    api.put_action("stored", "nodejs:20", &"x".repeat(1 << 18), ActionOptions::default());
    assert_eq!(api.get("/actions/large").expect(200)["exec"]["code"].as_str().map(str::len), Some(LARGE_CODE));
}

fn connect(node: &TestNode, key: &str) -> Vec<Slow> {
    HABITS.iter().cycle().take(CONNECTIONS).map(|habit| Slow::new(*habit, node.address(), key)).collect()
}

#[test]
fn two_thousand_slow_connections_do_not_stop_others() {
    // These timeouts outlast the test, so a request that waited for a slow client would fail.
    let (node, slow_key) = prepare("http = { head_timeout = \"600s\", body_timeout = \"600s\" }\n");
    let (descriptors, idle) = (proc::descriptors(node.pid()).len(), proc::resident(node.pid()));
    let holds_most = || proc::descriptors(node.pid()).len() >= descriptors + CONNECTIONS / 2;
    let mut slow = connect(&node, &slow_key);
    wait::until(TIMEOUT, "the node to accept most of the connections", holds_most);
    for round in 1..=2 {
        slow.iter_mut().for_each(Slow::step);
        use_normally(&node, round);
        let resident = proc::resident(node.pid());
        assert!(resident < idle + (400 << 20), "{} MiB, {} before", resident >> 20, idle >> 20);
    }
    assert!(holds_most(), "the slow connections were closed too early");
    calm(&node);
}

mod slow {
    use super::*;

    #[test]
    fn two_thousand_slow_connections_time_out_with_a_reason() {
        let (node, slow_key) = prepare("http.body_timeout = \"8s\"\n");
        let descriptors = proc::descriptors(node.pid()).len();
        let mut slow = connect(&node, &slow_key);
        wait::until(TIMEOUT, "slow senders to be disconnected", || {
            slow.iter_mut().for_each(Slow::step);
            slow.iter().all(|slow| slow.is_closed || !slow.habit.reads())
        });
        wait::eventually(TIMEOUT, "slow readers to be disconnected", || {
            let open = proc::descriptors(node.pid()).len().saturating_sub(descriptors);
            // The database may have opened a few files.
            if open < 20 { Ok(()) } else { Err(format!("{open} are open")) }
        });

        let timed_out = "The server timed out waiting for the request.";
        let body_too_slow = "The body of the request took too long to arrive.";
        for habit in HABITS.into_iter().filter(|habit| habit.reads()) {
            let of_habit: Vec<&Slow> = slow.iter().filter(|slow| slow.habit == habit).collect();
            let told = of_habit.iter().filter(|slow| {
                let answers = answers::parse(&slow.answered).expect("whole answers");
                answers.iter().for_each(|answer| answer.check().expect("the form of answers"));
                answers.last().is_some_and(|last| {
                    let is_refusal = match habit {
                        Habit::SlowBody => last.status == 503 && last.body.contains(body_too_slow),
                        // Or it waited for memory behind the others of its namespace.
                        Habit::SlowLargeBody => last.status == 503,
                        _ => last.status == 408 && last.body.contains(timed_out),
                    };
                    is_refusal && last.is_last()
                })
            });
            let told = told.count();
            eprintln!("{habit:?}: {told} of {} were told", of_habit.len());
            assert_eq!(
                told,
                of_habit.len(),
                "{habit:?}: {:?}",
                of_habit.first().map(|slow| slow.answered.escape_ascii().to_string())
            );
        }
        use_normally(&node, 1);
        calm(&node);
    }
}
