//! The actions for whose accepted work this node is finding a container, and why it finds none.

use std::collections::HashMap;

use parking_lot::Mutex;
use whisp_entities::resolved::ResolvedAction;

use crate::job::QueueKey;

#[derive(Default)]
pub(crate) struct PlacingTable(Mutex<HashMap<QueueKey, PlacingAction>>);

#[derive(Clone, Default)]
pub(crate) struct PlacingAction {
    /// The activations that have left the queue to find a container.
    pub searching: usize,
    pub memory_mb: u64,
    pub concurrency: usize,
    pub max_containers: Option<usize>,
    /// Why no node can run them.
    pub obstacle: Option<String>,
}

/// Lists one activation for as long as it lives.
pub(crate) struct PlacingGuard<'a> {
    table: &'a PlacingTable,
    key: QueueKey,
}

impl PlacingTable {
    pub fn enter(&self, key: QueueKey, action: &ResolvedAction, max_containers: Option<usize>) -> PlacingGuard<'_> {
        let mut actions = self.0.lock();
        let entry = actions.entry(key.clone()).or_default();
        *entry = PlacingAction {
            searching: entry.searching + 1,
            memory_mb: action.action.limits.memory_mb.into(),
            concurrency: action.action.limits.concurrency.max(1) as usize,
            max_containers,
            obstacle: None,
        };
        PlacingGuard { table: self, key }
    }

    pub fn actions(&self) -> HashMap<QueueKey, PlacingAction> {
        self.0.lock().clone()
    }

    pub fn obstacle(&self, key: &QueueKey) -> Option<String> {
        self.0.lock().get(key)?.obstacle.clone()
    }

    pub fn obstacles(&self) -> Vec<(QueueKey, String)> {
        let actions = self.0.lock();
        actions.iter().filter_map(|(key, action)| action.obstacle.clone().map(|text| (key.clone(), text))).collect()
    }
}

impl PlacingGuard<'_> {
    pub fn report(&self, obstacle: Option<String>) {
        if let Some(action) = self.table.0.lock().get_mut(&self.key) {
            action.obstacle = obstacle;
        }
    }
}

impl Drop for PlacingGuard<'_> {
    fn drop(&mut self) {
        let mut actions = self.table.0.lock();
        match actions.get_mut(&self.key) {
            Some(action) if action.searching > 1 => action.searching -= 1,
            _ => _ = actions.remove(&self.key),
        }
    }
}
