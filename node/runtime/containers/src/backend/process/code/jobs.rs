//! Starts the programs of `whisp_jobs` in short-lived sandboxes.
//!
//! Only an unpacker writes to a cache, in a sandbox that runs no user code. Package managers can run scripts, so they
//! install into scratch space in another sandbox and pass an archive to the unpacker.

use std::{
    fs, io,
    os::{fd::OwnedFd, unix::fs::PermissionsExt},
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use protocol::{ByteSize, large_file::LargeFile};
use rustix::pipe::PipeFlags;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::unix::pipe,
    sync::Semaphore,
    task::spawn_blocking,
};
use whisp_base::task::boxed;
use whisp_jobs::{
    EXIT_FAILED, EXIT_READER_GONE, JobRequest, Registries, StepEnvironment,
    archive::{EXIT_IO_ERROR, Format, MAX_BYTES_VARIABLE},
};
use whisp_sandbox::{CODE_DIR, CodeMount, Payload, Sandbox, SandboxHost, SandboxSpec};

use super::{
    Spool,
    exhaustion::Exhausted,
    memory_guard::{MemoryGuard, prefer_as_oom_victim},
    mount_layers,
};
use crate::{
    backend::{
        process::{
            builds::{BuildLog, BuildOptions},
            cache::{FillError, Layer},
            job::{Exit, Job, null},
            large_files::LargeFiles,
        },
        toolchains::{ToolchainSet, Toolchains},
    },
    built::ReadLargeFile,
};

/// Limits of one unpacker.
const UNPACK_MEMORY: ByteSize = ByteSize::mib(512);
const UNPACK_TIMEOUT: Duration = Duration::from_secs(900);

const CONCURRENT_UNPACKS: usize = 2;
const CONCURRENT_INSTALLS: usize = 1;

/// Of the message with which a job fails.
const MAX_CAUSE_BYTES: u64 = 16 << 10;
const READ_BUFFER_BYTES: usize = 16 << 10;

/// Why a run of `whisp build-job` has no result.
#[derive(Debug, thiserror::Error)]
pub(in super::super) enum JobError {
    /// The project's fault.
    #[error("{0}")]
    Failed(String),
    #[error("stopped at the memory limit")]
    OutOfMemory,
    #[error("stopped because the machine ran out of memory")]
    MachineOutOfMemory,
    #[error("the node's disk has no room for its output")]
    DiskFull,
    #[error("stopped after the time limit of {} s", .0.as_secs())]
    TimedOut(Duration),
    /// The unpacker gave up first, and knows the cause.
    #[error("the job's result was not read")]
    ReaderGone,
    #[error("{0}")]
    Platform(String),
}

impl JobError {
    pub fn platform(error: impl std::fmt::Display) -> Self {
        Self::Platform(error.to_string())
    }
}

pub(in super::super) struct Jobs {
    host: Arc<SandboxHost>,
    /// The path of `whisp` inside sandboxes.
    whisp: String,
    registries: Registries,
    pub toolchains: Arc<Toolchains>,
    pub spool: Spool,
    pub large_files: LargeFiles,
    pub guard: MemoryGuard,
    limits: BuildOptions,
    unpack_permits: Semaphore,
    /// Separate, so that no small archive waits for gigabytes.
    large_unpack_permits: Semaphore,
    /// For installations at the first start.
    pub(super) install_permits: Semaphore,
    next_id: AtomicU64,
}

impl Jobs {
    pub fn new(
        host: Arc<SandboxHost>,
        whisp: &Path,
        registries: Registries,
        toolchains: Arc<Toolchains>,
        spool: Spool,
        large_files: LargeFiles,
        limits: BuildOptions,
    ) -> Self {
        Self {
            host,
            whisp: whisp.to_string_lossy().into_owned(),
            registries,
            toolchains,
            spool,
            large_files,
            guard: MemoryGuard::default(),
            limits,
            unpack_permits: Semaphore::new(CONCURRENT_UNPACKS),
            large_unpack_permits: Semaphore::new(CONCURRENT_UNPACKS),
            install_permits: Semaphore::new(CONCURRENT_INSTALLS),
            next_id: AtomicU64::new(0),
        }
    }

    pub async fn unpack(&self, format: Format, archive: Bytes, into: PathBuf) -> Result<(), FillError> {
        let _permit = self.unpack_permits.acquire().await.map_err(FillError::failed)?;
        let spool = self.spool.clone();
        let copy = spawn_blocking(move || spool.copy_of(&archive)).await.map_err(FillError::failed)?;
        self.unpack_from(format, copy.map_err(spool_error)?.into(), into).await
    }

    pub async fn unpack_large(&self, zip: LargeFile, read: ReadLargeFile, into: PathBuf) -> Result<(), FillError> {
        let _permit = self.large_unpack_permits.acquire().await.map_err(FillError::failed)?;
        let copy = self.spool.file_for(zip.size).map_err(spool_error)?;
        read(zip, copy.try_clone().map_err(FillError::failed)?).await.map_err(FillError::Unavailable)?;
        self.unpack_from(Format::Zip, copy.into(), into).await
    }

    /// Unpacks the result of [`JobRequest::Install`] while it is written to `archive`.
    pub async fn unpack_installation(&self, archive: OwnedFd, into: PathBuf) -> Result<(), FillError> {
        let sandbox = self.unpacker(into).await?;
        let max_size = self.limits.memory.max(self.limits.scratch);
        let request = JobRequest::UnpackInstallation { max_size };
        let unpacked = self.run(sandbox, &request, Bytes::new(), archive, &mut BuildLog::default()).await;
        unpacked.map_err(|error| FillError::Unavailable(error.to_string()))
    }

    /// The environment of steps that run with `toolchains`, without the user's variables.
    pub fn environment(&self, toolchains: &ToolchainSet) -> StepEnvironment {
        StepEnvironment {
            toolchain_path: toolchains.path(),
            toolchain_variables: toolchains.env().into_iter().collect(),
            registries: self.registries.clone(),
            memory: Some(self.limits.memory),
            ..StepEnvironment::default()
        }
    }

    /// Runs `whisp build-job` until all its processes have exited. It has no timeout; dropping the future ends it.
    #[boxed]
    pub async fn run(
        &self,
        mut sandbox: Sandbox,
        request: &JobRequest,
        source: Bytes,
        result: OwnedFd,
        log: &mut BuildLog,
    ) -> Result<(), JobError> {
        // The unpacker ends with the job that feeds it, whose failure has the cause.
        let is_guarded = !matches!(request, JobRequest::UnpackInstallation { .. });
        let request = serde_json::to_string(request).map_err(JobError::platform)? + "\n";
        let (stdin, input) = rustix::pipe::pipe_with(PipeFlags::CLOEXEC).map_err(JobError::platform)?;
        let mut input = pipe::Sender::from_owned_fd(input).map_err(JobError::platform)?;
        let (mut output, stdout) = output_pipe().map_err(JobError::platform)?;
        let (errors, stderr) = output_pipe().map_err(JobError::platform)?;
        let argv = vec![self.whisp.clone(), whisp_jobs::COMMAND.to_owned()];
        let relay = sandbox.proxy_relay().await.map_err(JobError::platform)?;
        let mut env = self.variables();
        env.extend(relay.iter().map(|relay| (whisp_jobs::RELAY_VARIABLE.to_owned(), relay.url().to_owned())));
        let payload = Payload { argv, env, stdin, stdout, stderr, connection: result };
        sandbox.spawn(payload).await.map_err(JobError::platform)?;
        // The job starts no process before it has its input.
        prefer_as_oom_victim(&sandbox);

        let send_input = async move {
            input.write_all(request.as_bytes()).await?;
            input.write_all(&source).await
        };
        let forward_output = async {
            let mut buffer = vec![0; READ_BUFFER_BYTES];
            while let Ok(read @ 1..) = output.read(&mut buffer).await {
                log.write(&buffer[..read]).await;
            }
            log.end_line().await;
        };
        let read_cause = async move {
            let mut cause = Vec::new();
            errors.take(MAX_CAUSE_BYTES).read_to_end(&mut cause).await?;
            io::Result::Ok(String::from_utf8_lossy(&cause).trim().to_owned())
        };
        // If the job has not read its input, its exit code says why.
        let finished = async { tokio::join!(send_input, forward_output, read_cause, sandbox.exited()).2 };
        let ended = tokio::select! {
            cause = finished => cause.map_err(JobError::platform),
            error = self.guard.watch(&sandbox), if is_guarded => Err(error),
        };
        let outcome = ended.and_then(|cause| self.outcome(cause, log, &sandbox));
        // The job's memory must be free before the next one starts.
        sandbox.destroy().await;
        match (outcome, relay.and_then(|relay| relay.take_failure())) {
            (Err(JobError::Failed(cause)), Some(failure)) => Err(JobError::Failed(format!("{cause}; {failure}"))),
            (outcome, _) => outcome,
        }
    }

    /// The outcome of a job that has exited after writing `cause` to its standard error.
    fn outcome(&self, cause: String, log: &BuildLog, sandbox: &Sandbox) -> Result<(), JobError> {
        match sandbox.exit_code().and_then(|code| u8::try_from(code).ok()) {
            Some(0) => Ok(()),
            _ if sandbox.killed_for_memory() => Err(JobError::OutOfMemory),
            Some(EXIT_FAILED) => Err(JobError::Failed(self.with_limit(cause, log, sandbox))),
            Some(EXIT_READER_GONE) => Err(JobError::ReaderGone),
            Some(code @ 129..) => Err(JobError::Failed(format!("stopped by signal {}", code - 128))),
            code => Err(JobError::Platform(format!("the job exited with {code:?}: {}", log.mask(&cause)))),
        }
    }

    /// Adds the limit to `cause`, if the job's tools have reported reaching one.
    fn with_limit(&self, cause: String, log: &BuildLog, sandbox: &Sandbox) -> String {
        let exhausted = Exhausted::named_in(&format!("{} {cause}", log.last_lines().join(" ")));
        let (memory, scratch) = (self.limits.memory.as_mib(), self.limits.scratch);
        if exhausted == Some(Exhausted::Heap) {
            return format!("{cause}; Node.js ran out of memory, and the node's setting builds.memory is {memory} MB");
        }
        if exhausted != Some(Exhausted::Disk) {
            return cause;
        }
        let limit = match sandbox.scratch_disk() {
            Some(size) if size >= scratch => format!("{} MB; raise the node's setting builds.scratch", size.as_mib()),
            Some(size) => format!("{} MB, because the node's disk has no room for builds.scratch", size.as_mib()),
            None => format!(
                "{} MB, which is half of the node's setting builds.memory; to keep them on disk, the node needs \
                 builds.scratch, root and free space",
                memory / 2
            ),
        };
        format!("{cause}; the build's files may take {limit}")
    }

    /// A sandbox whose code directory is `into`.
    async fn unpacker(&self, into: PathBuf) -> Result<Sandbox, FillError> {
        let mut sandbox = self.host.create(self.spec("unpack", UNPACK_MEMORY)).await.map_err(FillError::failed)?;
        sandbox.mount_code(CodeMount::Writable(into)).await.map_err(FillError::failed)?;
        Ok(sandbox)
    }

    /// A sandbox that sees `layers`, and cannot change them. [`FillError::Unavailable`] if the host has no overlay mounts.
    pub async fn sandbox_above(&self, layers: &[Arc<Layer>], job: &str) -> Result<Sandbox, FillError> {
        let mut sandbox = self.sandbox(job).await?;
        if layers.is_empty() {
            return Ok(sandbox);
        }
        match mount_layers(&mut sandbox, layers).await.map_err(FillError::failed)? {
            Some(reason) => Err(FillError::Unavailable(format!("overlay mounts are unavailable: {reason}"))),
            None => Ok(sandbox),
        }
    }

    pub(super) async fn unpack_from(&self, format: Format, archive: OwnedFd, into: PathBuf) -> Result<(), FillError> {
        let sandbox = self.unpacker(into).await?;
        let format = if format == Format::Zip { "zip" } else { "tar.gz" };
        let argv = [self.whisp.as_str(), "unpack", format, CODE_DIR].map(str::to_owned);
        let job =
            Job { argv: argv.into(), env: self.variables(), stdin: archive, result: null()?, timeout: UNPACK_TIMEOUT };
        match job.run(sandbox).await? {
            Exit { code: Some(0), .. } => Ok(()),
            Exit { code: Some(code), output } if code == i32::from(EXIT_IO_ERROR) => Err(FillError::Failed(output)),
            Exit { output, .. } => Err(FillError::Refused(output)),
        }
    }

    /// A sandbox with the limits of a build.
    pub async fn sandbox(&self, job: &str) -> Result<Sandbox, FillError> {
        let spec = self.spec(job, self.limits.memory);
        let created = match self.limits.scratch {
            ByteSize(0) => self.host.create(spec).await,
            size => self.host.create_with_scratch(spec, size).await,
        };
        created.map_err(FillError::failed)
    }

    fn variables(&self) -> Vec<(String, String)> {
        vec![(MAX_BYTES_VARIABLE.to_owned(), self.limits.max_code_size.bytes().to_string())]
    }

    fn spec(&self, job: &str, memory: ByteSize) -> SandboxSpec {
        let name = format!("{job}_{}", self.next_id.fetch_add(1, Ordering::Relaxed));
        SandboxSpec { name, memory, cpu_shares: None }
    }
}

/// Stores a bare executable as `exec`. Nothing parses it, so no sandbox is needed.
pub(super) async fn write_executable(bytes: Bytes, into: PathBuf) -> Result<(), FillError> {
    let path = into.join("exec");
    let write =
        move || fs::write(&path, bytes).and_then(|()| fs::set_permissions(&path, fs::Permissions::from_mode(0o755)));
    spawn_blocking(write).await.map_err(FillError::failed)?.map_err(FillError::failed)
}

fn spool_error(error: io::Error) -> FillError {
    if error.kind() == io::ErrorKind::StorageFull { FillError::NoSpace } else { FillError::failed(error) }
}

fn output_pipe() -> io::Result<(pipe::Receiver, OwnedFd)> {
    let (reader, writer) = rustix::pipe::pipe_with(PipeFlags::CLOEXEC)?;
    Ok((pipe::Receiver::from_owned_fd(reader)?, writer))
}
