//! `whisp activation` and `whisp logs`.

use std::{
    fs::{self, File},
    path::PathBuf,
    process::Child,
    time::Duration,
};

use cluster_tests::{
    client::ActionOptions,
    client_command::ClientCommand,
    node::{Options, TestNode, program},
    wait,
};
use serde_json::{Value, json};

const TIMEOUT: Duration = Duration::from_secs(60);

/// A node with the action `tools/echo`, which its `simulate` argument controls.
fn start() -> (TestNode, ClientCommand) {
    let options = Options { backend: "simulated", ..Options::default() };
    let node = TestNode::start(program(), options);
    node.api().put("/packages/tools", &json!({})).expect(200);
    node.api().put_action("tools/echo", "nodejs:20", "echo", ActionOptions::default());
    let mut whisp = ClientCommand::new(&node);
    whisp.set_variable("TZ", "Asia/Kolkata");
    (node, whisp)
}

/// Runs `tools/echo`, and returns its stored record.
fn run(node: &TestNode, step: Value) -> Value {
    let api = node.api();
    api.record(&api.fire("tools/echo", &json!({ "simulate": step })), TIMEOUT)
}

fn id(record: &Value) -> &str {
    record["activationId"].as_str().unwrap()
}

fn local_start(record: &Value) -> String {
    let start = jiff::Timestamp::from_millisecond(record["start"].as_i64().unwrap()).unwrap();
    (start + Duration::from_mins(330)).strftime("%Y-%m-%d %H:%M:%S").to_string()
}

/// A command that runs until it is dropped, with its output in files.
struct Background {
    child: Child,
    stdout: PathBuf,
    stderr: PathBuf,
}

impl Background {
    fn start(whisp: &ClientCommand, name: &str, arguments: &[&str]) -> Self {
        let (stdout, stderr) = (whisp.home().join(format!("{name}.out")), whisp.home().join(format!("{name}.err")));
        let mut command = whisp.command(arguments);
        command.stdout(File::create(&stdout).unwrap()).stderr(File::create(&stderr).unwrap());
        Self { child: command.spawn().unwrap(), stdout, stderr }
    }

    /// Waits until stdout contains `text`, and returns its complete lines.
    #[track_caller]
    fn wait_for(&self, text: &str) -> String {
        wait::eventually(TIMEOUT, text, || {
            let mut printed = fs::read_to_string(&self.stdout).unwrap();
            printed.truncate(printed.rfind('\n').map_or(0, |end| end + 1));
            if printed.contains(text) { Ok(printed) } else { Err(fs::read_to_string(&self.stderr).unwrap()) }
        })
    }
}

impl Drop for Background {
    fn drop(&mut self) {
        // It may have exited already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

#[test]
fn activations_are_printed_as_scripts_for_wsk_expect() {
    let (node, whisp) = start();
    assert_eq!(whisp.ok(&["activation", "list"]), "\n");
    assert!(whisp.fails(1, &["activation", "get", "--last"]).contains("does not contain any activations"));

    let answer = |body: Value| json!({ "answer": { "status": 200, "body": body } });
    let good =
        run(&node, json!({ "stdout": ["one", "\u{1b}[2Jtwo"], "after_ms": 2, "then": answer(json!({ "n": 1 })) }));
    let bad = run(&node, json!({ "stderr": ["oh"], "then": answer(json!({ "error": "no" })) }));

    let table = whisp.ok(&["activation", "list"]);
    let lines: Vec<_> = table.lines().collect();
    assert_eq!(
        lines[0],
        "Datetime            Activation ID                    Kind      Start Duration   Status            Entity"
    );
    assert!(lines[1].starts_with(&format!("{} {} nodejs:20 warm  ", local_start(&bad), id(&bad))), "{table}");
    assert!(lines[1].ends_with(" application error tester/tools/echo:0.0.1"), "{table}");
    assert!(
        lines[2].contains(" cold  ") && lines[2].ends_with(" success           tester/tools/echo:0.0.1"),
        "{table}"
    );
    let listed = |arguments: &[&str]| {
        let records = whisp.json(&[&["activation", "list"], arguments].concat());
        records.as_array().unwrap().iter().map(|record| id(record).to_owned()).collect::<Vec<_>>()
    };
    assert_eq!(listed(&["/tester/tools/echo", "--limit", "1", "--skip", "1"]), [id(&good)]);
    assert_eq!(listed(&["/_", "--since", &bad["start"].to_string()]), [id(&bad)]);
    assert_eq!(listed(&["--upto", &good["start"].to_string(), "-l", "0"]), [id(&good)]);
    assert!(listed(&["other"]).is_empty());
    assert!(
        whisp.ok(&["activation", "list", "--full"]).starts_with("activations\n{\n    \"namespace\": \"tester\",\n")
    );

    let text = whisp.ok(&["activation", "get", "--last"]);
    let (first, record) = text.split_once('\n').unwrap();
    let record: Value = serde_json::from_str(record).unwrap();
    assert_eq!((first, &record["statusCode"]), (format!("ok: got activation {}", id(&bad)).as_str(), &json!(1)));
    assert_eq!(whisp.json(&["activation", "get", id(&good)]), good);
    assert_eq!(
        whisp.ok(&["activation", "get", "-l", "NAME"]),
        format!("ok: got activation {}, displaying field NAME\n\"echo\"\n", id(&bad))
    );
    let summary = whisp.ok(&["activation", "get", id(&good), "--summary"]);
    assert!(summary.starts_with("activation result for '/tester/echo' (success at 2"), "{summary}");
    assert!(summary.ends_with(" +0530 IST)\n{\n    \"n\": 1\n}\n"), "{summary}");
    assert_eq!(whisp.ok(&["activation", "result", "--last"]), "{\n    \"error\": \"no\"\n}\n");
    assert_eq!(whisp.ok(&["activation", "logs", "-l"]), format!("{}\n", bad["logs"][0].as_str().unwrap()));
    assert_eq!(whisp.ok(&["activation", "logs", id(&good), "--strip"]), "one\n\\u{1b}[2Jtwo\n");
    assert_eq!(whisp.json(&["activation", "get", id(&good), "--logs"]), json!({ "logs": ["one", "\u{1b}[2Jtwo"] }));

    assert!(
        whisp.fails(148, &["activation", "result", &"0".repeat(32)]).contains("nothing delayed, queued or running")
    );
    assert!(whisp.fails(144, &["activation", "get", "short"]).starts_with("error: Unable to get activation 'short'"));
    assert!(whisp.fails(1, &["activation", "logs", ""]).contains("is not an activation ID"));
    assert_eq!(whisp.fails(1, &["activation", "get", "-l", "size"]), "error: Invalid field filter 'size'.");

    let polled = whisp.ok(&["activation", "poll", "tools/echo", "--since-hours", "1", "--exit", "1"]);
    let head = format!("Enter Ctrl-c to exit.\nPolling for activation logs\n\nActivation: 'echo' ({})\n[\n", id(&good));
    assert!(polled.starts_with(&head) && polled.matches("Activation: ").count() == 2, "{polled}");

    let logs = whisp.ok(&["logs", "-n", "1"]);
    assert!(
        logs.starts_with(&format!("{} tools/echo {} application error in ", local_start(&bad), id(&bad))),
        "{logs}"
    );
    assert!(logs.ends_with("s\n  oh\n  result: {\"error\": \"no\"}\n"), "{logs}");
    assert_eq!(whisp.ok(&["logs", "tools/echo", "--since", "1h", "--strip"]), "one\n\\u{1b}[2Jtwo\noh\n");
    assert!(whisp.fails(0, &["logs", "other"]).starts_with("No activations of 'other' found"));
    assert!(whisp.fails(145, &["logs", "-f", "--auth", &node.key().replace(':', ":x")]).contains("check the key"));
}

#[test]
fn following_neither_misses_nor_repeats_an_activation() {
    let (mut node, whisp) = start();
    let api = node.api();
    let (started, gate) = (whisp.home().join("started"), whisp.home().join("gate"));
    let hidden = run(&node, json!({ "after_ms": 2 }));
    // It starts before the command does, and is stored behind more than a page of later starts.
    let late = api.fire("tools/echo", &json!({ "simulate": { "noted_in": started, "until": gate } }));
    wait::until(TIMEOUT, "the long activation to start", || started.exists());
    let mut expected = vec![id(&run(&node, json!({}))).to_owned()];

    let follow = Background::start(&whisp, "logs", &["logs", "--follow", "--tail", "1", "--json"]);
    follow.wait_for(&expected[0]);
    expected.extend((0..250).map(|_| api.invoke("tools/echo", &json!({})).activation_id()));
    follow.wait_for(expected.last().unwrap());
    fs::write(gate, "").unwrap();
    follow.wait_for(&late);
    expected.push(late);

    node.stop();
    wait::until(TIMEOUT, "the outage to be reported", || fs::metadata(&follow.stderr).unwrap().len() > 0);
    node.start_again();
    expected.push(id(&run(&node, json!({}))).to_owned());

    let printed = follow.wait_for(expected.last().unwrap());
    let mut printed: Vec<_> = printed.lines().map(|line| id(&serde_json::from_str(line).unwrap()).to_owned()).collect();
    assert!(!printed.iter().any(|it| it == id(&hidden)));
    printed.sort();
    expected.sort();
    assert_eq!(printed, expected);
    let warnings = fs::read_to_string(&follow.stderr).unwrap();
    assert!(warnings.starts_with("warning: ") && warnings.ends_with("; retrying\n"), "{warnings}");
}
