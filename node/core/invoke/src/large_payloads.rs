//! Memory budgets for the arguments and results that only a raised `limits.payload_size` allows.

use std::{
    collections::HashMap,
    hash::Hash,
    sync::{Arc, Weak},
};

use parking_lot::Mutex;
use protocol::command::MAX_ENTRY;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The most arguments that a container gets, which is what OpenWhisk's Node.js images accept.
pub const MAX_ARGUMENTS: usize = 48 << 20;

/// Whether a payload of `bytes` is too large to be stored.
pub fn is_large(bytes: usize) -> bool {
    bytes > MAX_ENTRY
}

/// The same number of bytes for each key.
#[derive(Debug)]
pub struct KeyedBudget<K> {
    capacity: usize,
    /// Permits keep their semaphore alive.
    in_use: Mutex<HashMap<K, Weak<Semaphore>>>,
}

impl<K: Eq + Hash> KeyedBudget<K> {
    pub fn new(capacity: usize) -> Self {
        Self { capacity, in_use: Mutex::default() }
    }

    /// `None` if `key` has fewer than `bytes` left. A request above the capacity takes all of it.
    pub fn try_reserve(&self, key: K, bytes: usize) -> Option<OwnedSemaphorePermit> {
        let mut in_use = self.in_use.lock();
        in_use.retain(|_, share| share.strong_count() > 0);
        let share = in_use.get(&key).and_then(Weak::upgrade);
        let share = share.unwrap_or_else(|| Arc::new(Semaphore::new(self.capacity)));
        in_use.insert(key, Arc::downgrade(&share));
        share.try_acquire_many_owned(u32::try_from(bytes.min(self.capacity)).ok()?).ok()
    }
}
