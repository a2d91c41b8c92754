//! Replication of action code above 64 KiB. Each node stores such a blob as a file named by its hash ([`Blobs`]).
//!
//! - The voters of `meta` keep all referenced blobs. [`SharedBlobs::store`] returns once a majority has the blob on
//!   disk (`upload.rs`); the action is then proposed on the condition that the voters have not changed.
//! - Other nodes fetch blobs on demand (`fetch.rs`) and cache them (`cache.rs`).
//! - Voters, and nodes about to become voters, fetch the blobs that they lack (`repair.rs`). Operators hear of
//!   those that stay missing (`missing.rs`), and can have all checksums verified (`verify.rs`).
//! - Unreferenced blobs are removed after ten minutes, or within a minute while the disk is low (`early.rs`).
//! - A build's dependency layer is a blob like its code. So are the packages of downloaded toolchains, which can also
//!   be fetched from their channel again (`packages.rs`).
//! - A large file or layer is a list of chunks, each of which is a blob (`chunks.rs`).
//!
//! `serve.rs` handles requests from peers. Blobs are sent in 1 MiB parts, and the bytes of a large one are a
//! [mapped](whisp_base::mapped) copy of its file (`snapshots.rs`).

mod cache;
mod chunks;
pub mod early;
mod fetch;
pub mod files;
mod missing;
pub mod packages;
mod repair;
mod serve;
mod snapshots;
#[cfg(test)]
mod tests;
mod upload;
mod verify;

use std::{
    collections::BTreeSet,
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::SystemTime,
};

use bytes::Bytes;
use protocol::{NodeId, entity::action::CodeRef, toolchain::PinnedToolchain};
use raft_store::{GroupId, Store};
use tokio::{
    runtime::Handle,
    sync::{OwnedSemaphorePermit, Semaphore},
};
use whisp_base::{
    background::loops,
    task::{self, boxed},
};
use whisp_transport::peers::Peers;

pub use self::{
    cache::{CodeCache, DEFAULT_CACHE},
    repair::{Incomplete, prepare},
};
use self::{
    fetch::Flights,
    missing::{Hashes, Health},
    packages::PackageState,
    repair::Check,
};
pub use self::{missing::MissingCode, upload::MAX_COPY_AGE};
pub use crate::blob_error::{NotGiven, ShareError};
use crate::{
    blobs::files::{BlobError, Blobs, NamedCode},
    entities::{EntityError, references::Referenced},
    raft::Groups,
};

/// The cluster's membership.
pub trait Voters: Send + Sync {
    /// The voters of `meta`; while one set replaces another, those of both.
    fn voters(&self) -> Vec<NodeId>;
    /// All nodes, voters and learners.
    fn nodes(&self) -> Vec<NodeId>;
    /// This node.
    fn here(&self) -> NodeId;
}

/// Uses the latest membership in the local log, which precedes any new proposal.
impl Voters for Groups {
    fn voters(&self) -> Vec<NodeId> {
        self.hosted(GroupId::Meta).iter().flat_map(|meta| meta.voter_ids()).map(NodeId).collect()
    }

    fn nodes(&self) -> Vec<NodeId> {
        let Some(meta) = self.hosted(GroupId::Meta) else { return Vec::new() };
        meta.voter_ids().chain(meta.learner_ids()).map(NodeId).collect()
    }

    fn here(&self) -> NodeId {
        self.node()
    }
}

/// The local store, as far as blob replication needs it.
pub trait Catalog: Send + Sync {
    /// Index of the last applied entry of `meta`.
    fn applied(&self) -> u64;
    /// The code files and dependency layers that actions reference. May wait for the disk.
    ///
    /// # Errors
    /// If the store cannot be read.
    fn named(&self) -> Result<NamedCode, EntityError>;
    /// The downloaded toolchains that actions reference. May wait for the disk.
    fn toolchains(&self) -> Result<Vec<PinnedToolchain>, EntityError> {
        Ok(Vec::new())
    }
    /// Whether disk space is too low for new data.
    fn is_short(&self) -> bool;
    /// How much can be written before the disk is short.
    fn spare_bytes(&self) -> u64 {
        if self.is_short() { 0 } else { u64::MAX }
    }
    /// The versions of actions that reference one of the blobs. May wait for the disk.
    fn versions_using(&self, _blobs: &Hashes) -> Result<BTreeSet<String>, EntityError> {
        Ok(BTreeSet::new())
    }
}

impl Catalog for Store {
    fn applied(&self) -> u64 {
        self.meta().applied()
    }

    fn named(&self) -> Result<NamedCode, EntityError> {
        Ok(Referenced::scan(&self.meta())?.own)
    }

    fn toolchains(&self) -> Result<Vec<PinnedToolchain>, EntityError> {
        Ok(Referenced::scan(&self.meta())?.toolchains)
    }

    fn is_short(&self) -> bool {
        self.space().is_short()
    }

    fn spare_bytes(&self) -> u64 {
        self.space().free_bytes().saturating_sub(self.space().min_free_bytes())
    }

    fn versions_using(&self, blobs: &Hashes) -> Result<BTreeSet<String>, EntityError> {
        missing::versions_using(&self.meta(), blobs)
    }
}

/// Dependencies of [`SharedBlobs`].
pub struct Parts {
    pub blobs: Blobs,
    pub cache: CodeCache,
    pub peers: Peers,
    pub voters: Arc<dyn Voters>,
    pub catalog: Arc<dyn Catalog>,
}

/// The code files of the cluster. Cheap to clone.
#[derive(Clone)]
pub struct SharedBlobs {
    local: Blobs,
    /// `None`: standalone, without replication.
    cluster: Option<Arc<Cluster>>,
}

struct Cluster {
    /// Blobs that this node must keep.
    local: Blobs,
    /// Blobs that it may evict.
    cache: CodeCache,
    peers: Peers,
    voters: Arc<dyn Voters>,
    catalog: Arc<dyn Catalog>,
    /// Runtime for transfers, which must outlive a cancelled caller.
    on: Handle,
    /// Separate memory budgets, so that one kind of transfer does not block another.
    uploads: MemoryBudget,
    fetches: MemoryBudget,
    flights: Flights,
    /// Serializes repairs, which would otherwise fetch the same blobs.
    completing: tokio::sync::Mutex<()>,
    health: Health,
    packages: PackageState,
    fetched: AtomicU64,
    repaired: AtomicU64,
}

impl SharedBlobs {
    /// A blob store without replication, for tests and tools.
    pub fn alone(blobs: Blobs) -> Self {
        Self { local: blobs, cluster: None }
    }

    /// The blob store of a cluster member, under `data_dir`. `on`: as for [`Self::start`].
    ///
    /// # Errors
    /// If the folders cannot be made.
    pub fn of(groups: &Groups, data_dir: &Path, on: &Handle) -> Result<Self, BlobError> {
        let parts = Parts {
            blobs: Blobs::open(data_dir.join("blobs"))?,
            cache: CodeCache::open(data_dir.join("blob-copies"), DEFAULT_CACHE)?,
            peers: groups.peers().clone(),
            voters: Arc::new(groups.clone()),
            catalog: Arc::new(groups.store().clone()),
        };
        Ok(Self::start(parts, on))
    }

    /// Starts serving peers and repairing missing blobs on the runtime `on`. Both stop when the last clone is dropped.
    pub fn start(parts: Parts, on: &Handle) -> Self {
        let Parts { blobs, cache, peers, voters, catalog } = parts;
        let cluster = Arc::new(Cluster {
            local: blobs.clone(),
            cache,
            peers,
            voters,
            catalog,
            on: on.clone(),
            uploads: MemoryBudget::new(),
            fetches: MemoryBudget::new(),
            flights: Flights::default(),
            completing: tokio::sync::Mutex::default(),
            health: Health::default(),
            packages: PackageState::default(),
            fetched: AtomicU64::new(0),
            repaired: AtomicU64::new(0),
        });
        serve::serve(&cluster);
        loops::BLOB_REPAIR.spawn(on, Arc::downgrade(&cluster), repair::run);
        Self { local: blobs, cluster: Some(cluster) }
    }

    /// Stores `code`, whose hash is `sha256`, on the voters. Returns all voters in ascending order once a majority has
    /// it on disk; the other uploads continue in the background unless others need their memory. A voter that already
    /// has the blob only restarts its retention period.
    ///
    /// The action that names the code is proposed on the condition that these are the voters
    /// ([`protocol::command::Condition::Voters`]). `None`: on no condition, as there are no others.
    ///
    /// # Errors
    /// If the only voter has a disk error, or no majority stores the blob within a minute.
    #[boxed]
    pub async fn store(&self, sha256: [u8; 32], code: Bytes) -> Result<Option<Vec<NodeId>>, ShareError> {
        self.store_all(&[(sha256, code)], &[]).await
    }

    /// Like [`Self::store`], for all new `blobs` and `toolchains` of one version.
    ///
    /// # Errors
    /// As for [`Self::store`].
    #[boxed]
    pub async fn store_all(
        &self,
        blobs: &[([u8; 32], Bytes)],
        toolchains: &[PinnedToolchain],
    ) -> Result<Option<Vec<NodeId>>, ShareError> {
        let Some(cluster) = &self.cluster else {
            for (sha256, bytes) in blobs {
                store_in(&self.local, *sha256, bytes.clone()).await?;
            }
            return Ok(None);
        };
        let voters = cluster.voters();
        // Packages come first, because one that a short disk collects before the proposal can be fetched again.
        for pin in toolchains {
            for package in &pin.packages {
                cluster.store_package(package, pin.at_runtime, &voters).await?;
            }
        }
        cluster.store_together(blobs, &voters).await?;
        Ok(Some(voters))
    }

    /// Whether `blob` is here and not known to be damaged, or can be fetched.
    #[boxed]
    pub async fn is_available(&self, blob: &CodeRef) -> bool {
        let (local, sha256) = (self.local.clone(), blob.sha256);
        let file = blocking(move || local.look(&sha256)).await.ok().flatten();
        file.is_some_and(|file| Check::Length.trusts(&file, blob.size)) || self.read(blob).await.is_ok()
    }

    /// Waits until the locally known voters differ from `asked`, after a write was rejected for a membership change
    /// that may not have been replicated here yet. Returns false on timeout.
    #[boxed]
    pub async fn voters_other_than(&self, asked: &[NodeId]) -> bool {
        match &self.cluster {
            None => false,
            Some(cluster) => cluster.voters_other_than(asked).await,
        }
    }

    /// Reads the blob `code`, fetching and storing it if it is missing locally.
    ///
    /// # Errors
    /// If no reachable node has the blob.
    #[boxed]
    pub async fn read(&self, code: &CodeRef) -> Result<Bytes, ShareError> {
        let sha256 = code.sha256;
        match &self.cluster {
            None => {
                let local = self.local.clone();
                Ok(blocking(move || local.read(&sha256)).await??.into())
            }
            Some(cluster) => {
                let read = cluster.read(sha256, code.size).await;
                if read.is_err() && cluster.is_voter() {
                    cluster.health.note_unreadable(sha256);
                }
                read
            }
        }
    }

    /// Like [`Self::read`], for backups: reading every blob once must not pollute the cache.
    ///
    /// # Errors
    /// As for [`Self::read`].
    #[boxed]
    pub async fn read_once(&self, code: &CodeRef) -> Result<Bytes, ShareError> {
        match &self.cluster {
            Some(cluster) if !cluster.is_voter() => cluster.read_once(code.sha256, code.size).await,
            // A voter must keep all blobs, so it repairs on read.
            _ => self.read(code).await,
        }
    }

    /// Fetches every blob that the local `meta` references and that is missing or damaged here, and returns their
    /// number. Also renews the retention of the intact ones. Idempotent; may take long. A blob that a majority of the
    /// voters lacks is lost, which is reported but is no error here.
    ///
    /// # Errors
    /// If other blobs are still missing. All available blobs have been fetched by then.
    #[boxed]
    pub async fn complete(&self) -> Result<u64, Incomplete> {
        match &self.cluster {
            None => Ok(0),
            Some(cluster) => cluster.complete(Check::Whole).await,
        }
    }

    /// How many files came from other nodes, for readers and for repair.
    pub fn fetched(&self) -> u64 {
        self.cluster.as_ref().map_or(0, |cluster| cluster.fetched.load(Ordering::Relaxed))
    }

    /// How many missing or damaged files were repaired.
    pub fn repaired(&self) -> u64 {
        self.cluster.as_ref().map_or(0, |cluster| cluster.repaired.load(Ordering::Relaxed))
    }

    /// Removes files that no action has referenced for 24 hours; see [`Blobs::collect`].
    ///
    /// # Errors
    /// If the files cannot be listed.
    pub fn collect(&self, named: &NamedCode, now: SystemTime) -> Result<u64, BlobError> {
        let removed = self.local.collect(named, now)?;
        let copies = self.cluster.as_ref().map_or(Ok(0), |cluster| cluster.cache.collect(named, now))?;
        Ok(removed + copies)
    }
}

impl Cluster {
    fn has_others(&self) -> bool {
        let here = self.voters.here();
        self.voters.nodes().iter().any(|node| *node != here)
    }

    /// In ascending order.
    fn voters(&self) -> Vec<NodeId> {
        let mut voters = self.voters.voters();
        voters.sort_unstable();
        voters.dedup();
        voters
    }

    fn is_voter(&self) -> bool {
        self.voters.voters().contains(&self.voters.here())
    }
}

/// Runs `work` on the blocking thread pool.
async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, ShareError> {
    match task::blocking(work).await {
        Ok(done) => Ok(done),
        Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
        Err(_) => Err(ShareError::Stopping),
    }
}

async fn store_in(blobs: &Blobs, sha256: [u8; 32], code: Bytes) -> Result<(), ShareError> {
    let blobs = blobs.clone();
    Ok(blocking(move || blobs.store(&sha256, &code)).await??)
}

/// Bytes per memory budget: enough for two of the largest blobs and their parts.
const MEMORY_BUDGET: usize = 128 << 20;
/// Bytes that stand for one permit.
const PERMIT: usize = 1 << 10;

/// Limits the memory of concurrent transfers. Callers wait when it is exhausted.
struct MemoryBudget(Arc<Semaphore>);

impl MemoryBudget {
    fn new() -> Self {
        Self(Arc::new(Semaphore::new(MEMORY_BUDGET / PERMIT)))
    }

    async fn reserve(&self, bytes: usize) -> OwnedSemaphorePermit {
        // A request above the capacity would wait forever.
        let permits = bytes.min(MEMORY_BUDGET).div_ceil(PERMIT);
        let permits = Arc::clone(&self.0).acquire_many_owned(permits as u32).await;
        permits.expect("the semaphore is never closed")
    }

    /// True while a caller waits, because the semaphore assigns it all remaining permits.
    fn is_exhausted(&self) -> bool {
        self.0.available_permits() == 0
    }
}
