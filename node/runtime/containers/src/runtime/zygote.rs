//! A Python fork server. It starts once, preloads the launcher and common modules, and forks for each container. A fork
//! takes about a millisecond; starting an interpreter takes tens.
//!
//! The forked process enters its container's sandbox by itself, before any code of the user's runs, with the steps that
//! the sandbox describes; the zygote holds no secret and no other container's descriptors. What all its children share,
//! as on any fork server, is the seed of their string hashes and the layout of their memory. A child whose action
//! sets a start-up variable, such as `PYTHONHASHSEED`, executes a new interpreter during `/init`.
//!
//! The server is `node/launchers/zygote.py`.

use std::{
    io::{self, IoSlice},
    mem::MaybeUninit,
    os::{
        fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd},
        unix::process::CommandExt,
    },
    path::Path,
    process::{Child, Command, Stdio},
    time::Duration,
};

use rustix::net::{
    AddressFamily, RecvFlags, SendAncillaryBuffer, SendAncillaryMessage, SendFlags, SocketFlags, SocketType,
    socketpair, sockopt,
};
use serde::{Deserialize, Serialize};
use tracing::warn;

/// Maximum number of descriptors in a fork request.
const MAX_FDS: usize = 32;

/// Send and receive timeout of the control socket.
const CONTROL_TIMEOUT: Duration = Duration::from_secs(10);

/// A running zygote. Dropping it kills the zygote but not its children.
#[derive(Debug)]
pub struct Zygote {
    control: OwnedFd,
    child: Child,
}

/// A fork request.
#[derive(Debug)]
pub struct Order<'a, Steps> {
    /// Its whole environment, apart from what the steps add.
    pub env: &'a [(String, String)],
    /// How it enters its sandbox, and the descriptors that the steps refer to.
    pub steps: &'a Steps,
    pub step_fds: &'a [BorrowedFd<'a>],
    /// Descriptors 0 to 3.
    pub stdio: [BorrowedFd<'a>; 4],
}

#[derive(Serialize)]
struct OrderMessage<'a, Steps> {
    env: std::collections::BTreeMap<&'a str, &'a str>,
    join: &'a Steps,
}

#[derive(Deserialize)]
struct Answer {
    pid: Option<i32>,
    error: Option<String>,
    code: Option<i32>,
}

impl Zygote {
    /// Starts `python` on `program`, our `zygote.py`, and waits until it is warm: blocking, tens to hundreds of milliseconds.
    /// `unpacker`: the program that the launcher unpacks archives with, as seen from inside containers.
    ///
    /// # Errors
    /// If the interpreter does not start or does not get warm.
    pub fn start(python: &Path, program: &Path, unpacker: &Path) -> io::Result<Self> {
        let (control, theirs) = socketpair(AddressFamily::UNIX, SocketType::SEQPACKET, SocketFlags::CLOEXEC, None)?;
        for timeout in [sockopt::Timeout::Recv, sockopt::Timeout::Send] {
            sockopt::set_socket_timeout(&control, timeout, Some(CONTROL_TIMEOUT))?;
        }
        let mut command = Command::new(python);
        command.args(PYTHON_OPTIONS).arg(program).arg(unpacker);
        command.env_clear().current_dir("/").stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        let theirs_fd = theirs.as_raw_fd();
        // SAFETY: `dup2`, `fcntl`, `setsid` and `close_range` are async-signal-safe. A copy has no close-on-exec flag.
        unsafe {
            command.pre_exec(move || {
                let done = if theirs_fd == 3 { libc::fcntl(3, libc::F_SETFD, 0) } else { libc::dup2(theirs_fd, 3) };
                if done < 0 || libc::setsid() < 0 {
                    return Err(io::Error::last_os_error());
                }
                Ok(())
            });
        }
        let child = command.spawn()?;
        let zygote = Self { control, child };
        zygote.receive()?;
        Ok(zygote)
    }

    /// Process id of the zygote itself.
    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// Forks a process for `order`: blocking, about a millisecond. Returns the process id of the first process that was
    /// forked; it is the container's where there is no sandbox, and gone already where there is one.
    ///
    /// # Errors
    /// If a step failed; nothing of the user's has run. After a failure to talk to the zygote it must be started anew.
    pub fn fork<Steps: Serialize>(&mut self, order: &Order<'_, Steps>) -> Result<i32, ForkError> {
        let env = order.env.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect();
        let message = serde_json::to_vec(&OrderMessage { env, join: order.steps }).map_err(io::Error::from)?;
        let fds: Vec<_> = order.stdio.iter().chain(order.step_fds).copied().collect();
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(MAX_FDS))];
        let mut ancillary = SendAncillaryBuffer::new(&mut space);
        if !ancillary.push(SendAncillaryMessage::ScmRights(&fds)) {
            return Err(io::Error::new(io::ErrorKind::InvalidInput, "too many descriptors in fork request").into());
        }
        let sent =
            rustix::net::sendmsg(self.control.as_fd(), &[IoSlice::new(&message)], &mut ancillary, SendFlags::NOSIGNAL);
        sent.map_err(io::Error::from)?;
        let answer = self.receive()?;
        match (answer.pid, answer.error) {
            (Some(pid), _) => Ok(pid),
            (None, error) => Err(ForkError::Step(error.unwrap_or_default())),
        }
    }

    /// The exit code of the forked process `pid`, with 128 plus the number for a signal. The zygote tells it only once.
    pub(crate) fn exit_code(&mut self, pid: i32) -> io::Result<Option<i32>> {
        rustix::net::send(&self.control, format!(r#"{{"exited":{pid}}}"#).as_bytes(), SendFlags::NOSIGNAL)?;
        Ok(self.receive()?.code)
    }

    fn receive(&self) -> io::Result<Answer> {
        let mut buffer = vec![0; 64 << 10];
        let (_, read) = rustix::net::recv(&self.control, &mut buffer[..], RecvFlags::empty())?;
        if read == 0 {
            return Err(io::Error::new(io::ErrorKind::UnexpectedEof, "zygote exited"));
        }
        Ok(serde_json::from_slice(&buffer[..read.min(buffer.len())])?)
    }
}

impl Drop for Zygote {
    fn drop(&mut self) {
        if let Err(error) = self.child.kill().and_then(|()| self.child.wait()) {
            warn!(pid = self.child.id(), %error, "failed to stop Python zygote");
        }
    }
}

/// Why no process was forked.
#[derive(Debug, thiserror::Error)]
pub enum ForkError {
    /// The zygote itself is broken.
    #[error("the zygote does not answer: {0}")]
    Zygote(#[from] io::Error),
    /// The forked process could not enter its container.
    #[error("the forked process failed: {0}")]
    Step(String),
}

/// No byte code files, none of the node's user's own packages, unbuffered C streams, UTF-8 throughout.
///
/// Isolated mode (`-I`) is not used because `multiprocessing` would pass it on to workers, which would then ignore the
/// action's variables. The interpreter starts with an environment that the node controls.
pub const PYTHON_OPTIONS: [&str; 4] = ["-B", "-s", "-u", "-Xutf8"];
