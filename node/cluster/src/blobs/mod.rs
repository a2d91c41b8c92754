//! Action code above 64 KiB in a cluster. On a node it is a file named by its hash ([`Blobs`]); here is which nodes have it.
//!
//! - The voters of `meta` keep all code that actions name. [`SharedBlobs::store`] returns once a majority of them has it on
//!   disk (`upload.rs`); then the action is proposed, on the condition that they still are the voters.
//! - All others fetch what they run (`fetch.rs`) and keep copies as long as there is room for them (`cache.rs`).
//! - What a voter misses it fetches as well, and so does a node before it becomes one (`repair.rs`).
//!
//! `serve.rs` answers the other nodes. Code travels in parts of a megabyte, so that a node has one copy of it in memory and
//! little beside.

mod cache;
mod fetch;
pub mod files;
mod repair;
mod serve;
#[cfg(test)]
mod tests;
mod upload;

use std::{
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::SystemTime,
};

use bytes::Bytes;
use protocol::{ErrorCode, NodeId, entity::action::CodeRef};
use raft_store::{GroupId, Store};
use tokio::{
    runtime::Handle,
    sync::{OwnedSemaphorePermit, Semaphore},
};
use whisp_transport::peers::Peers;

pub use self::{
    cache::{CodeCache, DEFAULT_CACHE},
    fetch::NotGiven,
    repair::{Incomplete, prepare},
};
use self::{fetch::Flights, repair::Look};
use crate::{
    blobs::files::{BlobError, Blobs, NamedCode},
    entities::{EntityError, named_code},
    raft::Groups,
};

/// Who is in the cluster.
pub trait Voters: Send + Sync {
    /// The voters of `meta`; while one set replaces another, those of both.
    fn voters(&self) -> Vec<NodeId>;
    /// All nodes, voters and learners.
    fn nodes(&self) -> Vec<NodeId>;
    /// This one.
    fn here(&self) -> NodeId;
}

/// As in the log here: what is proposed from now on comes after it.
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

/// What the store of this node says.
pub trait Catalog: Send + Sync {
    /// Index of the last applied entry of `meta`.
    fn applied(&self) -> u64;
    /// The code files that actions name. May wait for the disk.
    ///
    /// # Errors
    /// If the store cannot be read.
    fn named(&self) -> Result<NamedCode, EntityError>;
    /// Is there too little room on the disk for anything new?
    fn is_short(&self) -> bool;
}

impl Catalog for Store {
    fn applied(&self) -> u64 {
        self.meta().applied()
    }

    fn named(&self) -> Result<NamedCode, EntityError> {
        named_code(&self.meta())
    }

    fn is_short(&self) -> bool {
        self.space().is_short()
    }
}

/// Why code cannot be stored or read.
#[derive(Debug, thiserror::Error)]
pub enum ShareError {
    #[error(transparent)]
    Local(#[from] BlobError),
    /// Nothing was proposed; time may mend it.
    #[error("failed to replicate code to a majority ({have} of {of} voters stored it): {causes}")]
    NoMajority { have: usize, of: usize, causes: String },
    #[error(transparent)]
    NotGiven(#[from] NotGiven),
    /// What room is left is for what was promised.
    #[error("the disk is almost full")]
    NoSpace,
    #[error("the node is stopping")]
    Stopping,
}

impl ShareError {
    pub fn code(&self) -> ErrorCode {
        match self {
            Self::Local(_) => ErrorCode::Internal,
            Self::NotGiven(error) if error.lost => ErrorCode::Internal,
            Self::NotGiven(_) | Self::NoMajority { .. } | Self::NoSpace | Self::Stopping => ErrorCode::Unavailable,
        }
    }
}

/// What a node shares code with.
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
    /// `None`: there are no others, and never will be.
    cluster: Option<Arc<Cluster>>,
}

struct Cluster {
    /// What this node has to keep.
    local: Blobs,
    /// What it may forget.
    cache: CodeCache,
    peers: Peers,
    voters: Arc<dyn Voters>,
    catalog: Arc<dyn Catalog>,
    /// Where code is sent and fetched: not where somebody waits for it, who may go away.
    on: Handle,
    /// Memory for code on its way: one for each purpose, so that none waits behind another.
    uploads: Room,
    fetches: Room,
    repairs: Room,
    flights: Flights,
    /// One after the other: two would fetch the same.
    completing: tokio::sync::Mutex<()>,
    fetched: AtomicU64,
    repaired: AtomicU64,
}

impl SharedBlobs {
    /// Those of a node without others, for tests and tools.
    pub fn alone(blobs: Blobs) -> Self {
        Self { local: blobs, cluster: None }
    }

    /// Those of a member of a cluster, in their folders under `data_dir`. `on`: as for [`Self::start`].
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

    /// Answers the peers' calls, and fetches what this node has to have and has not, from now on; on the runtime `on`. Both
    /// end with the last clone.
    pub fn start(parts: Parts, on: &Handle) -> Self {
        let Parts { blobs, cache, peers, voters, catalog } = parts;
        let cluster = Arc::new(Cluster {
            local: blobs.clone(),
            cache,
            peers,
            voters,
            catalog,
            on: on.clone(),
            uploads: Room::new(),
            fetches: Room::new(),
            repairs: Room::new(),
            flights: Flights::default(),
            completing: tokio::sync::Mutex::default(),
            fetched: AtomicU64::new(0),
            repaired: AtomicU64::new(0),
        });
        serve::serve(&cluster);
        on.spawn(repair::run(Arc::downgrade(&cluster)));
        Self { local: blobs, cluster: Some(cluster) }
    }

    /// Stores `code`, whose hash is `sha256`, on the voters, and returns once a majority of them has it on disk, with all who
    /// were asked, in ascending order; the others get it meanwhile, unless they are much slower. Code that is there already is
    /// not sent, and its 24 hours begin anew.
    ///
    /// The action that names the code is proposed on the condition that these are the voters
    /// ([`protocol::command::Condition::Voters`]). `None`: on no condition, as there are no others.
    ///
    /// # Errors
    /// The disk of an only voter refuses, or there is no majority within a minute.
    pub async fn store(&self, sha256: [u8; 32], code: Bytes) -> Result<Option<Vec<NodeId>>, ShareError> {
        match &self.cluster {
            None => store_in(&self.local, sha256, code).await.map(|()| None),
            Some(cluster) => cluster.store(sha256, code).await.map(Some),
        }
    }

    /// Waits until the voters, as this node knows them, are others than `asked`: a write was refused because they are, and
    /// that may have been decided elsewhere. False: they are the same for too long.
    pub async fn voters_other_than(&self, asked: &[NodeId]) -> bool {
        match &self.cluster {
            None => false,
            Some(cluster) => cluster.voters_other_than(asked).await,
        }
    }

    /// The bytes of `code`, which is a file. A node that has none gets it from another one, and keeps it.
    ///
    /// # Errors
    /// Nobody has it, or nobody who has it can be reached.
    pub async fn read(&self, code: &CodeRef) -> Result<Bytes, ShareError> {
        let sha256 = code.sha256;
        match &self.cluster {
            None => {
                let local = self.local.clone();
                Ok(blocking(move || local.read(&sha256)).await??.into())
            }
            Some(cluster) => cluster.read(sha256, code.size).await,
        }
    }

    /// The same for a backup, which reads all code once: the copies of a node stay those that its actions use.
    ///
    /// # Errors
    /// The same.
    pub async fn read_once(&self, code: &CodeRef) -> Result<Bytes, ShareError> {
        match &self.cluster {
            Some(cluster) if !cluster.is_voter() => cluster.read_once(code.sha256, code.size).await,
            // It has to keep all code, and mends what it reads.
            _ => self.read(code).await,
        }
    }

    /// Fetches all code that actions name, as `meta` is applied here, and that is missing or damaged here, and answers how
    /// many files that were. They and all others stay for 24 hours at least. May take long; may be repeated. What a majority
    /// of the voters does not have is lost, and only logged.
    ///
    /// # Errors
    /// If others are still missing; all that could be had is there then.
    pub async fn complete(&self) -> Result<u64, Incomplete> {
        match &self.cluster {
            None => Ok(0),
            Some(cluster) => cluster.complete(Look::Whole).await,
        }
    }

    /// How many files came from other nodes, for readers and for repair.
    pub fn fetched(&self) -> u64 {
        self.cluster.as_ref().map_or(0, |cluster| cluster.fetched.load(Ordering::Relaxed))
    }

    /// How many of them this node had to keep, and had not, or not whole.
    pub fn repaired(&self) -> u64 {
        self.cluster.as_ref().map_or(0, |cluster| cluster.repaired.load(Ordering::Relaxed))
    }

    /// Removes files that no action has named for 24 hours; see [`Blobs::collect`].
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

/// Runs `work`, which may wait for the disk, where that holds nobody up.
async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, ShareError> {
    match tokio::task::spawn_blocking(work).await {
        Ok(done) => Ok(done),
        Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
        Err(_) => Err(ShareError::Stopping),
    }
}

async fn store_in(blobs: &Blobs, sha256: [u8; 32], code: Bytes) -> Result<(), ShareError> {
    let blobs = blobs.clone();
    Ok(blocking(move || blobs.store(&sha256, &code)).await??)
}

/// Memory for code on its way: two of the largest and their parts.
const ROOM: usize = 128 << 20;
/// Bytes that stand for one permit.
const PERMIT: usize = 1 << 10;

/// Bounds what is in memory at once. Who comes when it is used up waits.
struct Room(Arc<Semaphore>);

impl Room {
    fn new() -> Self {
        Self(Arc::new(Semaphore::new(ROOM / PERMIT)))
    }

    async fn reserve(&self, bytes: usize) -> OwnedSemaphorePermit {
        // More than there is would be waited for in vain.
        let permits = bytes.min(ROOM).div_ceil(PERMIT);
        let permits = Arc::clone(&self.0).acquire_many_owned(permits as u32).await;
        permits.expect("the semaphore is never closed")
    }
}
