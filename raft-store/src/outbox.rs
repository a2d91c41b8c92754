//! The outbox: a bounded, node-local queue of records that wait for their shard to have a quorum. It is not replicated.

use std::{
    ops::ControlFlow,
    sync::atomic::{AtomicU64, Ordering},
};

use protocol::{ActivationId, ShardId, codec, command::Finish};
use rocksdb::{Direction, IteratorMode, WriteBatch};

use crate::{error::StoreError, store::Store};

/// Key prefix in the `default` family. The shard and the activation id follow, so the oldest records sort first.
const CALLS: &[u8] = b"outbox/";
/// The key prefix for records of accepted work. Neither prefix begins with the other.
const ACCEPTED: &[u8] = b"outbox-accepted/";
/// Number of bytes after which a read returns no more records.
const READ_BYTES: usize = 4 << 20;

type Visited = Result<ControlFlow<()>, StoreError>;

/// The size of the outbox in bytes.
#[derive(Debug, Default)]
pub(crate) struct Waiting(AtomicU64);

impl Store {
    /// Stores the record of an activation durably until [`Store::sent`]. `accepted` means that the shard holds the
    /// activation as unfinished work. Returns false if the outbox is at capacity. Blocks.
    ///
    /// # Errors
    /// [`StoreError`] on a disk error.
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

    /// Whether three quarters of the outbox are used. The rest is reserved for running activations. Does no I/O.
    pub fn outbox_is_full(&self) -> bool {
        self.inner.outbox.0.load(Ordering::Relaxed) >= self.inner.options.outbox / 4 * 3
    }

    /// The oldest queued records for `shard`, either of accepted work or of blocking calls: at most `limit`, and a few
    /// megabytes. Blocks.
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

    /// Removes the record of `id`, which `shard` has stored or never will.
    ///
    /// # Errors
    /// [`StoreError`] on a disk error.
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

    /// Initializes the size from the records that an earlier process left.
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
