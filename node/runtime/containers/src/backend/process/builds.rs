//! Builds an action when it is deployed. Each step that reads the user's files is a job of `whisp_jobs`, in a sandbox.
//!
//! | File | Job |
//! | --- | --- |
//! | `builds/queue.rs` | admits builds |
//! | `builds/prepare.rs` | plans, and resolves the toolchains |
//! | `builds/execute.rs` | installs, builds and packs |
//! | `builds/installations.rs` | caches the results of install phases |
//! | `builds/large_files.rs` | mounts the source's large files, and receives those of the output |
//! | `builds/log.rs` | masks, limits and streams the output |

mod execute;
mod installations;
mod large_files;
mod log;
mod prepare;
mod queue;

use std::{
    io::{self, Read},
    path::Path,
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use protocol::{ByteSize, ErrorCode};
use whisp_base::task;
use whisp_jobs::JobRequest;
use whisp_public_api::languages;
use whisp_sandbox::Sandbox;

pub use self::{
    execute::{BuildOutput, Layering},
    installations::StoredLayer,
    large_files::WrittenFile,
    log::{BuildEvent, BuildLog, Tail},
    prepare::{BuildRequest, PreparedBuild},
    queue::{BuildPermit, QueuedBuild},
};
use self::{installations::Installations, queue::Queue};
pub use super::code::ReclaimMemory;
use super::code::{JobError, Jobs};
use crate::backend::toolchains::ToolchainError;

/// Settings of the `[builds]` section.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct BuildOptions {
    pub concurrency: usize,
    /// Of one build.
    pub memory: ByteSize,
    /// Disk space for its files. With zero, it gets what a container of its memory would.
    pub scratch: ByteSize,
    /// For a build, and separately for its wait in the queue.
    pub timeout: Duration,
    /// Zipped, including the source and the dependency layer.
    pub max_output: ByteSize,
    /// Disk space for the installations that later builds reuse.
    pub cache: ByteSize,
    /// `containers.max_code_size`, which every job that packs or unpacks code applies.
    pub max_code_size: ByteSize,
}

impl Default for BuildOptions {
    fn default() -> Self {
        Self {
            concurrency: 1,
            memory: ByteSize::mib(4096),
            scratch: ByteSize(0),
            timeout: Duration::from_secs(1800),
            max_output: ByteSize::mib(8192),
            max_code_size: ByteSize::mib(8192),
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
        tracing::warn!(%error, "failed to run a build");
        Self::Platform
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

    /// Lets builds evict unused containers when the machine is short of memory.
    pub fn reclaim_with(&self, reclaim: ReclaimMemory) {
        self.jobs.guard.set_reclaim(Some(reclaim));
    }

    pub(super) async fn stop(&self) {
        // The pools hold the backend.
        self.jobs.guard.set_reclaim(None);
        self.installations.stop().await;
    }

    pub(super) fn cache(&self) -> &Arc<super::cache::Cache> {
        self.installations.cache()
    }

    pub(super) fn warning(&self) -> Option<String> {
        self.installations.warning()
    }

    /// Why every build of source code in `kind` would fail.
    pub fn obstacle(&self, kind: &str) -> Option<String> {
        self.jobs.toolchains.obstacle(languages::compiler_of(kind)?)
    }

    pub fn options(&self) -> BuildOptions {
        self.options
    }

    /// # Errors
    /// [`BuildError::Busy`]
    pub fn enqueue(&self, namespace: &str) -> Result<QueuedBuild, BuildError> {
        self.queue.enter(namespace)
    }

    fn failure(&self, error: &JobError, log: &BuildLog) -> BuildError {
        let memory = self.options.memory.as_mib();
        let advice = match error {
            JobError::Platform(_) | JobError::ReaderGone => return BuildError::platform(error),
            JobError::OutOfMemory => {
                format!("; the node's setting builds.memory is {memory} MB, so raise it or use a larger machine")
            }
            JobError::MachineOutOfMemory => format!(
                "; builds.memory allows {memory} MB, but other programs need it, so lower the node's setting \
                 containers.memory or use a larger machine"
            ),
            JobError::DiskFull => "; free space on it, or lower the node's setting min_free_disk".to_owned(),
            JobError::TimedOut(_) => " (builds.timeout)".to_owned(),
            JobError::Failed(_) => String::new(),
        };
        let cause = log.mask(&error.to_string());
        let mut output = log.last_lines();
        output.extend(cause.lines().map(str::to_owned));
        BuildError::Failed { cause: cause + &advice, output }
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
    ) -> Result<Bytes, JobError> {
        // With a file instead of a pipe, the job could fill the store's disk.
        let (reader, writer) = io::pipe().map_err(JobError::platform)?;
        let spool = self.jobs.spool.clone();
        let is_plan = matches!(request, JobRequest::Plan { .. });
        let receive = async {
            match task::blocking(move || spool.receive(reader.take(limit + 1))).await.map_err(JobError::platform)? {
                Ok(result) if result.len() as u64 <= limit => Ok(result),
                Ok(_) if is_plan => Err(JobError::Failed(format!("its plan exceeds {} MB", limit >> 20))),
                Ok(_) => Err(JobError::Failed(whisp_jobs::exceeds_max_output(self.options.max_output))),
                Err(error) if error.kind() == io::ErrorKind::StorageFull => Err(JobError::DiskFull),
                Err(error) => Err(JobError::platform(error)),
            }
        };
        let (ran, result) = tokio::join!(self.jobs.run(sandbox, &request, source, writer.into(), log), receive);
        result.and_then(|result| ran.map(|()| result))
    }
}
