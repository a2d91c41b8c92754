//! The handle through which pools and leases hold a container.

use std::time::Instant;

use serde::{Deserialize, Serialize};

/// A container of this node in this process; also the counter in its name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct ContainerId(pub u64);

/// How an activation obtained its container.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum StartKind {
    /// The container was created for the activation.
    Cold,
    /// The container existed but was not initialized.
    Prewarmed,
    /// The container was already initialized.
    Warm,
}

/// A container handle with its accounting data. Each user of a shared container has one.
#[derive(Debug)]
pub struct Held<C> {
    pub id: ContainerId,
    pub bytes: u64,
    /// How it starts its next activation; [`StartKind::Warm`] only if it has its code.
    pub start: StartKind,
    pub container: C,
}

/// A container nobody uses.
#[derive(Debug)]
pub struct Idle<C> {
    pub held: Held<C>,
    pub last_used: Instant,
}

impl<C> Idle<C> {
    pub(crate) fn has_code(&self) -> bool {
        self.held.start == StartKind::Warm
    }
}

/// A container handle that concurrent activations can share.
pub trait Share: Sized {
    /// Two handles to one container.
    fn split(self) -> (Self, Self);
    /// Merges two handles, keeping the state that `other` recorded.
    fn join(self, other: Self) -> Self;
    /// Whether the current worker used the container last, and so calls it at less cost than others.
    fn is_local(&self) -> bool {
        false
    }
}

#[cfg(test)]
impl<T: Copy + Eq + std::fmt::Debug> Share for T {
    fn split(self) -> (Self, Self) {
        (self, self)
    }

    fn join(self, other: Self) -> Self {
        assert_eq!(self, other, "handles to one container");
        self
    }
}

impl<C: Share> Held<C> {
    pub(crate) fn split(self) -> (Self, Self) {
        let Self { id, bytes, start, container } = self;
        let (kept, given) = container.split();
        (Self { id, bytes, start, container: kept }, Self { id, bytes, start, container: given })
    }

    pub(crate) fn join(self, other: Self) -> Self {
        // An initialized container stays initialized.
        let start = if other.start == StartKind::Warm { StartKind::Warm } else { self.start };
        Self { start, container: self.container.join(other.container), ..self }
    }
}
