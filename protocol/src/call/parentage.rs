//! Relates a call to the activation that has made it, which is its *parent*.

use std::num::NonZeroU64;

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
    /// The number of running activations above the call, up to the limit of admission.
    pub depth: u8,
    pub parent: Option<ParentId>,
    /// The number of activations that wait for the call, each for the next.
    pub waiting: u16,
    /// The hashes of the waiting activations' actions without repetitions, the nearest first.
    pub waiting_actions: Vec<u32>,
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
}
