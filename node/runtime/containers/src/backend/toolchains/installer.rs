//! Gets the packages of a pinned toolchain and unpacks them. Errors are clauses for the user.

use std::{
    collections::BTreeMap,
    io,
    sync::{Arc, OnceLock},
    time::Duration,
};

use futures_util::future::{FutureExt, Shared};
use parking_lot::Mutex;
use protocol::toolchain::{
    CondaPackage, PinnedToolchain, TOOLCHAINS_DIR, Tool,
    worker::{InstallRequest, WorkerRequest},
};
use tokio::sync::{Semaphore, oneshot};
use whisp_base::task;

use super::{
    PackageSource,
    channel::Channel,
    metrics::InstallMetrics,
    on_disk,
    store::{Installation, Staging, Store, id_of},
    tools::facts,
    trust,
    worker::Worker,
};
use crate::disk_space::SpaceRequester;

/// Of one unpacked toolchain.
const MAX_INSTALLED_BYTES: u64 = 4 << 30;
/// Packages and their unpacked files take at most about this many times the download.
const EXPANSION: u64 = 7;

/// Installations of programs that run at once.
const CONCURRENT_PROGRAMS: usize = 4;

type Installed = Result<Arc<Installation>, String>;

pub(super) struct Installer {
    store: Arc<Store>,
    channel: Option<Arc<Channel>>,
    peers: Mutex<Option<Arc<dyn PackageSource>>>,
    worker: Worker,
    /// Installations that run or wait, by ID.
    pending: Mutex<BTreeMap<String, Shared<oneshot::Receiver<Installed>>>>,
    /// Interpreters and compilers have their own queue, so that they never wait for a tenant's programs.
    tool_permits: Semaphore,
    program_permits: Semaphore,
    pub metrics: InstallMetrics,
    pub requester: OnceLock<SpaceRequester>,
}

impl Installer {
    pub fn new(store: Arc<Store>, channel: Option<Arc<Channel>>, worker: Worker) -> Self {
        let (peers, pending) = Default::default();
        Self {
            store,
            channel,
            peers,
            worker,
            pending,
            tool_permits: Semaphore::new(1),
            program_permits: Semaphore::new(CONCURRENT_PROGRAMS),
            metrics: InstallMetrics::new(),
            requester: OnceLock::new(),
        }
    }

    pub fn set_peers(&self, peers: Arc<dyn PackageSource>) {
        *self.peers.lock() = Some(peers);
    }

    pub fn stop(&self) {
        self.worker.stopped.cancel();
        self.peers.lock().take();
    }

    /// All callers wait for one installation, which outlives them.
    pub async fn ensure(self: &Arc<Self>, pin: &PinnedToolchain) -> Installed {
        let id = id_of(pin);
        let outcome = {
            let mut pending = self.pending.lock();
            if let Some(installation) = self.store.get(&id) {
                return Ok(installation);
            }
            pending.entry(id.clone()).or_insert_with(|| self.spawn(id, pin.clone()).shared()).clone()
        };
        outcome.await.unwrap_or_else(|_| Err("the node is stopping".to_owned()))
    }

    fn spawn(self: &Arc<Self>, id: String, pin: PinnedToolchain) -> oneshot::Receiver<Installed> {
        let (sender, receiver) = oneshot::channel();
        let this = Arc::clone(self);
        task::spawn_on(&self.store.runtime, async move {
            let Some(outcome) = this.worker.stopped.run_until_cancelled(this.install(&id, pin)).await else { return };
            match &outcome {
                Ok(_) => tracing::info!(id, "toolchain installed"),
                Err(error) => tracing::warn!(id, error, "failed to install a toolchain"),
            }
            let counter = if outcome.is_ok() { &this.metrics.installed } else { &this.metrics.failed };
            counter.inc();
            this.pending.lock().remove(&id);
            // Every caller may have left.
            let _ = sender.send(outcome);
        });
        receiver
    }

    async fn install(&self, id: &str, pin: PinnedToolchain) -> Installed {
        let permits = if pin.programs.is_empty() { &self.tool_permits } else { &self.program_permits };
        let _permit = permits.acquire().await;
        let _claim = self.claim(&pin.packages).await?;
        let expected_bytes = total_size(&pin.packages).saturating_mul(EXPANSION);
        self.make_room(expected_bytes, self.store.room_for(&pin)).await;
        self.fetch_missing(&pin.packages, self.store.room_for(&pin)).await?;
        let room = self.store.room_for(&pin);
        let staging = self.store.staging()?;
        let request = InstallRequest {
            packages: pin.packages.clone(),
            from: self.store.packages.directory.clone(),
            into: staging.path.clone(),
            prefix: format!("{TOOLCHAINS_DIR}/{id}"),
            links: trust::links(),
            max_bytes: room.min(MAX_INSTALLED_BYTES),
            reserve: self.store.reserve,
        };
        let unpacked = self.worker.run(WorkerRequest::Install(request)).await;
        let bytes = unpacked
            .map_err(|reason| format!("{reason} ({} MB of toolchains.max_size are free for it)", room >> 20))?;
        if let Some(program) = facts(pin.tool).programs.first()
            && !staging.path.join("bin").join(program).is_file()
        {
            return Err(format!("its packages do not contain bin/{program}"));
        }
        let store = Arc::clone(&self.store);
        on_disk(move || {
            if pin.tool == Tool::Java {
                trust::write_java_store(&store.mounted())?;
            }
            store.commit(&staging, pin, bytes)
        })
        .await
    }

    async fn claim(&self, packages: &[CondaPackage]) -> Result<Arc<[CondaPackage]>, String> {
        let (store, packages) = (Arc::clone(&self.store), packages.to_vec());
        on_disk(move || Ok(store.claim(packages))).await
    }

    /// Frees space if `bytes` exceed the disk's, or the `room` in the store.
    async fn make_room(&self, bytes: u64, room: u64) {
        let is_disk_short = || self.store.room_on_disk().is_ok_and(|free| free < bytes);
        if is_disk_short()
            && let Some(requester) = self.requester.get()
        {
            requester.make_room(self.store.reserve.saturating_add(bytes)).await;
        }
        if bytes > room || is_disk_short() {
            self.collect(Duration::ZERO).await;
        }
    }

    pub async fn fetch(&self, packages: &[CondaPackage]) -> Result<(), String> {
        let _claim = self.claim(packages).await?;
        self.make_room(total_size(packages), self.store.room()).await;
        self.fetch_missing(packages, self.store.room()).await
    }

    async fn fetch_missing(&self, packages: &[CondaPackage], room: u64) -> Result<(), String> {
        let (store, wanted) = (Arc::clone(&self.store), packages.to_vec());
        let missing = on_disk(move || find_missing(&store, &wanted, room)).await?;
        let missing = self.fetch_from_cluster(missing).await?;
        if missing.is_empty() {
            return Ok(());
        }
        let Some(channel) = &self.channel else {
            return Err(format!("no node has {}, and downloads are off (toolchains.download)", names(&missing)));
        };
        let staging = self.store.staging()?;
        let downloaded = channel.download(missing.clone(), &staging.path).await;
        let mut failed = Vec::new();
        for package in missing {
            if self.adopt(&package, &staging).await? {
                self.metrics.from_channel.inc_by(package.size);
            } else {
                failed.push(package);
            }
        }
        match downloaded {
            _ if failed.is_empty() => Ok(()),
            Ok(()) => Err(format!("the channel's copy of {} does not have the recorded SHA-256", names(&failed))),
            Err(reason) => Err(format!("cannot download {}: {reason}", names(&failed))),
        }
    }

    /// Returns the packages that are still missing.
    async fn fetch_from_cluster(&self, packages: Vec<CondaPackage>) -> Result<Vec<CondaPackage>, String> {
        let Some(peers) = self.peers.lock().clone() else { return Ok(packages) };
        let staging = self.store.staging()?;
        let mut missing = Vec::new();
        for package in packages {
            let fetched = peers.fetch(&package, &staging.path.join(&package.sha256)).await;
            if fetched.is_ok() && self.adopt(&package, &staging).await? {
                self.metrics.from_cluster.inc_by(package.size);
            } else {
                tracing::debug!(package = package.path, ?fetched, "no valid copy in the cluster");
                missing.push(package);
            }
        }
        Ok(missing)
    }

    async fn adopt(&self, package: &CondaPackage, staging: &Staging) -> Result<bool, String> {
        let (files, file, package) = (self.store.packages.clone(), staging.path.join(&package.sha256), package.clone());
        on_disk(move || files.adopt(&package, &file)).await
    }

    pub async fn collect(&self, grace: Duration) {
        let store = Arc::clone(&self.store);
        if let Err(error) = on_disk(move || store.collect(grace)).await {
            tracing::warn!(error, "failed to remove unused toolchains");
        }
    }

    /// Stops keeping the installation `id`. Returns whether it was unused, and is therefore gone.
    pub async fn remove(&self, id: String) -> Result<bool, String> {
        let store = Arc::clone(&self.store);
        on_disk(move || {
            store.release(&id);
            let is_gone = store.remove_if_unused(&id, Duration::ZERO)?;
            store.collect_packages(Duration::ZERO);
            Ok(is_gone)
        })
        .await
    }
}

/// Those of `packages` that must be fetched. Fails if they exceed the `room` in the store, or the disk's.
fn find_missing(store: &Store, packages: &[CondaPackage], room: u64) -> io::Result<Vec<CondaPackage>> {
    let mut missing = Vec::new();
    for package in packages {
        if !missing.contains(package) && !store.packages.verify(package)? {
            missing.push(package.clone());
        }
    }
    if total_size(&missing) > room {
        return Err(io::Error::other(format!("only {} MB of toolchains.max_size are free for it", room >> 20)));
    }
    if total_size(&missing) > store.room_on_disk()? {
        return Err(io::Error::other("the node's disk is nearly full"));
    }
    Ok(missing)
}

pub(super) fn total_size(packages: &[CondaPackage]) -> u64 {
    packages.iter().map(|package| package.size).fold(0, u64::saturating_add)
}

fn names(packages: &[CondaPackage]) -> String {
    let first: Vec<_> = packages.iter().take(3).map(|package| package.path.as_str()).collect();
    match packages.len() - first.len() {
        0 => first.join(", "),
        more => format!("{} and {more} more", first.join(", ")),
    }
}
