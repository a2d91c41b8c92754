//! Node-wide sandbox state: one-time setup, the pool of prepared sandboxes, and shutdown.

use std::{
    collections::HashSet,
    fs, io,
    net::SocketAddr,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use parking_lot::Mutex;
use protocol::ByteSize;
use tokio::{
    runtime::Handle,
    sync::Notify,
    task::{JoinHandle, spawn_blocking},
};
use tokio_util::task::TaskTracker;
use whisp_base::background::loops;

use crate::{
    cgroup::{self, Cgroups},
    connectivity::{Connectivity, NetworkOptions, repeat},
    disk::{DiskOptions, Reservation, ScratchDisks},
    handle::Sandbox,
    identity::Identity,
    landlock,
    network::Network,
    plain::Plain,
    prepared::PreparedSandbox,
    privileges::Privileges,
    reaper::{Footprint, Reaper},
    spec::{SandboxConfig, SandboxError, SandboxSpec, User, visible_path},
    watch::Watch,
};

/// Upper bound on the sandboxes of one node.
const MAX_SLOTS: u64 = 65_536;

/// Delay before background preparation is retried after a failure.
const RETRY: Duration = Duration::from_secs(1);
/// Preparing a sandbox would compete for CPU with the start of the container that has just taken one.
const REFILL_DELAY: Duration = Duration::from_millis(250);

/// Longest that [`SandboxHost::shutdown`] waits for sandboxes that are being removed.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(30);

/// Sandboxes of one node. Dropping it without [`SandboxHost::shutdown`] leaves the cleanup to the reaper.
#[derive(Debug)]
pub struct SandboxHost {
    shared: Arc<Shared>,
    tasks: Mutex<Vec<JoinHandle<()>>>,
}

/// What sandboxes and the host have in common.
#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) config: SandboxConfig,
    pub(crate) as_root: bool,
    /// Landlock is the one optional layer, since it only backs up the read-only mounts.
    pub(crate) landlock: bool,
    pub(crate) mount_point: PathBuf,
    pub(crate) cgroups: Cgroups,
    pub(crate) disks: Option<Arc<ScratchDisks>>,
    pub(crate) watch: Arc<Watch>,
    /// Preparations and removals in progress, which shutdown waits for.
    pub(crate) removals: TaskTracker,
    pub(crate) runtime: Handle,
    pub(crate) network: Arc<Connectivity>,
    pub(crate) privileges: Privileges,
    pub(crate) reaper: Arc<Reaper>,
    slots: Mutex<Slots>,
    ready: Mutex<Vec<PreparedSandbox>>,
    wanted: Notify,
    stopping: AtomicBool,
}

#[derive(Debug)]
struct Slots {
    taken: HashSet<u64>,
    next: u64,
    count: u64,
}

impl SandboxHost {
    /// Performs one-time setup, verifies every layer by preparing a sandbox, and starts refilling the pool.
    ///
    /// # Errors
    /// [`SandboxError::Missing`] names what this machine or user lacks.
    pub async fn start(config: SandboxConfig) -> Result<Arc<Self>, SandboxError> {
        Self::start_with(config, NetworkOptions::default()).await
    }

    /// Like [`SandboxHost::start`], with further network settings.
    ///
    /// # Errors
    /// As [`SandboxHost::start`].
    pub async fn start_with(config: SandboxConfig, network: NetworkOptions) -> Result<Arc<Self>, SandboxError> {
        Self::start_with_disks(config, network, None).await
    }

    /// Like [`SandboxHost::start_with`], with scratch space on disk where the host allows it.
    ///
    /// # Errors
    /// As [`SandboxHost::start`].
    pub async fn start_with_disks(
        config: SandboxConfig,
        network: NetworkOptions,
        disks: Option<DiskOptions>,
    ) -> Result<Arc<Self>, SandboxError> {
        let runtime = Handle::current();
        let shared =
            spawn_blocking(move || Shared::set_up(config, &network, disks, runtime)).await.map_err(panicked)??;
        let shared = Arc::new(shared);
        let runtime = &Handle::current();
        let mut tasks = vec![
            loops::FIREWALL.spawn(runtime, Arc::clone(&shared.network), |network| network.maintain()),
            loops::SANDBOX_REAPER.spawn(runtime, Arc::clone(&shared.reaper), |reaper| repeat(move || reaper.check())),
        ];
        if !shared.cgroups.limits_memory() {
            tasks.push(loops::MEMORY_WATCH.spawn(runtime, Arc::clone(&shared.watch), |watch| watch.run()));
        }
        if !shared.config.unsafe_no_sandbox {
            let probe = Arc::clone(&shared);
            let sandbox = spawn_blocking(move || PreparedSandbox::make(&probe)).await.map_err(panicked)?;
            match sandbox {
                Ok(sandbox) => shared.ready.lock().push(sandbox),
                Err(error) => {
                    let error = shared.privileges.explain(error);
                    for task in tasks {
                        task.abort();
                        let _ = task.await;
                    }
                    let _ = spawn_blocking(move || shared.tear_down()).await;
                    return Err(error);
                }
            }
            tasks.push(tokio::spawn(refill(Arc::clone(&shared))));
        }
        Ok(Arc::new(Self { shared, tasks: Mutex::new(tasks) }))
    }

    /// Whether the kernel enforces memory limits, which are otherwise polled.
    pub fn limits_memory(&self) -> bool {
        self.shared.cgroups.limits_memory()
    }

    /// Warnings about missing isolation or networking, shown by `whisp status`.
    pub fn warnings(&self) -> Vec<String> {
        let shared = &self.shared;
        let mut warnings = Vec::new();
        if shared.config.unsafe_no_sandbox {
            warnings.push(
                "no sandbox: actions can read the node's data and harm this machine (--unsafe-no-sandbox)".to_owned(),
            );
        } else {
            warnings.extend((!shared.landlock).then(|| landlock::MISSING.to_owned()));
            warnings.extend(shared.privileges.warnings());
        }
        warnings.extend(shared.cgroups.warnings());
        warnings.extend(shared.network.warnings());
        warnings.extend(shared.disks.as_deref().and_then(ScratchDisks::warning));
        warnings
    }

    /// `None` if containers are configured to keep their files in memory, or have no sandbox.
    pub fn scratch_disks(&self) -> Option<Arc<ScratchDisks>> {
        self.shared.disks.clone()
    }

    /// Where containers keep their files, as a sentence for the operator. `None` without a sandbox.
    pub fn scratch_space(&self) -> Option<String> {
        let in_memory = "each container's files count as its memory, and may take half of it";
        let text = match self.shared.disks.as_ref().map(|disks| (disks.size(), disks.obstacle())) {
            Some((size, None)) => format!("each container may write {} MB to disk", size.as_mib()),
            Some((_, Some(obstacle))) => format!("{in_memory}: {obstacle}"),
            None => in_memory.to_owned(),
        };
        (!self.shared.config.unsafe_no_sandbox).then_some(text)
    }

    /// The additional address, if any, on which the node must serve its API (and nothing else) to containers.
    pub fn gateway(&self) -> Option<SocketAddr> {
        self.shared.network.gateway()
    }

    /// The address at which containers reach the node's API, for `__OW_API_HOST`. `None`: not at all.
    pub fn api_host(&self) -> Option<SocketAddr> {
        self.shared.network.api_host()
    }

    /// The path under which payloads see a path of the host; without a sandbox they see the same.
    pub fn visible(&self, host: &Path) -> PathBuf {
        if self.shared.config.unsafe_no_sandbox {
            host.to_owned()
        } else {
            visible_path(&self.shared.config.read_only, host)
        }
    }

    /// Takes a prepared sandbox, or makes one, and gives it to a container.
    ///
    /// # Errors
    /// If a step fails; nothing is left behind.
    pub async fn create(&self, spec: SandboxSpec) -> Result<Sandbox, SandboxError> {
        let reservation = match &self.shared.disks {
            Some(disks) if disks.suits(spec.memory) => Some(disks.reserve().await),
            _ => None,
        };
        self.create_reserved(spec, reservation).await
    }

    /// Like [`SandboxHost::create`], with a scratch disk of up to `size` if the host has room. It stays reserved while
    /// the sandbox is frozen. [`Sandbox::scratch_disk`] tells what it got.
    ///
    /// # Errors
    /// As [`SandboxHost::create`].
    pub async fn create_with_scratch(&self, spec: SandboxSpec, size: ByteSize) -> Result<Sandbox, SandboxError> {
        if let Some(disks) = &self.shared.disks
            && let Some(reservation) = disks.reserve_for_job(size).await
        {
            return self.create_reserved(spec, Some(Ok(reservation))).await;
        }
        self.create_reserved(spec, None).await
    }

    async fn create_reserved(
        &self,
        spec: SandboxSpec,
        reservation: Option<io::Result<Reservation>>,
    ) -> Result<Sandbox, SandboxError> {
        let shared = Arc::clone(&self.shared);
        // Taken before the check, so that shutdown either waits for this sandbox or has refused it.
        let in_progress = shared.removals.token();
        if shared.stopping.load(Ordering::Acquire) {
            return Err(SandboxError::Gone);
        }
        if shared.config.unsafe_no_sandbox {
            let make = move || {
                let _in_progress = in_progress;
                Plain::make(&shared, &spec)
            };
            let plain = spawn_blocking(make).await.map_err(panicked)??;
            return Ok(Sandbox::plain(Arc::clone(&self.shared), plain));
        }
        let ready = self.take_ready();
        self.shared.wanted.notify_one();
        // The blocking task outlives cancellation of this future. Its result is a `Sandbox`, which cleans up on
        // drop.
        spawn_blocking(move || {
            let _in_progress = in_progress;
            let sandbox = match ready {
                Some(sandbox) => sandbox,
                None => PreparedSandbox::make(&shared)?,
            };
            Sandbox::adopting(shared, sandbox, &spec).adopt(&spec, reservation)
        })
        .await
        .map_err(panicked)?
    }

    /// Stops background tasks, removes prepared sandboxes, waits for removals, then undoes the one-time setup.
    pub async fn shutdown(&self) {
        self.shared.stopping.store(true, Ordering::Release);
        let tasks = std::mem::take(&mut *self.tasks.lock());
        for task in tasks {
            task.abort();
            let _ = task.await;
        }
        let shared = Arc::clone(&self.shared);
        for sandbox in std::mem::take(&mut *shared.ready.lock()) {
            shared.discard(sandbox);
        }
        shared.removals.close();
        if tokio::time::timeout(SHUTDOWN_TIMEOUT, shared.removals.wait()).await.is_err() {
            tracing::error!("timed out waiting for container removal; leftovers are removed at the next start");
        }
        let _ = spawn_blocking(move || shared.tear_down()).await;
    }

    /// Takes a live sandbox from the pool. Idle ones may have been killed by the host's OOM killer.
    fn take_ready(&self) -> Option<PreparedSandbox> {
        loop {
            let sandbox = self.shared.ready.lock().pop()?;
            if sandbox.is_alive() {
                return Some(sandbox);
            }
            self.shared.discard(sandbox);
        }
    }
}

impl Drop for SandboxHost {
    fn drop(&mut self) {
        self.shared.stopping.store(true, Ordering::Release);
        self.tasks.lock().iter().for_each(JoinHandle::abort);
        for sandbox in std::mem::take(&mut *self.shared.ready.lock()) {
            self.shared.discard(sandbox);
        }
    }
}

/// Keeps `config.ready` sandboxes prepared.
async fn refill(shared: Arc<Shared>) {
    loop {
        while shared.ready.lock().len() < shared.config.ready {
            let making = Arc::clone(&shared);
            // Tracked, because a preparation that outlasted shutdown would create the parent cgroups again.
            let made = shared.removals.spawn_blocking(move || {
                // Pool or discard the sandbox here, so that it does not leak if the refill task is aborted.
                PreparedSandbox::make(&making).map(|sandbox| {
                    let mut ready = making.ready.lock();
                    if making.stopping.load(Ordering::Acquire) {
                        making.discard(sandbox);
                    } else {
                        ready.push(sandbox);
                    }
                })
            });
            match made.await {
                Ok(Ok(())) => {}
                Ok(Err(error)) => {
                    tracing::warn!(%error, "failed to prepare sandbox; retrying");
                    tokio::time::sleep(RETRY).await;
                }
                Err(error) => {
                    tracing::error!(%error, "sandbox preparation panicked; retrying");
                    tokio::time::sleep(RETRY).await;
                }
            }
        }
        shared.wanted.notified().await;
        if !shared.ready.lock().is_empty() {
            // A second request ends the delay, so that a burst does not wait for it.
            let _ = tokio::time::timeout(REFILL_DELAY, shared.wanted.notified()).await;
        }
    }
}

/// Kills and removes the cgroups of a dead node whose [`SandboxConfig::state_dir`] will not be used again. Blocks.
pub fn remove_cgroups(state_dir: &Path) {
    // A node claims its identity before it creates any cgroup.
    if let Some(identity) = Identity::find(state_dir) {
        cgroup::remove_leftovers(&identity.cgroup());
    }
}

/// Cleans up after an earlier release, which named everything after the path. Nodes in other containers may be using that
/// name, so this happens only if that release's mount point shows that it crashed in this directory.
fn remove_leftovers_named_by_path(state_dir: &Path, as_root: bool) {
    if fs::remove_dir(state_dir.join("root")).is_ok() {
        let former = Identity::of_path(state_dir);
        cgroup::remove_nearby_leftovers(&former.cgroup());
        if as_root {
            Network::remove_leftovers(&former.name, None);
        }
    }
}

fn panicked(error: tokio::task::JoinError) -> SandboxError {
    SandboxError::step("run a blocking task")(io::Error::other(error))
}

impl Shared {
    fn set_up(
        config: SandboxConfig,
        network: &NetworkOptions,
        disks: Option<DiskOptions>,
        runtime: Handle,
    ) -> Result<Self, SandboxError> {
        let failed = |step: &str| SandboxError::step(format!("{step} {}", config.state_dir.display()));
        fs::create_dir_all(&config.state_dir).map_err(failed("create directory"))?;
        let state_dir = config.state_dir.canonicalize().map_err(failed("resolve directory"))?;
        let (identity, lock) = Identity::claim(&state_dir).map_err(failed("claim the identity in"))?;
        let privileges = Privileges::detect(identity.seed);
        if !config.unsafe_no_sandbox {
            privileges.check()?;
        }
        let as_root = privileges.is_privileged();
        let mount_point = state_dir.join("rootfs");
        Plain::remove_leftovers(&state_dir);
        fs::create_dir_all(&mount_point).map_err(failed("create the mount point in"))?;
        remove_leftovers_named_by_path(&state_dir, as_root && !config.unsafe_no_sandbox);
        cgroup::remove_leftovers(&identity.cgroup());
        let cgroups = Cgroups::find(&identity.cgroup());
        // Subnets are claimed, so equal seeds do no harm, and this one keeps the gateway address stable.
        let seed = Identity::of_path(&state_dir).seed;
        let network =
            Connectivity::start(&identity.name, seed, &config, network, as_root).inspect_err(|_| cgroups.remove())?;
        let footprint =
            Footprint { name: identity.name, cgroups: cgroups.parents().to_vec(), subnet: network.subnet() };
        let reaper = Reaper::start(&config.init_program, footprint, lock).inspect_err(|_| {
            network.stop();
            cgroups.remove();
        });
        let reaper = Arc::new(reaper.map_err(SandboxError::step("start `whisp sandbox-init`"))?);
        let disks = disks.filter(|_| !config.unsafe_no_sandbox);
        let disks = disks.map(|options| Arc::new(ScratchDisks::new(options, &state_dir, as_root)));
        let count = network.capacity().unwrap_or(MAX_SLOTS).min(MAX_SLOTS);
        Ok(Self {
            config: SandboxConfig { state_dir, ..config },
            as_root,
            landlock: landlock::is_available(),
            mount_point,
            cgroups,
            disks,
            watch: Arc::default(),
            removals: TaskTracker::new(),
            runtime,
            network: Arc::new(network),
            privileges,
            reaper,
            // A random start would hide reuse of names in tests; what matters is that a slot is not reused soon.
            slots: Mutex::new(Slots { taken: HashSet::new(), next: 0, count }),
            ready: Mutex::default(),
            wanted: Notify::new(),
            stopping: AtomicBool::new(false),
        })
    }

    /// Takes down what [`Shared::set_up`] made.
    fn tear_down(&self) {
        self.network.stop();
        self.cgroups.remove();
        let _ = fs::remove_dir(&self.mount_point);
        Plain::remove_leftovers(&self.config.state_dir);
        // The reaper's lock must last until here.
        self.reaper.dismiss();
    }

    pub(crate) fn user(&self, slot: u64) -> User {
        self.privileges.user(slot)
    }

    /// Allocates a free slot round-robin. This delays reuse of an address while packets for its previous owner may
    /// be in flight.
    pub(crate) fn take_slot(&self) -> Result<u64, SandboxError> {
        let mut slots = self.slots.lock();
        for _ in 0..slots.count {
            let slot = slots.next;
            slots.next = (slot + 1) % slots.count;
            if slots.taken.insert(slot) {
                return Ok(slot);
            }
        }
        Err(SandboxError::Full("uid or address"))
    }

    pub(crate) fn free_slot(&self, slot: u64) {
        self.slots.lock().taken.remove(&slot);
    }

    /// The number of addresses, less a sixteenth for prepared sandboxes, workers and builds.
    pub(crate) fn max_sandboxes(&self) -> u64 {
        let count = self.slots.lock().count;
        count - count / 16
    }

    /// Removes a sandbox in the background; it is killed at once.
    pub(crate) fn discard(self: &Arc<Self>, sandbox: PreparedSandbox) -> JoinHandle<()> {
        sandbox.kill();
        let shared = Arc::clone(self);
        self.removals.spawn_blocking_on(move || sandbox.remove(&shared), &self.runtime)
    }
}
