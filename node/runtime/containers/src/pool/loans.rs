//! The instances that this node has borrowed from its peers, or lent to them.

use std::time::Duration;

use protocol::FullyQualifiedName;

use super::Pools;

impl Pools {
    /// The instances of `action` that this node has borrowed, less those that it has lent.
    pub fn borrowed_instances(&self, action: &FullyQualifiedName) -> isize {
        self.inner.counters.borrowed_instances(action)
    }

    /// Lowers the cap of `action` by one, if that instance is not in use, and if the node either lacks the memory for it or has
    /// not run the action for `unused_for`.
    pub fn withdraw_instance(&self, action: &FullyQualifiedName, unused_for: Duration) -> bool {
        self.decide(|admission| admission.withdraw_instance(action, unused_for))
    }

    /// Adds `change` to the cap of `action` on this node. Calls that run beyond a lowered cap go on.
    pub fn change_cap(&self, action: &FullyQualifiedName, change: isize) {
        self.decide(|admission| admission.change_cap(action, change));
    }
}
