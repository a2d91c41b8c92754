//! Passes changed keys from `apply`, which cannot wait, to a loop.

use std::collections::BTreeSet;

use tokio::sync::watch;

/// A queue with more keys drops them and asks for a full pass.
pub(super) const CAPACITY: usize = 16_384;

/// What has changed since a loop last looked.
#[derive(Debug, PartialEq, Eq)]
pub enum Changes<K> {
    Keys(BTreeSet<K>),
    /// Anything may have changed, so a full pass is necessary.
    Unknown,
}

/// A bounded set of changed keys with one consumer. It begins as [`Changes::Unknown`], and records no keys in that state.
#[derive(Debug, Clone)]
pub struct WorkQueue<K>(watch::Sender<Changes<K>>);

impl<K> Default for WorkQueue<K> {
    fn default() -> Self {
        Self(watch::Sender::new(Changes::Unknown))
    }
}

impl<K: Ord> WorkQueue<K> {
    pub fn extend(&self, keys: impl IntoIterator<Item = K>) {
        self.0.send_if_modified(|changes| {
            let Changes::Keys(queued) = changes else { return false };
            let before = queued.len();
            queued.extend(keys);
            let after = queued.len();
            if after > CAPACITY {
                *changes = Changes::Unknown;
            }
            after > before
        });
    }

    pub fn request_full_pass(&self) {
        self.0.send_replace(Changes::Unknown);
    }

    pub fn take(&self) -> Changes<K> {
        self.take_if(|_| true)
    }

    /// Leaves the keys that are not `wanted` in the queue.
    pub(super) fn take_if(&self, wanted: impl Fn(&K) -> bool) -> Changes<K> {
        let mut taken = Changes::Unknown;
        self.0.send_if_modified(|changes| {
            match changes {
                Changes::Keys(queued) => taken = Changes::Keys(queued.extract_if(.., &wanted).collect()),
                Changes::Unknown => *changes = Changes::Keys(BTreeSet::new()),
            }
            false
        });
        taken
    }

    /// Waits until there is something to take.
    pub async fn changed(&self) {
        self.changed_if(|_| true).await;
    }

    /// Waits until a `wanted` key may have changed.
    pub async fn changed_if(&self, wanted: impl Fn(&K) -> bool) {
        let is_changed = |changes: &Changes<K>| match changes {
            Changes::Keys(queued) => queued.iter().any(&wanted),
            Changes::Unknown => true,
        };
        // The sender is `self`, so the channel stays open.
        let _ = self.0.subscribe().wait_for(is_changed).await;
    }
}
