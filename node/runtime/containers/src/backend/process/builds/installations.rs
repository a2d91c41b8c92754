//! The results of install phases, which later builds mount read-only.
//!
//! An entry's name is the key of its inputs and the time of its installation. A build takes the newest entry with its
//! key, unless the version that it replaces has a newer one, as after `--no-cache` through another node.

use std::{
    io,
    path::Path,
    sync::{Arc, OnceLock},
    time::Duration,
};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use protocol::{ByteSize, built::DependencyLayer};
use rustix::pipe::PipeFlags;
use tokio::sync::oneshot;
use whisp_base::clock;
use whisp_jobs::{JobRequest, Work, archive::Format};
use whisp_sandbox::Sandbox;

use super::{BuildLog, BuildOptions, JobError, Jobs, Layering, large_files::Source};
use crate::backend::process::cache::{Cache, Disk, Durability, FillError, Layer, Policy};

/// An installation that no build has used for this long is removed.
const IDLE_EXPIRY: Duration = Duration::from_secs(7 * 24 * 3600);

/// A dependency layer that the cluster has.
pub struct StoredLayer {
    pub layer: DependencyLayer,
    /// Reads its zip, if that is needed.
    pub read: BoxFuture<'static, Result<Bytes, String>>,
}

/// It is not evicted while this is held.
pub(super) struct Installation {
    pub files: Arc<Layer>,
    pub installed_ms: u64,
}

pub(super) enum InstallError {
    Job(JobError),
    /// The build can still succeed without the cache.
    NotCached(String),
}

impl From<JobError> for InstallError {
    fn from(error: JobError) -> Self {
        Self::Job(error)
    }
}

pub(super) struct Installations {
    cache: Arc<Cache>,
    jobs: Arc<Jobs>,
    /// Why this host cannot mount installations, once that is known.
    unsupported: OnceLock<String>,
}

impl Installations {
    pub fn open(directory: &Path, reserve: ByteSize, jobs: Arc<Jobs>, options: BuildOptions) -> io::Result<Self> {
        let policy = Policy {
            content: "an installation",
            capacity: options.cache.bytes(),
            idle_expiry: IDLE_EXPIRY,
            // The build's own deadline comes first.
            fill_timeout: 2 * options.timeout,
            full_warning: "an installation did not fit into the build cache, so every build repeats it: raise \
                           builds.cache or free disk space",
        };
        let cache = Cache::start(Disk::open(directory, reserve.bytes(), Durability::UntilReboot)?, policy)?;
        Ok(Self { cache, jobs, unsupported: OnceLock::new() })
    }

    pub async fn stop(&self) {
        self.cache.stop().await;
    }

    pub fn cache(&self) -> &Arc<Cache> {
        &self.cache
    }

    pub fn warning(&self) -> Option<String> {
        self.cache.warning()
    }

    /// The installation for `work`: a cached one, the stored layer, or else a new one.
    pub async fn provide(
        &self,
        layering: Layering,
        work: &Work,
        source: &Source,
        log: &mut BuildLog,
    ) -> Result<Installation, InstallError> {
        if let Some(cause) = self.unsupported.get() {
            return Err(InstallError::NotCached(cause.clone()));
        }
        let Layering { key, stored, reinstall } = layering;
        let cached = self.times_of(&key);
        let newest = cached.iter().copied().chain(stored.as_ref().map(|stored| stored.layer.installed_ms)).max();
        if !reinstall
            && let Some(installed_ms) = newest
            && let Some(files) = self.reuse(&key, installed_ms, stored).await
        {
            log.progress("Reusing the installed dependencies, because their inputs have not changed");
            return Ok(Installation { files, installed_ms });
        }
        // Another node's clock may be ahead.
        let installed_ms = clock::unix_ms().max(newest.map_or(0, |newest| newest + 1));
        let installed = self.install(&entry_name(&key, installed_ms), work, source, log).await;
        if !matches!(installed, Err(InstallError::Job(_))) {
            for replaced in cached {
                self.cache.release(&entry_name(&key, replaced)).await;
            }
        }
        Ok(Installation { files: installed?, installed_ms })
    }

    pub async fn sandbox_above(&self, layers: &[Arc<Layer>], job: &str) -> Result<Sandbox, InstallError> {
        self.jobs.sandbox_above(layers, job).await.map_err(|error| match error {
            FillError::Unavailable(cause) => InstallError::NotCached(self.unsupported.get_or_init(|| cause).clone()),
            error => JobError::platform(error).into(),
        })
    }

    /// When the cached installations with `key` ran.
    fn times_of(&self, key: &str) -> Vec<u64> {
        self.cache.usage().keys().filter_map(|name| name.strip_prefix(key)?.strip_prefix('.')?.parse().ok()).collect()
    }

    async fn reuse(&self, key: &str, installed_ms: u64, stored: Option<StoredLayer>) -> Option<Arc<Layer>> {
        let name = entry_name(key, installed_ms);
        if let Some(files) = self.cache.ready(&name) {
            return Some(files);
        }
        let StoredLayer { layer, read } = stored?;
        if layer.installed_ms != installed_ms || layer.omitted.is_some() {
            return None;
        }
        let jobs = Arc::clone(&self.jobs);
        let unpack = move |into| async move {
            let zip = read.await.map_err(FillError::Unavailable)?;
            jobs.unpack(Format::Zip, zip, into).await
        };
        let unpacked = self.cache.fill(&name, unpack).await;
        unpacked.inspect_err(|error| tracing::warn!(%error, "failed to reuse a dependency layer")).ok()
    }

    /// The job runs in the caller's future and ends with it. The unpacker runs in the cache's task.
    async fn install(
        &self,
        name: &str,
        work: &Work,
        source: &Source,
        log: &mut BuildLog,
    ) -> Result<Arc<Layer>, InstallError> {
        let sandbox = source.sandbox(&self.jobs, "install").await?;
        let (reader, writer) = rustix::pipe::pipe_with(PipeFlags::CLOEXEC).map_err(JobError::platform)?;
        let (confirm, confirmed) = oneshot::channel::<()>();
        let jobs = Arc::clone(&self.jobs);
        let cached = self.cache.fill(name, move |into| async move {
            jobs.unpack_installation(reader, into).await?;
            // A job that fails while it packs may leave an archive that is valid but incomplete.
            confirmed.await.map_err(|_| FillError::Unavailable("the installation did not finish".to_owned()))
        });
        let request = JobRequest::Install(Box::new(work.clone()));
        match self.jobs.run(sandbox, &request, source.code.clone(), writer, log).await {
            // If the unpacker is gone, `cached` has the cause.
            Ok(()) => confirm.send(()).unwrap_or_default(),
            Err(JobError::ReaderGone) => drop(confirm),
            Err(error) => return Err(error.into()),
        }
        cached.await.map_err(|error| InstallError::NotCached(error.to_string()))
    }
}

fn entry_name(key: &str, installed_ms: u64) -> String {
    format!("{key}.{installed_ms}")
}
