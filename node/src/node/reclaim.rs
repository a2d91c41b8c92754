//! Frees disk space before work is refused (decision 0008). [`DiskLevels`] has the thresholds.
//!
//! | file in `reclaim/` | contents |
//! | --- | --- |
//! | `order.rs` | what goes first on a low disk, and when to stop |
//! | `garbage.rs` | what replaced and deleted versions leave behind, which also expires while the disk has room |

mod garbage;
mod order;

use std::{sync::Arc, time::Duration};

use tokio::{
    runtime::Handle,
    sync::mpsc,
    time::{Instant, sleep, timeout},
};
use whisp_base::{background::loops, task};
use whisp_containers::{
    Pools,
    backend::process::disk_stores::{CacheKind, CacheSize},
    disk_space::{DiskLevels, SpaceRequest, SpaceRequester},
};

use self::{
    garbage::GarbageCollector,
    order::{Disk, Garbage, Reclaimer},
};
use super::execution::Execution;
use crate::disk_meter::DiskMeter;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// A disk that stays low gets a pass this often, or once it has lost another [`REPEAT_BYTES`].
const REPEAT_INTERVAL: Duration = Duration::from_secs(5);
const REPEAT_BYTES: u64 = 16 << 20;
/// Covers the time from the end of a build until the node knows that its version uses the toolchain.
const TOOLCHAIN_GRACE: Duration = Duration::from_secs(30);
/// The kernel releases a removed container's scratch disk in the background.
const RELEASE_DELAY: Duration = Duration::from_millis(100);

pub(super) fn start(meter: &DiskMeter, execution: &Execution, on: &Handle) -> SpaceRequester {
    let Execution { entities, references, pools, .. } = execution;
    let (requester, requests) = SpaceRequester::channel();
    meter.stores.connect(&requester);
    if let Some(scratch) = &meter.stores.scratch {
        scratch.pause_idle_with(pools.pause_idle_callback());
    }
    let garbage = Arc::new(GarbageCollector::new(
        entities.clone(),
        references.clone(),
        meter.stores.clone(),
        meter.sites.clone(),
    ));
    loops::GARBAGE.spawn(on, Arc::clone(&garbage), GarbageCollector::run);
    let disk = NodeDisk { meter: meter.clone(), pools: pools.clone(), garbage };
    let reclaim =
        loops::DISK_RECLAIM.supervise_with((disk, requests), |(disk, requests)| Box::pin(run(disk, requests)));
    task::spawn_on(on, reclaim);
    requester
}

async fn run(disk: &mut NodeDisk, receiver: &mut mpsc::Receiver<SpaceRequest>) {
    let levels = DiskLevels::new(disk.meter.store.space().min_free_bytes());
    let mut reclaimer = Reclaimer::new(levels);
    let (mut passed_at, mut free_after) = (Instant::now(), u64::MAX);
    loop {
        let mut requests: Vec<SpaceRequest> = Vec::new();
        if timeout(POLL_INTERVAL, receiver.recv_many(&mut requests, usize::MAX)).await == Ok(0) {
            return;
        }
        let free = disk.free_bytes();
        let is_due = passed_at.elapsed() >= REPEAT_INTERVAL || free_after.saturating_sub(free) >= REPEAT_BYTES;
        if requests.is_empty() && (free >= levels.reclaim() || !is_due) {
            continue;
        }
        let requested: Vec<u64> = requests.iter().map(|request| request.free_bytes).collect();
        let evicted_containers = reclaimer.pass(disk, &requested).await;
        (passed_at, free_after) = (Instant::now(), disk.free_bytes());
        let freed_mb = free_after.saturating_sub(free) >> 20;
        if freed_mb > 0 || evicted_containers > 0 {
            let free_mb = free_after >> 20;
            tracing::info!(freed_mb, free_mb, evicted_containers, "reclaimed disk space");
        }
        for request in requests {
            // The requester may have timed out.
            let _ = request.is_met.send(free_after >= request.free_bytes);
        }
    }
}

struct NodeDisk {
    meter: DiskMeter,
    pools: Pools,
    garbage: Arc<GarbageCollector>,
}

impl Disk for NodeDisk {
    fn free_bytes(&self) -> u64 {
        self.meter.store.space().free_bytes()
    }

    fn cache_size(&self, kind: CacheKind) -> CacheSize {
        self.meter.stores.size(kind)
    }

    fn paused_scratch_bytes(&self) -> u64 {
        self.meter.stores.scratch.as_ref().map_or(0, |scratch| scratch.paused_bytes())
    }

    async fn remove(&mut self, garbage: Garbage) {
        match garbage {
            Garbage::ObsoleteContainers => {
                self.pools.remove_obsolete().await;
            }
            Garbage::ObsoleteFiles => self.garbage.remove_files_now().await,
            Garbage::UnusedToolchains => {
                if let Some(toolchains) = &self.meter.stores.toolchains {
                    toolchains.remove_unused(TOOLCHAIN_GRACE).await;
                }
            }
            Garbage::UnreferencedBlobs => self.garbage.remove_blobs_now().await,
        }
    }

    async fn shrink(&mut self, kind: CacheKind, bytes: u64) {
        self.meter.stores.shrink(kind, bytes).await;
    }

    async fn evict_paused(&mut self, count: usize) -> usize {
        let evicted = self.pools.evict_paused(count).await;
        if evicted > 0 {
            sleep(RELEASE_DELAY).await;
        }
        evicted
    }
}
