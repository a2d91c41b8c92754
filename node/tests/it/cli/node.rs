//! A node as a process of its own.

use std::{
    path::Path,
    process::{Command, Output},
    rc::Rc,
};

use serde_json::Value;
use whisp_testkit::node_process::NodeProcess;

pub const WHISP: &str = env!("CARGO_BIN_EXE_whisp");

/// A running node, by default with the simulated back end; killed when dropped.
pub struct Node {
    process: NodeProcess,
    data: Rc<tempfile::TempDir>,
    log: tempfile::NamedTempFile,
}

impl Node {
    pub fn start(arguments: &[&str]) -> Self {
        Self::start_on(Rc::new(tempfile::tempdir().unwrap()), arguments)
    }

    /// Starts on data that is there already, and waits until it answers.
    pub fn start_on(data: Rc<tempfile::TempDir>, arguments: &[&str]) -> Self {
        let mut command = Command::new(WHISP);
        command.args(["start", "--backend", "simulated", "--api-addr", "127.0.0.1:0"]).args(arguments);
        Self::spawn(data, &mut command).ready()
    }

    /// Runs `command`, a `whisp start`, on `data` without waiting for it.
    pub fn spawn(data: Rc<tempfile::TempDir>, command: &mut Command) -> Self {
        let log = tempfile::NamedTempFile::new().unwrap();
        command.arg("--data-dir").arg(data.path()).env_remove("WHISP_LOG");
        let process = NodeProcess::spawn(command, log.path()).expect("the program starts");
        Self { process, data, log }
    }

    /// Waits until the node answers.
    pub fn ready(mut self) -> Self {
        let is_ready = || ask(self.data.path(), &["status", "--json"]).status.success();
        self.process.wait_until_ready(is_ready).unwrap_or_else(|error| panic!("{error}"));
        self
    }

    /// Runs a command against this node.
    pub fn ask(&self, arguments: &[&str]) -> Output {
        ask(self.data.path(), arguments)
    }

    pub fn status(&self) -> Value {
        serde_json::from_slice(&self.ask(&["status", "--json"]).stdout).expect("JSON")
    }

    /// Shared, so that the data can outlive the process.
    pub fn data_dir(&self) -> &Rc<tempfile::TempDir> {
        &self.data
    }

    /// Stops the node as an operator would. Returns its exit code (`None`: it was killed) and its log.
    pub fn terminate(mut self) -> (Option<i32>, String) {
        let status = self.process.terminate().unwrap_or_else(|error| panic!("{error}"));
        (status.code(), std::fs::read_to_string(self.log.path()).unwrap())
    }

    /// As a crash would: nothing is tidied up.
    pub fn kill(mut self) {
        self.process.kill();
    }
}

fn ask(data: &Path, arguments: &[&str]) -> Output {
    Command::new(WHISP).args(arguments).arg("--data-dir").arg(data).output().expect("the program runs")
}
