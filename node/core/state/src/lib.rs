//! The key-value stores of namespaces: linearizable reads and writes at the leader of a namespace's shard.

// A proposal nests more futures than the default allows when their layout is computed.
#![recursion_limit = "256"]

mod batcher;
mod expiry;

use std::{
    collections::HashMap,
    sync::{
        Arc, OnceLock, Weak,
        atomic::{AtomicU64, Ordering},
    },
};

use parking_lot::Mutex;
use prometheus_client::{
    metrics::{counter::Counter, family::Family, gauge::Gauge},
    registry::Registry,
};
use protocol::{
    ByteSize, EntityName,
    command::{Origin, ShardOp, ShardReply},
    kv::{
        Answer, Applied, Change, Effect, Entry, MAX_RECEIPTS, Page, Read, Refusal, RequestId, Size, Write,
        watch::MAX_DEPTH, writer::Writer,
    },
    peer::leader::{Found, Query},
};
use raft_store::mistakes::{Mistake, makes};
use tokio::{sync::Semaphore, time::timeout};
use whisp_base::{clock, live::LiveSetting, metrics::list, task::boxed};
use whisp_cluster::raft::{Groups, PROPOSE_TIMEOUT, ProposeError};
use whisp_containers::disk_space::{DiskLevels, SpaceRequester};

use self::batcher::Batcher;

/// The bytes that a namespace may have in flight on a node. It is an eighth of a shard's proposal queue.
const IN_FLIGHT_BYTES: usize = 4 << 20;
/// The least that a request counts, which allows 256 at a time.
const MIN_WEIGHT: usize = 16 << 10;
/// What a listing counts, because it may scan many keys.
const LIST_WEIGHT: usize = 1 << 20;

pub struct Kv {
    groups: Groups,
    disk: SpaceRequester,
    /// Per namespace.
    pub max_size: LiveSetting<ByteSize>,
    /// The number of the next proposal, by shard.
    sequences: Vec<AtomicU64>,
    in_flight: Mutex<HashMap<EntityName, Weak<InFlight>>>,
    operations: Family<[(&'static str, &'static str); 2], Counter>,
    keys: Gauge,
    bytes: Gauge,
}

/// Exists while a namespace has requests on this node.
struct InFlight {
    bytes: Semaphore,
    gets: OnceLock<Batcher>,
}

/// The texts are for the caller.
#[derive(Debug, thiserror::Error)]
pub enum KvError {
    #[error("The condition on the key '{0}' does not hold.")]
    ConditionFailed(String),
    #[error("The key '{0}' cannot be incremented: its value and the sum must be 64-bit integers.")]
    NotAnInteger(String),
    #[error("The namespace's state would exceed {0} bytes. Delete keys, or have an operator raise state.max_size.")]
    Full(u64),
    #[error("The node is low on disk space, so state cannot grow. Reading and deleting still work.")]
    LowDisk,
    #[error("The namespace has used {MAX_RECEIPTS} idempotency keys for state within 10 minutes. Try again later.")]
    TooManyReceipts,
    #[error("The idempotency key was used for another write.")]
    Mismatch,
    #[error("The writer has since sent a write with a higher number, so the outcome of this one is no longer known.")]
    Superseded,
    #[error("A trigger that watches the key '{0}' has too many changes waiting to fire. Try again later.")]
    ChangeLogFull(String),
    #[error(
        "The key '{0}' is watched by a trigger, and {MAX_DEPTH} changes in a row have already led to this write. \
         A function may be triggering itself."
    )]
    TooDeep(String),
    #[error("Too many state requests of this namespace are in progress. Try again later.")]
    Overloaded,
    #[error(transparent)]
    Unavailable(#[from] ProposeError),
}

impl Kv {
    pub fn new(groups: Groups, disk: SpaceRequester, max_size: LiveSetting<ByteSize>, registry: &mut Registry) -> Self {
        let sequences = groups.shards().map(|_| AtomicU64::new(0)).collect();
        let (in_flight, operations, keys, bytes) = Default::default();
        let this = Self { groups, disk, max_size, sequences, in_flight, operations, keys, bytes };
        for operation in ["read", "write"] {
            for outcome in ["ok", "conflict", "limited", "failed"] {
                this.operations.get_or_create(&[("operation", operation), ("outcome", outcome)]).inc_by(0);
            }
        }
        list::STATE_OPERATIONS.register(registry, this.operations.clone());
        list::STATE_KEYS.register(registry, this.keys.clone());
        list::STATE_BYTES.register(registry, this.bytes.clone());
        this
    }

    /// Leaves out a value of more than `max_bytes`.
    #[boxed]
    pub async fn get(&self, namespace: &EntityName, key: &str, max_bytes: usize) -> Result<Option<Entry>, KvError> {
        let get = async {
            loop {
                match self.query(namespace, Read::Get { key: key.to_owned(), max_bytes: max_bytes as u32 }).await? {
                    Answer::Entry(entry) => return Ok(entry),
                    // A write that is in flight, or another leader's clock, could otherwise bring the key back.
                    Answer::Expired => self.reclaim(namespace, vec![key.to_owned()]).await?,
                    _ => return Err(unexpected_reply()),
                }
            }
        };
        self.admit("read", namespace, max_bytes, get).await
    }

    #[boxed]
    pub async fn list(&self, namespace: &EntityName, pattern: &str, after: Option<String>) -> Result<Page, KvError> {
        let list = self.query(namespace, Read::List { pattern: pattern.to_owned(), after });
        match self.admit("read", namespace, LIST_WEIGHT, list).await? {
            Answer::Page(page) => Ok(page),
            _ => Err(unexpected_reply()),
        }
    }

    #[boxed]
    pub async fn size(&self, namespace: &EntityName) -> Result<Size, KvError> {
        match self.admit("read", namespace, 0, self.query(namespace, Read::Size)).await? {
            Answer::Size(size) => Ok(size),
            _ => Err(unexpected_reply()),
        }
    }

    /// Applies all of `changes`, whose keys must be valid and distinct, or none. `depth` is that of [`Write`].
    #[boxed]
    pub async fn write(
        &self,
        namespace: &EntityName,
        changes: Vec<Change>,
        request: Option<RequestId>,
        writer: Option<Writer>,
        depth: u8,
    ) -> Result<Applied, KvError> {
        let weight = changes.iter().map(Change::weight).sum();
        self.admit("write", namespace, weight, self.commit(namespace, changes, request, writer, depth)).await
    }

    /// Deletes those of `keys` that have expired when the write is applied.
    async fn reclaim(&self, namespace: &EntityName, keys: Vec<String>) -> Result<(), KvError> {
        let changes = keys.into_iter().map(|key| Change::unconditional(key, Effect::Check)).collect();
        self.commit(namespace, changes, None, None, 0).await.map(drop)
    }

    /// Runs `work` within the namespace's budget, and counts it.
    async fn admit<T>(
        &self,
        operation: &'static str,
        namespace: &EntityName,
        weight: usize,
        work: impl Future<Output = Result<T, KvError>>,
    ) -> Result<T, KvError> {
        let in_flight = self.in_flight(namespace);
        let permit = in_flight.bytes.acquire_many(weight.clamp(MIN_WEIGHT, IN_FLIGHT_BYTES) as u32);
        let result = match timeout(PROPOSE_TIMEOUT, permit).await {
            Ok(_permit) => work.await,
            Err(_) => Err(KvError::Overloaded),
        };
        let outcome = match &result {
            Ok(_) => "ok",
            Err(KvError::ConditionFailed(_) | KvError::NotAnInteger(_)) => "conflict",
            Err(KvError::Mismatch | KvError::Superseded) => "conflict",
            Err(KvError::Full(_) | KvError::TooManyReceipts | KvError::Overloaded) => "limited",
            Err(KvError::ChangeLogFull(_) | KvError::TooDeep(_)) => "limited",
            Err(KvError::LowDisk | KvError::Unavailable(_)) => "failed",
        };
        self.operations.get_or_create(&[("operation", operation), ("outcome", outcome)]).inc();
        result
    }

    fn in_flight(&self, namespace: &EntityName) -> Arc<InFlight> {
        let mut all = self.in_flight.lock();
        all.get(namespace).and_then(Weak::upgrade).unwrap_or_else(|| {
            let in_flight = Arc::new(InFlight { bytes: Semaphore::new(IN_FLIGHT_BYTES), gets: OnceLock::new() });
            all.retain(|_, other| other.strong_count() > 0);
            all.insert(namespace.clone(), Arc::downgrade(&in_flight));
            in_flight
        })
    }

    async fn query(&self, namespace: &EntityName, read: Read) -> Result<Answer, KvError> {
        let shard = self.groups.shard_of(namespace);
        if makes(Mistake::ReadsStateFromFollowers) {
            return self.groups.store().shard(shard).kv(namespace, read, clock::unix_ms()).map_err(failed);
        }
        if matches!(read, Read::Get { .. }) {
            let in_flight = self.in_flight(namespace);
            let batcher = in_flight.gets.get_or_init(|| Batcher::start(self.groups.clone(), namespace.clone()));
            return Ok(batcher.read(read).await?);
        }
        match self.groups.query(shard, Query::Kv { namespace: namespace.clone(), read }).await? {
            Found::Kv(answer) => Ok(answer),
            _ => Err(unexpected_reply()),
        }
    }

    async fn commit(
        &self,
        namespace: &EntityName,
        changes: Vec<Change>,
        request: Option<RequestId>,
        writer: Option<Writer>,
        depth: u8,
    ) -> Result<Applied, KvError> {
        let (shard, space) = (self.groups.shard_of(namespace), self.groups.store().space());
        let level = DiskLevels::new(space.min_free_bytes()).state;
        let may_grow = changes.iter().any(|change| !matches!(change.effect, Effect::Check | Effect::Delete));
        if may_grow && space.last_free_bytes() < level {
            self.disk.make_room(level).await;
        }
        if may_grow && space.was_short() {
            return Err(KvError::LowDisk);
        }
        let is_disk_low = space.last_free_bytes() < level;
        let max_bytes = if is_disk_low { 0 } else { self.max_size.bytes() };
        let session = self.groups.session().ok_or_else(|| ProposeError::NotLeader("no session".to_owned()))?;
        let origin = Origin { session, sequence: self.sequences[usize::from(shard.0)].fetch_add(1, Ordering::Relaxed) };
        let write =
            Arc::new(Write { namespace: namespace.clone(), origin, request, max_bytes, depth, changes, writer });
        let ShardReply::Kv(outcome) = self.groups.propose_shard(shard, ShardOp::Kv(Arc::clone(&write))).await? else {
            return Err(unexpected_reply());
        };
        let key = |index: u32| write.changes.get(index as usize).map(|change| change.key.clone()).unwrap_or_default();
        outcome.map_err(|refusal| match refusal {
            Refusal::ConditionFailed(index) => KvError::ConditionFailed(key(index)),
            Refusal::NotAnInteger(index) => KvError::NotAnInteger(key(index)),
            Refusal::Full if is_disk_low => KvError::LowDisk,
            Refusal::Full => KvError::Full(max_bytes),
            Refusal::TooManyReceipts => KvError::TooManyReceipts,
            Refusal::Mismatch => KvError::Mismatch,
            Refusal::Superseded => KvError::Superseded,
            Refusal::ChangeLogFull(index) => KvError::ChangeLogFull(key(index)),
            Refusal::TooDeep(index) => KvError::TooDeep(key(index)),
            Refusal::Forgotten => ProposeError::Timeout.into(),
        })
    }
}

/// Does not quote the reply, which may hold a value.
fn unexpected_reply() -> KvError {
    failed("unexpected reply to a state request")
}

fn failed(cause: impl ToString) -> KvError {
    ProposeError::Fatal(cause.to_string()).into()
}
