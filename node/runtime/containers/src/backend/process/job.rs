//! Runs a program to its end in a sandbox, to fill a cache.

use std::{fs::File, os::fd::OwnedFd, time::Duration};

use rustix::pipe::PipeFlags;
use tokio::{io::AsyncReadExt, net::unix::pipe};
use whisp_sandbox::{Payload, Sandbox};

use super::cache::FillError;

/// How much of the end of a job's output is kept.
const OUTPUT_TAIL: usize = 4096;

pub(super) struct Job {
    pub argv: Vec<String>,
    pub env: Vec<(String, String)>,
    pub stdin: OwnedFd,
    /// Its descriptor 3.
    pub result: OwnedFd,
    pub timeout: Duration,
}

/// How a job ended.
pub(super) struct Exit {
    pub code: Option<i32>,
    /// The end of its stdout and stderr.
    pub output: String,
}

impl Job {
    /// All its processes have exited when this returns `Ok`.
    pub async fn run(self, mut sandbox: Sandbox) -> Result<Exit, FillError> {
        let Self { argv, env, stdin, result, timeout } = self;
        let (reader, stdout) = rustix::pipe::pipe_with(PipeFlags::CLOEXEC).map_err(FillError::failed)?;
        let mut reader = pipe::Receiver::from_owned_fd(reader).map_err(FillError::failed)?;
        let stderr = stdout.try_clone().map_err(FillError::failed)?;
        let payload = Payload { argv, env, stdin, stdout, stderr, connection: result };
        sandbox.spawn(payload).await.map_err(FillError::failed)?;
        let mut tail = Vec::new();
        let finished = async {
            let mut buffer = vec![0; OUTPUT_TAIL];
            while let Ok(read @ 1..) = reader.read(&mut buffer).await {
                tail.extend_from_slice(&buffer[..read]);
                tail.drain(..tail.len().saturating_sub(OUTPUT_TAIL));
            }
            sandbox.exited().await;
        };
        let timed_out = tokio::time::timeout(timeout, finished).await.is_err();
        let mut output = String::from_utf8_lossy(&tail).trim_end().to_owned();
        if timed_out {
            output.push_str(&format!("\nstopped after the time limit of {} s", timeout.as_secs()));
        } else if sandbox.killed_for_memory() {
            output.push_str("\nstopped at the memory limit");
        }
        let code = sandbox.exit_code().filter(|_| !timed_out);
        sandbox.destroy().await;
        Ok(Exit { code, output: output.trim().to_owned() })
    }
}

pub(super) fn null() -> Result<OwnedFd, FillError> {
    File::open("/dev/null").map(OwnedFd::from).map_err(FillError::failed)
}
