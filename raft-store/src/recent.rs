//! A cache of appended entries that are not applied yet. It saves replication and apply from reading back and decoding
//! entries that were just encoded. After a miss they read the log.

use std::collections::VecDeque;

use parking_lot::Mutex;

use crate::types::Entry;

/// Capacity per group, in encoded bytes. A group that falls further behind reads its log.
const MOST_BYTES: usize = 4 << 20;

/// Consecutive entries, the newest at the back.
#[derive(Default)]
pub(crate) struct Recent(Mutex<Kept>);

#[derive(Default)]
struct Kept {
    entries: VecDeque<(Entry, usize)>,
    bytes: usize,
}

impl Recent {
    /// Caches appended entries, each with its encoded size.
    pub fn appended(&self, entries: impl IntoIterator<Item = (Entry, usize)>) {
        let mut kept = self.0.lock();
        for (entry, bytes) in entries {
            let next = kept.entries.back().is_none_or(|(last, _)| last.log_id.index + 1 == entry.log_id.index);
            if !next || kept.bytes + bytes > MOST_BYTES {
                *kept = Kept::default();
            }
            kept.bytes += bytes;
            kept.entries.push_back((entry, bytes));
        }
    }

    /// Removes and returns the entries of `start..end`, and evicts earlier ones. Returns none if `start` is not cached.
    pub fn take(&self, start: u64, end: u64) -> Vec<Entry> {
        let mut kept = self.0.lock();
        while kept.entries.front().is_some_and(|(entry, _)| entry.log_id.index < start) {
            kept.pop();
        }
        let mut taken = Vec::new();
        while taken.len() as u64 + start < end
            && kept.entries.front().is_some_and(|(entry, _)| entry.log_id.index == start + taken.len() as u64)
        {
            taken.extend(kept.pop());
        }
        taken
    }

    /// Copies the entries of `start..end`, up to `limit` encoded bytes but at least one. Returns none if `start` is not
    /// cached.
    pub fn copy(&self, start: u64, end: u64, limit: usize) -> Vec<Entry> {
        let kept = self.0.lock();
        let first = kept.entries.front().map_or(u64::MAX, |(entry, _)| entry.log_id.index);
        let Some(skipped) = start.checked_sub(first) else { return Vec::new() };
        let mut left = limit;
        let wanted = kept.entries.iter().skip(skipped as usize).take(end.saturating_sub(start) as usize);
        let fitting = wanted.enumerate().take_while(|(place, (_, bytes))| {
            let fits = *place == 0 || *bytes <= left;
            left = left.saturating_sub(*bytes);
            fits
        });
        fitting.map(|(_, (entry, _))| entry.clone()).collect()
    }

    /// Clears the cache, because appended entries may be replaced.
    pub fn clear(&self) {
        *self.0.lock() = Kept::default();
    }
}

impl Kept {
    fn pop(&mut self) -> Option<Entry> {
        let (entry, bytes) = self.entries.pop_front()?;
        self.bytes -= bytes;
        Some(entry)
    }
}

#[cfg(test)]
mod tests {
    use openraft::{entry::RaftEntry, vote::RaftLeaderId};

    use super::*;
    use crate::types::{LeaderId, LogId};

    fn entry(index: u64) -> (Entry, usize) {
        (Entry::new_blank(LogId::new(LeaderId::new(1, 1).to_committed(), index)), 1 << 20)
    }

    fn indexes(taken: &[Entry]) -> Vec<u64> {
        taken.iter().map(|entry| entry.log_id.index).collect()
    }

    #[test]
    fn take_removes_consecutive_entries_from_the_requested_start() {
        let recent = Recent::default();
        recent.appended((5..9).map(entry));
        assert_eq!(indexes(&recent.take(4, 9)), [0; 0], "the first entry is not cached");
        assert_eq!(indexes(&recent.take(6, 8)), [6, 7]);
        assert_eq!(indexes(&recent.take(6, 8)), [0; 0]);
        assert_eq!(indexes(&recent.take(8, 20)), [8]);
    }

    #[test]
    fn copied_entries_stay_cached_until_they_are_taken() {
        let recent = Recent::default();
        recent.appended((5..8).map(entry));
        assert_eq!(indexes(&recent.copy(4, 8, usize::MAX)), [0; 0], "the first entry is not cached");
        assert_eq!(indexes(&recent.copy(8, 9, usize::MAX)), [0; 0]);
        assert_eq!(indexes(&recent.copy(6, 20, usize::MAX)), [6, 7]);
        assert_eq!(indexes(&recent.copy(5, 7, usize::MAX)), [5, 6]);
        assert_eq!(indexes(&recent.copy(5, 8, 2 << 20)), [5, 6]);
        assert_eq!(indexes(&recent.copy(5, 8, 1)), [5], "at least one entry");
        assert_eq!(indexes(&recent.take(5, 8)), [5, 6, 7]);
        assert_eq!(indexes(&recent.copy(5, 8, usize::MAX)), [0; 0]);
    }

    #[test]
    fn a_gap_or_an_overflow_resets_the_cache() {
        let recent = Recent::default();
        recent.appended([entry(1), entry(2), entry(7)]);
        assert_eq!(indexes(&recent.take(1, 9)), [0; 0]);
        recent.appended([entry(7)]);
        assert_eq!(indexes(&recent.take(7, 9)), [7]);
        recent.appended((10..20).map(entry));
        assert_eq!(indexes(&recent.take(10, 20)), [0; 0], "10 MiB exceed the capacity");
        recent.appended([entry(20)]);
        recent.clear();
        assert_eq!(indexes(&recent.take(20, 21)), [0; 0]);
    }
}
