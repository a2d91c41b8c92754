//! Keeps what a node has summed for a namespace from outlasting that namespace's purge.
//!
//! A purge makes the nodes that it reaches commit their sums first. A node that was away commits them later, when the name
//! may have another user. So each sum remembers its namespace's generation, and is left out once that has been purged.

use protocol::{Activation, EntityName};
use whisp_entities::auth::Generations;

/// A sum that is not committed yet.
pub(super) struct PendingSum<T> {
    pub value: T,
    generation: u64,
}

impl<T: Default> PendingSum<T> {
    pub fn begin(generations: &Generations, namespace: &EntityName) -> Self {
        Self { value: T::default(), generation: generations.current(namespace).number }
    }
}

impl<T> PendingSum<T> {
    /// Another `value` that was made from this sum.
    pub fn with<U>(&self, value: U) -> PendingSum<U> {
        PendingSum { value, generation: self.generation }
    }

    /// Ask again for each attempt to commit the sum, because the node may have learned of a purge since.
    pub fn unless_purged(&self, generations: &Generations, namespace: &EntityName) -> Option<&T> {
        (self.generation >= generations.oldest(namespace).number).then_some(&self.value)
    }
}

/// Whether `record` is that of a call which this node has cancelled when it learned of a purge.
pub(super) fn was_ended_by_purge(generations: &Generations, record: &Activation) -> bool {
    record.response.is_cancelled() && record.start_ms < generations.oldest(&record.namespace).since_ms
}
