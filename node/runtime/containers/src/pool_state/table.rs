//! The pools that take part in admission: those with containers, waiters or a minimum.

use std::{collections::HashMap, sync::Arc};

use super::ActionPool;
use crate::PoolKey;

/// Generational index of an action's pool. A stale id never matches another action.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct ActionId {
    index: u32,
    generation: u32,
}

/// Pools by key and by id.
#[derive(Debug)]
pub(super) struct Actions<C, W> {
    by_key: HashMap<PoolKey, ActionId>,
    slots: Vec<Slot<C, W>>,
    free: Vec<u32>,
}

#[derive(Debug)]
struct Slot<C, W> {
    generation: u32,
    pool: Option<Arc<ActionPool<C, W>>>,
}

impl<C, W> Actions<C, W> {
    pub fn new() -> Self {
        Self { by_key: HashMap::new(), slots: Vec::new(), free: Vec::new() }
    }

    pub fn find(&self, key: &PoolKey) -> Option<ActionId> {
        self.by_key.get(key).copied()
    }

    /// Adds `pool` unless it is already present. A key has one pool at a time.
    pub fn register(&mut self, pool: &Arc<ActionPool<C, W>>) -> ActionId {
        let mut action = pool.lock();
        if let Some(id) = action.id {
            return id;
        }
        let index = self.free.pop().unwrap_or_else(|| {
            self.slots.push(Slot { generation: 0, pool: None });
            (self.slots.len() - 1) as u32
        });
        let slot = &mut self.slots[index as usize];
        let id = ActionId { index, generation: slot.generation };
        let replaced = self.by_key.insert(pool.need.key.clone(), id);
        debug_assert!(replaced.is_none(), "two pools have the key {:?}", pool.need.key);
        slot.pool = Some(Arc::clone(pool));
        action.id = Some(id);
        id
    }

    /// # Panics
    /// If `id` is stale. Whatever holds an id (a lease, a start, a waiter, an idle container) also keeps its action
    /// from being removed, so a stale id is a bug in this module.
    pub fn pool(&self, id: ActionId) -> &Arc<ActionPool<C, W>> {
        self.get(id).unwrap_or_else(|| panic!("action {id:?} was removed while still referenced"))
    }

    pub fn contains(&self, id: ActionId) -> bool {
        self.get(id).is_some()
    }

    fn get(&self, id: ActionId) -> Option<&Arc<ActionPool<C, W>>> {
        let slot = &self.slots[id.index as usize];
        slot.pool.as_ref().filter(|_| slot.generation == id.generation)
    }

    /// Removes and returns the pool if it is empty.
    pub fn remove_if_unused(&mut self, id: ActionId) -> Option<Arc<ActionPool<C, W>>> {
        let mut action = self.get(id)?.lock();
        if !action.owns_nothing() {
            return None;
        }
        action.id = None;
        drop(action);
        let slot = &mut self.slots[id.index as usize];
        let pool = slot.pool.take()?;
        slot.generation = slot.generation.wrapping_add(1);
        self.free.push(id.index);
        self.by_key.remove(&pool.need.key);
        Some(pool)
    }

    pub fn iter(&self) -> impl Iterator<Item = (ActionId, &ActionPool<C, W>)> {
        let indexed = (0..).zip(&self.slots);
        indexed
            .filter_map(|(index, slot)| Some((ActionId { index, generation: slot.generation }, &**slot.pool.as_ref()?)))
    }
}
