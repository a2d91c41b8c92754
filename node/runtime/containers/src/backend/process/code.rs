//! Provides action code to containers from a disk cache, so that code does not count as their memory.
//!
//! An archive is unpacked once per hash, and the dependencies that it lacks are installed once per hash, namespace
//! and kind. Containers mount the results as overlay layers. Whenever the cache cannot help, the launcher unpacks the
//! archive into the container's scratch space instead.
//! `code/jobs.rs` has the sandboxes that fill a layer, and `code/first_start.rs` installs what an archive lacks.
//! `code/prefetch.rs` fills the cache before the first call.
//! `code/memory_guard.rs` and `code/spool.rs` keep jobs from exhausting the machine's memory and disk.
//! `code/exhaustion.rs` recognizes a limit in the output of a job's tools.

mod exhaustion;
mod first_start;
mod jobs;
mod memory_gauge;
mod memory_guard;
mod prefetch;
mod spool;

use std::{
    io,
    path::{Path, PathBuf},
    sync::{Arc, OnceLock},
    time::Duration,
};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use protocol::{ByteSize, built::DependencyLayer, large_file::LargeFile, messages::phrases::NOT_INSTALLED};
use whisp_plan::large_code::BULK_FILE;
use whisp_sandbox::{CODE_DIR, CodeMount, Mounted, Sandbox};

pub use self::memory_guard::ReclaimMemory;
use self::prefetch::CacheLimits;
pub(super) use self::{
    exhaustion::V8_OUT_OF_MEMORY,
    jobs::{JobError, Jobs},
    spool::Spool,
};
use super::{
    cache::{Cache, Disk, Durability, FillError, Layer, Pending, Policy},
    large_files::bulk_key,
};
use crate::{
    backend::{
        BinaryCode, CreateError, PreparedCode,
        interpreters::{Interpreter, Language},
    },
    built::FileOffer,
    runtime::archive::Format,
};

/// Code that no container has used for this long is removed. The node removes obsolete code sooner.
const IDLE_EXPIRY: Duration = Duration::from_secs(24 * 3600);

const FILL_TIMEOUT: Duration = Duration::from_secs(1800);
const DEFAULT_CAPACITY: ByteSize = ByteSize::mib(16 << 10);
/// In the back end's state directory.
const DIRECTORY: &str = "code";

/// Which launcher a container runs.
#[derive(Debug, Clone)]
pub(super) enum Launcher {
    Node(Interpreter),
    Python(Interpreter),
    Executable,
}

impl Launcher {
    pub fn of(interpreter: &Interpreter) -> Self {
        match interpreter.language {
            Language::Node => Self::Node(interpreter.clone()),
            Language::Python => Self::Python(interpreter.clone()),
        }
    }
}

/// Why a container did not get its code.
#[derive(Debug)]
pub(super) enum CodeError {
    /// The archive is invalid or exceeds a limit.
    Refused(String),
    Platform(String),
}

/// The outcome of [`CodeCache::provide`].
pub(super) struct Provided {
    pub code: PreparedCode,
    /// The container must hold these for as long as it lives, which protects them from eviction.
    pub layers: Vec<Arc<Layer>>,
    /// A message for the activation's logs.
    pub note: Option<String>,
}

impl From<PreparedCode> for Provided {
    fn from(code: PreparedCode) -> Self {
        Self { code, layers: Vec::new(), note: None }
    }
}

pub(super) struct CodeCache {
    cache: Arc<Cache>,
    limits: CacheLimits,
    jobs: Arc<Jobs>,
    /// Why overlay mounts do not work here, once that is known.
    unsupported: OnceLock<String>,
}

/// The cache stays below `capacity` and leaves `reserve` free on the disk.
pub(super) fn open_cache(state_dir: &Path, capacity: Option<ByteSize>, reserve: ByteSize) -> io::Result<Arc<Cache>> {
    let policy = Policy {
        content: "code",
        capacity: capacity.unwrap_or(DEFAULT_CAPACITY).bytes(),
        idle_expiry: IDLE_EXPIRY,
        fill_timeout: FILL_TIMEOUT,
        full_warning: "the code cache is full, so some archives are unpacked into their containers' memory: raise \
                       containers.code_cache or free disk space",
    };
    Cache::start(Disk::open(&state_dir.join(DIRECTORY), reserve.bytes(), Durability::UntilReboot)?, policy)
}

/// `None` if the cache has no room.
pub(super) fn unless_full<T>(filled: Result<T, FillError>) -> Result<Option<T>, CreateError> {
    match filled {
        Ok(filled) => Ok(Some(filled)),
        Err(FillError::NoSpace) => Ok(None),
        Err(FillError::Refused(reason)) => {
            Err(CreateError::Developer(format!("The files or installed dependencies cannot be unpacked: {reason}")))
        }
        Err(FillError::Failed(reason) | FillError::Unavailable(reason)) => Err(CreateError::Platform(reason)),
    }
}

impl CodeCache {
    /// Shares the cache of the large files, which was opened with `state_dir` and `reserve`.
    pub fn new(state_dir: &Path, reserve: ByteSize, jobs: Arc<Jobs>) -> Self {
        let cache = Arc::clone(&jobs.large_files.cache);
        let limits =
            CacheLimits { directory: state_dir.join(DIRECTORY), capacity: ByteSize(cache.capacity()), reserve };
        Self { cache, limits, jobs, unsupported: OnceLock::new() }
    }

    pub fn warnings(&self) -> Vec<String> {
        let unsupported = self.unsupported.get().map(|reason| {
            format!(
                "overlay mounts fail ({reason}), so archives are unpacked into each container's memory and \
                 dependencies are not installed at first start: load the `overlay` kernel module and keep the data directory on ext4, \
                 XFS or Btrfs"
            )
        });
        unsupported.into_iter().chain(self.cache.warning()).collect()
    }

    /// What a container mounts below its code, topmost first: the large files, the bulk and the `dependencies`, which
    /// are all cached once for all containers. `None` if they cannot be mounted here.
    pub async fn lower_layers(
        &self,
        files: &FileOffer,
        dependencies: Option<&DependencyLayer>,
        read_dependencies: BoxFuture<'static, Result<Bytes, String>>,
    ) -> Result<Option<Vec<Arc<Layer>>>, CreateError> {
        if self.unsupported.get().is_some() {
            return Ok(None);
        }
        let fill = async {
            let linked = files.only(|file| file.path != BULK_FILE);
            let mut layers = Vec::from_iter(self.jobs.large_files.layer(&linked).await?);
            if let Some(bulk) = files.bulk() {
                layers.push(self.fill_from_chunks(&bulk_key(bulk), bulk.clone(), files).await?);
            }
            if let Some(layer) = dependencies {
                let filling = match layer.chunked() {
                    Some(zip) => self.fill_from_chunks(&layer.sha256, zip, files),
                    None => self.fill_from_blob(&layer.sha256, read_dependencies),
                };
                layers.push(filling.await?);
            }
            Ok(layers)
        };
        unless_full(fill.await)
    }

    fn fill_from_chunks(&self, key: &str, zip: LargeFile, offer: &FileOffer) -> Pending {
        let (jobs, cache, read) = (Arc::clone(&self.jobs), Arc::clone(&self.cache), Arc::clone(&offer.read));
        self.cache.fill(key, move |into| async move {
            cache.request_space(2 * zip.size).await;
            jobs.unpack_large(zip, read, into).await
        })
    }

    fn fill_from_blob(&self, key: &str, read: BoxFuture<'static, Result<Bytes, String>>) -> Pending {
        let (jobs, cache) = (Arc::clone(&self.jobs), Arc::clone(&self.cache));
        self.cache.fill(key, move |into| async move {
            let zip = read.await.map_err(FillError::Unavailable)?;
            unpack_archive(&jobs, &cache, Format::Zip, zip, into).await
        })
    }

    /// Mounts `code` above its `lower_layers` in `sandbox`, which must not have run any of it yet.
    pub async fn provide(
        &self,
        sandbox: &mut Sandbox,
        launcher: &Launcher,
        code: BinaryCode<'_>,
        lower_layers: Vec<Arc<Layer>>,
    ) -> Result<Provided, CodeError> {
        if self.unsupported.get().is_some() {
            return Ok(PreparedCode::Inline.into());
        }
        let hash = hex::encode(code.sha256);
        let is_executable = matches!(launcher, Launcher::Executable);
        let executable = is_executable.then(|| executable_key(&hash));
        let cached = self.cache.get(&hash).or_else(|| self.cache.get(executable.as_ref()?));
        let pending = match (cached, code.bytes.cloned()) {
            (Some(pending), _) => Some(pending),
            (None, None) => return Ok(PreparedCode::NeedsBytes.into()),
            (None, Some(bytes)) => self.fill_code(&hash, bytes, is_executable),
        };
        let Some(pending) = pending else { return Ok(PreparedCode::Inline.into()) };
        let layer = match pending.await {
            Ok(layer) => layer,
            Err(FillError::Refused(reason)) => return Err(CodeError::Refused(reason)),
            Err(FillError::Failed(reason) | FillError::Unavailable(reason)) => return Err(CodeError::Platform(reason)),
            Err(FillError::NoSpace) => return Ok(PreparedCode::Inline.into()),
        };
        let mut provided = Provided { code: PreparedCode::Directory(CODE_DIR), layers: vec![layer], note: None };
        // An archive may bundle its packages as well as list them, so a failed installation is not fatal.
        match first_start::dependencies(&self.cache, &self.jobs, &provided.layers[0], launcher, &hash, code.namespace)
            .await
        {
            Ok(packages) => provided.layers.splice(0..0, packages).for_each(drop),
            // The next start may succeed, whereas this container would lack its packages for as long as it lives.
            Err(FillError::Unavailable(reason)) => {
                // A host without overlay mounts never installs them.
                let mounted = self.mount(sandbox, provided).await?;
                return if mounted.code == PreparedCode::Inline {
                    Ok(mounted)
                } else {
                    Err(CodeError::Platform(reason))
                };
            }
            Err(error) if matches!(launcher, Launcher::Node(_)) => {
                provided.note = Some(format!("the dependencies in package.json were{NOT_INSTALLED}{error}"));
            }
            Err(error) => provided.note = Some(format!("requirements.txt was{NOT_INSTALLED}{error}")),
        }
        provided.layers.extend(lower_layers);
        self.mount(sandbox, provided).await
    }

    /// `None` if `bytes` are neither an archive nor a program for a kind that `is_executable`.
    fn fill_code(&self, hash: &str, bytes: Bytes, is_executable: bool) -> Option<Pending> {
        if let Some(format) = Format::of(&bytes) {
            let (jobs, cache) = (Arc::clone(&self.jobs), Arc::clone(&self.cache));
            let unpack = move |into| async move { unpack_archive(&jobs, &cache, format, bytes, into).await };
            return Some(self.cache.fill(hash, unpack));
        }
        let is_program = is_executable && bytes.starts_with(b"\x7fELF");
        is_program.then(|| self.cache.fill(&executable_key(hash), |into| jobs::write_executable(bytes, into)))
    }

    async fn mount(&self, sandbox: &mut Sandbox, provided: Provided) -> Result<Provided, CodeError> {
        match mount_layers(sandbox, &provided.layers).await.map_err(|error| CodeError::Platform(error.to_string()))? {
            None => Ok(provided),
            Some(reason) => {
                tracing::warn!(reason, "overlay mounts are unavailable; disabling the code cache");
                self.unsupported.get_or_init(|| reason);
                Ok(PreparedCode::Inline.into())
            }
        }
    }
}

async fn unpack_archive(
    jobs: &Jobs,
    cache: &Cache,
    format: Format,
    archive: Bytes,
    into: PathBuf,
) -> Result<(), FillError> {
    // The job reads a copy of the archive, whose files take at least as much space again.
    cache.request_space(2 * archive.len() as u64).await;
    jobs.unpack(format, archive, into).await
}

/// The cache's key for a bare executable.
fn executable_key(hash: &str) -> String {
    format!("{hash}x")
}

/// Mounts `layers` writable for the sandbox's user. Returns the reason if the host has no overlay mounts.
async fn mount_layers(sandbox: &mut Sandbox, layers: &[Arc<Layer>]) -> io::Result<Option<String>> {
    let paths = layers.iter().map(|layer| layer.path().to_owned()).collect();
    match sandbox.mount_code(CodeMount::Overlay(paths)).await.map_err(io::Error::other)? {
        Mounted::Unsupported(reason) => return Ok(Some(reason)),
        Mounted::Foreign => {
            for layer in layers {
                layer.make_world_writable().await?;
            }
        }
        _ => {}
    }
    Ok(None)
}
