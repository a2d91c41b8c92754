//! Relates a call to the activation that has made it, which is its *parent*.
//!
//! A parent holds its container while it waits, so its children must go before further parents. A blocking call is always
//! a child. A non-blocking call is one only while its parent runs, which may be polling for the result. Otherwise an action
//! that keeps invoking itself would stay ahead of all other work. For the same reason, a chain of such calls is interrupted
//! at [`MAX_DETACHED_DEPTH`].

use std::{collections::HashSet, num::NonZeroU64, sync::Arc};

use parking_lot::Mutex;
use protocol::FullyQualifiedName;
use whisp_base::stable_hash::StableHasher;

/// Calls with more activations above them count as this deep, which bounds the reserves for children.
pub(crate) const MAX_DEPTH: u8 = 15;
/// A non-blocking call that would be deeper does not count as a child. The activations above it overlap in time, but
/// are unlikely to be all waiting for each other.
const MAX_DETACHED_DEPTH: u8 = 8;
/// A longer cycle of actions is not recognized as a recursion.
pub const MAX_WAITING_ACTIONS: usize = 16;

/// Identifies a running parent. It is random, so it means nothing to another node or after a restart.
pub type ParentId = NonZeroU64;

/// What a call knows about the activations above it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Parentage {
    /// The number of running activations above the call, up to [`MAX_DEPTH`].
    pub depth: u8,
    pub parent: Option<ParentId>,
    /// The number of activations that wait for the call, each for the next.
    pub waiting: u16,
    /// The hashes of the waiting activations' actions without repetitions, the nearest first.
    pub waiting_actions: Vec<u32>,
}

/// The part of a [`Parentage`] that a queue keeps.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ParentLink {
    pub id: ParentId,
    pub is_waiting: bool,
    /// An action occurs twice among the call and the activations that wait for it.
    pub is_recursive: bool,
}

impl Parentage {
    /// Notes that nobody waits for the call.
    pub fn detach(&mut self) {
        self.waiting = 0;
        self.waiting_actions.clear();
        if self.depth > MAX_DETACHED_DEPTH {
            *self = Self::default();
        }
    }

    pub fn link_to(&self, called: &FullyQualifiedName) -> Option<ParentLink> {
        let (id, actions) = (self.parent?, &self.waiting_actions);
        let has_repetition = actions.len() < usize::from(self.waiting).min(MAX_WAITING_ACTIONS);
        let is_recursive = has_repetition || actions.contains(&hash(called));
        Some(ParentLink { id, is_waiting: self.waiting > 0, is_recursive })
    }

    /// The parentage of a blocking call by `parent`, which is an activation of `action` at `depth` and has this parentage.
    pub(super) fn of_child(mut self, parent: ParentId, action: &FullyQualifiedName, depth: u8) -> Self {
        let own = hash(action);
        self.waiting_actions.retain(|other| *other != own);
        self.waiting_actions.insert(0, own);
        self.waiting_actions.truncate(MAX_WAITING_ACTIONS);
        Self {
            depth: (depth + 1).min(MAX_DEPTH),
            parent: Some(parent),
            waiting: self.waiting.saturating_add(1),
            ..self
        }
    }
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
