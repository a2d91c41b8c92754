//! Which accepted activations this process has in hand: those that it will run, runs, or has run and not ended in their shard
//! yet. A shard's leader may tell it twice of the same work, and it must not run twice.

use std::{collections::HashMap, sync::Arc};

use parking_lot::Mutex;
use protocol::ActivationId;
use whisp_cluster::sessions::lifecycle::Waiting;

/// An id with its attempt.
type Work = (ActivationId, u32);

#[derive(Clone, Default)]
pub(super) struct InHand(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    /// With what waits: its shard knows it, it has not begun, and is this node's to place.
    all: HashMap<Work, Option<Waiting>>,
    /// What is let go now and has not begun is to be released.
    stopping: bool,
}

/// Holds one piece of work; dropped once nobody can be told of it any more.
pub struct Hold {
    all: InHand,
    work: Work,
}

impl InHand {
    /// `None`: it is in hand already.
    pub fn take(&self, waiting: Waiting) -> Option<Hold> {
        self.insert((waiting.id, waiting.attempt), Some(waiting))
    }

    /// The same for what is about to be accepted. Until [`Hold::waits`] it is not released: whoever got it would run it, though
    /// it may be refused.
    pub fn take_new(&self, waiting: Waiting) -> Option<Hold> {
        self.insert((waiting.id, waiting.attempt), None)
    }

    fn insert(&self, work: Work, waiting: Option<Waiting>) -> Option<Hold> {
        let all = &mut self.0.lock().all;
        if all.contains_key(&work) {
            return None;
        }
        all.insert(work, waiting);
        Some(Hold { all: self.clone(), work })
    }

    /// From now on nothing more begins.
    pub fn stop(&self) {
        self.0.lock().stopping = true;
    }

    /// All that waits, or did when it was let go, once.
    pub fn release(&self) -> Vec<Waiting> {
        self.0.lock().all.values_mut().filter_map(Option::take).collect()
    }
}

impl Hold {
    /// It was accepted, and waits.
    pub fn waits(&self, waiting: Waiting) {
        self.all.0.lock().all.insert(self.work, Some(waiting));
    }

    /// It begins or has its end, and waits no more.
    pub fn begins(&self) {
        self.all.0.lock().all.insert(self.work, None);
    }
}

impl Drop for Hold {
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
        let all = InHand::default();
        let first = all.take(waiting(0)).expect("it is new");
        assert!(all.take(waiting(0)).is_none());
        assert!(all.take(waiting(1)).is_some(), "another attempt is other work");
        drop(first);
        assert!(all.take(waiting(0)).is_some());
    }

    #[test]
    fn what_waits_is_released_once_and_what_runs_is_not() {
        let all = InHand::default();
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
        let all = InHand::default();
        all.stop();
        let (accepted, refused) = (all.take_new(waiting(0)).expect("it is new"), all.take_new(waiting(1)));
        assert!(all.take(waiting(0)).is_none());
        assert_eq!(all.release(), []);
        accepted.waits(waiting(0));
        drop((accepted, refused));
        assert_eq!(all.release(), [waiting(0)]);
    }
}
