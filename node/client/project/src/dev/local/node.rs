//! The throwaway node: its configuration, start, log and stop.

use std::{
    fs::{File, OpenOptions},
    io::{self, BufRead, BufReader},
    path::PathBuf,
    process::{Child, ChildStdin, Command, Stdio},
    sync::{Arc, Mutex, PoisonError},
    time::{Duration, Instant},
};

use serde_json::{Map, Value};
use whisp_client::output;

use super::{
    inspect,
    scratch::{self, Scratch},
    state, supervisor,
};
use crate::{Error, dev::ReadState};

const START_TIMEOUT: Duration = Duration::from_secs(120);
const START_POLL: Duration = Duration::from_millis(20);

/// The namespace that development mode creates.
pub(super) const NAMESPACE: &str = "guest";

pub(super) struct Options {
    pub api_port: u16,
    pub dashboard_port: u16,
    pub inspect: bool,
    pub unsafe_no_sandbox: bool,
    /// Print every line of the node's log.
    pub verbose: bool,
    /// The directory of the stock libraries, if any are installed.
    pub runtimes: Option<PathBuf>,
}

/// Dropping it stops the node and waits until nothing is left.
pub(super) struct Node {
    scratch: Scratch,
    lock: File,
    read_state: ReadState,
    supervisor: Child,
    stopper: Stopper,
    log: BufReader<File>,
    /// The start of a line that the node is still writing.
    partial_line: Vec<u8>,
    /// The first error that the node or its supervisor printed on exit.
    exit_error: Option<String>,
    verbose: bool,
    is_ready: bool,
}

/// Stops the node from any thread, by closing the supervisor's input.
#[derive(Clone)]
pub(super) struct Stopper(Arc<Mutex<Option<ChildStdin>>>);

/// How clients reach the node.
pub(super) struct Access {
    pub host: String,
    pub key: String,
    pub dashboard: String,
}

struct LogLine {
    is_problem: bool,
    text: String,
    is_ready: bool,
    /// Set if it reports a visitor's request.
    request: Option<String>,
}

/// A command that runs this program. It has none of the user's `WHISP_` variables, which could point it to a real
/// node's data or cluster, except those that say where toolchains come from.
pub(super) fn whisp() -> io::Result<Command> {
    let mut command = Command::new(std::env::current_exe()?);
    let kept = ["WHISP_TOOLCHAINS_DOWNLOAD", "WHISP_TOOLCHAINS_CHANNEL"];
    let is_removed = |name: &str| name.starts_with("WHISP_") && !kept.contains(&name);
    for (name, _) in std::env::vars_os().filter(|(name, _)| is_removed(&name.to_string_lossy())) {
        command.env_remove(name);
    }
    command.stdin(Stdio::null());
    Ok(command)
}

impl Node {
    /// Starts the node in `scratch`, which `lock` has claimed.
    pub fn spawn(scratch: Scratch, lock: File, options: &Options, read_state: ReadState) -> Result<Self, Error> {
        let started = scratch::write_private(&scratch.config(), &configuration(options)).and_then(|()| {
            let path = scratch.log();
            let failed = |error| Error::io("create", &path, error);
            let writer = OpenOptions::new().append(true).create(true).open(&path).map_err(failed)?;
            let reader = File::open(&path).map_err(failed)?;
            let supervisor = supervisor::spawn(&scratch, &lock, writer);
            Ok((reader, supervisor.map_err(|error| Error::Failed(format!("cannot start the node: {error}")))?))
        });
        // The first error is the one to report.
        let (log, mut supervisor) = started.inspect_err(|_| drop(scratch.remove()))?;
        let stopper = Stopper(Arc::new(Mutex::new(supervisor.stdin.take())));
        let log = BufReader::new(log);
        Ok(Self {
            scratch,
            lock,
            read_state,
            supervisor,
            stopper,
            log,
            partial_line: Vec::new(),
            exit_error: None,
            verbose: options.verbose,
            is_ready: false,
        })
    }

    pub fn stopper(&self) -> Stopper {
        self.stopper.clone()
    }

    pub fn is_stopping(&self) -> bool {
        self.stopper.0.lock().unwrap_or_else(PoisonError::into_inner).is_none()
    }

    /// Waits until the node serves, and replaces its public key.
    pub fn wait_until_ready(&mut self) -> Result<Access, Error> {
        let deadline = Instant::now() + START_TIMEOUT;
        while !self.is_ready {
            if Instant::now() >= deadline {
                let seconds = START_TIMEOUT.as_secs();
                return Err(Error::Failed(format!(
                    "the node did not start within {seconds} s; --verbose shows its log"
                )));
            }
            std::thread::sleep(START_POLL);
            self.check()?;
        }
        // Actions share the host's network, so web pages must not be able to create one with the public key.
        let key = self.admin(&["user", "rotate", NAMESPACE])?;
        let status: Value = serde_json::from_str(&self.admin(&["status", "--json"])?).unwrap_or_default();
        let field = |name: &str| {
            status[name].as_str().map(str::to_owned).ok_or_else(|| Error::Failed(format!("the node reports no {name}")))
        };
        let (host, dashboard) = (format!("http://{}", field("api_addr")?), field("dashboard_url")?);
        Ok(Access { host, key, dashboard })
    }

    /// Prints the requests and problems that the node has logged. Fails if it has exited.
    pub fn check(&mut self) -> Result<(), Error> {
        // In this order, the log is complete if the node has exited.
        let exited = self.supervisor.try_wait().unwrap_or(None);
        while self.log.read_until(b'\n', &mut self.partial_line).is_ok() && self.partial_line.ends_with(b"\n") {
            let line = String::from_utf8_lossy(&std::mem::take(&mut self.partial_line)).trim_end().to_owned();
            match serde_json::from_str(&line) {
                Ok(fields) => {
                    let line = LogLine::from_json(fields);
                    // Warnings at startup are about running untrusted code in production, such as a missing cgroup.
                    if let Some(request) = &line.request {
                        output::line(&output::clean(request))?;
                    } else if self.verbose || (line.is_problem && self.is_ready && !self.is_stopping()) {
                        output::stderr_line(&output::clean(&line.text));
                    }
                    self.is_ready |= line.is_ready;
                }
                Err(_) => {
                    let text = line.strip_prefix("whisp: ").or(line.strip_prefix("error: ")).unwrap_or(&line);
                    self.exit_error.get_or_insert_with(|| text.to_owned());
                }
            }
        }
        match exited {
            None => Ok(()),
            Some(status) => {
                Err(Error::Failed(self.exit_error.take().unwrap_or_else(|| format!("the node stopped: {status}"))))
            }
        }
    }

    fn admin(&self, arguments: &[&str]) -> Result<String, Error> {
        let failed = |why: &str| Error::Failed(format!("`whisp {}` failed: {}", arguments.join(" "), why.trim()));
        let run = || whisp()?.args(arguments).arg("--data-dir").arg(self.scratch.data_dir()).output();
        let output = run().map_err(|error| failed(&error.to_string()))?;
        if !output.status.success() {
            return Err(failed(&String::from_utf8_lossy(&output.stderr)));
        }
        Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.stopper.stop();
        let _ = self.supervisor.wait();
        // The supervisor leaves the directory if it is killed or cannot save the state. Otherwise one of that name
        // belongs to the next `whisp dev`.
        if self.scratch.is_locked_by(&self.lock) {
            state::save_or_warn(&self.scratch, self.read_state);
            let _ = self.scratch.remove();
        }
    }
}

impl Stopper {
    /// Returns whether this is the first request.
    pub fn stop(&self) -> bool {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).take().is_some()
    }
}

impl LogLine {
    fn from_json(mut line: Map<String, Value>) -> Self {
        let plain = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        let mut take = |name: &str| line.remove(name).as_ref().map(plain).unwrap_or_default();
        let [level, message, _, target] = ["level", "message", "timestamp", "target"].map(&mut take);
        let fields: String = line.iter().map(|(name, value)| format!(" {name}={}", plain(value))).collect();
        let field = |name: &str| line.get(name).map(plain).unwrap_or_default();
        let request = || format!("{} {} {} in {}ms", field("method"), field("path"), field("status"), field("ms"));
        Self {
            request: (target == "node::requests").then(request),
            is_problem: level == "WARN" || level == "ERROR",
            is_ready: message == "ready",
            text: format!("node {}: {message}{fields}", level.to_lowercase()),
        }
    }
}

fn configuration(options: &Options) -> String {
    let Options { api_port, dashboard_port, inspect, unsafe_no_sandbox, runtimes, .. } = options;
    let mut text = format!(
        r#"dev = true
log_format = "json"
min_free_disk = "0MB"
http = {{ api_addr = "127.0.0.1:{api_port}", shutdown_delay = "0s" }}
dashboard.addr = "127.0.0.1:{dashboard_port}"
raft.shards = 1
development = {{ host_network = true, inspect = {inspect} }}
containers.unsafe_no_sandbox = {unsafe_no_sandbox}
# Containers of old revisions fill the memory budget after a few saves, and prewarming would then log warnings.
containers.prewarm = []
"#
    );
    if *inspect {
        // A paused container could not answer the debugger.
        text.push_str("containers.pause_grace = \"0s\"\ncontainers.idle_timeout = \"24h\"\n");
        text.push_str(&format!("limits.timeout.max = \"{}ms\"\n", inspect::TIMEOUT_MS));
    }
    if let Some(directory) = runtimes.as_ref().and_then(|directory| directory.to_str()) {
        // A JSON string is also a TOML string.
        text.push_str(&format!("runtimes.dir = {}\n", Value::from(directory)));
    }
    text
}
