//! The accepted activations that this process has claimed: queued, running, or awaiting their record's commit. A shard
//! leader may deliver the same work twice; this set prevents a second run.

use std::{collections::HashMap, sync::Arc};

use parking_lot::Mutex;
use protocol::ActivationId;
use whisp_cluster::sessions::lifecycle::Waiting;

/// An id with its attempt.
type Work = (ActivationId, u32);

#[derive(Clone, Default)]
pub(super) struct InFlight(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    /// The value is `Some` for releasable work: accepted by its shard, owned by this node and not started.
    all: HashMap<Work, Option<Waiting>>,
    /// During shutdown, unstarted work stays in the set after its guard is dropped, so that it can be released.
    stopping: bool,
}

/// A claim on one activation. Drop it only when the work can no longer be redelivered.
pub(super) struct ClaimGuard {
    all: InFlight,
    work: Work,
}

impl InFlight {
    /// Claims the work, or returns `None` if it is already claimed.
    pub fn take(&self, waiting: Waiting) -> Option<ClaimGuard> {
        let work = (waiting.id, waiting.attempt);
        let all = &mut self.0.lock().all;
        if all.contains_key(&work) {
            return None;
        }
        all.insert(work, Some(waiting));
        Some(ClaimGuard { all: self.clone(), work })
    }

    /// Claims work with a new id that is about to be accepted. It is not releasable until [`ClaimGuard::waits`],
    /// because another node would run it although the call may still be rejected.
    pub fn take_new(&self, waiting: Waiting) -> ClaimGuard {
        let work = (waiting.id, waiting.attempt);
        self.0.lock().all.insert(work, None);
        ClaimGuard { all: self.clone(), work }
    }

    /// Marks the start of shutdown.
    pub fn stop(&self) {
        self.0.lock().stopping = true;
    }

    /// Returns each unstarted activation once, including those whose guard was dropped during shutdown.
    pub fn release(&self) -> Vec<Waiting> {
        self.0.lock().all.values_mut().filter_map(Option::take).collect()
    }
}

impl ClaimGuard {
    /// Marks the work as accepted and releasable.
    pub fn waits(&self, waiting: Waiting) {
        self.all.0.lock().all.insert(self.work, Some(waiting));
    }

    /// Marks the work as started or finished, and no longer releasable.
    pub fn begins(&self) {
        self.all.0.lock().all.insert(self.work, None);
    }
}

impl Drop for ClaimGuard {
    fn drop(&mut self) {
        let State { all, stopping } = &mut *self.all.0.lock();
        if !*stopping || all.get(&self.work).is_none_or(Option::is_none) {
            all.remove(&self.work);
        }
    }
}

#[cfg(test)]
mod tests {
    use protocol::ShardId;

    use super::*;

    fn waiting(attempt: u32) -> Waiting {
        Waiting { id: ActivationId::from_bytes([1; 16]), shard: ShardId(0), attempt }
    }

    #[test]
    fn work_is_taken_once_until_it_is_let_go() {
        let all = InFlight::default();
        let first = all.take(waiting(0)).expect("it is new");
        assert!(all.take(waiting(0)).is_none());
        assert!(all.take(waiting(1)).is_some(), "another attempt is other work");
        drop(first);
        assert!(all.take(waiting(0)).is_some());
    }

    #[test]
    fn what_waits_is_released_once_and_what_runs_is_not() {
        let all = InFlight::default();
        let (runs, waits) = (all.take(waiting(0)).expect("it is new"), all.take(waiting(1)).expect("it is new"));
        runs.begins();
        assert_eq!(all.release(), [waiting(1)]);
        assert_eq!(all.release(), []);
        drop((runs, waits));
        assert!(all.0.lock().all.is_empty());

        let waits = all.take(waiting(2));
        all.stop();
        drop(waits);
        assert_eq!(all.release(), [waiting(2)], "though nobody holds it any more");
    }

    #[test]
    fn what_may_be_refused_is_not_released() {
        let all = InFlight::default();
        all.stop();
        let (accepted, refused) = (all.take_new(waiting(0)), all.take_new(waiting(1)));
        assert!(all.take(waiting(0)).is_none());
        assert_eq!(all.release(), []);
        accepted.waits(waiting(0));
        drop((accepted, refused));
        assert_eq!(all.release(), [waiting(0)]);
    }
}
