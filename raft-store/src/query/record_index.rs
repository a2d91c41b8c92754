//! Reads the indexes of records in list order: the newest start first, and by ID within a millisecond.

use std::{
    cmp::Reverse,
    collections::BinaryHeap,
    ops::{ControlFlow, RangeInclusive},
};

use protocol::{Activation, ActivationId, EntityName};
use rocksdb::DBRawIterator;

use super::shard::ActivationQuery;
use crate::{
    access_counts,
    apply::{
        self,
        activations::{self, buckets},
    },
    error::StoreError,
    key_spaces::{ByName, ByStart, DAYS, DaySpace},
    keys::KeyWriter,
    view::{Frozen, View},
};

/// The greater of two positions is listed first.
type Position = (u64, Reverse<ActivationId>);

pub(super) struct IndexEntry {
    start_ms: u64,
    pub id: ActivationId,
    source: Source,
}

/// Where an entry has been found.
enum Source {
    Bucket,
    ByName,
    /// With its value.
    ByStart(Vec<u8>),
}

impl IndexEntry {
    fn position(&self) -> Position {
        (self.start_ms, Reverse(self.id))
    }

    /// The record without its logs and result.
    pub fn summary(&self, view: &View<Frozen<'_>>, namespace: &EntityName) -> Result<Option<Activation>, StoreError> {
        match &self.source {
            Source::Bucket => activations::short_summary(view, self.id),
            Source::ByName => {
                activations::find_summary(view, &(self.id.day(), namespace.clone(), self.start_ms, self.id))
            }
            Source::ByStart(value) => activations::summary(view, self.id, value),
        }
    }
}

/// Visits a namespace's records of all `days`. Start times overlap between days, because a record's day is that of its
/// ID and work may be queued.
pub(super) fn merge_days(
    view: &View<Frozen<'_>>,
    days: &[u32],
    namespace: &EntityName,
    query: &ActivationQuery,
    mut visit: impl FnMut(&IndexEntry) -> Result<ControlFlow<()>, StoreError>,
) -> Result<(), StoreError> {
    let starts = query.since_ms.unwrap_or(0)..=query.upto_ms.unwrap_or(u64::MAX);
    let (mut readers, mut heads) = (Vec::new(), BinaryHeap::new());
    for day in days {
        let mut reader = IndexReader::new(view, *day, namespace, query.name.as_deref(), starts.clone());
        if let Some(entry) = reader.next()? {
            heads.push((entry.position(), readers.len()));
            readers.push((reader, entry));
        }
    }
    while let Some((_, index)) = heads.pop() {
        let (reader, entry) = &mut readers[index];
        if visit(entry)?.is_break() {
            return Ok(());
        }
        if let Some(next) = reader.next()? {
            heads.push((next.position(), index));
            *entry = next;
        }
    }
    Ok(())
}

/// Reads one day's index of a namespace, or of a name in it.
pub(super) struct IndexReader<'v> {
    view: &'v View<Frozen<'v>>,
    iterator: DBRawIterator<'v>,
    is_by_name: bool,
    starts: RangeInclusive<u64>,
    /// What remains of the bucket that the iterator has passed, with the next position last.
    bucket: Vec<Position>,
}

impl<'v> IndexReader<'v> {
    pub fn new(
        view: &'v View<Frozen<'v>>,
        day: u32,
        namespace: &EntityName,
        name: Option<&str>,
        starts: RangeInclusive<u64>,
    ) -> Self {
        let prefix = || {
            let mut out = KeyWriter::new(DAYS);
            out.u32(day).u8(if name.is_some() { ByName::SUB } else { ByStart::SUB }).text(namespace.as_str());
            if let Some(name) = name {
                out.text(name);
            }
            out
        };
        let mut from = prefix();
        from.newest_first(buckets::newest_start(*starts.end()));
        let iterator = view.range(&from.finish(), &apply::after_prefix(&prefix().finish()));
        Self { view, iterator, is_by_name: name.is_some(), starts, bucket: Vec::new() }
    }

    pub fn next(&mut self) -> Result<Option<IndexEntry>, StoreError> {
        while let Some(entry) = self.next_of_any_start()? {
            if entry.start_ms <= *self.starts.end() {
                return Ok((entry.start_ms >= *self.starts.start()).then_some(entry));
            }
        }
        Ok(None)
    }

    fn next_of_any_start(&mut self) -> Result<Option<IndexEntry>, StoreError> {
        loop {
            let current = self.current()?;
            if let Some((start_ms, Reverse(id))) = self.bucket.pop_if(|next| Some(*next) > current) {
                return Ok(Some(IndexEntry { start_ms, id, source: Source::Bucket }));
            }
            let Some((start_ms, Reverse(id))) = current else { return Ok(None) };
            let value = self.iterator.value().unwrap_or_default();
            access_counts::read(1, value.len());
            if buckets::is_bucket(value) {
                self.bucket.extend(buckets::entries(start_ms, value).map(|(start_ms, id)| (start_ms, Reverse(id))));
                self.bucket.sort_unstable();
                self.iterator.next();
                continue;
            }
            let source = if self.is_by_name { Source::ByName } else { Source::ByStart(value.to_vec()) };
            self.iterator.next();
            return Ok(Some(IndexEntry { start_ms, id, source }));
        }
    }

    /// The position in the iterator's key.
    fn current(&self) -> Result<Option<Position>, StoreError> {
        let Some(key) = self.iterator.key() else {
            self.iterator.status()?;
            return Ok(None);
        };
        let key = self.view.tail(key);
        let (start_ms, id) = if self.is_by_name {
            let (_, _, _, start_ms, id) = apply::key::<ByName>(key)?;
            (start_ms, id)
        } else {
            let (_, _, start_ms, id) = apply::key::<ByStart>(key)?;
            (start_ms, id)
        };
        Ok(Some((start_ms, Reverse(id))))
    }
}
