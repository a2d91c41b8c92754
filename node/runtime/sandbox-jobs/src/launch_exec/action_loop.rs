//! A process that serves all activations: a line in, a line out.
//!
//! The launchers that builds add (`launchers/actions/`) extend OpenWhisk's protocol. They always acknowledge their start
//! with `{"ok":true}`. In place of that or of a result they may write `!{"error":"..."}`, which is a developer error.
//! The member `"cause"` may follow (`error_cause.rs` in `protocol`).
//! A launcher that makes application errors from exceptions marks them, and adds `"marksExceptions":true` to its
//! acknowledgement (`error_mask.rs` in `whisp-containers`). One that adds `"echoesEmptyLines":true` gets an empty line
//! after each pause, as a check that it still runs.

use std::{
    io::{self, ErrorKind, Read, Write},
    os::{
        fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd},
        unix::process::{CommandExt, ExitStatusExt},
    },
    path::Path,
    process::{Child, ChildStdin, Command, ExitStatus, Stdio},
    time::{Duration, Instant},
};

use protocol::messages;
use rustix::{
    event::PollFlags,
    fs::{OFlags, fcntl_getfl, fcntl_setfl},
    pipe::{PipeFlags, pipe_with},
};
use serde::Deserialize;
use whisp_plan::{COMPILED_LAUNCHER, LAUNCHER_DIR};

use super::{first_request, poll::wait, signals};

/// How long a process that does not acknowledge its start is watched.
const START_WATCH: Duration = Duration::from_millis(5);
/// How long a process that has closed its output gets to exit.
const EXIT_TIMEOUT: Duration = Duration::from_millis(500);
/// The longest that a resumed process gets to handle what happened during its pause, and how often it is checked.
const SETTLE_TIMEOUT: Duration = Duration::from_millis(100);
const SETTLE_POLL: Duration = Duration::from_micros(100);
/// This file in [`LAUNCHER_DIR`] marks a class archive of release 0.6.0, which hides a Java function's files from its code
/// source. Such a version starts without its archive.
const FAULTY_CLASS_ARCHIVE: &str = "start.zip";

pub(super) struct ActionLoop {
    child: Child,
    input: ChildStdin,
    output: std::fs::File,
    /// Becomes readable when the process ends.
    exit: OwnedFd,
    /// Bytes read past the last returned line.
    read_ahead: Vec<u8>,
    echoes_empty_lines: bool,
    /// The program has neither acknowledged its start nor read a request, so an acknowledgement may still come.
    starting: bool,
    /// An application error without the mark is one that the action has returned.
    pub marks_exceptions: bool,
}

/// Why a program did not start.
pub(super) enum StartFailure {
    /// The reason, for the logs.
    Unexplained(String),
    /// The same, and the process's exit code if it has one.
    Exited(&'static str, Option<i32>),
    /// The launcher's response.
    Reported(Vec<u8>),
}

impl From<String> for StartFailure {
    fn from(reason: String) -> Self {
        Self::Unexplained(reason)
    }
}

/// The body of the developer error that `line` reports.
pub(super) fn reported_failure(line: &[u8]) -> Option<Vec<u8>> {
    #[derive(Deserialize)]
    struct Report {
        error: String,
        cause: String,
    }
    let body = line.strip_prefix(b"!").filter(|body| body.starts_with(b"{\"error\":"))?;
    let report = serde_json::from_slice::<Report>(body);
    Some(report.map_or_else(|_| body.to_vec(), |report| super::error_body(&report.error, Some(&report.cause))))
}

/// As a shell reports it.
pub(super) fn exit_code(status: ExitStatus) -> Option<i32> {
    status.code().or_else(|| Some(128 + status.signal()?))
}

#[derive(Deserialize)]
struct Acknowledgement {
    ok: bool,
    #[serde(default, rename = "marksExceptions")]
    marks_exceptions: bool,
    #[serde(default, rename = "echoesEmptyLines")]
    echoes_empty_lines: bool,
}

impl ActionLoop {
    /// Starts `program` with `variables`, `GOMEMLIMIT` and this process's `__OW_` variables; nothing else, not even a
    /// `PATH`, as OpenWhisk's proxy does it. A built program gets all variables, because it needs its toolchain.
    pub fn start(program: &str, variables: impl Iterator<Item = (String, String)>) -> Result<Self, StartFailure> {
        let failed = |error: io::Error| format!("cannot start action: {error}");
        let (output, answers) = pipe_with(PipeFlags::CLOEXEC).map_err(|error| failed(error.into()))?;
        let is_built = Path::new(LAUNCHER_DIR).is_dir();
        let wait_for_ack = is_built || std::env::var("OW_WAIT_FOR_ACK").is_ok_and(|value| !value.is_empty());

        let mut command = Command::new(format!("./{program}"));
        command.env_clear().stdin(Stdio::piped());
        command
            .envs(std::env::vars().filter(|(name, _)| is_built || name.starts_with("__OW_") || name == "GOMEMLIMIT"));
        if wait_for_ack {
            command.env("__OW_WAIT_FOR_ACK", "1");
        }
        command.envs(variables);
        if Path::new(LAUNCHER_DIR).join(FAULTY_CLASS_ARCHIVE).exists() {
            command.env("WHISP_COMPILE_CACHE", "0");
        }
        let answers_fd = answers.as_raw_fd();
        // SAFETY: `dup2` and `fcntl` are async-signal-safe. A copy has no close-on-exec flag; should the pipe itself be
        // descriptor 3, its flag is cleared instead.
        unsafe {
            command.pre_exec(move || {
                let done = if answers_fd == 3 { libc::fcntl(3, libc::F_SETFD, 0) } else { libc::dup2(answers_fd, 3) };
                if done < 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
            });
        }
        let mut child = command.spawn().map_err(failed)?;
        drop(answers);
        signals::forward_to(Some(child.id()));
        let pid = rustix::process::Pid::from_child(&child);
        let exit = rustix::process::pidfd_open(pid, rustix::process::PidfdFlags::empty())
            .map_err(|error| failed(error.into()))?;
        let input = child.stdin.take().ok_or_else(|| "the action has no stdin".to_owned())?;
        set_nonblocking(&input).and_then(|()| set_nonblocking(&output)).map_err(failed)?;
        // The launchers of Java, PHP and Ruby report every exception as a developer error.
        let marks_exceptions = is_built && !Path::new(LAUNCHER_DIR).join(COMPILED_LAUNCHER).exists();
        let (output, starting) = (output.into(), !wait_for_ack);
        let mut action = Self {
            child,
            input,
            output,
            exit,
            read_ahead: Vec::new(),
            echoes_empty_lines: false,
            starting,
            marks_exceptions,
        };
        if wait_for_ack {
            let Ok(line) = action.read_line() else {
                return Err(StartFailure::Exited(messages::COMMAND_EXITED_INITIALIZING, action.exit_code()));
            };
            if let Some(body) = reported_failure(&line) {
                return Err(StartFailure::Reported(body));
            }
            let acknowledged = serde_json::from_slice::<Acknowledgement>(&line).map_err(|error| error.to_string())?;
            if !acknowledged.ok {
                return Err("The action did not initialize properly.".to_owned().into());
            }
            action.marks_exceptions |= acknowledged.marks_exceptions;
            action.echoes_empty_lines = acknowledged.echoes_empty_lines;
        } else if action.exits_within(START_WATCH) {
            return Err(StartFailure::Exited(messages::COMMAND_EXITED, action.exit_code()));
        }
        Ok(action)
    }

    pub fn has_exited(&self) -> bool {
        self.exits_within(Duration::ZERO)
    }

    /// Becomes readable when the process ends.
    pub fn exit(&self) -> BorrowedFd<'_> {
        self.exit.as_fd()
    }

    /// Waits briefly for the process to end.
    pub fn exit_code(&mut self) -> Option<i32> {
        self.exits_within(EXIT_TIMEOUT).then(|| signals::forward_to(None))?;
        exit_code(self.child.wait().ok()?)
    }

    /// Waits until all threads of a resumed process are blocked again. Returns whether it has survived.
    pub fn settle(&mut self) -> bool {
        let deadline = Instant::now() + SETTLE_TIMEOUT;
        while self.has_runnable_thread() && Instant::now() < deadline {
            std::thread::sleep(SETTLE_POLL);
        }
        // The threads of Go sleep while it ends after a panic.
        let answers = !self.echoes_empty_lines || self.interact(b"").is_ok();
        answers && !self.has_exited()
    }

    fn has_runnable_thread(&self) -> bool {
        let threads = std::fs::read_dir(format!("/proc/{}/task", self.child.id())).into_iter().flatten().flatten();
        let mut stats = threads.filter_map(|thread| std::fs::read(thread.path().join("stat")).ok());
        // The state follows the thread's name, which may contain anything.
        stats.any(|stat| stat.rsplit(|byte| *byte == b')').next().is_some_and(|rest| rest.starts_with(b" R")))
    }

    /// Hands `request` over as one line; returns the line that comes back, with its end.
    pub fn interact(&mut self, request: &[u8]) -> io::Result<Vec<u8>> {
        // Line ends can only stand between JSON's tokens.
        let mut line: Vec<u8> = request.iter().copied().filter(|byte| *byte != b'\n').collect();
        line.push(b'\n');
        // Discard output that followed the last response, such as the empty line that some launchers write.
        self.read_available()?;
        self.read_ahead.clear();
        let mut sent = 0;
        if self.starting {
            sent = first_request::deliver(&line, &self.input, &self.output, self.exit.as_fd())?;
            self.starting = false;
        }
        while sent < line.len() {
            match self.input.write(&line[sent..]) {
                Ok(written) => sent += written,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) if error.kind() == ErrorKind::WouldBlock => {
                    // Keep reading to avoid a deadlock with a process that responds before reading all its input.
                    self.read_available()?;
                    wait(&[(self.input.as_fd(), PollFlags::OUT), (self.output.as_fd(), PollFlags::IN)], None)?;
                }
                // It may have answered before it closed its input.
                Err(error) if error.kind() == ErrorKind::BrokenPipe => break,
                Err(error) => return Err(error),
            }
        }
        self.read_line()
    }

    fn read_line(&mut self) -> io::Result<Vec<u8>> {
        let mut looked = 0;
        loop {
            if let Some(end) = memchr::memchr(b'\n', &self.read_ahead[looked..]) {
                let rest = self.read_ahead.split_off(looked + end + 1);
                return Ok(std::mem::replace(&mut self.read_ahead, rest));
            }
            looked = self.read_ahead.len();
            let exited = wait(&[(self.exit.as_fd(), PollFlags::IN), (self.output.as_fd(), PollFlags::IN)], None)?;
            let closed = !self.read_available()?;
            if self.read_ahead.len() == looked && (closed || exited[0]) {
                return Err(io::Error::new(ErrorKind::UnexpectedEof, "no answer from the action"));
            }
        }
    }

    /// Reads what is there; false at the end of the pipe.
    fn read_available(&mut self) -> io::Result<bool> {
        let mut buffer = [0; 64 << 10];
        loop {
            match self.output.read(&mut buffer) {
                Ok(0) => return Ok(false),
                Ok(read) => self.read_ahead.extend_from_slice(&buffer[..read]),
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(true),
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
    }

    fn exits_within(&self, time: Duration) -> bool {
        wait(&[(self.exit.as_fd(), PollFlags::IN)], Some(time)).is_ok_and(|ready| ready[0])
    }
}

impl Drop for ActionLoop {
    fn drop(&mut self) {
        signals::forward_to(None);
        // Both only fail when it has ended already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn set_nonblocking(fd: impl AsFd) -> io::Result<()> {
    let flags = fcntl_getfl(&fd)?;
    Ok(fcntl_setfl(&fd, flags | OFlags::NONBLOCK)?)
}
