//! The state machine of one group, and the loop that applies committed entries to it.
//!
//! openraft passes the committed entries in log order, and the loop cuts them into batches so that many entries share
//! one write. The entries of a batch run one after another against an [`Overlay`], which buffers their writes in
//! memory and shows each entry the writes of the earlier ones. The loop then writes the overlay to RocksDB, notifies
//! the [`Observer`], publishes the applied index and sends the replies, in that order. A small batch runs inline on
//! the Raft runtime, and a large or expensive one runs as blocking work.
//!
//! # Invariants
//!
//! - A batch is written atomically with its applied index and membership, so the stored state is always the result of
//!   a prefix of the log. The write needs no fsync: the entries are durable, so a batch that is lost in a crash is
//!   applied again.
//! - Replicas cut the same log into different batches, so the effect of an entry must not depend on where its batch
//!   begins or ends. A checksum entry always ends its batch, because it covers the state at exactly its index.
//! - The observer runs before the applied index is published. A reader that sees index `n` therefore also finds the
//!   changes up to `n` in the observer's caches. Read leases depend on this order.
//! - A refused command is an ordinary reply, whereas an error stops the group. If an entry fails, nothing of its batch
//!   is written. Skipping the entry would make this replica differ from the others.
//!
//! For example, suppose that entry 11 accepts an activation and entry 12 starts it. In one batch, entry 12 finds the
//! activation in the overlay, and one write stores both effects with the applied index 12. If a crash loses that write,
//! the replica restarts at index 10 and applies both entries again, together or separately, with the same result.

use std::{
    io,
    sync::{Arc, atomic::Ordering},
};

use futures_util::{Stream, TryStreamExt};
use openraft::{
    EntryPayload, OptionalSend,
    storage::{ApplyResponder, EntryResponder, RaftSnapshotBuilder, RaftStateMachine},
};
use protocol::command::{Command, CommandBody, MetaCommand, MetaOp, Reply, ShardOp};
use protocol::delay::DelayOp;
use protocol::{command::MetaKey, level::FeatureLevel};
use rocksdb::WriteBatch;

use crate::access_counts;
use crate::{
    apply::{
        self, State,
        activations::{self, ShardChange},
        meta::{self, MetaChange},
        overlay::{Overlay, Writes},
    },
    blocking::blocking,
    checksum,
    error::StoreError,
    format::{LogIdRecord, StoredMembershipRecord},
    key_spaces::{Applied, MembershipSpace, generation_prefix},
    snapshot::{self, SnapshotData},
    store::{Group, Inner, Observer},
    types::{Entry, GroupId, LogId, Snapshot, SnapshotMeta, StoredMembership, TypeConfig},
    view::{Reads, View},
};

/// Maximum number of entries in a batch, whose replies are sent together.
const BATCH_ENTRIES: usize = 1024;
/// A batch within these limits takes a millisecond or two, mostly in memory, and is applied inline. Moving this
/// thread's other tasks to another thread would cost more.
const BRIEF_OPS: usize = 128;
const BRIEF_BYTES: usize = 256 << 10;
/// Size limit of a batch's commands, in bytes.
const BATCH_BYTES: usize = 4 << 20;

/// The state machine of one group. Clones are handles to the same one.
#[derive(Clone)]
pub struct StateMachine {
    pub(crate) inner: Arc<Inner>,
    pub(crate) id: GroupId,
    pub(crate) group: Arc<Group>,
    observer: Arc<dyn Observer>,
}

/// The changes that the observer is notified of.
#[allow(clippy::large_enum_variant)] // Each batch has only one value, which lives on the stack.
enum Changes {
    Meta(Vec<MetaChange>),
    Shard(activations::Batch),
}

impl StateMachine {
    pub(crate) fn new(inner: Arc<Inner>, id: GroupId, observer: Arc<dyn Observer>) -> Self {
        let group = inner.group(id);
        Self { inner, id, group, observer }
    }

    /// Applies `entries` as one batch, and returns one reply per entry. The call blocks on RocksDB.
    pub(crate) fn apply_batch(&self, entries: &[Entry]) -> Result<Vec<Reply>, StoreError> {
        let Some(last) = entries.last() else { return Ok(Vec::new()) };
        // The read lock is held to the end, so that the generation cannot change. Installing a snapshot takes the write
        // lock, but never runs concurrently with apply.
        let generation = self.group.stay()?;
        let prefix = generation_prefix(self.id, *generation);
        let state = View { reads: self.inner.live(), prefix };
        let mut changes = match self.id {
            GroupId::Meta => Changes::Meta(Vec::new()),
            GroupId::Shard(_) => Changes::Shard(activations::Batch::of(&state, entries.iter().flat_map(shard_ops))?),
        };
        let mut state = Overlay::new(state);
        let mut replies = Vec::with_capacity(entries.len());
        for entry in entries {
            replies.push(match &entry.payload {
                EntryPayload::Blank => Reply::None,
                EntryPayload::Normal(command) => self.act(&mut state, entry.log_id.index, command, &mut changes)?,
                EntryPayload::Membership(membership) => {
                    let stored = StoredMembership::new(Some(entry.log_id), membership.clone());
                    apply::put::<MembershipSpace>(&mut state, &(), &StoredMembershipRecord::from(&stored));
                    Reply::None
                }
            });
        }
        apply::put::<Applied>(&mut state, &(), &LogIdRecord::from(&last.log_id));

        self.write(prefix, state.into_writes())?;
        if let Changes::Shard(batch) = &changes {
            self.inner.deleted_ranges.add_records(prefix, &batch.deleted_records);
        }
        if is_checksum(last) {
            checksum::begin(&self.inner, self.id, last.log_id.index, prefix);
        }
        drop(generation);

        self.tell(&changes);
        self.group.applied.store(last.log_id.index, Ordering::Release);
        Ok(replies)
    }

    /// Writes the changes to the generation of `prefix`, as one batch.
    pub(crate) fn write(&self, prefix: [u8; 8], (dropped, values): Writes) -> Result<(), StoreError> {
        let mut batch = WriteBatch::default();
        let family = self.inner.state();
        for (from, to) in dropped {
            let full = |key: &[u8]| [&prefix, key].concat();
            batch.delete_range_cf(family, full(&from), full(&to));
        }
        let mut full = prefix.to_vec();
        for (key, value) in values {
            full.truncate(prefix.len());
            full.extend_from_slice(&key);
            match value {
                Some(value) => batch.put_cf(family, &full, value),
                None => batch.delete_cf(family, &full),
            }
        }
        access_counts::written(batch.len(), batch.size_in_bytes());
        self.inner.flusher.write(&self.inner.db, batch)
    }

    fn act(
        &self,
        state: &mut impl State,
        index: u64,
        command: &Command,
        changes: &mut Changes,
    ) -> Result<Reply, StoreError> {
        match (&command.body, changes) {
            (CommandBody::Meta { origin, command }, Changes::Meta(changes)) => {
                meta::apply(state, index, *origin, command, changes).map(Reply::Meta)
            }
            (CommandBody::Shard(ops), Changes::Shard(batch)) => ops
                .iter()
                .map(|op| activations::apply(state, command.now_ms, op, batch))
                .collect::<Result<_, _>>()
                .map(Reply::Shard),
            (CommandBody::DisputedShard { spread_ms, ops }, Changes::Shard(batch)) => {
                activations::apply_disputed(state, command.now_ms, *spread_ms, ops, batch).map(Reply::Shard)
            }
            _ => Err(StoreError::Command {
                group: self.id.to_string(),
                index,
                cause: "command is for another kind of group".to_owned(),
            }),
        }
    }

    fn tell(&self, changes: &Changes) {
        if let (Changes::Shard(batch), GroupId::Shard(shard)) = (changes, self.id) {
            if !batch.unblocked.is_empty() {
                self.observer.work_unblocked(shard, &batch.unblocked);
            }
            if batch.has_new_timer {
                self.observer.timer_set(shard);
            }
            batch.appended.iter().for_each(|feed| self.inner.change_signals.of(*feed).notify_waiters());
        }
        match (changes, self.id) {
            (Changes::Meta(changes), _) if !changes.is_empty() => self.observer.meta_applied(changes),
            (Changes::Shard(batch), GroupId::Shard(shard)) if !batch.changes.is_empty() => {
                self.observer.shard_applied(shard, &batch.changes);
            }
            _ => {}
        }
    }

    /// Notifies the observer that everything may have changed.
    pub(crate) fn tell_reset(&self) {
        match self.id {
            GroupId::Meta => self.observer.meta_applied(&[MetaChange::Reset]),
            GroupId::Shard(shard) => self.observer.shard_applied(shard, &[ShardChange::Reset]),
        }
    }
}

/// The last applied log id and membership of a state machine.
pub(crate) fn standing<R: Reads>(view: &View<R>) -> Result<(Option<LogId>, StoredMembership), StoreError> {
    let applied = apply::get::<Applied>(view, &())?.map(LogId::from);
    let membership = match apply::get::<MembershipSpace>(view, &())? {
        Some(record) => StoredMembership::try_from(record)
            .map_err(|cause| StoreError::Unreadable { what: "the applied membership".to_owned(), cause })?,
        None => StoredMembership::default(),
    };
    Ok((applied, membership))
}

/// The ops of an entry of a shard.
fn shard_ops(entry: &Entry) -> &[ShardOp] {
    match &entry.payload {
        EntryPayload::Normal(Command {
            body: CommandBody::Shard(ops) | CommandBody::DisputedShard { ops, .. },
            ..
        }) => ops,
        _ => &[],
    }
}

/// Whether `entry` makes the replicas compute a checksum.
fn is_checksum(entry: &Entry) -> bool {
    match &entry.payload {
        EntryPayload::Normal(Command { body: CommandBody::Meta { command, .. }, .. }) => {
            matches!(command, MetaCommand::Checksum)
        }
        _ => shard_ops(entry).iter().any(|op| matches!(op, ShardOp::Checksum)),
    }
}

/// The approximate size of `entry` in memory, to bound batches.
///
/// Some commands are small but expensive to apply. They count as more than [`BRIEF_BYTES`], so that their batch is
/// never applied inline.
fn weight(entry: &Entry) -> usize {
    let EntryPayload::Normal(command) = &entry.payload else { return 0 };
    match &command.body {
        CommandBody::Meta { command: MetaCommand::Write(txn), .. } => {
            let values = txn.ops.iter().map(|op| match op {
                // Raising the feature level may build indexes.
                MetaOp::Put { key: MetaKey::Setting(name), .. } if name == FeatureLevel::SETTING => BRIEF_BYTES + 1,
                MetaOp::Put { value, .. } => value.len(),
                _ => 0,
            });
            values.sum()
        }
        CommandBody::Meta { .. } => 0,
        CommandBody::Shard(ops) | CommandBody::DisputedShard { ops, .. } => {
            let lines = |lines: &[String]| lines.iter().map(String::len).sum::<usize>();
            let sizes = ops.iter().map(|op| match op {
                ShardOp::Accept(accept) => accept.work.len(),
                ShardOp::Finish(finish) => {
                    let result = finish.record.response.result.as_ref().map_or(0, |result| result.as_str().len());
                    lines(&finish.record.logs) + result
                }
                ShardOp::LogPart { lines: part, .. } => lines(part),
                ShardOp::Kv(write) => write.changes.iter().map(protocol::kv::Change::weight).sum(),
                // These ops may read much more data than they carry, so they must not block the Raft runtime.
                ShardOp::Purge(_) | ShardOp::Map(_) | ShardOp::ForgetSessions(_) => BRIEF_BYTES + 1,
                ShardOp::AddCalls(_) | ShardOp::DropBefore { .. } => BRIEF_BYTES + 1,
                ShardOp::RetireSeries(_) | ShardOp::RaiseLevel(_) => BRIEF_BYTES + 1,
                ShardOp::Delay(op) => match &**op {
                    DelayOp::Accept(call) | DelayOp::Replace { call, .. } => call.work.len(),
                    DelayOp::Wake { .. } | DelayOp::Cancel { .. } => BRIEF_BYTES + 1,
                },
                _ => 0,
            });
            sizes.sum()
        }
    }
}

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotData = SnapshotData;
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        let this = self.clone();
        blocking(move || standing(&this.inner.frozen(this.id, &this.group))).await
    }

    async fn apply<Strm>(&mut self, mut entries: Strm) -> io::Result<()>
    where
        Strm: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin + OptionalSend,
    {
        loop {
            let mut batch: Vec<Entry> = Vec::new();
            let mut responders: Vec<Option<ApplyResponder<TypeConfig>>> = Vec::new();
            let mut bytes = 0;
            let mut ended = false;
            // A checksum covers the state at exactly its index, so its entry ends the batch.
            while batch.len() < BATCH_ENTRIES && bytes < BATCH_BYTES && !batch.last().is_some_and(is_checksum) {
                let Some((entry, responder)) = entries.try_next().await? else {
                    ended = true;
                    break;
                };
                bytes += weight(&entry);
                batch.push(entry);
                responders.push(responder);
            }
            let replies = if batch.iter().map(|entry| shard_ops(entry).len().max(1)).sum::<usize>() <= BRIEF_OPS
                && bytes <= BRIEF_BYTES
            {
                self.apply_batch(&batch).map_err(io::Error::from)
            } else {
                let this = self.clone();
                blocking(move || this.apply_batch(&batch)).await
            };
            let replies = replies.inspect_err(|error| {
                tracing::error!(group = %self.id, %error, "failed to apply a log entry; stopping the group");
            })?;
            for (responder, reply) in responders.into_iter().zip(replies) {
                if let Some(responder) = responder {
                    responder.send(reply);
                }
            }
            if ended {
                return Ok(());
            }
        }
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder {
        SnapshotBuilder { machine: self.clone() }
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, snapshot: SnapshotData) -> io::Result<()> {
        let this = self.clone();
        let meta = meta.clone();
        blocking(move || snapshot::install(&this, &meta, snapshot)).await
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        let this = self.clone();
        blocking(move || {
            let snapshot = snapshot::current(&this)?;
            // Before the first entry there is nothing worth sending.
            Ok(snapshot.meta.last_log_id.is_some().then_some(snapshot))
        })
        .await
    }
}

/// "Builds" a snapshot by recording the state machine's position. The state is already in RocksDB, so nothing is
/// written; data is read when a follower needs it.
pub struct SnapshotBuilder {
    machine: StateMachine,
}

impl RaftSnapshotBuilder<TypeConfig> for SnapshotBuilder {
    type SnapshotData = SnapshotData;

    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        let machine = self.machine.clone();
        blocking(move || snapshot::current(&machine)).await
    }
}
