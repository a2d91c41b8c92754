//! Finds the activations that a host has stored since the previous poll.
//!
//! A host lists activations by start time, but stores each when it ends, so a new record can appear anywhere in the
//! list. A cursor would miss it. [`Window`] instead remembers the IDs of recent activations and compares their number
//! with the host's count. Only time ranges whose counts differ are listed, so an idle poll costs one request.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::RangeInclusive,
};

/// Maximum number of remembered activations, about 10 MB.
pub(super) const CAPACITY: usize = 100_000;

/// A long period is read in slices of at most this many activations, so that its first ones appear at once.
const SLICE: usize = 1000;

/// Start times, in milliseconds since the epoch.
pub(super) type Range = RangeInclusive<u64>;

/// The start time and the ID of an activation.
pub(super) type Key = (u64, String);

/// The activation records of a host.
pub(super) trait Records {
    type Error;

    fn count(&self, range: &Range) -> Result<usize, Self::Error>;

    /// One page, whose size the host chooses, with the newest start first.
    fn page(&self, range: &Range, skip: usize) -> Result<Vec<Key>, Self::Error>;
}

#[derive(Debug, Clone, Copy)]
struct Entry {
    /// Whether the latest listing had it. An expired record stays in the window, because a replica that lags only seems
    /// to have lost it, and it must not be delivered again.
    is_stored: bool,
    is_delivered: bool,
}

/// The known activations that started at `floor` or later.
#[derive(Debug)]
pub(super) struct Window {
    floor: u64,
    capacity: usize,
    entries: BTreeMap<Key, Entry>,
    overflowed: bool,
    /// The start from which the host's activations have never been listed. `None` once all have been.
    unlisted_from: Option<u64>,
}

impl Window {
    /// A window in which every activation that started at `floor` or later is new.
    pub fn since(floor: u64) -> Self {
        Self { floor, capacity: CAPACITY, entries: BTreeMap::new(), overflowed: false, unlisted_from: Some(floor) }
    }

    /// A window in which the stored activations are old, except for the newest `keep`. It reaches back over `lookback`
    /// more, to notice the activations that started among them and are still running.
    pub fn after<R: Records>(records: &R, keep: usize, lookback: usize) -> Result<Self, R::Error> {
        let keys = newest(records, &(0..=u64::MAX), keep + lookback)?;
        let mut window = Self { unlisted_from: None, ..Self::since(0) };
        let old = keys.len().saturating_sub(keep);
        for (index, key) in keys.iter().enumerate() {
            window.entries.insert(key.clone(), Entry { is_stored: true, is_delivered: index < old });
        }
        if let Some((oldest, _)) = keys.first().filter(|_| keys.len() >= keep + lookback) {
            // The listing may have stopped within this millisecond.
            window.raise_floor(oldest.saturating_add(1));
        }
        Ok(window)
    }

    /// Adds the next slice of a long period that has never been listed. Returns false if [`Self::refresh`] can add the rest.
    pub fn catch_up<R: Records>(&mut self, records: &R) -> Result<bool, R::Error> {
        let Some(first) = self.unlisted_from else { return Ok(false) };
        let slice = first_slice(records, &(first..=u64::MAX))?;
        if *slice.end() < u64::MAX {
            self.replace(&slice, newest(records, &slice, self.capacity)?);
        }
        self.unlisted_from = slice.end().checked_add(1);
        Ok(self.unlisted_from.is_some())
    }

    /// Adds the records that are new on the host. After an error, the next call continues the work.
    pub fn refresh<R: Records>(&mut self, records: &R) -> Result<(), R::Error> {
        let mut ranges = vec![self.floor..=u64::MAX];
        while let Some(range) = ranges.pop() {
            let (first, last) = (self.floor.max(*range.start()), *range.end());
            let range = first..=last;
            // A count costs the host more than a page, and cannot spare the page of a range in which nothing is known.
            let known = self.stored_starts(&range).count();
            if range.is_empty() || known > 0 && records.count(&range)? == known {
                continue;
            }
            let mut page = records.page(&range, 0)?;
            page.retain(|(start, _)| range.contains(start));
            let Some(oldest) = page.iter().map(|(start, _)| *start).min() else {
                self.replace(&range, BTreeSet::new());
                continue;
            };
            // The page holds all later starts, but perhaps not all of its oldest millisecond.
            let unread = if oldest < last {
                self.replace(&(oldest + 1..=last), page.into_iter().filter(|(start, _)| *start > oldest).collect());
                Some(oldest)
            } else {
                self.replace(&(last..=last), newest(records, &(last..=last), self.capacity)?);
                last.checked_sub(1)
            };
            ranges.extend(unread.into_iter().flat_map(|unread| self.halves(first..=unread)));
        }
        Ok(())
    }

    /// The activations that have not been delivered, the oldest start first.
    pub fn pending(&self) -> Vec<Key> {
        self.entries.iter().filter(|(_, entry)| !entry.is_delivered).map(|(key, _)| key.clone()).collect()
    }

    pub fn mark_delivered(&mut self, key: &Key) {
        if let Some(entry) = self.entries.get_mut(key) {
            entry.is_delivered = true;
        }
    }

    /// Whether undelivered activations were dropped for lack of capacity since the previous call.
    pub fn take_overflow(&mut self) -> bool {
        std::mem::take(&mut self.overflowed)
    }

    fn stored_starts(&self, range: &Range) -> impl Iterator<Item = u64> {
        let from = self.entries.range((*range.start(), String::new())..);
        let within = from.take_while(|((start, _), _)| start <= range.end());
        within.filter(|(_, entry)| entry.is_stored).map(|((start, _), _)| *start)
    }

    /// Splits `range` at its median known start, so that finding one late record takes a logarithmic number of requests.
    fn halves(&self, range: Range) -> Vec<Range> {
        let median = self.stored_starts(&range).nth(self.stored_starts(&range).count() / 2);
        match median {
            Some(median) if median < *range.end() => vec![*range.start()..=median, median + 1..=*range.end()],
            _ => vec![range],
        }
    }

    /// Records that `stored` is all that the host has in `range`.
    fn replace(&mut self, range: &Range, stored: BTreeSet<Key>) {
        let from = self.entries.range_mut((*range.start(), String::new())..);
        from.take_while(|((start, _), _)| start <= range.end()).for_each(|(_, entry)| entry.is_stored = false);
        for key in stored {
            self.entries.entry(key).or_insert(Entry { is_stored: true, is_delivered: false }).is_stored = true;
        }
        let excess = self.entries.len().saturating_sub(self.capacity);
        if let Some(&(start, _)) = self.entries.keys().take(excess).next_back() {
            self.raise_floor(start.saturating_add(1));
        }
    }

    fn raise_floor(&mut self, floor: u64) {
        self.floor = floor;
        while let Some(entry) = self.entries.first_entry().filter(|entry| entry.key().0 < floor) {
            self.overflowed |= !entry.remove().is_delivered;
        }
    }
}

/// A beginning of `range` that has at most [`SLICE`] records, or only one millisecond. The host lists the newest first, so
/// this halves the range until no record is left after skipping that many.
pub(super) fn first_slice<R: Records>(records: &R, range: &Range) -> Result<Range, R::Error> {
    let (first, mut last) = (*range.start(), *range.end());
    while first < last
        && let Some(&(start, _)) = records.page(&(first..=last), SLICE)?.first()
    {
        last = first.midpoint(start.clamp(first, last));
    }
    Ok(first..=last)
}

/// The newest `limit` records of `range`, or all if there are fewer. A record that is stored meanwhile shifts later
/// pages, which repeats records but skips none.
pub(super) fn newest<R: Records>(records: &R, range: &Range, limit: usize) -> Result<BTreeSet<Key>, R::Error> {
    let (mut keys, mut skip) = (BTreeSet::new(), 0);
    // The second bound ends the loop if the host ignores `skip`.
    while keys.len() < limit && skip < limit.saturating_add(CAPACITY) {
        let page = records.page(range, skip)?;
        if page.is_empty() {
            break;
        }
        skip += page.len();
        keys.extend(page.into_iter().filter(|(start, _)| range.contains(start)));
    }
    while keys.len() > limit {
        keys.pop_first();
    }
    Ok(keys)
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use proptest::prelude::*;

    use super::*;

    const PAGE: usize = 5;

    #[derive(Default)]
    struct Host {
        records: BTreeSet<Key>,
        next_id: usize,
        requests: Cell<usize>,
        /// The number of the request that fails.
        failure: Option<usize>,
    }

    impl Host {
        fn store(&mut self, start: u64) -> Key {
            self.next_id += 1;
            // IDs are unrelated to the order of storage.
            let key = (start, format!("{:x}", self.next_id.reverse_bits()));
            self.records.insert(key.clone());
            key
        }

        fn select(&self, range: &Range) -> Result<impl Iterator<Item = &Key>, ()> {
            self.requests.set(self.requests.get() + 1);
            let selected = self.records.iter().rev().filter(|(start, _)| range.contains(start));
            if self.failure == Some(self.requests.get()) { Err(()) } else { Ok(selected) }
        }
    }

    impl Records for Host {
        type Error = ();

        fn count(&self, range: &Range) -> Result<usize, ()> {
            Ok(self.select(range)?.count())
        }

        fn page(&self, range: &Range, skip: usize) -> Result<Vec<Key>, ()> {
            Ok(self.select(range)?.skip(skip).take(PAGE).cloned().collect())
        }
    }

    fn poll(window: &mut Window, host: &Host) -> Vec<Key> {
        while window.refresh(host).is_err() {}
        let pending = window.pending();
        pending.iter().for_each(|key| window.mark_delivered(key));
        pending
    }

    #[test]
    fn the_first_records_of_a_long_period_come_before_the_rest_is_listed() {
        let requests_until_first = |count: u64| {
            let (mut host, mut window) = (Host::default(), Window::since(0));
            let stored: BTreeSet<Key> = (0..count).map(|n| host.store(1_000_000 + n / 3)).collect();
            let (mut delivered, mut requests) = (Vec::new(), None);
            while window.catch_up(&host).unwrap() {
                for key in window.pending() {
                    requests.get_or_insert(host.requests.get());
                    window.mark_delivered(&key);
                    delivered.push(key);
                }
            }
            delivered.extend(poll(&mut window, &host));
            assert_eq!(delivered, Vec::from_iter(stored));
            requests.unwrap()
        };
        assert!([1500, 6000].map(requests_until_first).iter().all(|requests| *requests < SLICE / PAGE + 50));
    }

    proptest! {
        /// Few distinct starts put more than a page into one millisecond, and any start may be stored at any time.
        #[test]
        fn every_record_is_delivered_once(
            spread in 1..60u64,
            bursts in prop::collection::vec((prop::collection::vec(any::<u64>(), 0..40), 1..30usize), 1..8),
        ) {
            let (mut host, mut window) = (Host::default(), Window::since(0));
            for (starts, failure) in bursts {
                let stored: BTreeSet<_> = starts.iter().map(|start| host.store(start % spread)).collect();
                host.failure = Some(host.requests.get() + failure);
                prop_assert_eq!(poll(&mut window, &host), Vec::from_iter(stored));
            }
        }
    }

    #[test]
    fn an_idle_poll_is_one_request_and_a_late_record_is_found_by_bisection() {
        let mut host = Host::default();
        (0..1000).for_each(|start| drop(host.store(start)));
        let mut window = Window::after(&host, 2, 2000).unwrap();
        host.requests.set(0);
        assert_eq!(poll(&mut window, &host).iter().map(|key| key.0).collect::<Vec<_>>(), [998, 999]);
        assert_eq!(host.requests.take(), 1);
        let late = host.store(3);
        assert_eq!(poll(&mut window, &host), [late]);
        assert!(host.requests.get() < 40, "{} requests, where paging takes 200", host.requests.get());
    }

    #[test]
    fn a_new_period_is_paged_without_counts() {
        let mut host = Host::default();
        (0..1000).for_each(|start| drop(host.store(start)));
        assert_eq!(poll(&mut Window::since(0), &host).len(), 1000);
        // Each page repeats the oldest millisecond of the previous one.
        assert!(host.requests.get() <= 1000 / (PAGE - 1) + 3, "{} requests", host.requests.get());
    }

    #[test]
    fn records_that_expire_or_reappear_are_not_repeated() {
        let (mut host, mut window) = (Host::default(), Window::since(0));
        (0..20).for_each(|start| drop(host.store(start)));
        assert_eq!(poll(&mut window, &host).len(), 20);
        let all = host.records.clone();
        host.records.retain(|(start, _)| *start >= 12);
        let new = host.store(15);
        assert_eq!(poll(&mut window, &host), [new]);
        host.requests.set(0);
        assert_eq!((poll(&mut window, &host), host.requests.get()), (vec![], 1));
        host.records.extend(all);
        assert_eq!(poll(&mut window, &host), []);
    }

    #[test]
    fn history_beyond_the_lookback_stays_hidden() {
        let mut host = Host::default();
        (0..30).for_each(|number| drop(host.store(number / 4)));
        let mut window = Window::after(&host, 0, 7).unwrap();
        assert_eq!((poll(&mut window, &host), window.take_overflow()), (vec![], false));
    }

    #[test]
    fn a_burst_beyond_the_capacity_keeps_the_newest_and_is_reported() {
        let (mut host, mut window) = (Host::default(), Window { capacity: 10, ..Window::since(0) });
        for start in 0..30 {
            let key = host.store(start);
            assert_eq!((poll(&mut window, &host), window.take_overflow()), (vec![key], false));
        }
        let burst: Vec<_> = (30..60).map(|start| host.store(start)).collect();
        assert_eq!((poll(&mut window, &host), window.take_overflow()), (burst[20..].to_vec(), true));
        assert_eq!(window.entries.len(), 10);
    }
}
