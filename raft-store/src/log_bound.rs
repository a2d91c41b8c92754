//! Bounds the size of a group's log in bytes. A follower catches up from the log after a short absence, and needs a
//! snapshot only after a long one.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use openraft::{Instant as _, async_runtime::WatchReceiver};
use parking_lot::Mutex;

use crate::{
    config::LOG_STEP_BYTES,
    store::{Group, Store},
    types::{GroupId, Raft},
};

/// Timeout for building a snapshot, which takes microseconds once the preceding entries are applied.
const NOTED_WITHIN: Duration = Duration::from_secs(10);
/// Grace period after a snapshot was read, within which its receiver has resumed log replication or is gone again.
const GOES_ON_WITHIN: Duration = Duration::from_secs(10);
/// Maximum number of steps retained for followers that catch up: 1 GiB. A slower one needs a new snapshot.
const MOST_STEPS: usize = 32;
/// The log is not retained for a follower that has been silent for this long.
const FOLLOWER_TIMEOUT: Duration = Duration::from_secs(2);

/// Purges the log of `group` in steps of [`crate::LOG_STEP_BYTES`]. Ends when `raft` does. Run one per group, as a
/// task.
pub async fn keep_log_short(store: Store, group: GroupId, raft: Raft) {
    let shared = store.inner.group(group);
    // The log that earlier processes left counts too.
    let first = store.log(group).first().unwrap_or(0);
    let left = store.inner.log_size(group, first);
    // The task must not keep the database open.
    drop(store);
    // The last index of each step, oldest first.
    let mut steps = VecDeque::new();
    if left >= LOG_STEP_BYTES {
        let Ok(now) = raft.wait(None).metrics(|now| now.last_applied.is_some(), "first applied entry").await else {
            return;
        };
        let last = now.last_applied.map_or(first, |id| id.index.max(first));
        // Estimate where the newest step begins, assuming entries of equal size.
        steps.push_back(last - ((last - first) as f64 * LOG_STEP_BYTES as f64 / left as f64) as u64);
    }
    shared.appended(left.min(LOG_STEP_BYTES));
    let mut followers = Followers::default();
    // Like `steps`, but including those whose purge openraft may have postponed.
    let mut recent_steps = VecDeque::new();
    // Server metrics change when the leader changes or the group stops, not with every entry.
    let mut server = raft.server_metrics();
    loop {
        tokio::select! {
            changed = server.changed() => {
                if changed.is_err() {
                    return;
                }
            }
            () = shared.log_is_long.notified() => {
                let appended = shared.log_bytes.load(Ordering::Relaxed);
                if appended < LOG_STEP_BYTES {
                    // A stale notification, from an append after the previous step was full.
                    continue;
                }
                shared.log_bytes.fetch_sub(appended, Ordering::Relaxed);
                let Some(applied) = raft.metrics().borrow_watched().last_applied else { continue };
                steps.push_back(applied.index);
                recent_steps.push_back(applied.index);
                let overdue = due(&mut recent_steps, |_| false);
                let catching_up = followers.slowest_advancing(answering_followers(&raft));
                let needed_from = shared.snapshots.oldest(Instant::now()).into_iter().chain(catching_up).min();
                let Some(end) = due(&mut steps, |step| needed_from.is_none_or(|from| step <= from)) else { continue };
                // Entries up to `end` can be purged only after a snapshot covers them.
                if raft.trigger().snapshot().await.is_err() {
                    return;
                }
                let wait = raft.wait(Some(NOTED_WITHIN));
                if let Err(error) = wait.metrics(|now| now.snapshot.map(|id| id.index) >= Some(end), "snapshot").await {
                    tracing::warn!(%group, %error, "log compaction skipped: snapshot did not complete");
                    continue;
                }
                if raft.trigger().purge_log(end).await.is_err() {
                    return;
                }
                if let Some(last) = overdue {
                    shared.overdue.0.store(last + 1, Ordering::Relaxed);
                }
            }
        }
    }
}

/// Removes the steps that may be purged and returns the last of them. The newest step is always kept.
fn due(steps: &mut VecDeque<u64>, may_go: impl Fn(u64) -> bool) -> Option<u64> {
    let mut last = None;
    while steps.len() > 1 && (may_go(steps[0]) || steps.len() > MOST_STEPS) {
        last = steps.pop_front();
    }
    last
}

/// The last index that each responsive follower has, if this node leads.
fn answering_followers(raft: &Raft) -> BTreeMap<u64, u64> {
    let metrics = raft.metrics().borrow_watched().clone();
    let heard = metrics.heartbeat.unwrap_or_default();
    let answers =
        |node: &u64| heard.get(node).and_then(Option::as_ref).is_some_and(|at| at.elapsed() < FOLLOWER_TIMEOUT);
    let matched = metrics.replication.into_iter().flatten();
    matched.filter(|(node, _)| answers(node)).filter_map(|(node, id)| Some((node, id?.index))).collect()
}

/// The followers' last indexes at the previous step.
#[derive(Default)]
struct Followers(BTreeMap<u64, u64>);

impl Followers {
    /// The lowest of the `matched` indexes that has changed since the previous call.
    fn slowest_advancing(&mut self, matched: BTreeMap<u64, u64>) -> Option<u64> {
        let before = std::mem::replace(&mut self.0, matched);
        let advancing = self.0.iter().filter(|(node, index)| before.get(node) != Some(index));
        advancing.map(|(_, index)| *index).min()
    }
}

/// The entries of a log that are beyond its limit of 1 GiB.
///
/// openraft postpones a purge while a follower is being sent any of its entries, which has no end if the follower's
/// link is slower than the writes. An append of such an entry must therefore fail.
#[derive(Debug, Clone, Default)]
pub struct OverdueEntries(Arc<AtomicU64>);

impl OverdueEntries {
    pub fn contains(&self, index: u64) -> bool {
        index < self.0.load(Ordering::Relaxed)
    }
}

impl Store {
    pub fn overdue_entries(&self, group: GroupId) -> OverdueEntries {
        self.inner.group(group).overdue.clone()
    }
}

/// Snapshots that are being read or were read recently. Their receivers need the log entries that follow them.
#[derive(Debug, Default)]
pub(crate) struct SnapshotsInUse(Mutex<Vec<InUse>>);

#[derive(Debug)]
struct InUse {
    number: u64,
    /// Index of the last entry in the snapshot.
    index: u64,
    ended: Option<Instant>,
}

/// A guard that registers a snapshot of a group as in use.
pub(crate) struct SnapshotUse {
    group: Arc<Group>,
    number: u64,
    /// Whether data was read. If not, the snapshot only recorded a position, and the log need not be retained for it.
    pub is_read: bool,
}

impl SnapshotUse {
    /// Must be called before the snapshot is taken.
    pub fn begin(group: &Arc<Group>) -> Self {
        group.snapshots.oldest(Instant::now());
        let mut all = group.snapshots.0.lock();
        let number = all.last().map_or(0, |last| last.number + 1);
        all.push(InUse { number, index: group.applied.load(Ordering::Acquire), ended: None });
        Self { group: Arc::clone(group), number, is_read: false }
    }
}

impl Drop for SnapshotUse {
    fn drop(&mut self) {
        let mut all = self.group.snapshots.0.lock();
        let Some(at) = all.iter().position(|used| used.number == self.number) else { return };
        if self.is_read {
            all[at].ended = Some(Instant::now());
        } else {
            all.remove(at);
        }
    }
}

impl SnapshotsInUse {
    /// The index from which the log must be retained, if any. Removes the snapshots whose grace period has expired.
    fn oldest(&self, now: Instant) -> Option<u64> {
        let mut all = self.0.lock();
        all.retain(|used| used.ended.is_none_or(|ended| now.saturating_duration_since(ended) < GOES_ON_WITHIN));
        all.iter().map(|used| used.index).min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steps_are_purged_unless_a_snapshot_receiver_needs_them() {
        let mut steps: VecDeque<u64> = [10, 20, 30, 40].into();
        assert_eq!(due(&mut steps, |step| step <= 25), Some(20));
        assert_eq!(due(&mut steps, |step| step <= 25), None);
        assert_eq!(due(&mut steps, |_| true), Some(30));
        assert_eq!(due(&mut steps, |_| true), None, "the newest step is kept");
        steps.extend((5..=40).map(|step| step * 10));
        assert_eq!(due(&mut steps, |_| false), Some(80), "the retained steps are bounded");
    }

    #[test]
    fn a_follower_retains_the_log_only_while_it_advances() {
        let mut followers = Followers::default();
        assert_eq!(followers.slowest_advancing([(2, 100), (3, 10)].into()), Some(10));
        assert_eq!(followers.slowest_advancing([(2, 200), (3, 11)].into()), Some(11));
        assert_eq!(followers.slowest_advancing([(2, 300), (3, 11)].into()), Some(300));
        assert_eq!(followers.slowest_advancing(BTreeMap::new()), None);
    }

    #[test]
    fn a_snapshot_retains_the_log_for_a_grace_period_after_it_was_read() {
        let group = Arc::new(Group::new(1, 7));
        let mut first = SnapshotUse::begin(&group);
        first.is_read = true;
        group.applied.store(9, Ordering::Release);
        let mut second = SnapshotUse::begin(&group);
        let now = Instant::now();
        assert_eq!(group.snapshots.oldest(now), Some(7));
        drop(first);
        assert_eq!(group.snapshots.oldest(now), Some(7));
        assert_eq!(group.snapshots.oldest(now + 2 * GOES_ON_WITHIN), Some(9));
        second.is_read = true;
        drop(second);
        assert_eq!(group.snapshots.oldest(now), Some(9));
        assert_eq!(group.snapshots.oldest(now + 2 * GOES_ON_WITHIN), None);
        drop(SnapshotUse::begin(&group));
        assert_eq!(group.snapshots.oldest(now), None, "the snapshot was never read");
    }
}
