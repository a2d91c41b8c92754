//! The windows of this node, bounded per namespace so that one namespace cannot displace another's.

use std::{collections::HashMap, sync::Arc, time::Duration};

use protocol::EntityName;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::window::Window;
use crate::policy::KeyId;

/// About 15 MB.
pub(super) const MAX_WINDOWS: usize = 100_000;
/// Ended windows are removed this often, by a request that opens a new one.
pub(super) const SWEEP_INTERVAL: Duration = Duration::from_secs(10);

/// Names what is counted.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) struct Counter {
    pub api: Arc<str>,
    /// [`Limit::id`](super::Limit::id).
    pub limit: u64,
    /// `None` for a limit on the whole API, and for callers without a key.
    pub key: Option<KeyId>,
}

#[derive(Default)]
pub(super) struct Table {
    namespaces: HashMap<EntityName, HashMap<Counter, Window>>,
    swept: Option<Instant>,
}

impl Table {
    /// The window of `counter`, unless it has ended.
    pub fn current(&mut self, owner: &EntityName, counter: &Counter, now: Instant) -> Option<&mut Window> {
        self.namespaces.get_mut(owner)?.get_mut(counter).filter(|window| now < window.ends)
    }

    /// The current window of `counter`, or else a new one until `ends`. `None` if the namespace is at its limit.
    pub fn open(&mut self, owner: &EntityName, counter: &Counter, now: Instant, ends: Instant) -> Option<&mut Window> {
        if self.swept.is_none_or(|swept| now >= swept + SWEEP_INTERVAL) {
            self.sweep(now);
        }
        let windows = self.namespaces.entry(owner.clone()).or_default();
        if windows.len() >= MAX_WINDOWS && !windows.contains_key(counter) {
            return None;
        }
        let window = windows.entry(counter.clone()).or_insert_with(|| Window::new(ends));
        if window.ends <= now {
            *window = Window::new(ends);
        }
        Some(window)
    }

    fn sweep(&mut self, now: Instant) {
        self.swept = Some(now);
        self.namespaces.retain(|_, windows| {
            windows.retain(|_, window| now < window.ends);
            windows.shrink_to(2 * windows.len());
            !windows.is_empty()
        });
    }
}
