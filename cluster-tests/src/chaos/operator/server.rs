//! A machine with fixed addresses and a disk, on which one node after another runs.

use std::{
    fs,
    net::SocketAddr,
    path::Path,
    process::{Command, ExitStatus, Output},
    time::Duration,
};

use anyhow::{Context, Result, ensure};
use rustix::process::Signal;
use serde_json::Value;
use tempfile::TempDir;

use super::DEADLINE;
use crate::{
    chaos::HURRY,
    client::Api,
    clock::FakeClock,
    cluster::with_config,
    node::{Options, TestNode, free_address},
    proc::Process,
};

/// What the schedule expects of a server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    /// It runs no node, and its disk may be reused.
    Spare,
    /// Its node has started on an empty disk, and must become ready once the cluster is whole.
    Joining,
    /// Its node must keep running and serving.
    Member,
    /// Its node was killed and will be restarted.
    Down,
    /// Its node is being removed or has a wrong disk. The step decides whether it may exit.
    Exempt,
}

/// The value of `--node-role`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum NodeRole {
    #[default]
    All,
    Compute,
    Data,
}

impl NodeRole {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::All => "all",
            Self::Compute => "compute",
            Self::Data => "data",
        }
    }
}

/// How a node differs from the others. A change takes effect at its next start.
#[derive(Default)]
pub(super) struct Settings {
    /// A compute node also has the tag `compute`.
    pub node_role: NodeRole,
    pub zone: Option<&'static str>,
    pub leaves_on_stop: bool,
    /// Lines of the configuration file with settings of the whole cluster.
    pub shared: &'static str,
    pub clock: Option<FakeClock>,
}

impl Settings {
    /// Omits defaults, because earlier releases refuse these keys.
    fn to_toml(&self) -> String {
        let role = self.node_role.as_str();
        let lines = [
            (self.node_role != NodeRole::All).then(|| format!("node_role = {role:?}\n")),
            (self.node_role == NodeRole::Compute).then(|| format!("tags = [{role:?}]\n")),
            self.zone.map(|zone| format!("zone = {zone:?}\n")),
            self.leaves_on_stop.then(|| "cluster.leave_on_stop = true\n".to_owned()),
        ];
        lines.into_iter().flatten().collect::<String>() + self.shared
    }
}

pub(super) struct Server {
    pub name: String,
    pub node: TestNode,
    pub cluster_address: SocketAddr,
    pub role: Role,
    /// The ID of the last member that ran here.
    pub id: u64,
    /// The token that its node is started with.
    pub token: String,
    /// How its latest process ended, unless the schedule ended it.
    pub exit: Option<ExitStatus>,
    pub settings: Settings,
    /// The lines of the configuration file that all servers have.
    config: String,
    seeds: Vec<(&'static str, String)>,
    /// Where the log of its latest process begins.
    log_offset: usize,
}

impl Server {
    pub fn new(program: &Path, name: String, config: &str) -> Self {
        let cluster_address = free_address();
        let arguments = vec!["--cluster-addr".to_owned(), cluster_address.to_string()];
        let node = TestNode::new(program.to_owned(), Options { name: name.clone(), arguments, ..with_config(config) });
        Self {
            name,
            node,
            cluster_address,
            role: Role::Spare,
            id: 0,
            token: String::new(),
            exit: None,
            settings: Settings::default(),
            config: config.to_owned(),
            seeds: Vec::new(),
            log_offset: 0,
        }
    }

    /// Sets how its node finds the cluster. Without `seeds`, a node with an empty disk founds one.
    pub fn configure(&mut self, token: &str, seeds: &[(&'static str, String)]) {
        token.clone_into(&mut self.token);
        self.seeds = seeds.to_vec();
        self.apply_settings();
    }

    fn apply_settings(&mut self) {
        let mut environment = self.seeds.clone();
        environment.push(("WHISP_TOKEN", self.token.clone()));
        environment.extend(self.settings.clock.iter().flat_map(FakeClock::variables));
        self.node.set_environment(environment);
        self.node.configure(&format!("{}{}", self.config, self.settings.to_toml()));
    }

    pub fn launch(&mut self, role: Role) {
        self.role = role;
        self.exit = None;
        self.log_offset = self.node.log().len();
        self.apply_settings();
        self.node.launch();
    }

    pub fn kill(&mut self, role: Role) {
        self.role = role;
        if self.node.runs() {
            self.node.kill();
        }
    }

    /// Updates [`Self::exit`].
    pub fn poll_exit(&mut self) {
        if self.node.runs() && !Process::read(self.node.pid()).is_some_and(|process| process.is_alive()) {
            self.exit = Some(self.node.ended(DEADLINE));
        }
    }

    /// The log of its latest process.
    pub fn log(&self) -> String {
        self.node.log().get(self.log_offset..).unwrap_or_default().to_owned()
    }

    pub fn is_ready(&self) -> bool {
        let api = Api::with_timeout(self.node.address(), "", HURRY);
        api.request("GET", "//ready", None).is_ok_and(|reply| reply.status == 200)
    }

    /// Runs `whisp ARGUMENTS` on its data directory. A command that hangs ends with the exit code 124.
    pub fn run(&self, arguments: &[&str]) -> Result<Output> {
        const TIMEOUT: Duration = Duration::from_secs(90);
        let mut command = Command::new("timeout");
        command.arg("--foreground").arg(TIMEOUT.as_secs().to_string());
        command.arg(self.node.program()).args(arguments).arg("--data-dir").arg(self.node.data_dir());
        Ok(command.output()?)
    }

    /// The output of a command that must succeed.
    pub fn command(&self, arguments: &[&str]) -> Result<String> {
        let Output { status, stdout, stderr } = self.run(arguments)?;
        let (stdout, stderr) = (String::from_utf8_lossy(&stdout), String::from_utf8_lossy(&stderr));
        ensure!(status.success(), "`{}` on {}: {status}: {stdout}{}", arguments.join(" "), self.name, stderr.trim());
        Ok(stdout.trim().to_owned())
    }

    pub fn status(&self) -> Result<Value> {
        Ok(serde_json::from_str(&self.command(&["status", "--json"])?)?)
    }

    /// The members in `whisp node list`.
    pub fn node_list(&self) -> Result<Vec<Value>> {
        Ok(serde_json::from_str(&self.command(&["node", "list", "--json"])?)?)
    }

    /// Records that its node is a member, if it is ready.
    pub fn become_member(&mut self) -> Result<()> {
        ensure!(self.is_ready(), "{} is not ready", self.name);
        self.id = self.status()?["node"].as_u64().context("the status has no node ID")?;
        self.role = Role::Member;
        Ok(())
    }

    /// Copies the disk while its member is paused.
    pub fn copy_paused(&self) -> Result<TempDir> {
        self.node.signal(Signal::STOP);
        let copy = copy_of(&self.node.data_dir());
        self.node.signal(Signal::CONT);
        copy
    }

    /// Stops its member, copies the disk, and starts the member again.
    pub fn copy_stopped(&mut self) -> Result<TempDir> {
        self.node.stop();
        let copy = copy_of(&self.node.data_dir());
        self.launch(Role::Member);
        copy
    }

    pub fn empty_disk(&self) -> Result<()> {
        fs::remove_dir_all(self.node.data_dir())?;
        Ok(fs::create_dir(self.node.data_dir())?)
    }

    pub fn replace_disk(&self, copy: &Path) -> Result<()> {
        self.empty_disk()?;
        copy_directory(copy, &self.node.data_dir())
    }
}

pub(super) fn copy_of(directory: &Path) -> Result<TempDir> {
    let copy = tempfile::tempdir()?;
    copy_directory(directory, copy.path())?;
    Ok(copy)
}

pub(super) fn copy_directory(from: &Path, to: &Path) -> Result<()> {
    let status = Command::new("cp").arg("-aT").arg(from).arg(to).status()?;
    ensure!(status.success(), "cp ended with {status}");
    Ok(())
}
