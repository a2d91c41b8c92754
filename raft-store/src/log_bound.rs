//! Keeps a group's log short, in bytes: who was away for a while goes on with the log, and only who was away for long needs a
//! snapshot.

use std::{
    collections::VecDeque,
    sync::{Arc, atomic::Ordering},
    time::{Duration, Instant},
};

use openraft::async_runtime::WatchReceiver;
use parking_lot::Mutex;

use crate::{
    config::LOG_STEP_BYTES,
    store::{Group, Store},
    types::{GroupId, Raft},
};

/// Noting a snapshot takes microseconds once the entries before are applied.
const NOTED_WITHIN: Duration = Duration::from_secs(10);
/// Who got a snapshot goes on with the log behind it, or is gone again, by then.
const GOES_ON_WITHIN: Duration = Duration::from_secs(10);
/// Steps that are kept for those who read a snapshot: a gigabyte. Who is slower starts anew.
const MOST_STEPS: usize = 32;

/// Purges the log of `group` in steps of [`crate::LOG_STEP_BYTES`]. Ends when `raft` does. Run one per group, as a task.
pub async fn keep_log_short(store: Store, group: GroupId, raft: Raft) {
    let shared = store.inner.group(group);
    // What earlier processes left counts as well.
    let first = store.log(group).first().unwrap_or(0);
    let left = store.inner.log_size(group, first);
    // The task must not keep the database open.
    drop(store);
    // Up to which index each step goes; the oldest first.
    let mut steps = VecDeque::new();
    if left >= LOG_STEP_BYTES {
        let Ok(now) = raft.wait(None).metrics(|now| now.last_applied.is_some(), "first applied entry").await else {
            return;
        };
        let last = now.last_applied.map_or(first, |id| id.index.max(first));
        // All but the newest step, as if entries were of one size.
        steps.push_back(last - ((last - first) as f64 * LOG_STEP_BYTES as f64 / left as f64) as u64);
    }
    shared.appended(left.min(LOG_STEP_BYTES));
    // Of these there is news when the group's leader changes or it ends, not with every entry.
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
                    // What came after the last step was full has told so, too.
                    continue;
                }
                shared.log_bytes.fetch_sub(appended, Ordering::Relaxed);
                let Some(applied) = raft.metrics().borrow_watched().last_applied else { continue };
                steps.push_back(applied.index);
                let needed_from = shared.snapshots.oldest(Instant::now());
                let Some(end) = due(&mut steps, |step| needed_from.is_none_or(|from| step <= from)) else { continue };
                // A snapshot notes that all up to `end` is in the state; then the entries may go.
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
            }
        }
    }
}

/// Takes the steps that may go and returns the last of them. The newest stays in any case.
fn due(steps: &mut VecDeque<u64>, may_go: impl Fn(u64) -> bool) -> Option<u64> {
    let mut last = None;
    while steps.len() > 1 && (may_go(steps[0]) || steps.len() > MOST_STEPS) {
        last = steps.pop_front();
    }
    last
}

/// Snapshots that are read, or were a moment ago: who got one needs the log behind it.
#[derive(Debug, Default)]
pub(crate) struct SnapshotsInUse(Mutex<Vec<InUse>>);

#[derive(Debug)]
struct InUse {
    number: u64,
    /// Of the last entry in it.
    index: u64,
    ended: Option<Instant>,
}

/// A snapshot of a group, until it is dropped.
pub(crate) struct SnapshotUse {
    group: Arc<Group>,
    number: u64,
    /// Else it was a note of where the group stands, and nobody needs the log behind it.
    pub is_read: bool,
}

impl SnapshotUse {
    /// Before the snapshot is taken.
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
    /// The index from which on the log is needed; `None`: it is not. Forgets those that count no more.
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
    fn steps_go_unless_a_snapshot_needs_what_is_behind_it() {
        let mut steps: VecDeque<u64> = [10, 20, 30, 40].into();
        assert_eq!(due(&mut steps, |step| step <= 25), Some(20));
        assert_eq!(due(&mut steps, |step| step <= 25), None);
        assert_eq!(due(&mut steps, |_| true), Some(30));
        assert_eq!(due(&mut steps, |_| true), None, "the newest stays");
        steps.extend((5..=40).map(|step| step * 10));
        assert_eq!(due(&mut steps, |_| false), Some(80), "but not without end");
    }

    #[test]
    fn a_snapshot_counts_for_a_while_after_it_was_read() {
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
        assert_eq!(group.snapshots.oldest(now), None, "nobody read it");
    }
}
