//! Fills cache layers and runs builds, in short-lived sandboxes.
//!
//! Only `whisp unpack` writes to the cache, in a sandbox that runs no user code. pip and npm can run the archive's
//! scripts, so they install into scratch space in another sandbox and pass an archive to the unpacker.

use std::{
    fs::{self, File},
    io::{self, Seek, Write},
    os::{fd::OwnedFd, unix::fs::PermissionsExt},
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use protocol::ByteSize;
use rustix::{fs::MemfdFlags, pipe::PipeFlags};
use tokio::{sync::Semaphore, task::spawn_blocking};
use whisp_sandbox::{CODE_DIR, CodeMount, Sandbox, SandboxHost, SandboxSpec};

use super::{Launcher, mount_layers};
use crate::{
    backend::process::{
        cache::{FillError, Layer},
        job::{Exit, Job, null},
    },
    runtime::{
        archive::{EXIT_IO_ERROR, Format},
        build_job::Source,
    },
};

/// Limits of one unpacker and one installation. Half of a sandbox's memory is its scratch quota.
const UNPACK_MEMORY: ByteSize = ByteSize::mib(512);
const INSTALL_MEMORY: ByteSize = ByteSize::mib(2048);
const JOB_TIMEOUT: Duration = Duration::from_secs(300);

const CONCURRENT_UNPACKS: usize = 2;
const CONCURRENT_INSTALLS: usize = 1;

/// The interpreter that dependencies are installed for.
#[derive(Debug, Clone)]
pub(in super::super) struct Toolchain {
    pub program: String,
    pub env: Vec<(String, String)>,
}

/// Where packages come from, unless a project names another place.
pub(in super::super) struct Registries {
    pub npm: Option<String>,
    pub pip: Option<String>,
}

/// A run of `whisp run-build`.
pub(in super::super) struct BuildJob<'a> {
    pub launcher: &'a Launcher,
    /// An object for the build script.
    pub plan: serde_json::Value,
    pub source: Source,
    pub code: Bytes,
    pub max_output: ByteSize,
    pub timeout: Duration,
}

pub(in super::super) struct Jobs {
    host: Arc<SandboxHost>,
    /// The path of `whisp` inside sandboxes.
    whisp: String,
    registries: Registries,
    unpack_permits: Semaphore,
    install_permits: Semaphore,
    next_id: AtomicU64,
}

impl Jobs {
    pub fn new(host: Arc<SandboxHost>, whisp: &Path, registries: Registries) -> Self {
        Self {
            host,
            whisp: whisp.to_string_lossy().into_owned(),
            registries,
            unpack_permits: Semaphore::new(CONCURRENT_UNPACKS),
            install_permits: Semaphore::new(CONCURRENT_INSTALLS),
            next_id: AtomicU64::new(0),
        }
    }

    pub(super) async fn unpack(&self, format: Format, archive: Bytes, into: PathBuf) -> Result<(), FillError> {
        let _permit = self.unpack_permits.acquire().await.map_err(FillError::failed)?;
        let file = spawn_blocking(move || in_memory(&[&archive])).await.map_err(FillError::failed)?;
        self.unpack_from(format, file.map_err(FillError::failed)?, into).await
    }

    /// Installs the dependencies of `project`, a directory in `code`.
    pub(super) async fn install(
        &self,
        launcher: &Launcher,
        code: &Arc<Layer>,
        project: &Path,
        into: PathBuf,
    ) -> Result<(), FillError> {
        let _permit = self.install_permits.acquire().await.map_err(FillError::failed)?;
        let mut sandbox = self.sandbox("install", INSTALL_MEMORY).await?;
        if let Some(reason) = mount_layers(&mut sandbox, std::slice::from_ref(code)).await.map_err(FillError::failed)? {
            return Err(FillError::Failed(format!("overlay mounts are unavailable: {reason}")));
        }
        if let Launcher::Python(python) = launcher {
            return self.install_requirements(sandbox, python, project, into).await;
        }
        let job = BuildJob {
            launcher,
            plan: serde_json::json!({ "installOnly": project.to_string_lossy() }),
            source: Source::Mounted,
            code: Bytes::new(),
            max_output: INSTALL_MEMORY,
            timeout: JOB_TIMEOUT,
        };
        match self.build(sandbox, job).await? {
            (Exit { code: Some(0), .. }, zip) => self.unpack_from(Format::Zip, zip.into(), into).await,
            (Exit { output, .. }, _) => Err(FillError::Refused(output)),
        }
    }

    /// Returns how the job ended, and the file that has its zip if it succeeded.
    pub async fn build(&self, sandbox: Sandbox, job: BuildJob<'_>) -> Result<(Exit, File), FillError> {
        let BuildJob { launcher, mut plan, source, code, max_output, timeout } = job;
        let (toolchain, arguments) = match launcher {
            Launcher::Node(node) => (node, &["/whisp/build.js"][..]),
            Launcher::Python(python) => (python, &["-E", "-s", "-B", "/whisp/build.py"][..]),
            Launcher::Executable => return Err(FillError::failed("executables are not built")),
        };
        if let Some(registry) = &self.registries.npm {
            plan["npmRegistry"] = registry.as_str().into();
        }
        let input = spawn_blocking(move || in_memory(&[format!("{plan}\n").as_bytes(), &code]));
        let stdin = input.await.map_err(FillError::failed)?.map_err(FillError::failed)?;
        let zip = in_memory(&[]).map_err(FillError::failed)?;
        let max_bytes = max_output.bytes().to_string();
        let command = [self.whisp.as_str(), "run-build", source.as_str(), &max_bytes, &toolchain.program];
        let argv = command.iter().chain(arguments).map(|word| (*word).to_owned()).collect();
        let result = zip.try_clone().map_err(FillError::failed)?;
        let exit = Job { argv, env: self.environment(toolchain), stdin, result, timeout }.run(sandbox).await?;
        Ok((exit, zip.into()))
    }

    fn environment(&self, toolchain: &Toolchain) -> Vec<(String, String)> {
        let index = self.registries.pip.clone().map(|url| ("PIP_INDEX_URL".to_owned(), url));
        toolchain.env.iter().cloned().chain(index).collect()
    }

    async fn install_requirements(
        &self,
        sandbox: Sandbox,
        python: &Toolchain,
        project: &Path,
        into: PathBuf,
    ) -> Result<(), FillError> {
        let (reader, writer) = rustix::pipe::pipe_with(PipeFlags::CLOEXEC).map_err(FillError::failed)?;
        let (installer, project) = ("/whisp/install_requirements.py", Path::new(CODE_DIR).join(project));
        let argv =
            [python.program.as_str(), "-I", "-B", installer, &project.to_string_lossy(), CODE_DIR].map(str::to_owned);
        let env = self.environment(python);
        let job = Job { argv: argv.into(), env, stdin: null()?, result: writer, timeout: JOB_TIMEOUT };
        let (installed, unpacked) = tokio::join!(job.run(sandbox), self.unpack_from(Format::TarGz, reader, into));
        match installed? {
            Exit { code: Some(0), .. } => unpacked,
            // If the unpacker gave up first, the installer only reports a broken pipe.
            Exit { code: Some(code), .. } if code == 128 + libc::SIGPIPE && unpacked.is_err() => unpacked,
            Exit { output, .. } => Err(FillError::Refused(output)),
        }
    }

    async fn unpack_from(&self, format: Format, archive: OwnedFd, into: PathBuf) -> Result<(), FillError> {
        let mut sandbox = self.sandbox("unpack", UNPACK_MEMORY).await?;
        sandbox.mount_code(CodeMount::Writable(into)).await.map_err(FillError::failed)?;
        let format = if format == Format::Zip { "zip" } else { "tar.gz" };
        let argv = [self.whisp.as_str(), "unpack", format, CODE_DIR].map(str::to_owned);
        let job = Job { argv: argv.into(), env: Vec::new(), stdin: archive, result: null()?, timeout: JOB_TIMEOUT };
        match job.run(sandbox).await? {
            Exit { code: Some(0), .. } => Ok(()),
            Exit { code: Some(code), output } if code == i32::from(EXIT_IO_ERROR) => Err(FillError::Failed(output)),
            Exit { output, .. } => Err(FillError::Refused(output)),
        }
    }

    pub async fn sandbox(&self, job: &str, memory: ByteSize) -> Result<Sandbox, FillError> {
        let name = format!("{job}_{}", self.next_id.fetch_add(1, Ordering::Relaxed));
        self.host.create(SandboxSpec { name, memory, cpu_shares: None }).await.map_err(FillError::failed)
    }
}

/// Stores a bare executable as `exec`. Nothing parses it, so no sandbox is needed.
pub(super) async fn write_executable(bytes: Bytes, into: PathBuf) -> Result<(), FillError> {
    let path = into.join("exec");
    let write =
        move || fs::write(&path, bytes).and_then(|()| fs::set_permissions(&path, fs::Permissions::from_mode(0o755)));
    spawn_blocking(write).await.map_err(FillError::failed)?.map_err(FillError::failed)
}

/// A seekable file with `parts`, one after another.
fn in_memory(parts: &[&[u8]]) -> io::Result<OwnedFd> {
    let mut file = File::from(rustix::fs::memfd_create("archive", MemfdFlags::CLOEXEC)?);
    parts.iter().try_for_each(|part| file.write_all(part))?;
    file.rewind()?;
    Ok(file.into())
}
