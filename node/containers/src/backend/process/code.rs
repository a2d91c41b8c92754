//! Provides action code to containers from a disk cache, so that code does not count as their memory.
//!
//! An archive is unpacked once per hash, and the dependencies that it lacks are installed once per hash, namespace
//! and kind. Containers mount the results as overlay layers. Whenever the cache cannot help, the launcher unpacks the
//! archive into the container's scratch space instead.
//! `code/jobs.rs` has the sandboxes that fill a layer, and `code/missing.rs` finds what to install.

mod jobs;
mod missing;

use std::{
    io,
    path::Path,
    sync::{Arc, OnceLock},
    time::Duration,
};

use protocol::ByteSize;
use sha2::{Digest, Sha256};
use whisp_base::task;
use whisp_sandbox::{CODE_DIR, CodeMount, Mounted, Sandbox};

pub(super) use self::jobs::{BuildJob, Jobs, Registries, Toolchain};
use super::cache::{Cache, Disk, Durability, FillError, Layer, Policy};
use crate::{
    backend::{
        BinaryCode, PreparedCode,
        interpreters::{Interpreter, Language},
    },
    runtime::archive::Format,
};

const LOG_TARGET: &str = "node::containers::backend::process::code";

/// Code that no container has used for this long is removed, so deleted actions do not stay on disk.
const IDLE_EXPIRY: Duration = Duration::from_secs(24 * 3600);

const FILL_TIMEOUT: Duration = Duration::from_secs(600);

/// Which launcher a container runs.
#[derive(Debug, Clone)]
pub(super) enum Launcher {
    Node(Toolchain),
    Python(Toolchain),
    Executable,
}

impl Launcher {
    /// The launcher of `interpreter`, whose containers have the variables `env`.
    pub fn of(interpreter: &Interpreter, env: Vec<(String, String)>) -> Self {
        let toolchain = Toolchain { program: interpreter.program.to_string_lossy().into_owned(), env };
        match interpreter.language {
            Language::Node => Self::Node(toolchain),
            Language::Python => Self::Python(toolchain),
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
    jobs: Arc<Jobs>,
    /// Why overlay mounts do not work here, once that is known.
    unsupported: OnceLock<String>,
}

impl CodeCache {
    /// Opens the cache in `directory`. It stays below `capacity` and leaves `reserve` free on the disk.
    pub fn open(directory: &Path, capacity: ByteSize, reserve: ByteSize, jobs: Arc<Jobs>) -> io::Result<Self> {
        let policy = Policy {
            content: "code",
            capacity: capacity.bytes(),
            idle_expiry: IDLE_EXPIRY,
            fill_timeout: FILL_TIMEOUT,
            full_warning: "the code cache is full, so some archives are unpacked into their containers' memory: raise \
                           containers.code_cache or free disk space",
        };
        let cache = Cache::start(Disk::open(directory, reserve.bytes(), Durability::UntilReboot)?, policy)?;
        Ok(Self { cache, jobs, unsupported: OnceLock::new() })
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

    pub async fn stop(&self) {
        self.cache.stop().await;
    }

    /// Mounts `code` in `sandbox`, which must not have run any of it yet.
    pub async fn provide(
        &self,
        sandbox: &mut Sandbox,
        launcher: &Launcher,
        code: BinaryCode<'_>,
    ) -> Result<Provided, CodeError> {
        if self.unsupported.get().is_some() {
            return Ok(PreparedCode::Inline.into());
        }
        let hash = hex::encode(code.sha256);
        let executable = matches!(launcher, Launcher::Executable).then(|| format!("{hash}x"));
        let cached = self.cache.get(&hash).or_else(|| self.cache.get(executable.as_ref()?));
        let jobs = Arc::clone(&self.jobs);
        let pending = match (cached, code.bytes.cloned()) {
            (Some(pending), _) => pending,
            (None, None) => return Ok(PreparedCode::NeedsBytes.into()),
            (None, Some(bytes)) => match (Format::of(&bytes), executable) {
                (Some(format), _) => {
                    self.cache.fill(&hash, move |into| async move { jobs.unpack(format, bytes, into).await })
                }
                (None, Some(key)) if bytes.starts_with(b"\x7fELF") => {
                    self.cache.fill(&key, |into| jobs::write_executable(bytes, into))
                }
                (None, _) => return Ok(PreparedCode::Inline.into()),
            },
        };
        let layer = match pending.await {
            Ok(layer) => layer,
            Err(FillError::Refused(reason)) => return Err(CodeError::Refused(reason)),
            Err(FillError::Failed(reason) | FillError::Unavailable(reason)) => return Err(CodeError::Platform(reason)),
            Err(FillError::NoSpace) => return Ok(PreparedCode::Inline.into()),
        };
        let mut provided = Provided { code: PreparedCode::Directory(CODE_DIR), layers: vec![layer], note: None };
        // An archive may bundle its packages as well as list them, so a failed installation is not fatal.
        match self.dependencies(&provided.layers[0], launcher, &hash, code.namespace).await {
            Ok(packages) => provided.layers.splice(0..0, packages).for_each(drop),
            Err(error) if matches!(launcher, Launcher::Node(_)) => {
                provided.note = Some(format!("the dependencies in package.json were not installed: {error}"));
            }
            Err(error) => provided.note = Some(format!("requirements.txt was not installed: {error}")),
        }
        self.mount(sandbox, provided).await
    }

    /// The layer with the packages that `code` lists, if it lacks any.
    async fn dependencies(
        &self,
        code: &Arc<Layer>,
        launcher: &Launcher,
        hash: &str,
        namespace: &str,
    ) -> Result<Option<Arc<Layer>>, FillError> {
        let (Launcher::Node(toolchain) | Launcher::Python(toolchain)) = launcher else { return Ok(None) };
        let find = if matches!(launcher, Launcher::Node(_)) { missing::node_modules } else { missing::requirements };
        let root = code.path().to_owned();
        let project = task::blocking(move || find(&root)).await;
        let Some(project) = project.map_err(FillError::failed)? else { return Ok(None) };
        // Installation runs the archive's own build scripts, so its result is never shared between namespaces.
        let key = hex::encode(Sha256::digest(format!("{hash}\0{namespace}\0{}", toolchain.program)));
        let (jobs, code, launcher) = (Arc::clone(&self.jobs), Arc::clone(code), launcher.clone());
        let install = |into| async move { jobs.install(&launcher, &code, &project, into).await };
        self.cache.fill(&format!("{key}r"), install).await.map(Some)
    }

    async fn mount(&self, sandbox: &mut Sandbox, provided: Provided) -> Result<Provided, CodeError> {
        match mount_layers(sandbox, &provided.layers).await.map_err(|error| CodeError::Platform(error.to_string()))? {
            None => Ok(provided),
            Some(reason) => {
                tracing::warn!(target: LOG_TARGET, reason, "overlay mounts are unavailable; disabling the code cache");
                self.unsupported.get_or_init(|| reason);
                Ok(PreparedCode::Inline.into())
            }
        }
    }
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
