//! Snapshots. They are read lazily from a RocksDB snapshot, sent as bounded chunks, received into a new generation, and
//! installed by one durable batch.
//!
//! The sender calls [`SnapshotData::next_chunk`] until `None`. The receiver calls [`crate::Store::receive_snapshot`],
//! [`SnapshotReceiver::write`] per chunk, [`SnapshotReceiver::finish`], then `raft.install_full_snapshot`. An
//! interrupted stream is discarded with its receiver; only a complete snapshot reaches openraft.

use std::{
    mem,
    ops::ControlFlow,
    sync::{Arc, atomic::Ordering},
};

use protocol::{FullyQualifiedName, codec, command::MetaKey, document::Table};
use rocksdb::{DB, Snapshot as RocksSnapshot, WriteBatch};
use serde::{Deserialize, Serialize};

use crate::{
    apply::{self, ReadState},
    error::StoreError,
    format::{LogIdRecord, StoredMembershipRecord},
    key_spaces::{
        Applied, FIRST_DATA_SPACE, KeySpace, MembershipSpace, Values, current_generation_key, entities_prefix,
        generation_prefix,
    },
    log_bound::SnapshotUse,
    options::InstallStage,
    state_machine::{StateMachine, standing},
    store::{GONE, Group, Inner, left},
    types::{GroupId, Snapshot, SnapshotMeta},
    view::{FrozenAt, View},
};

/// A chunk ends after this many bytes of keys and values; one larger pair is a chunk of its own.
pub const CHUNK_BYTES: usize = 256 << 10;

/// The data of a snapshot, on the sender or the receiver.
pub struct SnapshotData(Data);

enum Data {
    /// This node's state when the snapshot was taken, to be sent.
    Local(LocalSnapshot),
    /// A completely received snapshot.
    Received(ReceivedSnapshot),
}

/// A chunk of a snapshot. On the wire, a CRC-32 precedes its encoding.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Chunk {
    /// The sequence number, from 0.
    number: u64,
    /// `[key length u32][key][value length u32][value]…`, little endian. Keys exclude the generation prefix.
    #[serde(with = "protocol::codec::bytes")]
    pairs: Vec<u8>,
    /// Set in the last chunk: the total number of pairs in the snapshot.
    total: Option<u64>,
}

/// A key without the generation prefix, and its value.
type Pair<'a> = (&'a [u8], &'a [u8]);

impl Chunk {
    fn read(bytes: &[u8]) -> Result<Self, StoreError> {
        let Some((checksum, body)) = bytes.split_first_chunk::<4>() else {
            return Err(refused("chunk has no checksum"));
        };
        if crc32fast::hash(body) != u32::from_le_bytes(*checksum) {
            return Err(refused("chunk checksum mismatch"));
        }
        codec::decode(body).map_err(|error| StoreError::unreadable("a chunk", &error))
    }

    fn pairs(&self) -> Result<Vec<Pair<'_>>, StoreError> {
        let (mut pairs, mut rest) = (Vec::new(), self.pairs.as_slice());
        while !rest.is_empty() {
            let (Some(key), Some(value)) = (part(&mut rest), part(&mut rest)) else {
                return Err(refused("chunk ends inside a key-value pair"));
            };
            pairs.push((key, value));
        }
        Ok(pairs)
    }
}

fn refused(cause: &str) -> StoreError {
    StoreError::Snapshot(cause.to_owned())
}

/// The entities in a chunk of a snapshot of `meta`, each with its stored bytes.
///
/// # Errors
/// [`StoreError`] if the chunk is damaged.
pub fn entities_in(chunk: &[u8]) -> Result<Vec<(FullyQualifiedName, Vec<u8>)>, StoreError> {
    let (chunk, prefix) = (Chunk::read(chunk)?, entities_prefix());
    let mut entities = Vec::new();
    for (key, value) in chunk.pairs()?.into_iter().filter(|(key, _)| key.starts_with(&prefix)) {
        if let MetaKey::Entity(name) = apply::key::<Values>(key)? {
            entities.push((name, apply::value::<Values>(value)?.value));
        }
    }
    Ok(entities)
}

/// The documents of `table` in a chunk of a snapshot of `meta`, each with its key and its stored bytes.
///
/// # Errors
/// [`StoreError`] if the chunk is damaged.
pub fn documents_in(chunk: &[u8], table: Table) -> Result<Vec<(String, Vec<u8>)>, StoreError> {
    let (chunk, prefix) = (Chunk::read(chunk)?, Values::key(&MetaKey::Document(table, String::new())));
    let mut documents = Vec::new();
    for (key, value) in chunk.pairs()?.into_iter().filter(|(key, _)| key.starts_with(&prefix)) {
        if let MetaKey::Document(_, key) = apply::key::<Values>(key)? {
            documents.push((key, apply::value::<Values>(value)?.value));
        }
    }
    Ok(documents)
}

/// The current state of `machine` as a snapshot.
pub(crate) fn current(machine: &StateMachine) -> Result<Snapshot, StoreError> {
    let local = LocalSnapshot::new(machine);
    let (last_log_id, last_membership) = standing(&local.view())?;
    let meta = SnapshotMeta { last_log_id, last_membership };
    Ok(Snapshot { meta, snapshot: SnapshotData(Data::Local(local)) })
}

impl SnapshotData {
    /// The next chunk to send, `None` after the last. Blocks.
    ///
    /// # Errors
    /// [`StoreError`] if the disk cannot be read, or the snapshot was received from another node.
    pub fn next_chunk(&mut self) -> Result<Option<Vec<u8>>, StoreError> {
        self.next_chunk_up_to(CHUNK_BYTES)
    }

    /// Whether the last chunk has been read.
    pub fn is_exhausted(&self) -> bool {
        matches!(&self.0, Data::Local(local) if local.next.is_none())
    }

    /// Like [`Self::next_chunk`], with `limit` in place of [`CHUNK_BYTES`].
    pub fn next_chunk_up_to(&mut self, limit: usize) -> Result<Option<Vec<u8>>, StoreError> {
        match &mut self.0 {
            Data::Local(local) => local.next_chunk(limit),
            Data::Received(_) => Err(StoreError::Snapshot("a received snapshot can only be installed".to_owned())),
        }
    }
}

/// A point-in-time view of the state, which stays readable while it is sent.
struct LocalSnapshot {
    in_use: SnapshotUse,
    snapshot: OwnedSnapshot,
    prefix: [u8; 8],
    /// The next key to send; `None` after the last.
    next: Option<Vec<u8>>,
    chunks: u64,
    pairs: u64,
}

impl LocalSnapshot {
    fn new(machine: &StateMachine) -> Self {
        let in_use = SnapshotUse::begin(&machine.group);
        let generation = machine.group.generation.read();
        let prefix = generation_prefix(machine.id, *generation);
        let snapshot = OwnedSnapshot::new(machine.inner.clone());
        Self { in_use, snapshot, prefix, next: Some(vec![FIRST_DATA_SPACE]), chunks: 0, pairs: 0 }
    }

    fn view(&self) -> View<FrozenAt<'_>> {
        View { reads: self.snapshot.reads(), prefix: self.prefix }
    }

    fn next_chunk(&mut self, limit: usize) -> Result<Option<Vec<u8>>, StoreError> {
        let Some(from) = self.next.take() else { return Ok(None) };
        self.in_use.is_read = true;
        let mut pairs = Vec::new();
        let mut count = 0;
        let mut next = None;
        let view = self.view();
        view.scan(&from, &[u8::MAX], &mut |key, value| {
            if !pairs.is_empty() && pairs.len() + key.len() + value.len() > limit {
                next = Some(key.to_vec());
                return Ok(ControlFlow::Break(()));
            }
            for part in [key, value] {
                // Keys and values are parts of entries, which are far below 4 GiB.
                pairs.extend_from_slice(&(part.len() as u32).to_le_bytes());
                pairs.extend_from_slice(part);
            }
            count += 1;
            Ok(ControlFlow::Continue(()))
        })?;
        self.pairs += count;
        let chunk = Chunk { number: self.chunks, pairs, total: next.is_none().then_some(self.pairs) };
        self.chunks += 1;
        self.next = next;
        let body = codec::encode(&chunk);
        Ok(Some([&crc32fast::hash(&body).to_le_bytes(), body.as_slice()].concat()))
    }
}

/// A generation being filled. If it is dropped before it is installed, its data is deleted.
struct NewGeneration {
    inner: Arc<Inner>,
    group: GroupId,
    shared: Arc<Group>,
    number: u32,
    installed: bool,
}

impl NewGeneration {
    fn new(inner: Arc<Inner>, group: GroupId) -> Self {
        let shared = inner.group(group);
        let number = shared.last_generation.fetch_add(1, Ordering::Relaxed) + 1;
        Self { inner, group, shared, number, installed: false }
    }
}

impl Drop for NewGeneration {
    fn drop(&mut self) {
        // If the group was removed, its data is already deleted, and a new replica may be using this number.
        let Ok(_here) = self.shared.stay() else { return };
        if !self.installed
            && let Err(error) = self.inner.delete_generation(self.group.number(), self.number)
        {
            // The next startup deletes it.
            tracing::warn!(group = %self.group, %error, "failed to delete an uninstalled snapshot");
        }
    }
}

/// Receives the chunks of one snapshot.
pub struct SnapshotReceiver {
    generation: NewGeneration,
    chunks: u64,
    pairs: u64,
    complete: bool,
}

/// A complete snapshot in a generation that is not the current one.
struct ReceivedSnapshot(NewGeneration);

impl SnapshotReceiver {
    pub(crate) fn new(inner: Arc<Inner>, group: GroupId) -> Self {
        Self { generation: NewGeneration::new(inner, group), chunks: 0, pairs: 0, complete: false }
    }

    /// Stores a chunk. Blocks.
    ///
    /// # Errors
    /// [`StoreError::Snapshot`] if the chunk is damaged or out of order. The snapshot must then be sent again.
    pub fn write(&mut self, chunk: &[u8]) -> Result<(), StoreError> {
        if self.complete {
            return Err(refused("unexpected chunk after the last one"));
        }
        let chunk = Chunk::read(chunk)?;
        if chunk.number != self.chunks {
            return Err(refused("a chunk is missing or duplicated"));
        }
        self.chunks += 1;

        let NewGeneration { inner, group, number, shared, .. } = &self.generation;
        let _here = shared.stay()?;
        let prefix = generation_prefix(*group, *number);
        let mut batch = WriteBatch::default();
        for (key, value) in chunk.pairs()? {
            if key.first().is_none_or(|space| *space < FIRST_DATA_SPACE) {
                return Err(refused("chunk contains a key outside the data key spaces"));
            }
            batch.put_cf(inner.state(), [&prefix, key].concat(), value);
            self.pairs += 1;
        }
        inner.flusher.write(&inner.db, batch)?;

        if let Some(total) = chunk.total {
            if total != self.pairs {
                return Err(refused("key-value pair count mismatch"));
            }
            self.complete = true;
        }
        Ok(())
    }

    /// Whether the last chunk has arrived.
    pub fn is_complete(&self) -> bool {
        self.complete
    }

    /// Returns the snapshot to pass to openraft.
    ///
    /// # Errors
    /// [`StoreError::Snapshot`] if the last chunk has not arrived.
    pub fn finish(self) -> Result<SnapshotData, StoreError> {
        if !self.complete {
            return Err(refused("the last chunk is missing"));
        }
        Ok(SnapshotData(Data::Received(ReceivedSnapshot(self.generation))))
    }
}

/// Takes `[length u32][bytes]` from the front.
fn part<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let (length, tail) = rest.split_first_chunk::<4>()?;
    let (part, tail) = tail.split_at_checked(usize::try_from(u32::from_le_bytes(*length)).ok()?)?;
    *rest = tail;
    Some(part)
}

/// Makes `snapshot` the state of `machine`, atomically even if the process crashes. Blocks.
pub(crate) fn install(machine: &StateMachine, meta: &SnapshotMeta, snapshot: SnapshotData) -> Result<(), StoreError> {
    let inner = &machine.inner;
    let mut new = match snapshot.0 {
        Data::Received(ReceivedSnapshot(generation)) if generation.group == machine.id => generation,
        Data::Received(_) => return Err(StoreError::Snapshot("snapshot belongs to another group".to_owned())),
        Data::Local(mut local) => copy(machine, &mut local)?,
    };
    machine.die_at(InstallStage::BeforeSwitch, &mut new)?;

    // One batch writes the applied index, the membership and the number of the new current generation.
    let prefix = generation_prefix(machine.id, new.number);
    let mut batch = WriteBatch::default();
    let mut put = |key: Vec<u8>, value: Vec<u8>| batch.put_cf(inner.state(), [&prefix, key.as_slice()].concat(), value);
    if let Some(id) = &meta.last_log_id {
        put(Applied::key(&()), codec::encode(&LogIdRecord::from(id)));
    }
    put(MembershipSpace::key(&()), codec::encode(&StoredMembershipRecord::from(&meta.last_membership)));
    batch.put_cf(inner.state(), current_generation_key(machine.id), codec::encode(&new.number));
    let here = machine.group.stay()?;
    inner.flusher.write(&inner.db, batch)?;
    inner.flusher.sync_blocking()?;
    new.installed = true;
    machine.die_at(InstallStage::AfterSwitch, &mut new)?;

    drop(here);
    let mut generation = machine.group.generation.write();
    if *generation == GONE {
        return Err(left());
    }
    let old = mem::replace(&mut *generation, new.number);
    drop(generation);
    inner.delete_generation(machine.id.number(), old)?;
    machine.tell_reset();
    machine.group.applied.store(meta.last_log_id.map_or(0, |id| id.index), Ordering::Release);
    Ok(())
}

/// Copies a local snapshot into a new generation.
fn copy(machine: &StateMachine, local: &mut LocalSnapshot) -> Result<NewGeneration, StoreError> {
    let mut receiver = SnapshotReceiver::new(machine.inner.clone(), machine.id);
    while let Some(chunk) = local.next_chunk(CHUNK_BYTES)? {
        receiver.write(&chunk)?;
        machine.die_at(InstallStage::Half, &mut receiver.generation)?;
    }
    match receiver.finish()?.0 {
        Data::Received(ReceivedSnapshot(generation)) => Ok(generation),
        Data::Local(_) => Err(StoreError::Snapshot("receiver returned a local snapshot".to_owned())),
    }
}

impl StateMachine {
    /// Simulates a crash at `stage`, without cleanup, if a test has requested it.
    fn die_at(&self, stage: InstallStage, new: &mut NewGeneration) -> Result<(), StoreError> {
        if self.inner.options.faults.die_at != Some(stage) {
            return Ok(());
        }
        new.installed = true;
        self.inner.flusher.sync_blocking()?;
        Err(StoreError::Snapshot(format!("injected crash at {stage:?}")))
    }
}

/// A RocksDB snapshot that keeps its database open.
pub(crate) struct OwnedSnapshot {
    // Declared first, so that it is dropped before the database that it borrows.
    snapshot: RocksSnapshot<'static>,
    inner: Arc<Inner>,
}

impl OwnedSnapshot {
    pub fn new(inner: Arc<Inner>) -> Self {
        let db: *const DB = &*inner.db;
        // SAFETY: the database is in an `Arc` that `inner` holds, so it neither moves nor is freed before `inner`,
        // which is dropped after the snapshot (field order). The 'static lifetime never leaves this struct.
        let snapshot = RocksSnapshot::new(unsafe { &*db });
        Self { snapshot, inner }
    }

    pub fn reads(&self) -> FrozenAt<'_> {
        FrozenAt { snapshot: &self.snapshot, family: self.inner.state() }
    }
}
