//! Relates a call to the activation that has made it, which is its *parent*.
//!
//! A parent holds its container while it waits, so its children must go before further parents. A blocking call is always
//! a child. A non-blocking call is one only while its parent runs, which may be polling for the result. Otherwise an action
//! that keeps invoking itself would stay ahead of all other work. For the same reason, a chain of such calls is interrupted
//! by [`Parentage::detach`].

use std::{collections::HashSet, sync::Arc};

use parking_lot::Mutex;
use protocol::{
    FullyQualifiedName,
    call::{MAX_WAITING_ACTIONS, ParentId, Parentage},
};
use whisp_base::stable_hash::StableHasher;

/// Calls with more activations above them count as this deep, which bounds the reserves for children.
pub(crate) const MAX_DEPTH: u8 = 15;

/// The part of a [`Parentage`] that a queue keeps.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ParentLink {
    pub id: ParentId,
    pub is_waiting: bool,
    /// An action occurs twice among the call and the activations that wait for it.
    pub is_recursive: bool,
}

impl ParentLink {
    /// `None` if the call of the action `called` has no parent.
    pub fn new(parentage: &Parentage, called: &FullyQualifiedName) -> Option<Self> {
        let (id, actions) = (parentage.parent?, &parentage.waiting_actions);
        let has_repetition = actions.len() < usize::from(parentage.waiting).min(MAX_WAITING_ACTIONS);
        let is_recursive = has_repetition || actions.contains(&hash(called));
        Some(Self { id, is_waiting: parentage.waiting > 0, is_recursive })
    }
}

/// The parentage of a blocking call by `parent`, which is an activation of `action` at `depth` with the parentage `above`.
pub(super) fn of_child(mut above: Parentage, parent: ParentId, action: &FullyQualifiedName, depth: u8) -> Parentage {
    let own = hash(action);
    above.waiting_actions.retain(|other| *other != own);
    above.waiting_actions.insert(0, own);
    above.waiting_actions.truncate(MAX_WAITING_ACTIONS);
    let (depth, waiting) = ((depth + 1).min(MAX_DEPTH), above.waiting.saturating_add(1));
    Parentage { depth, parent: Some(parent), waiting, ..above }
}

fn hash(action: &FullyQualifiedName) -> u32 {
    StableHasher::new().name(action).finish() as u32
}

/// The activations of a node that have made a call and still run. No other lock is taken under this one.
#[derive(Debug, Default)]
pub(crate) struct RunningParents(Mutex<HashSet<ParentId>>);

/// Keeps a parent among the [`RunningParents`] until it is dropped.
#[derive(Debug)]
pub(crate) struct RunningParent {
    pub id: ParentId,
    all: Arc<RunningParents>,
}

impl RunningParents {
    pub fn register(self: &Arc<Self>) -> RunningParent {
        let id = rand::random();
        self.0.lock().insert(id);
        RunningParent { id, all: Arc::clone(self) }
    }

    pub fn contains(&self, id: Option<ParentId>) -> bool {
        id.is_some_and(|id| self.0.lock().contains(&id))
    }
}

impl Drop for RunningParent {
    fn drop(&mut self) {
        self.all.0.lock().remove(&self.id);
    }
}
