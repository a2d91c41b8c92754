//! Keeps a feed's index in the connector between calls: from CREATE to the stream, and across an UPDATE, a new secret
//! or a short failure of the server. A rebuilt index would not know the keys that were deleted meanwhile.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use tokio::sync::{Mutex, OwnedMutexGuard};

use super::index::Index;

/// An index is dropped when two checks in a row find it unused. The interval is the longest backoff of a stream.
const CHECK_INTERVAL: Duration = Duration::from_secs(30);

struct Slot {
    index: Arc<Mutex<Option<Index>>>,
    was_idle: bool,
}

/// By feed ID.
static SLOTS: parking_lot::Mutex<BTreeMap<String, Slot>> = parking_lot::Mutex::new(BTreeMap::new());

/// Waits until the feed's previous call has been cancelled.
pub(super) async fn lock(feed: &str) -> OwnedMutexGuard<Option<Index>> {
    let index = {
        let mut slots = SLOTS.lock();
        let slot = slots.entry(feed.to_owned()).or_insert_with(|| {
            tokio::spawn(expire(feed.to_owned()));
            Slot { index: Arc::default(), was_idle: false }
        });
        slot.was_idle = false;
        Arc::clone(&slot.index)
    };
    index.lock_owned().await
}

async fn expire(feed: String) {
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        let mut slots = SLOTS.lock();
        match slots.get_mut(&feed) {
            Some(slot) if !slot.was_idle => slot.was_idle = Arc::strong_count(&slot.index) == 1,
            _ => {
                slots.remove(&feed);
                return;
            }
        }
    }
}
