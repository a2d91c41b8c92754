//! Reads the store of a stopped node without changing it.
//!
//! Opening a store writes to it, and so does applying the rest of its logs. Both therefore happen in a scratch
//! directory that has copies of the mutable files and symbolic links to the tables, which RocksDB never modifies.

use std::{
    fs::{self, File},
    io,
    os::unix::fs::symlink,
    path::Path,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use protocol::{
    SessionId, ShardId,
    command::{Finish, INLINE_LOGS, ShardOp, ShardReply},
};

use crate::{
    apply::{State, activations},
    error::{OpenError, StoreError},
    log_store::READ_BYTES,
    options::Options,
    snapshot::{self, SnapshotData},
    store::{self, StillOpen, Store},
    types::GroupId,
};

/// Records of the outbox that are applied in one batch.
const OUTBOX_BATCH: usize = 1024;

/// A private, writable copy of a stopped node's store. The node cannot start while it exists. All methods block.
pub struct StoreCopy {
    store: Store,
    _original: Option<File>,
}

impl StoreCopy {
    /// Opens a copy of the store `dir` in the empty directory `scratch`, which needs space for the write-ahead log.
    ///
    /// # Errors
    /// [`OpenError::InUse`] if the node runs, and otherwise as [`Store::open`].
    pub fn open(dir: &Path, scratch: &Path) -> Result<Self, OpenError> {
        let io = |dir: &Path| {
            let dir = dir.to_owned();
            move |source| OpenError::Io { dir, source }
        };
        let original = match File::open(dir.join(store::LOCK_FILE)) {
            Ok(file) => Some(store::acquire(file, File::try_lock_shared, dir)?),
            // A running node would have created it.
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            Err(error) => return Err(io(dir)(error)),
        };
        for entry in fs::read_dir(dir.canonicalize().map_err(io(dir))?).map_err(io(dir))? {
            let entry = entry.map_err(io(dir))?;
            let (from, to) = (entry.path(), scratch.join(entry.file_name()));
            let name = entry.file_name().to_string_lossy().into_owned();
            if name.ends_with(".sst") {
                symlink(from, to).map_err(io(scratch))?;
            } else if name.ends_with(".log") || name.starts_with("MANIFEST-") || name == "CURRENT" {
                // `fs::copy` would keep a read-only mode.
                let mut from = File::open(from).map_err(io(dir))?;
                File::create_new(to).and_then(|mut to| io::copy(&mut from, &mut to)).map_err(io(scratch))?;
            }
        }
        let store = Store::open(scratch, Options::default()).map_err(|error| of_original(error, dir))?;
        for family in [store.inner.log(), store.inner.state()] {
            // A compaction would copy the linked tables.
            let disabled = store.inner.db.set_options_cf(family, &[("disable_auto_compactions", "true")]);
            disabled.map_err(|error| OpenError::Store { dir: dir.to_owned(), source: error.into() })?;
        }
        Ok(Self { store, _original: original })
    }

    pub fn store(&self) -> &Store {
        &self.store
    }

    /// Stores the records that wait in the outbox for `shard` to have a quorum, and returns their number.
    ///
    /// # Errors
    /// [`StoreError`] on a disk error.
    pub fn apply_outbox(&self, shard: ShardId, now_ms: u64) -> Result<u64, StoreError> {
        self.apply_outbox_of(self, shard, now_ms)
    }

    /// Like [`Self::apply_outbox`], with the outbox of `source`, which may be another node's store.
    pub fn apply_outbox_of(&self, source: &Self, shard: ShardId, now_ms: u64) -> Result<u64, StoreError> {
        let machine = self.store.state_machine(GroupId::Shard(shard), Arc::new(()));
        let mut stored = 0;
        for accepted in [true, false] {
            loop {
                let kept = source.store.kept_for_later(shard, accepted, OUTBOX_BATCH)?;
                if kept.is_empty() {
                    break;
                }
                machine.rewrite(|state| {
                    for finish in &kept {
                        let reply = apply_finish(state, now_ms, finish.clone())?;
                        stored += u64::from(finish.store && reply == ShardReply::Finished);
                    }
                    Ok(())
                })?;
                kept.iter().try_for_each(|finish| source.store.sent(shard, &finish.record.activation_id))?;
            }
        }
        Ok(stored)
    }

    /// The last applied index of `group` and its state, or `None` if the node has applied no entry of it.
    ///
    /// # Errors
    /// [`StoreError`] if the disk cannot be read.
    pub fn snapshot(&self, group: GroupId) -> Result<Option<(u64, SnapshotData)>, StoreError> {
        let snapshot = snapshot::current(&self.store.state_machine(group, Arc::new(())))?;
        Ok(snapshot.meta.last_log_id.map(|id| (id.index, snapshot.snapshot)))
    }

    /// As [`Store::close`].
    ///
    /// # Errors
    /// [`StillOpen`].
    pub fn close(self, within: Duration) -> Result<(), StillOpen> {
        self.store.close(within)
    }
}

impl Store {
    /// Applies the rest of the log of `group`, which must not be running, as if this node had won an election. Returns
    /// the number of entries. Blocks.
    ///
    /// A replica learns of a commit after the client does, so any of these entries may have been acknowledged. Others
    /// may never commit, so the replica must not rejoin its group afterwards, unless it is the sole voter.
    ///
    /// # Errors
    /// [`StoreError`] if an entry is missing or unreadable, or on a disk error.
    pub fn replay_log(&self, group: GroupId) -> Result<u64, StoreError> {
        let (machine, log) = (self.state_machine(group, Arc::new(())), self.log(group));
        // Entry 0 holds only the first membership, so an empty state may skip it.
        let applied = machine.group.applied.load(Ordering::Acquire);
        let mut next = applied + 1;
        loop {
            let entries = log.read_blocking(next, u64::MAX, READ_BYTES)?;
            let Some(first) = entries.first() else { return Ok(next - applied - 1) };
            if first.log_id.index != next {
                let what = format!("log entry {next} of {group}");
                return Err(StoreError::Unreadable { what, cause: "entry is missing".to_owned() });
            }
            machine.apply_batch(&entries)?;
            next += entries.len() as u64;
        }
    }
}

/// Applies `finish` as the node's next session would have proposed it.
fn apply_finish(state: &mut impl State, now_ms: u64, mut finish: Finish) -> Result<ShardReply, StoreError> {
    let mut batch = activations::Batch::default();
    if finish.store {
        finish.session = SessionId { incarnation: u64::MAX, ..finish.session };
        // Long logs are stored in parts, which bounds the chunks of snapshots.
        let (session, record) = (finish.session, Arc::make_mut(&mut finish.record));
        let (mut lines, mut bytes) = (Vec::new(), 0);
        for line in std::mem::take(&mut record.logs) {
            bytes += line.len() + size_of::<u64>();
            lines.push(line);
            if bytes > INLINE_LOGS {
                let (namespace, id, part) = (record.namespace.clone(), record.activation_id, finish.log_parts);
                let op = ShardOp::LogPart { session, namespace, id, part, lines: std::mem::take(&mut lines) };
                activations::apply(state, now_ms, &op, &mut batch)?;
                (finish.log_parts, bytes) = (part + 1, 0);
            }
        }
        record.logs = lines;
    }
    activations::apply(state, now_ms, &ShardOp::Finish(Arc::new(finish)), &mut batch)
}

/// Makes an error about the copy's content name the original.
fn of_original(mut error: OpenError, original: &Path) -> OpenError {
    match &mut error {
        OpenError::NewerVersion { dir, .. }
        | OpenError::NoVersion { dir }
        | OpenError::Damaged { dir, .. }
        | OpenError::Store { dir, .. } => original.clone_into(dir),
        OpenError::DamagedLog { file, .. } => *file = original.join(file.file_name().unwrap_or_default()),
        OpenError::Processor | OpenError::Io { .. } | OpenError::InUse { .. } => {}
    }
    error
}
