//! Fills cache layers in short-lived sandboxes.
//!
//! Only `whisp unpack` writes to the cache, in a sandbox that runs no user code. pip can run the archive's build
//! scripts, so it installs into scratch space in another sandbox and passes an archive to the unpacker.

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

use super::mount_layers;
use crate::{
    backend::process::{
        cache::{FillError, Layer},
        job::{Exit, Job, null},
    },
    runtime::archive::{EXIT_IO_ERROR, Format},
};

/// Limits of one unpacker and one installation. Half of a sandbox's memory is its scratch quota.
const UNPACK_MEMORY: ByteSize = ByteSize::mib(512);
const INSTALL_MEMORY: ByteSize = ByteSize::mib(2048);
const JOB_TIMEOUT: Duration = Duration::from_secs(300);

const CONCURRENT_UNPACKS: usize = 2;
const CONCURRENT_INSTALLS: usize = 1;

/// The interpreter that requirements are installed for.
#[derive(Debug, Clone)]
pub(in super::super) struct Python {
    pub program: String,
    pub env: Vec<(String, String)>,
}

pub(in super::super) struct Jobs {
    host: Arc<SandboxHost>,
    /// Paths of `whisp` and of the installer script inside sandboxes.
    whisp: String,
    installer: String,
    pip_index_url: Option<String>,
    unpack_permits: Semaphore,
    install_permits: Semaphore,
    next_id: AtomicU64,
}

impl Jobs {
    pub fn new(host: Arc<SandboxHost>, whisp: &Path, installer: &Path, pip_index_url: Option<String>) -> Self {
        Self {
            host,
            whisp: whisp.to_string_lossy().into_owned(),
            installer: installer.to_string_lossy().into_owned(),
            pip_index_url,
            unpack_permits: Semaphore::new(CONCURRENT_UNPACKS),
            install_permits: Semaphore::new(CONCURRENT_INSTALLS),
            next_id: AtomicU64::new(0),
        }
    }

    pub(super) async fn unpack(&self, format: Format, archive: Bytes, into: PathBuf) -> Result<(), FillError> {
        let _permit = self.unpack_permits.acquire().await.map_err(FillError::failed)?;
        let file = spawn_blocking(move || in_memory(&archive)).await.map_err(FillError::failed)?;
        self.unpack_from(format, file.map_err(FillError::failed)?, into).await
    }

    /// Installs the requirements of `project`, a directory in `code`.
    pub(super) async fn install(
        &self,
        python: &Python,
        code: &Arc<Layer>,
        project: &Path,
        into: PathBuf,
    ) -> Result<(), FillError> {
        let _permit = self.install_permits.acquire().await.map_err(FillError::failed)?;
        let mut sandbox = self.sandbox("pip", INSTALL_MEMORY).await?;
        if let Some(reason) = mount_layers(&mut sandbox, std::slice::from_ref(code)).await.map_err(FillError::failed)? {
            return Err(FillError::Failed(format!("overlay mounts are unavailable: {reason}")));
        }
        let (reader, writer) = rustix::pipe::pipe_with(PipeFlags::CLOEXEC).map_err(FillError::failed)?;
        let project = Path::new(CODE_DIR).join(project);
        let argv = [python.program.as_str(), "-I", "-B", &self.installer, &project.to_string_lossy(), CODE_DIR]
            .map(str::to_owned);
        let mut env = python.env.clone();
        env.extend(self.pip_index_url.clone().map(|url| ("PIP_INDEX_URL".to_owned(), url)));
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

    async fn sandbox(&self, job: &str, memory: ByteSize) -> Result<Sandbox, FillError> {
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

/// A seekable file with `bytes`.
fn in_memory(bytes: &[u8]) -> io::Result<OwnedFd> {
    let mut file = File::from(rustix::fs::memfd_create("archive", MemfdFlags::CLOEXEC)?);
    file.write_all(bytes)?;
    file.rewind()?;
    Ok(file.into())
}
