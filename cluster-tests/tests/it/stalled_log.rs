//! A node whose standard error nobody reads.

use std::{
    io::{PipeReader, PipeWriter, Read, Write},
    net::SocketAddr,
    process::{Child, Command, ExitStatus, Stdio},
    thread,
    time::Duration,
};

use cluster_tests::{
    client::{ActionOptions, Api},
    node::{free_address, program},
    wait,
};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use tempfile::TempDir;

const TIMEOUT: Duration = Duration::from_secs(60);
const DROPPED: &str = "whisp_log_dropped_lines_total ";

#[test]
fn calls_run_while_the_log_stalls_and_status_and_the_log_report_the_drops() {
    let (mut reader, writer) = std::io::pipe().unwrap();
    let mut node = Node::start(writer, &[]);
    node.call_until_lines_are_dropped();
    let status: Value = serde_json::from_str(&node.command(&["status", "--json"])).unwrap();
    let problem = status["problems"].as_array().unwrap().iter().find(|problem| problem["kind"] == "log_dropped");
    assert_eq!(problem.map(|problem| &problem["node"]), Some(&json!("quiet")), "{status}");

    let dropped = node.dropped_lines();
    let log = thread::spawn(move || read_all(&mut reader));
    node.terminate();
    assert!(node.ended().success());
    let lines: Vec<Value> = log.join().unwrap().lines().map(|line| serde_json::from_str(line).expect(line)).collect();
    let find =
        |text: &str| lines.iter().position(|line| line["message"].as_str().is_some_and(|it| it.starts_with(text)));
    let report = find("dropped log lines").expect("the log reports the drops");
    assert!(lines[report]["lines"].as_u64().unwrap() >= dropped, "{}", lines[report]);
    assert!(find("stopping: ").is_some(), "the log lacks the lines of the stop");
}

#[test]
fn a_stalled_log_does_not_keep_a_node_from_stopping() {
    let (_reader, writer) = std::io::pipe().unwrap();
    let mut node = Node::start(writer, &[]);
    node.call_until_lines_are_dropped();
    node.terminate();
    assert!(node.ended().success());
}

#[test]
fn a_failed_start_writes_its_cause_last_and_exits_even_if_the_log_stalls() {
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = taken.local_addr().unwrap().to_string();
    let arguments = ["--metrics-addr", &address];

    let (mut reader, writer) = std::io::pipe().unwrap();
    let mut node = Node::start(writer, &arguments);
    let log = read_all(&mut reader);
    assert!(log.lines().last().is_some_and(|line| line.starts_with("whisp: ") && line.contains(&address)), "{log}");
    assert_eq!(node.ended().code(), Some(1));

    let (_reader, mut writer) = std::io::pipe().unwrap();
    let capacity = rustix::pipe::fcntl_getpipe_size(&writer).unwrap();
    writer.write_all(&vec![b'\n'; capacity]).unwrap();
    assert_eq!(Node::start(writer, &arguments).ended().code(), Some(1));
}

fn read_all(reader: &mut PipeReader) -> String {
    let mut text = String::new();
    reader.read_to_string(&mut text).unwrap();
    text
}

/// A node that logs to a pipe. Dropping it kills the process.
struct Node {
    process: Child,
    address: SocketAddr,
    data_dir: TempDir,
}

impl Node {
    fn start(log: PipeWriter, arguments: &[&str]) -> Self {
        let (address, data_dir) = (free_address(), tempfile::tempdir().unwrap());
        let mut command = Command::new(program());
        command.args(["start", "--backend=simulated", "--node-name=quiet", "--log-format=json"]).args(arguments);
        command.arg(format!("--api-addr={address}")).arg("--data-dir").arg(data_dir.path());
        command.env_clear().env("WHISP_LOG", "info,node::requests=debug").env("WHISP_TOOLCHAINS_DOWNLOAD", "false");
        Self { process: command.stdout(Stdio::null()).stderr(log).spawn().unwrap(), address, data_dir }
    }

    fn command(&self, arguments: &[&str]) -> String {
        crate::packages::output(Command::new(program()).args(arguments).arg("--data-dir").arg(self.data_dir.path()))
    }

    /// The node logs the path of each web call, so long paths soon fill the pipe and the queue.
    fn call_until_lines_are_dropped(&self) {
        let anyone = Api::new(self.address, "");
        wait::until(TIMEOUT, "the node", || anyone.request("GET", "//ready", None).is_ok_and(|it| it.status == 200));
        let api = Api::with_timeout(self.address, &self.command(&["user", "create", "tester"]), TIMEOUT / 4);
        let annotations = Some(json!([{ "key": "web-export", "value": true }]));
        api.put_action("echo", "nodejs:20", "echo", ActionOptions { annotations, ..ActionOptions::default() });
        let path = format!("//api/v1/web/tester/default/echo.json/{}", "x".repeat(7000));
        wait::until(TIMEOUT, "dropped lines", || {
            for _ in 0..100 {
                api.get(&path).expect(200);
            }
            self.dropped_lines() > 0
        });
    }

    fn dropped_lines(&self) -> u64 {
        let metrics = Api::new(self.address, "").get("//metrics").text;
        metrics.lines().find_map(|line| line.strip_prefix(DROPPED)).unwrap().parse().unwrap()
    }

    fn terminate(&self) {
        kill_process(Pid::from_child(&self.process), Signal::TERM).unwrap();
    }

    fn ended(&mut self) -> ExitStatus {
        wait::eventually(TIMEOUT, "the node to exit", || self.process.try_wait().unwrap().ok_or("it still runs"))
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        // Both calls fail only if the process has already ended.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
