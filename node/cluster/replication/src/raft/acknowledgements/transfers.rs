//! When entries or snapshot parts last moved towards each follower, which tells a slow follower from a stalled one.
//!
//! A follower proves progress by accepting a payload. That takes long on a slow link, so the bytes of an unfinished
//! call count too. If such a call fails, unfinished calls count again only after the follower has accepted a payload.
//! Resends to a follower whose disk is full or hangs are therefore no progress.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Instant,
};

use parking_lot::Mutex;
use protocol::NodeId;

use crate::raft::Groups;

impl Groups {
    /// When entries or snapshot parts of any group last moved from this node towards `node`.
    pub(crate) fn last_transfer_progress(&self, node: NodeId) -> Option<Instant> {
        self.0.acknowledgements.transfers.last_progress(node)
    }
}

#[derive(Clone, Default)]
pub(crate) struct Transfers(Arc<Mutex<BTreeMap<NodeId, Follower>>>);

#[derive(Default)]
struct Follower {
    moved_at: Option<Instant>,
    /// A call failed after it had moved, and no payload was accepted since.
    is_failing: bool,
}

impl Transfers {
    pub fn begin(&self, to: NodeId) -> Attempt {
        Attempt { transfers: self.clone(), to, has_moved: AtomicBool::new(false) }
    }

    pub fn retain(&self, is_listed: impl Fn(NodeId) -> bool) {
        self.0.lock().retain(|node, _| is_listed(*node));
    }

    fn last_progress(&self, node: NodeId) -> Option<Instant> {
        self.0.lock().get(&node)?.moved_at
    }
}

/// One call with a payload.
pub(crate) struct Attempt {
    transfers: Transfers,
    to: NodeId,
    has_moved: AtomicBool,
}

impl Attempt {
    pub fn moved(&self, now: Instant) {
        self.has_moved.store(true, Ordering::Relaxed);
        let mut followers = self.transfers.0.lock();
        let follower = followers.entry(self.to).or_default();
        if !follower.is_failing {
            follower.moved_at = Some(now);
        }
    }

    pub fn accepted(self, now: Instant) {
        self.transfers.0.lock().insert(self.to, Follower { moved_at: Some(now), is_failing: false });
    }

    pub fn failed(self) {
        if self.has_moved.into_inner() {
            self.transfers.0.lock().entry(self.to).or_default().is_failing = true;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn resends_are_no_progress_until_the_follower_accepts_one() {
        let (transfers, node, start) = (Transfers::default(), NodeId(2), Instant::now());
        let at = |second| start + Duration::from_secs(second);
        transfers.begin(node).failed();
        assert_eq!(transfers.last_progress(node), None);
        for second in 1..4 {
            let attempt = transfers.begin(node);
            attempt.moved(at(second));
            attempt.failed();
            assert_eq!(transfers.last_progress(node), Some(at(1)));
        }
        transfers.begin(node).accepted(at(4));
        assert_eq!(transfers.last_progress(node), Some(at(4)));
        transfers.begin(node).moved(at(5));
        assert_eq!(transfers.last_progress(node), Some(at(5)));
    }
}
