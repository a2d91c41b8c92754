//! A node as a process of its own.

mod log_pipe;

use std::{
    fs,
    net::SocketAddr,
    os::unix::process::{CommandExt, ExitStatusExt},
    path::{Path, PathBuf},
    process::{Command, ExitStatus, Output},
    time::{Duration, Instant},
};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use tempfile::TempDir;
pub use whisp_testkit::free_address;
use whisp_testkit::node_process::{self, NodeProcess, tail};

use self::log_pipe::LogPipe;
pub(crate) use self::log_pipe::StalledLog;
use crate::{
    client::Api,
    network::Host,
    proc::{self, Process},
    wait,
};

/// The port of a node that has a host of its own.
const API_PORT: u16 = 3233;
/// How long a node may take to stop without a drain, before it is killed.
const IMMEDIATE_STOP: Duration = Duration::from_secs(10);
/// Python's zygote and prewarmed container take a third of a start's CPU time, and most tests never call them.
const PREWARM_NODE_ONLY: &str = "\n[[containers.prewarm]]\nkind = 'nodejs:default'\n";

/// The variable that keeps a node, `whisp dev` and `whisp doctor` away from conda-forge.
pub const NO_DOWNLOADS: (&str, &str) = ("WHISP_TOOLCHAINS_DOWNLOAD", "false");

/// The program under test: `WHISP_BIN`, else the `whisp` in the build directory of this executable.
///
/// # Panics
/// If that has not been built.
pub fn program() -> PathBuf {
    if let Some(program) = std::env::var_os("WHISP_BIN") {
        return program.into();
    }
    let executable = std::env::current_exe().expect("the path of this executable");
    let mut candidates = executable.ancestors().skip(1).take(2).map(|directory| directory.join("whisp"));
    candidates.find(|path| path.is_file()).expect("whisp is not built: use ./dev test, or pass --workspace to cargo")
}

/// The client-only `whisp` in the build directory of this executable.
///
/// # Panics
/// If that has not been built.
pub fn client_only_program() -> PathBuf {
    let executable = std::env::current_exe().expect("the path of this executable");
    let directories = executable.ancestors().skip(1).take(2);
    let found = directories.map(|directory| directory.join("examples/whisp-client-only")).find(|path| path.is_file());
    found.expect("the client is not built: use ./dev test, or cargo build --workspace --example whisp-client-only")
}

/// How a node is started.
#[derive(Debug, Clone)]
pub struct Options {
    /// `--memory`.
    pub memory: &'static str,
    pub unsafe_no_sandbox: bool,
    /// `--backend`.
    pub backend: &'static str,
    /// Open files that it begins with; `None`: as this process has them.
    pub soft_descriptors: Option<u32>,
    /// Lines of the configuration file. Tables must not be those of other options.
    pub config: String,
    /// The user that runs the node; only root can choose.
    pub user: Option<u32>,
    /// `--node-name`.
    pub name: String,
    /// Further arguments of `whisp start`.
    pub arguments: Vec<String>,
    /// Environment variables beside the usual ones.
    pub environment: Vec<(&'static str, String)>,
    /// Where its data lies; `None`: in the temporary folder.
    pub disk: Option<PathBuf>,
    /// Where it runs; `None`: where the test does, at a free port of loopback.
    pub host: Option<Host>,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            memory: "2GB",
            unsafe_no_sandbox: false,
            backend: "process",
            soft_descriptors: None,
            config: String::new(),
            user: None,
            name: "node-under-test".to_owned(),
            arguments: Vec::new(),
            environment: Vec::new(),
            disk: None,
            host: None,
        }
    }
}

/// A node and its data directory. Dropping it kills the process and whatever it started, and removes the directory.
pub struct TestNode {
    program: PathBuf,
    options: Options,
    folder: TempDir,
    address: SocketAddr,
    child: Option<NodeProcess>,
    /// `uuid:key` of the user that tests act as.
    key: String,
    /// Processes that a killed node left; they must end by themselves or be ended by the next start.
    orphans: Vec<Process>,
    /// Without it, standard error goes straight to the log file.
    log_pipe: Option<LogPipe>,
}

impl TestNode {
    /// Starts a node on a free port of loopback, waits until it serves, and creates the user `tester` on it.
    ///
    /// # Panics
    /// If it does not start; its log is shown.
    pub fn start(program: PathBuf, options: Options) -> Self {
        let mut node = Self::start_without_user(program, options);
        node.key = node.create_user("tester");
        node
    }

    /// The same for a node whose users others make, or of which somebody else has the key.
    ///
    /// # Panics
    /// If it does not start; its log is shown.
    pub fn start_without_user(program: PathBuf, options: Options) -> Self {
        Self::start_on(program, options, |_| {})
    }

    /// The same for a node whose data directory `fill` makes: it is given an empty one.
    ///
    /// # Panics
    /// If it does not start; its log is shown.
    pub fn start_on(program: PathBuf, options: Options, fill: impl FnOnce(&Path)) -> Self {
        let mut node = Self::new(program, options);
        fill(&node.data_dir());
        node.start_again();
        node
    }

    /// A node that does not run yet, with an empty data directory.
    ///
    /// # Panics
    /// If that cannot be made.
    pub fn new(program: PathBuf, options: Options) -> Self {
        become_subreaper();
        let folder = tempfile::Builder::new().prefix("whisp-test-").tempdir().expect("a folder in the temporary one");
        let address = options.host.as_ref().map_or_else(free_address, |host| (host.address, API_PORT).into());
        let mut node = Self {
            program,
            options,
            folder,
            address,
            child: None,
            key: String::new(),
            orphans: vec![],
            log_pipe: None,
        };
        node.prepare_folder().expect("the data directory can be made");
        node
    }

    /// From now on tests act with this key, `uuid:key`.
    pub fn use_key(&mut self, key: &str) {
        key.clone_into(&mut self.key);
    }

    /// The data directory and a configuration file, the user's own.
    fn prepare_folder(&mut self) -> std::io::Result<()> {
        let data = self.data_dir();
        fs::create_dir(&data)?;
        self.write_config(&self.options.config)?;
        if let Some(user) = self.options.user {
            // The program may lie in a folder that the user cannot enter.
            let program = self.folder.path().join("whisp");
            // By a process of its own: while this one had the copy open for writing, a child that another test starts would
            // inherit that, and the copy could not be executed ("text file busy").
            let copied = Command::new("cp").arg(&self.program).arg(&program).status()?;
            assert!(copied.success(), "cp ended with {copied}");
            self.program = program;
            for path in [self.folder.path(), &data] {
                std::os::unix::fs::chown(path, Some(user), Some(user))?;
            }
        }
        Ok(())
    }

    /// Gives it another configuration file, for its next start.
    ///
    /// # Panics
    /// If that cannot be written.
    pub fn configure(&mut self, config: &str) {
        self.write_config(config).expect("a configuration file can be written");
    }

    /// A test that chooses neither the memory nor the prewarmed containers gets [`PREWARM_NODE_ONLY`].
    fn write_config(&self, config: &str) -> std::io::Result<()> {
        let defaults = Options::default();
        let is_usual_node = self.options.backend == defaults.backend && self.options.memory == defaults.memory;
        let chooses_prewarm = config.contains("prewarm") || config.contains("runtimes_manifest");
        let prewarm = if is_usual_node && !chooses_prewarm { PREWARM_NODE_ONLY } else { "" };
        fs::write(self.config_file(), format!("{config}{prewarm}"))
    }

    /// Uses another binary for its next start and for commands from now on.
    pub fn set_program(&mut self, program: PathBuf) {
        self.program = program;
    }

    /// Gives one of its further arguments another value, for its next start.
    ///
    /// # Panics
    /// If it does not have `flag`.
    pub fn set_argument(&mut self, flag: &str, value: &str) {
        let place = self.options.arguments.iter().position(|argument| argument == flag).expect("it has the flag");
        value.clone_into(&mut self.options.arguments[place + 1]);
    }

    /// Gives it other environment variables beside the usual ones, for its next start.
    pub fn set_environment(&mut self, environment: Vec<(&'static str, String)>) {
        self.options.environment = environment;
    }

    /// Changes `--memory` for the next start.
    pub fn set_memory(&mut self, memory: &'static str) {
        self.options.memory = memory;
    }

    /// Starts the process on what lies in the data directory, and waits until it serves. Returns how long that took.
    ///
    /// # Panics
    /// If it runs already, or does not start.
    pub fn start_again(&mut self) -> Duration {
        let began = Instant::now();
        self.launch();
        self.wait_ready();
        began.elapsed()
    }

    /// Starts the process on what lies in the data directory.
    ///
    /// # Panics
    /// If it runs already, or cannot be started.
    pub fn launch(&mut self) {
        assert!(self.child.is_none(), "the node runs already");
        let mut command = match (self.options.soft_descriptors, &self.options.host) {
            (None, None) => Command::new(&self.program),
            (None, Some(host)) => host.command(&self.program),
            (Some(number), _) => {
                let mut shell = Command::new("sh");
                shell.args(["-c", &format!("ulimit -Sn {number} && exec \"$0\" \"$@\"")]).arg(&self.program);
                shell
            }
        };
        command
            .arg("start")
            .arg("--config")
            .arg(self.config_file())
            .arg("--data-dir")
            .arg(self.data_dir())
            .args(["--api-addr", &self.address.to_string()])
            .args([
                "--node-name",
                &self.options.name,
                "--backend",
                self.options.backend,
                "--memory",
                self.options.memory,
            ])
            .args(self.options.unsafe_no_sandbox.then_some("--unsafe-no-sandbox"))
            .args(&self.options.arguments)
            .env_clear()
            .env("PATH", path_variable(self.options.user.is_some()))
            .env("RUST_BACKTRACE", "1")
            .envs(self.download_default())
            .envs(std::env::var_os("WHISP_LOG").map(|filter| ("WHISP_LOG", filter)))
            .envs(self.options.environment.iter().map(|(name, value)| (name, value)))
            .current_dir(self.folder.path());
        if self.options.user.is_none_or(|user| user == 0) {
            command.env("HOME", std::env::var_os("HOME").unwrap_or_else(|| "/".into()));
        }
        if let Some(user) = self.options.user {
            command.uid(user).gid(user).env("HOME", self.folder.path());
        }
        if let Some(pipe) = &self.log_pipe {
            pipe.attach(&mut command);
        }
        let process = NodeProcess::spawn(&mut command, &self.log_file());
        self.child = Some(process.unwrap_or_else(|error| panic!("{}: {error}", self.program.display())));
    }

    /// Turns downloads off, unless the test names a channel or asks for conda-forge.
    fn download_default(&self) -> Option<(&'static str, &'static str)> {
        let config = fs::read_to_string(self.config_file()).unwrap_or_default();
        let (_, section) = config.split_once("toolchains").unwrap_or_default();
        (!section.contains("channel =") && !section.contains("download =")).then_some(NO_DOWNLOADS)
    }

    /// Waits until it serves.
    ///
    /// # Panics
    /// If it ends, or takes too long; its log is shown.
    pub fn wait_ready(&mut self) {
        let anyone = Api::new(self.address, "");
        let is_ready = || anyone.request("GET", "//ready", None).is_ok_and(|reply| reply.status == 200);
        if let Err(error) = self.child.as_mut().expect("the node runs").wait_until_ready(is_ready) {
            self.child.take_if(|child| child.exit_status().is_some());
            panic!("{error}");
        }
    }

    /// Runs `whisp ARGUMENTS` for this node's data directory, and returns what it prints.
    ///
    /// # Panics
    /// If it fails.
    pub fn command(&self, arguments: &[&str]) -> String {
        let output = self.try_command(arguments);
        assert!(
            output.status.success(),
            "whisp {arguments:?}: {}: {}",
            output.status,
            String::from_utf8_lossy(&output.stderr)
        );
        String::from_utf8_lossy(&output.stdout).trim().to_owned()
    }

    /// The same for what may fail.
    ///
    /// # Panics
    /// If the program cannot be run.
    pub fn try_command(&self, arguments: &[&str]) -> Output {
        Command::new(&self.program)
            .args(arguments)
            .envs([NO_DOWNLOADS])
            .arg("--data-dir")
            .arg(self.data_dir())
            .current_dir(self.folder.path())
            .output()
            .expect("the program can be run")
    }

    /// Has all copies of the cluster's data compared, again until every node has answered. Returns the groups of which copies
    /// differ, as `whisp cluster verify` tells of them.
    ///
    /// # Panics
    /// If some cannot be compared for a minute.
    pub fn different_copies(&self) -> Vec<Value> {
        wait::eventually(Duration::from_secs(60), "all copies to be compared", || {
            let output = self.try_command(&["cluster", "verify", "--json"]);
            let groups: Vec<Value> = serde_json::from_slice(&output.stdout).unwrap_or_default();
            let of = |verdict: &str| groups.iter().filter(|group| group["verdict"] == verdict).count();
            if groups.is_empty() || of("unknown") > 0 {
                return Err(format!("{groups:?}{}", String::from_utf8_lossy(&output.stderr)));
            }
            assert_eq!(output.status.success(), of("equal") == groups.len(), "{output:?}");
            Ok(groups.into_iter().filter(|group| group["verdict"] != "equal").collect())
        })
    }

    /// Creates a user with a namespace of the same name, and returns `uuid:key`.
    pub fn create_user(&self, name: &str) -> String {
        self.command(&["user", "create", name])
    }

    /// What `whisp status --json` says.
    pub fn status(&self) -> Value {
        let text = self.command(&["status", "--json"]);
        serde_json::from_str(&text).unwrap_or_else(|error| panic!("status is not JSON: {error}: {text}"))
    }

    /// The sum over all labels of the metric `name`; 0 if there is none.
    pub fn metric(&self, name: &str) -> f64 {
        let text = self.api().get("//metrics").text;
        let of_name = |line: &&str| line.strip_prefix(name).is_some_and(|rest| rest.starts_with(['{', ' ']));
        text.lines().filter(of_name).filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok()).sum()
    }

    /// Activations of the action `name` of the user `tester` that have a container here.
    pub fn busy(&self, name: &str) -> u64 {
        let (status, name) = (self.status(), format!("tester/{name}"));
        let actions = status["containers"]["actions"].as_array().into_iter().flatten();
        actions.filter(|action| action["action"] == name).filter_map(|action| action["busy"].as_u64()).sum()
    }

    /// Is there a replica of `group` here?
    pub fn holds(&self, group: &str) -> bool {
        self.status()["groups"].as_array().into_iter().flatten().any(|one| one["group"] == group)
    }

    pub fn api(&self) -> Api {
        Api::new(self.address, &self.key)
    }

    pub fn program(&self) -> &Path {
        &self.program
    }

    pub fn key(&self) -> &str {
        &self.key
    }

    pub fn address(&self) -> SocketAddr {
        self.address
    }

    pub fn data_dir(&self) -> PathBuf {
        match &self.options.disk {
            Some(disk) => disk.join(&self.options.name),
            None => self.folder.path().join("data"),
        }
    }

    fn config_file(&self) -> PathBuf {
        self.folder.path().join("whisp.toml")
    }

    fn log_file(&self) -> PathBuf {
        self.folder.path().join("node.log")
    }

    /// Everything the node has written to stdout and stderr, with the lines that it has queued so far.
    pub fn log(&self) -> String {
        if let Some(child) = &self.child {
            proc::await_idle_thread(child.id().cast_signed(), "log-writer");
        }
        fs::read_to_string(self.log_file()).unwrap_or_default()
    }

    /// Passes standard error through a pipe, from the next start on.
    pub(crate) fn pipe_log(&mut self) {
        self.log_pipe = Some(LogPipe::to_file(&self.log_file()).expect("a pipe can be made"));
    }

    /// Blocks every write to standard error until the returned value is dropped. It needs [`Self::pipe_log`].
    pub(crate) fn stall_log(&self) -> StalledLog {
        self.log_pipe.as_ref().expect("the log has a pipe").stall().expect("the pipe can be filled")
    }

    /// Was it started, and not seen to end since?
    pub fn runs(&self) -> bool {
        self.child.is_some()
    }

    /// # Panics
    /// If the node does not run.
    pub fn pid(&self) -> i32 {
        self.child.as_ref().expect("the node runs").id().cast_signed()
    }

    /// Ends the process as a power cut would: at once, whatever it does. Its containers are not touched.
    ///
    /// # Panics
    /// If it does not run.
    pub fn kill(&mut self) {
        self.orphans.extend(proc::descendants(self.pid()));
        self.child.take().expect("the node runs").kill();
    }

    /// Asks the node to stop, as Ctrl-C and SIGTERM do.
    ///
    /// # Panics
    /// If it does not run.
    pub fn signal(&self, signal: Signal) {
        self.child.as_ref().expect("the node runs").signal(signal).expect("a child can be signalled");
    }

    /// Waits for the end of the process.
    ///
    /// # Panics
    /// If it has not ended `within` that time.
    pub fn ended(&mut self, within: Duration) -> ExitStatus {
        let child = self.child.as_mut().expect("the node runs");
        let status = child.wait_for_exit(within).unwrap_or_else(|error| panic!("{error}"));
        self.child = None;
        status
    }

    /// SIGTERM, then waits: the node must end with exit code 0 and leave no process and no control group.
    ///
    /// # Panics
    /// If it does not.
    pub fn stop(&mut self) {
        let started = proc::descendants(self.pid());
        let label = proc::cgroup_label(self.pid());
        self.signal(Signal::TERM);
        let status = self.ended(node_process::TIMEOUT);
        assert!(
            status.success(),
            "the node ended with {status} (signal {:?}):\n{}",
            status.signal(),
            tail(&self.log())
        );
        let left: Vec<_> = started.iter().filter(|process| process.is_alive()).collect();
        assert!(left.is_empty(), "the stopped node left {left:?}");
        let groups = label.map_or_else(Vec::new, |label| proc::cgroups(&label));
        assert!(groups.is_empty(), "the stopped node left {groups:?}:\n{}", tail(&self.log()));
    }

    /// Processes of killed nodes that are still there.
    pub fn orphans(&self) -> Vec<Process> {
        proc::reap_adopted();
        self.orphans.iter().filter(|process| process.is_alive()).cloned().collect()
    }
}

/// Stops the running `nodes` together and without a drain. Unlike SIGKILL, this removes their cgroups, interfaces and
/// firewall rules.
pub(crate) fn stop_immediately(nodes: &mut [TestNode]) {
    let mut running = Vec::new();
    for node in nodes {
        let Some(child) = node.child.take() else { continue };
        node.orphans.extend(proc::descendants(child.id().cast_signed()));
        running.push(child);
    }
    let deadline = Instant::now() + IMMEDIATE_STOP;
    while !running.is_empty() && Instant::now() < deadline {
        // A second SIGTERM ends the drain. It is repeated because the kernel merges pending signals.
        for child in &running {
            let _ = child.signal(Signal::TERM);
            let _ = child.signal(Signal::CONT);
        }
        std::thread::sleep(Duration::from_millis(20));
        // The node waits for its sandboxes, which cannot end while this process has a zombie of theirs.
        proc::reap_adopted();
        running.retain_mut(|child| child.exit_status().is_none());
    }
}

impl Drop for TestNode {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("the log of {}:\n{}", self.options.name, tail(&self.log()));
        }
        stop_immediately(std::slice::from_mut(self));
        for process in self.orphans() {
            if let Some(pid) = Pid::from_raw(process.pid) {
                let _ = kill_process(pid, Signal::KILL);
            }
        }
    }
}

/// Processes whose parents die become children of the test, so that none escapes its looks.
fn become_subreaper() {
    // A number that is not 0 turns it on.
    rustix::process::set_child_subreaper(Pid::from_raw(1)).expect("Linux has subreapers since 3.4");
}

fn path_variable(other_user: bool) -> std::ffi::OsString {
    let own = std::env::var_os("PATH").unwrap_or_default();
    // Interpreters in root's home are of no use to others.
    if other_user { "/usr/local/bin:/usr/bin:/bin:/usr/sbin:/sbin".into() } else { own }
}

/// The folder of this crate, with its inputs.
pub fn inputs() -> &'static Path {
    Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/inputs"))
}
