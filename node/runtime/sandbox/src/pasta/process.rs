//! Starts and stops one sandbox's `pasta` process.

use std::{
    fs::{self, File},
    io::{self, PipeReader, Read},
    os::unix::process::CommandExt,
    process::{Child, Command, ExitStatus, Stdio},
    sync::{Arc, OnceLock},
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use rustix::pipe::{PipeFlags, pipe_with};

use crate::{apparmor, reaper::Reaper};

/// How long pasta may take to make the interface.
const START_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// How many of pasta's last lines an error quotes. Older versions print their whole configuration first.
const QUOTED_LINES: usize = 3;

/// Starts the pasta processes of one node, and keeps those that it was not allowed to kill.
#[derive(Debug)]
pub(super) struct Launcher {
    api_port: u16,
    /// Without one, the host's applies, because the host's sockets make the connections.
    mtu: Option<u32>,
    survivors: Arc<Survivors>,
}

/// How pasta gets the sandbox's namespaces.
#[derive(Debug, Clone, Copy)]
pub(super) enum Namespaces {
    /// pasta opens them in init's `/proc` directory. Newer versions then exit with init, even if they cannot be killed.
    ByPath,
    /// The node opens them, for a pasta whose AppArmor profile denies access to other processes, as on Debian 12.
    ByDescriptor,
}

#[derive(Debug, thiserror::Error)]
pub(super) enum StartError {
    /// pasta is no longer running, so the sandbox has only its loopback interface.
    #[error("{0}")]
    Failed(String),
    /// pasta may still connect the sandbox, which therefore must not be used.
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// Killed when it is dropped.
#[derive(Debug)]
pub(crate) struct PastaProcess {
    /// `None` after [`PastaProcess::stop`].
    child: Option<Child>,
    stderr: PipeReader,
    survivors: Arc<Survivors>,
}

#[derive(Debug, Default)]
struct Survivors {
    processes: Mutex<Vec<Child>>,
    warning: OnceLock<String>,
}

impl Launcher {
    pub(super) fn new(api_port: u16, mtu: Option<u32>) -> Self {
        Self { api_port, mtu, survivors: Arc::default() }
    }

    /// Returns once the network namespace of init process `pid` has its route and the API's port. Blocks.
    pub(super) fn start(&self, pid: i32, namespaces: Namespaces, reaper: &Reaper) -> Result<PastaProcess, StartError> {
        let mut process = self.spawn(pid, namespaces, reaper)?;
        let deadline = Instant::now() + START_TIMEOUT;
        while !self.is_connected(pid)? {
            if let Some(status) = process.exit_status()? {
                return Err(StartError::Failed(process.describe_exit(status)));
            }
            if Instant::now() > deadline {
                let failure =
                    format!("pasta did not set up the network within {START_TIMEOUT:?}: {}", process.message());
                process.stop().map_err(|error| io::Error::other(format!("{failure}; failed to stop it: {error}")))?;
                return Err(StartError::Failed(failure));
            }
            std::thread::sleep(POLL_INTERVAL);
        }
        Ok(process)
    }

    /// Set once a kill has failed.
    pub(super) fn warning(&self) -> Option<String> {
        self.survivors.warning.get().cloned()
    }

    /// Reaps the processes that outlived a failed kill and have exited since.
    pub(super) fn reap(&self) {
        self.survivors.processes.lock().retain_mut(|child| matches!(child.try_wait(), Ok(None)));
    }

    fn spawn(&self, pid: i32, namespaces: Namespaces, reaper: &Reaper) -> io::Result<PastaProcess> {
        // Non-blocking, because nobody reads it while pasta runs, and a full pipe would stall the network.
        let (stderr, theirs) = pipe_with(PipeFlags::CLOEXEC | PipeFlags::NONBLOCK)?;
        let mut command = Command::new("pasta");
        command
            .args(["--foreground", "--quiet", "--config-net", "--ipv4-only", "--no-map-gw"])
            .args(["-t", "none", "-u", "none", "-U", "none", "-T", &self.api_port.to_string(), "--ns-ifname", "eth0"])
            .stderr(theirs)
            // Ctrl-C misses it there, and it ends if the node is killed.
            .process_group(reaper.process_group().unwrap_or(0));
        namespaces.pass(pid, &mut command)?;
        if let Some(mtu) = self.mtu {
            command.args(["--mtu", &mtu.to_string()]);
        }
        if rustix::process::geteuid().is_root() {
            // pasta would switch to `nobody`, who cannot enter the sandbox's user namespace.
            command.args(["--runas", "0:0"]);
        }
        Ok(PastaProcess {
            child: Some(command.spawn()?),
            stderr: stderr.into(),
            survivors: Arc::clone(&self.survivors),
        })
    }

    fn is_connected(&self, pid: i32) -> io::Result<bool> {
        let read = |file: &str| fs::read_to_string(format!("/proc/{pid}/net/{file}"));
        let is_routed = read("route")?.lines().any(|line| line.starts_with("eth0\t00000000"));
        // The route appears before the forwarded port. State 0A is LISTEN; a dual-stack socket is listed in `tcp6`.
        let port = format!(":{:04X} ", self.api_port);
        let listens = |table: &str| table.lines().any(|line| line.contains(&port) && line.contains(" 0A "));
        Ok(is_routed && (listens(&read("tcp")?) || read("tcp6").is_ok_and(|table| listens(&table))))
    }
}

impl Namespaces {
    fn pass(self, pid: i32, command: &mut Command) -> io::Result<()> {
        let [user, net] = ["user", "net"].map(|kind| format!("/proc/{pid}/ns/{kind}"));
        match self {
            Self::ByPath => {
                command.args(["--userns", &user, "--netns", &net]).stdin(Stdio::null()).stdout(Stdio::null())
            }
            // Newer versions close all descriptors above 2 when they start.
            Self::ByDescriptor => command
                .args(["--userns", "/proc/self/fd/0", "--netns", "/proc/self/fd/1", "--no-netns-quit"])
                .stdin(File::open(user)?)
                .stdout(File::open(net)?),
        };
        Ok(())
    }
}

impl StartError {
    pub(super) fn is_denial(&self) -> bool {
        matches!(self, Self::Failed(message) if message.contains("Permission denied"))
    }
}

impl PastaProcess {
    /// Kills and reaps the process. Does not wait for one that it cannot kill.
    pub(super) fn stop(&mut self) -> io::Result<()> {
        let Some(mut child) = self.child.take() else { return Ok(()) };
        if let Err(error) = child.kill() {
            self.survivors.add(child, &error);
            return Err(error);
        }
        child.wait().map(drop)
    }

    /// Describes the failure if pasta has exited with one.
    pub(super) fn failure(&mut self) -> Option<String> {
        match self.exit_status() {
            Ok(status) => status.filter(|status| !status.success()).map(|status| self.describe_exit(status)),
            Err(error) => Some(format!("failed to read pasta's exit status: {error}")),
        }
    }

    fn exit_status(&mut self) -> io::Result<Option<ExitStatus>> {
        self.child.as_mut().map_or(Ok(None), Child::try_wait)
    }

    fn describe_exit(&mut self, status: ExitStatus) -> String {
        format!("pasta exited ({status}): {}", self.message())
    }

    fn message(&mut self) -> String {
        let mut output = Vec::new();
        // While pasta runs, this ends with `WouldBlock` after it has read what is there.
        let _ = self.stderr.read_to_end(&mut output);
        quote(&String::from_utf8_lossy(&output))
    }
}

impl Drop for PastaProcess {
    fn drop(&mut self) {
        // A failed kill has been logged.
        let _ = self.stop();
    }
}

impl Survivors {
    fn add(&self, child: Child, error: &io::Error) {
        self.processes.lock().push(child);
        self.warning.get_or_init(|| {
            let command = apparmor::allow_signals();
            let warning = format!(
                "failed to kill pasta, so its processes may outlive their containers: {error}; if the node has an \
                 AppArmor profile, run `{command}`"
            );
            tracing::warn!("{warning}");
            warning
        });
    }
}

/// The last lines of pasta's `output` as one, without its complaints about a missing syslog socket.
fn quote(output: &str) -> String {
    let lines = output.lines().map(str::trim).filter(|line| !line.is_empty() && !line.ends_with("bytes to syslog"));
    let lines: Vec<&str> = lines.collect();
    if lines.is_empty() {
        return "it printed nothing".to_owned();
    }
    format!("\"{}\"", lines[lines.len().saturating_sub(QUOTED_LINES)..].join("; "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_quotes_the_last_lines_that_pasta_printed() {
        let output = "one\ntwo\nFailed to send 12 bytes to syslog\n  three\n\nfour\nFailed to send 9 bytes to syslog\n";
        assert_eq!(quote(output), r#""two; three; four""#);
        assert_eq!(quote("\n"), "it printed nothing");
    }
}
