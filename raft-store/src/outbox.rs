//! Records that wait for a quorum: this node's own, until they are in their shard. Not replicated, and bounded.

use std::{
    ops::ControlFlow,
    sync::atomic::{AtomicU64, Ordering},
};

use protocol::{ActivationId, ShardId, codec, command::Finish};
use rocksdb::{Direction, IteratorMode, WriteBatch};

use crate::{error::StoreError, store::Store};

/// Keys in the `default` family begin so; behind it come the shard and the id of the activation, so the oldest are first.
const CALLS: &[u8] = b"outbox/";
/// The same for accepted work. Not a beginning of the others.
const ACCEPTED: &[u8] = b"outbox-accepted/";
/// Bytes after which no more records are read at once.
const READ_BYTES: usize = 4 << 20;

type Visited = Result<ControlFlow<()>, StoreError>;

/// How much waits.
#[derive(Debug, Default)]
pub(crate) struct Waiting(AtomicU64);

impl Store {
    /// Keeps the record of an activation durably until [`Store::sent`]. `accepted`: its shard waits for it. Blocks. False: there is
    /// no room.
    ///
    /// # Errors
    /// [`StoreError`] if the disk refuses.
    pub fn keep_for_later(&self, shard: ShardId, finish: &Finish, accepted: bool) -> Result<bool, StoreError> {
        let value = codec::encode(finish);
        let bytes = value.len() as u64;
        if self.inner.outbox.0.fetch_add(bytes, Ordering::Relaxed) + bytes > self.inner.options.outbox {
            self.inner.outbox.0.fetch_sub(bytes, Ordering::Relaxed);
            return Ok(false);
        }
        let mut batch = WriteBatch::default();
        batch.put(key(shard, accepted, &finish.record.activation_id), value);
        self.inner.flusher.write(&self.inner.db, batch)?;
        self.inner.flusher.sync_blocking()?;
        Ok(true)
    }

    /// True if there is room only for the records of what runs already: the last quarter. Costs nothing.
    pub fn outbox_is_full(&self) -> bool {
        self.inner.outbox.0.load(Ordering::Relaxed) >= self.inner.options.outbox / 4 * 3
    }

    /// The oldest records that wait for `shard`, at most `limit` and some megabytes: of calls, or of accepted work. Blocks.
    ///
    /// # Errors
    /// [`StoreError`] if the disk cannot be read.
    pub fn kept_for_later(&self, shard: ShardId, accepted: bool, limit: usize) -> Result<Vec<Finish>, StoreError> {
        let (mut kept, mut bytes) = (Vec::new(), 0);
        self.visit_kept(&prefix(shard, accepted), &mut |value| {
            kept.push(
                codec::decode(value)
                    .map_err(|error| StoreError::unreadable("an activation record in the outbox", &error))?,
            );
            bytes += value.len();
            let is_enough = kept.len() == limit || bytes >= READ_BYTES;
            Ok(if is_enough { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
        })?;
        Ok(kept)
    }

    /// The record of `id` is in `shard`, or never will be.
    ///
    /// # Errors
    /// [`StoreError`] if the disk refuses.
    pub fn sent(&self, shard: ShardId, id: &ActivationId) -> Result<(), StoreError> {
        for key in [true, false].map(|accepted| key(shard, accepted, id)) {
            let Some(value) = self.inner.db.get_pinned(&key)? else { continue };
            let mut batch = WriteBatch::default();
            batch.delete(&key);
            self.inner.flusher.write(&self.inner.db, batch)?;
            self.inner.outbox.0.fetch_sub(value.len() as u64, Ordering::Relaxed);
        }
        Ok(())
    }

    /// Counts what an earlier process left.
    pub(crate) fn count_kept(&self) -> Result<(), StoreError> {
        let mut bytes = 0;
        for prefix in [CALLS, ACCEPTED] {
            self.visit_kept(prefix, &mut |value| {
                bytes += value.len() as u64;
                Ok(ControlFlow::Continue(()))
            })?;
        }
        self.inner.outbox.0.store(bytes, Ordering::Relaxed);
        Ok(())
    }

    fn visit_kept(&self, prefix: &[u8], visit: &mut dyn FnMut(&[u8]) -> Visited) -> Result<(), StoreError> {
        for entry in self.inner.db.iterator(IteratorMode::From(prefix, Direction::Forward)) {
            let (key, value) = entry?;
            if !key.starts_with(prefix) || visit(&value)?.is_break() {
                break;
            }
        }
        Ok(())
    }
}

fn prefix(shard: ShardId, accepted: bool) -> Vec<u8> {
    [if accepted { ACCEPTED } else { CALLS }, &shard.0.to_be_bytes()].concat()
}

fn key(shard: ShardId, accepted: bool, id: &ActivationId) -> Vec<u8> {
    [prefix(shard, accepted).as_slice(), id.as_bytes()].concat()
}
