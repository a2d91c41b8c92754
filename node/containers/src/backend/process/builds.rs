//! Builds an action when it is deployed. Each step that reads the user's files is a job of `whisp_jobs`, in a sandbox.
//!
//! | File | Job |
//! | --- | --- |
//! | `builds/queue.rs` | admits builds |
//! | `builds/prepare.rs` | plans, and resolves the toolchains |
//! | `builds/execute.rs` | installs, builds and packs |
//! | `builds/installations.rs` | caches the results of install phases |
//! | `builds/log.rs` | masks, limits and streams the output |

mod execute;
mod installations;
mod log;
mod prepare;
mod queue;

use std::{
    fs::File,
    io::{self, Read, Seek},
    path::Path,
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use protocol::{ByteSize, ErrorCode};
use whisp_base::task;
use whisp_jobs::JobRequest;
use whisp_sandbox::Sandbox;

pub use self::{
    execute::{BuildOutput, Layering},
    installations::StoredLayer,
    log::{BuildEvent, BuildLog},
    prepare::{BuildRequest, PreparedBuild},
    queue::{BuildPermit, QueuedBuild},
};
use self::{installations::Installations, queue::Queue};
use super::code::{JobError, Jobs, in_memory};
use crate::backend::toolchains::ToolchainError;

const LOG_TARGET: &str = "node::containers::backend::process::builds";

/// Settings of the `[builds]` section.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct BuildOptions {
    pub concurrency: usize,
    /// Of one build. Half of it can be files.
    pub memory: ByteSize,
    /// For a build, and separately for its wait in the queue.
    pub timeout: Duration,
    /// Zipped, including the source and the dependency layer.
    pub max_output: ByteSize,
    /// Disk space for the installations that later builds reuse.
    pub cache: ByteSize,
}

impl Default for BuildOptions {
    fn default() -> Self {
        Self {
            concurrency: 1,
            memory: ByteSize::mib(4096),
            timeout: Duration::from_secs(600),
            max_output: ByteSize::mib(256),
            cache: ByteSize::mib(4096),
        }
    }
}

/// Why there is no output. The messages are for the user.
#[derive(Debug, thiserror::Error)]
pub enum BuildError {
    #[error("{0}")]
    Toolchain(ToolchainError),
    #[error("Too many builds are running or waiting; {0}. Try again later.")]
    Busy(String),
    /// `output` has the last lines.
    #[error("The build failed: {cause}")]
    Failed { cause: String, output: Vec<String> },
    #[error("The node could not run the build. Try again later.")]
    Platform,
}

impl BuildError {
    pub fn code(&self) -> ErrorCode {
        match self {
            Self::Toolchain(error) => error.code(),
            Self::Failed { .. } => ErrorCode::BadRequest,
            Self::Busy(_) => ErrorCode::TooManyRequests,
            Self::Platform => ErrorCode::Unavailable,
        }
    }

    fn platform(error: impl std::fmt::Display) -> Self {
        tracing::warn!(target: LOG_TARGET, %error, "failed to run a build");
        Self::Platform
    }

    fn of_job(error: &JobError, log: &BuildLog) -> Self {
        if matches!(error, JobError::Platform(_) | JobError::ReaderGone) {
            return Self::platform(error);
        }
        let mut cause = log.mask(&error.to_string());
        let mut output = log.last_lines();
        output.extend(cause.lines().map(str::to_owned));
        let lacks_space = |line: &String| line.contains("ENOSPC") || line.to_lowercase().contains("no space left");
        if matches!(error, JobError::OutOfMemory) || output.iter().any(lacks_space) {
            cause.push_str("; the node's setting builds.memory limits a build's memory and files");
        }
        Self::Failed { cause, output }
    }
}

pub struct Builder {
    jobs: Arc<Jobs>,
    installations: Installations,
    options: BuildOptions,
    queue: Arc<Queue>,
}

impl Builder {
    /// Keeps installations in `directory`, and leaves `reserve` free on its disk.
    pub(super) fn open(
        directory: &Path,
        reserve: ByteSize,
        jobs: Arc<Jobs>,
        options: BuildOptions,
    ) -> io::Result<Self> {
        let installations = Installations::open(directory, reserve, Arc::clone(&jobs), options)?;
        Ok(Self { jobs, installations, options, queue: Queue::new(options.concurrency, options.timeout) })
    }

    pub(super) async fn stop(&self) {
        self.installations.stop().await;
    }

    pub(super) fn warning(&self) -> Option<String> {
        self.installations.warning()
    }

    pub fn options(&self) -> BuildOptions {
        self.options
    }

    /// # Errors
    /// [`BuildError::Busy`]
    pub fn enqueue(&self, namespace: &str) -> Result<QueuedBuild, BuildError> {
        self.queue.enter(namespace)
    }

    /// Drops `work` at the build's deadline, which ends its sandboxes.
    async fn in_time<T>(&self, permit: &BuildPermit, work: impl Future<Output = T>) -> Result<T, JobError> {
        tokio::time::timeout_at(permit.deadline, work).await.map_err(|_| JobError::TimedOut(self.options.timeout))
    }

    /// Runs a job, and returns its result. `limit` applies because the project's own scripts could have written it.
    async fn result_of(
        &self,
        sandbox: Sandbox,
        request: JobRequest,
        source: Bytes,
        limit: u64,
        log: &mut BuildLog,
    ) -> Result<Vec<u8>, JobError> {
        let file = in_memory(&[]).map_err(JobError::platform)?;
        self.jobs.run(sandbox, &request, source, file.try_clone().map_err(JobError::platform)?, log).await?;
        let mut file = File::from(file);
        let size = file.metadata().map_err(JobError::platform)?.len();
        if size > limit {
            return Err(JobError::Failed(format!("its plan or its output exceeds {} MB", limit >> 20)));
        }
        let read = move || {
            let mut result = vec![0; size as usize];
            file.rewind()?;
            file.read_exact(&mut result).map(|()| result)
        };
        task::blocking(read).await.map_err(JobError::platform)?.map_err(JobError::platform)
    }
}
