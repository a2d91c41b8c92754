//! The Raft log and vote of one group.
//!
//! Writes go to the node's single write-ahead log in call order, without a sync. The fsync points are:
//! - `append`: the callback waits for the flusher, the call does not;
//! - `save_vote`: the call waits for the flusher;
//! - `truncate_after`, `purge`, `save_committed`: none. They precede any later synced write in the write-ahead log, so
//!   a crash can undo them only together with all later writes.

use std::{
    fmt::Debug,
    io,
    ops::{Bound, RangeBounds},
    sync::Arc,
};

use futures_util::{Stream, StreamExt, TryStreamExt, stream};
use openraft::{
    LogState, OptionalSend, RaftLogReader,
    storage::{IOFlushed, RaftLogStorage},
};
use protocol::{
    codec,
    command::{Command, MAX_ENTRY},
};
use rocksdb::WriteBatch;
use serde::{Serialize, de::DeserializeOwned};

use crate::{
    apply::after_prefix,
    blocking::blocking,
    error::StoreError,
    format::{LogIdRecord, VoteRecord, decode_entry, encode_entry},
    key_spaces::{Committed, KeySpace, LOG_ENTRIES, Purged, VoteSpace, log_key, log_prefix},
    state_machine::standing,
    store::{Group, Inner, Store},
    types::{Entry, GroupId, LogId, TypeConfig, Vote},
    view::bounded,
};

/// Size limit of one log read, in bytes. A read returns at least one entry regardless.
pub const READ_BYTES: usize = 4 << 20;
/// The same for one append, which is sent again in full if its connection fails.
const APPEND_BYTES: usize = 2 << 20;

/// A command is too large for a log entry, so the caller must split it.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("command of {size} bytes exceeds the log entry limit of {MAX_ENTRY}")]
pub struct EntryTooLarge {
    pub size: u64,
}

/// Checks the size limit of log entries. Must be called before `client_write`.
///
/// # Errors
/// [`EntryTooLarge`] with the encoded size.
pub fn check_size(command: &Command) -> Result<(), EntryTooLarge> {
    let size = codec::encoded_len(command);
    if size > MAX_ENTRY as u64 { Err(EntryTooLarge { size }) } else { Ok(()) }
}

/// The log of one group. Clones are readers of the same log.
#[derive(Clone)]
pub struct LogStore {
    inner: Arc<Inner>,
    id: GroupId,
    group: Arc<Group>,
}

impl LogStore {
    pub(crate) fn new(inner: Arc<Inner>, id: GroupId) -> Self {
        let group = inner.group(id);
        Self { inner, id, group }
    }

    fn get<S: KeySpace<Key = ()>>(&self) -> Result<Option<S::Value>, StoreError>
    where
        S::Value: DeserializeOwned,
    {
        let Some(bytes) = self.inner.db.get_cf(self.inner.log(), log_prefix(self.id, S::NUMBER))? else {
            return Ok(None);
        };
        codec::decode(&bytes)
            .map(Some)
            .map_err(|error| StoreError::unreadable(format!("{} of {}", S::NAME, self.id), &error))
    }

    /// The index of the first entry that was not purged.
    pub(crate) fn first(&self) -> Result<u64, StoreError> {
        Ok(self.get::<Purged>()?.map_or(0, |purged| purged.index + 1))
    }

    fn put<S: KeySpace<Key = ()>>(&self, batch: &mut WriteBatch, value: &S::Value)
    where
        S::Value: Serialize,
    {
        batch.put_cf(self.inner.log(), log_prefix(self.id, S::NUMBER), codec::encode(value));
    }

    fn write(&self, batch: WriteBatch) -> Result<(), StoreError> {
        self.inner.flusher.write(&self.inner.db, batch)
    }

    fn append_blocking(&self, entries: Vec<Entry>) -> Result<(), StoreError> {
        let mut batch = WriteBatch::default();
        let mut sizes = Vec::with_capacity(entries.len());
        for entry in &entries {
            let value = encode_entry(entry);
            sizes.push(value.len());
            batch.put_cf(self.inner.log(), log_key(self.id, entry.log_id.index), value);
        }
        self.write(batch)?;
        self.group.appended(sizes.iter().sum::<usize>() as u64);
        self.group.recent.appended(entries.into_iter().zip(sizes));
        Ok(())
    }

    /// Reads the entries of `start..end`, up to `limit` bytes but at least one if there is any. A gap between entries
    /// is an error; entries missing at either end are not.
    pub(crate) fn read_blocking(&self, start: u64, end: u64, limit: usize) -> Result<Vec<Entry>, StoreError> {
        let mut entries: Vec<Entry> = Vec::new();
        if start >= end {
            return Ok(entries);
        }
        let mut iterator = self.inner.db.raw_iterator_cf_opt(self.inner.log(), bounded(&log_key(self.id, end)));
        iterator.seek(log_key(self.id, start));
        let mut bytes = 0;
        while let Some((key, value)) = iterator.item() {
            let index = index_of(key);
            let entry = decode_entry(value).map_err(|error| self.unreadable(index, &error.to_string()))?;
            if entry.log_id.index != index {
                return Err(self.unreadable(index, &format!("found entry {} instead", entry.log_id.index)));
            }
            if let Some(last) = entries.last()
                && last.log_id.index + 1 != index
            {
                return Err(self.unreadable(last.log_id.index + 1, "entry is missing"));
            }
            bytes += value.len();
            if bytes > limit && !entries.is_empty() {
                break;
            }
            entries.push(entry);
            iterator.next();
        }
        iterator.status()?;
        Ok(entries)
    }

    fn last_entry_blocking(&self) -> Result<Option<LogId>, StoreError> {
        let prefix = log_prefix(self.id, LOG_ENTRIES);
        let mut options = bounded(&after_prefix(&prefix));
        options.set_iterate_lower_bound(prefix);
        let mut iterator = self.inner.db.raw_iterator_cf_opt(self.inner.log(), options);
        iterator.seek_to_last();
        let last = match iterator.item() {
            Some((key, value)) => {
                let entry = decode_entry(value).map_err(|error| self.unreadable(index_of(key), &error.to_string()))?;
                Some(entry.log_id)
            }
            None => None,
        };
        iterator.status()?;
        Ok(last)
    }

    fn unreadable(&self, index: u64, cause: &str) -> StoreError {
        StoreError::Unreadable { what: format!("log entry {index} of {}", self.id), cause: cause.to_owned() }
    }

    /// Reads on a thread that may block.
    async fn read(&self, start: u64, end: u64, limit: usize) -> io::Result<Vec<Entry>> {
        let this = self.clone();
        blocking(move || this.read_blocking(start, end, limit)).await
    }
}

impl Store {
    /// The last entry of `group` that this node has, in its log or in its state. The group need not run. Blocks.
    ///
    /// # Errors
    /// [`StoreError`] if the disk cannot be read.
    pub fn last_log_id(&self, group: GroupId) -> Result<Option<LogId>, StoreError> {
        let log = self.log(group);
        // In this order, a concurrent purge hides no entry.
        let logged = log.last_entry_blocking()?;
        let purged = log.get::<Purged>()?.map(LogId::from);
        let (applied, _) = standing(&self.inner.frozen(group, &log.group))?;
        Ok(logged.max(purged).max(applied))
    }
}

/// The index in the key of a log entry.
fn index_of(key: &[u8]) -> u64 {
    key.last_chunk().map_or(0, |bytes| u64::from_be_bytes(*bytes))
}

/// Converts any range to a half-open `start..end`.
fn bounds(range: &impl RangeBounds<u64>) -> (u64, u64) {
    let start = match range.start_bound() {
        Bound::Included(start) => *start,
        Bound::Excluded(before) => before.saturating_add(1),
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(last) => last.saturating_add(1),
        Bound::Excluded(end) => *end,
        Bound::Unbounded => u64::MAX,
    };
    (start, end)
}

impl RaftLogReader<TypeConfig> for LogStore {
    /// The read path of apply. It reads a few MiB at a time, however long the range is.
    async fn entries_stream<RB>(&mut self, range: RB) -> impl Stream<Item = io::Result<Entry>> + OptionalSend
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let (start, end) = bounds(&range);
        let this = self.clone();
        stream::try_unfold(start, move |start| {
            let this = this.clone();
            async move {
                if start >= end {
                    return Ok(None);
                }
                let mut entries = this.group.recent.take(start, end);
                if entries.is_empty() {
                    entries = this.read(start, end, READ_BYTES).await?;
                }
                let next = entries.last().map(|last| last.log_id.index + 1);
                Ok::<_, io::Error>(next.map(|next| (stream::iter(entries).map(Ok), next)))
            }
        })
        .try_flatten()
        .boxed()
    }

    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> io::Result<Vec<Entry>> {
        let (start, end) = bounds(&range);
        self.read(start, end, usize::MAX).await
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        let this = self.clone();
        blocking(move || Ok(this.get::<VoteSpace>()?.map(Vote::from))).await
    }

    /// The read path of replication.
    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        let recent = self.group.recent.copy(start, end, APPEND_BYTES);
        if !recent.is_empty() {
            return Ok(recent);
        }
        self.read(start, end, APPEND_BYTES).await
    }
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<TypeConfig>> {
        let this = self.clone();
        blocking(move || {
            let last_purged_log_id = this.get::<Purged>()?.map(LogId::from);
            let last_log_id = this.last_entry_blocking()?.or(last_purged_log_id);
            Ok(LogState { last_purged_log_id, last_log_id })
        })
        .await
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        let mut batch = WriteBatch::default();
        self.put::<VoteSpace>(&mut batch, &VoteRecord::from(vote));
        let this = self.clone();
        blocking(move || this.write(batch)).await?;
        // The vote must be durable before this returns, or the node could vote twice in a term.
        Ok(self.inner.flusher.sync().await?)
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        let mut batch = WriteBatch::default();
        match committed {
            Some(id) => self.put::<Committed>(&mut batch, &LogIdRecord::from(&id)),
            None => batch.delete_cf(self.inner.log(), log_prefix(self.id, Committed::NUMBER)),
        }
        Ok(self.write(batch)?)
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        let this = self.clone();
        blocking(move || Ok(this.get::<Committed>()?.map(LogId::from))).await
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries: Vec<Entry> = entries.into_iter().collect();
        let count = entries.len() as u64;
        // The entries are readable when this returns.
        self.append_blocking(entries)?;
        // They are durable when the callback runs.
        self.inner.flusher.entries_written(callback, count);
        Ok(())
    }

    async fn truncate_after(&mut self, last_log_id: Option<LogId>) -> io::Result<()> {
        self.group.recent.clear();
        let from = log_key(self.id, last_log_id.map_or(0, |id| id.index + 1));
        let mut batch = WriteBatch::default();
        batch.delete_range_cf(self.inner.log(), from.to_vec(), after_prefix(&log_prefix(self.id, LOG_ENTRIES)));
        let this = self.clone();
        blocking(move || this.write(batch)).await
    }

    async fn purge(&mut self, log_id: LogId) -> io::Result<()> {
        let mut batch = WriteBatch::default();
        self.put::<Purged>(&mut batch, &LogIdRecord::from(&log_id));
        batch.delete_range_cf(self.inner.log(), log_key(self.id, 0), log_key(self.id, log_id.index + 1));
        let this = self.clone();
        blocking(move || this.write(batch)).await
    }
}
