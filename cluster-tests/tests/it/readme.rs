//! The README, followed from top to bottom by a new user who has only a clone.

use std::{
    fs,
    os::unix::{fs::symlink, process::ExitStatusExt},
    process::Command,
};

use cluster_tests::{
    node::{Options, TestNode, free_address, program},
    transcript::{Reader, Step, StepKind, steps},
};
use rustix::process::Signal;
use tempfile::TempDir;

use crate::{
    clients::examples,
    packages::{output, repository},
    tutorial::reader,
};

/// These would build and test Whisp again, so they are the only commands that are not typed.
const DEV_COMMANDS: [&str; 2] = ["./dev run", "./dev test"];
/// The API and cluster ports of the three nodes that the reader starts.
const CLUSTER_PORTS: [u16; 6] = [3234, 3235, 3236, 7234, 7235, 7236];
const NODE_LOGS: [&str; 3] = ["target/a.log", "target/b.log", "target/c.log"];

mod cluster {
    use super::*;

    #[test]
    fn every_command_works_when_typed_in_order() {
        whisp_testkit::assert_in_module(&["cluster"]);
        let readme = fs::read_to_string(repository("README.md")).unwrap();
        // Declared first, so that it outlives the nodes whose data it holds.
        let clone = BuiltClone::create();
        let Some(mut reader) = reader() else { return };
        let node = start_like_dev_run();
        open_terminal(&mut reader, &clone, &node);

        for command in commands(&readme) {
            reader.take(&command);
        }

        let nodes = reader.wait_for_jobs();
        let [crashed, second, third] = nodes[..] else { panic!("the README starts three nodes: {nodes:?}") };
        assert_eq!(crashed.signal(), Some(Signal::KILL.as_raw()), "{crashed}");
        assert!(second.success() && third.success(), "{nodes:?}");
    }
}

/// The commands to type.
///
/// # Panics
/// If the page has a code block that nothing checks.
fn commands(readme: &str) -> Vec<Step> {
    assert_all_blocks_are_fenced(readme);
    let function = fs::read_to_string(examples().join("hello/greet.js")).unwrap();
    let mut commands = Vec::new();
    for step in steps(readme) {
        match &step.kind {
            StepKind::Block { info } => {
                let is_function = info == "js" && function.contains(&step.text);
                assert!(is_function, "this block is neither commands nor the deployed function:\n{}", step.text);
            }
            _ if is_dev_command(&step.text) => {}
            _ => commands.push(step),
        }
    }
    commands
}

/// [`steps`] finds only the blocks between backticks that begin a line.
fn assert_all_blocks_are_fenced(readme: &str) {
    let prose = readme.split("\n```").step_by(2);
    for line in prose.flat_map(str::lines) {
        let is_indented = line.starts_with("    ") || line.starts_with('\t');
        let opens_block = ["```", "~~~", "<pre"].iter().any(|marker| line.contains(marker));
        assert!(!is_indented && !opens_block, "this line begins a block that the test would not run: {line}");
    }
}

fn is_dev_command(line: &str) -> bool {
    let command = line.split_once(" #").map_or(line, |(command, _comment)| command);
    DEV_COMMANDS.contains(&command.trim_end())
}

/// Starts a development node with the sample action, whose name the README's own entities must avoid.
fn start_like_dev_run() -> TestNode {
    let options = Options { arguments: vec!["--dev".to_owned()], ..Options::default() };
    let node = TestNode::start_without_user(program(), options);
    let mut create = Command::new(program());
    create.env_clear().env("WSK_CONFIG_FILE", "").env("WHISK_APIHOST", format!("http://{}", node.address()));
    output(create.args(["action", "create", "hello"]).arg(examples().join("hello/greet.js")));
    node
}

/// Puts the reader into the clone, without a key and without `whisp` on the `PATH`. Free ports replace the page's.
fn open_terminal(reader: &mut Reader, clone: &BuiltClone, node: &TestNode) {
    reader.set_variable("PWD", clone.0.path().display());
    reader.set_variable("PATH", std::env::var("PATH").unwrap());
    reader.set_variable("WHISK_APIHOST", format!("http://{}", node.address()));
    reader.replace(":3233", format!(":{}", node.address().port()));
    for port in CLUSTER_PORTS {
        reader.replace(&format!(":{port}"), format!(":{}", free_address().port()));
    }
}

/// The examples, and the binary where `./dev run` leaves it. A failing test prints the logs of the nodes that ran in it.
struct BuiltClone(TempDir);

impl BuiltClone {
    fn create() -> Self {
        let directory = tempfile::tempdir().unwrap();
        output(Command::new("cp").arg("-r").arg(examples()).arg(directory.path()));
        let binaries = directory.path().join("target/debug");
        fs::create_dir_all(&binaries).unwrap();
        symlink(program(), binaries.join("whisp")).unwrap();
        Self(directory)
    }
}

impl Drop for BuiltClone {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            return;
        }
        for name in NODE_LOGS {
            if let Ok(log) = fs::read_to_string(self.0.path().join(name)) {
                eprintln!("{name}:\n{log}");
            }
        }
    }
}
