//! How many workers a node claims. Admission then decides when each may run beside the tasks and servers.

use std::collections::HashMap;

use protocol::{ByteSize, EntityName};
use whisp_containers::admission::server_reserve;
use whisp_entities::scales::MAX_WORKERS;

/// The workers of one namespace may have half of the memory, and all workers three quarters. They also leave room for a
/// server of the largest app among them.
#[derive(Debug, Clone, Default)]
pub(crate) struct WorkerBudget {
    node: u64,
    total: u64,
    largest: u64,
    namespaces: HashMap<EntityName, u64>,
}

impl WorkerBudget {
    /// An unused budget of a node with `memory` for containers.
    pub fn new(memory: ByteSize) -> Self {
        Self { node: memory.bytes(), ..Self::default() }
    }

    /// Counts a worker if it fits.
    pub fn try_add(&mut self, namespace: &EntityName, memory: ByteSize) -> bool {
        let own = self.namespaces.get(namespace).unwrap_or(&0) + memory.bytes();
        let reserve = server_reserve(self.node, self.largest.max(memory.bytes()));
        let fits = own <= self.node / 2 && self.total + memory.bytes() + reserve <= self.node;
        if fits {
            self.add(namespace, memory);
        }
        fits
    }

    /// How many more workers with `memory` fit, if their app's server needs `server`.
    pub fn capacity(&self, namespace: &EntityName, memory: ByteSize, server: ByteSize) -> usize {
        let mut budget = Self { largest: self.largest.max(server.bytes()), ..self.clone() };
        (0..MAX_WORKERS).take_while(|_| budget.try_add(namespace, memory)).count()
    }

    /// Counts a worker that exists already.
    pub fn add(&mut self, namespace: &EntityName, memory: ByteSize) {
        *self.namespaces.entry(namespace.clone()).or_default() += memory.bytes();
        self.total += memory.bytes();
        self.largest = self.largest.max(memory.bytes());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fill(budget: &mut WorkerBudget, namespace: &str, memory_mb: u64) -> usize {
        let namespace = EntityName::new(namespace).unwrap();
        (0..100).filter(|_| budget.try_add(&namespace, ByteSize::mib(memory_mb))).count()
    }

    #[test]
    fn a_namespace_leaves_memory_to_others_and_all_leave_some_to_requests() {
        let mut budget = WorkerBudget::new(ByteSize::mib(2048));
        assert_eq!(["a", "b", "c"].map(|namespace| fill(&mut budget, namespace, 256)), [4, 2, 0]);
    }

    #[test]
    fn a_server_of_the_largest_app_still_fits() {
        let mut budget = WorkerBudget::new(ByteSize::mib(2048));
        assert_eq!([fill(&mut budget, "a", 896), fill(&mut budget, "b", 128)], [1, 2]);
    }
}
