//! The process of a node, for the tests of the command line, the cluster tests and the benchmarks.

use std::{
    fs::{self, File},
    io,
    path::{Path, PathBuf},
    process::{Child, Command, ExitStatus, Stdio},
    time::{Duration, Instant},
};

use rustix::process::{Pid, Signal, kill_process};

/// For a start or a shutdown, of a debug build on a busy machine.
pub const TIMEOUT: Duration = Duration::from_secs(60);
pub const POLL_INTERVAL: Duration = Duration::from_millis(20);
const TAIL_LINES: usize = 60;

/// Dropping it kills the node. Errors end with the node's last log lines.
pub struct NodeProcess {
    child: Child,
    log: PathBuf,
}

impl NodeProcess {
    /// Runs `command`, a `whisp start`, and appends its output to `log`. The node stays in this process group, which
    /// nextest signals on a timeout or Ctrl-C.
    pub fn spawn(command: &mut Command, log: &Path) -> io::Result<Self> {
        let file = File::options().create(true).append(true).open(log)?;
        let child = command.stdin(Stdio::null()).stdout(file.try_clone()?).stderr(file).spawn()?;
        Ok(Self { child, log: log.to_owned() })
    }

    pub fn id(&self) -> u32 {
        self.child.id()
    }

    pub fn exit_status(&mut self) -> Option<ExitStatus> {
        self.child.try_wait().ok().flatten()
    }

    /// Must not follow an observed exit, after which another process may have the ID.
    pub fn signal(&self, signal: Signal) -> io::Result<()> {
        Ok(kill_process(Pid::from_child(&self.child), signal)?)
    }

    /// Fails if a node that has been awaited `since` then will not become ready.
    pub fn check_starting(&mut self, since: Instant) -> io::Result<()> {
        match self.exit_status() {
            Some(status) => Err(self.failure(&format!("the node ended at its start with {status}"))),
            None if since.elapsed() > TIMEOUT => Err(self.failure(&format!("not ready within {TIMEOUT:?}"))),
            None => Ok(()),
        }
    }

    pub fn wait_until_ready(&mut self, is_ready: impl Fn() -> bool) -> io::Result<()> {
        let since = Instant::now();
        while !is_ready() {
            self.check_starting(since)?;
            std::thread::sleep(POLL_INTERVAL);
        }
        Ok(())
    }

    pub fn wait_for_exit(&mut self, timeout: Duration) -> io::Result<ExitStatus> {
        let since = Instant::now();
        while self.exit_status().is_none() && since.elapsed() < timeout {
            std::thread::sleep(POLL_INTERVAL);
        }
        self.exit_status().ok_or_else(|| self.failure(&format!("the node still runs after {timeout:?}")))
    }

    /// Sends SIGTERM, and waits for the exit.
    pub fn terminate(&mut self) -> io::Result<ExitStatus> {
        if self.exit_status().is_none() {
            self.signal(Signal::TERM)?;
        }
        self.wait_for_exit(TIMEOUT)
    }

    pub fn kill(&mut self) {
        // Both fail only if the node has ended already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }

    fn failure(&self, cause: &str) -> io::Error {
        io::Error::other(format!("{cause}:\n{}", tail(&fs::read_to_string(&self.log).unwrap_or_default())))
    }
}

impl Drop for NodeProcess {
    fn drop(&mut self) {
        self.kill();
    }
}

/// The last lines of a log.
pub fn tail(log: &str) -> String {
    let lines: Vec<&str> = log.lines().collect();
    lines[lines.len().saturating_sub(TAIL_LINES)..].join("\n")
}
