//! The bounded queue between a connection and the sink.

use std::{collections::VecDeque, time::Duration};

use parking_lot::Mutex;
use rumqttc::QoS;
use tokio::{sync::Notify, time::Instant};

use crate::source::{Event, MAX_BATCH_BYTES, MAX_BATCH_EVENTS};

/// A queue accepts items until it holds this many bytes.
pub(super) const MAX_QUEUE_BYTES: usize = 2 << 20;
/// What an item counts for beside its text, which also bounds their number.
const ITEM_OVERHEAD: usize = 128;

pub(super) struct Item {
    /// `None` for a message that is only acknowledged.
    pub event: Option<Event>,
    /// What to acknowledge after the commit.
    pub qos: QoS,
    pub packet_id: u16,
}

/// For one producer and one consumer.
#[derive(Default)]
pub(super) struct Queue {
    state: Mutex<State>,
    pushed: Notify,
    popped: Notify,
}

#[derive(Default)]
struct State {
    items: VecDeque<Item>,
    bytes: usize,
    is_closed: bool,
    /// When the producer began to wait for the consumer's next batch.
    full_since: Option<Instant>,
}

impl Item {
    /// An event that has no message to acknowledge.
    pub(super) fn notice(event: Event) -> Self {
        Self { event: Some(event), qos: QoS::AtMostOnce, packet_id: 0 }
    }

    /// Only wakes the consumer.
    pub(super) fn empty() -> Self {
        Self { event: None, qos: QoS::AtMostOnce, packet_id: 0 }
    }

    fn text_bytes(&self) -> usize {
        match &self.event {
            Some(Event::Fire(json) | Event::KeyedFire(json, _)) => json.as_str().len(),
            Some(Event::Failed(text) | Event::Gap(text)) => text.len(),
            None => 0,
        }
    }
}

impl Queue {
    /// Waits for capacity. Returns false if the queue is closed, or once it has been full for `timeout`.
    pub(super) async fn wait_for_capacity(&self, timeout: Duration) -> bool {
        loop {
            let deadline = {
                let mut state = self.state.lock();
                if state.is_closed || state.bytes < MAX_QUEUE_BYTES {
                    return !state.is_closed;
                }
                *state.full_since.get_or_insert_with(Instant::now) + timeout
            };
            if Instant::now() >= deadline || tokio::time::timeout_at(deadline, self.popped.notified()).await.is_err() {
                return false;
            }
        }
    }

    /// Adds `item` even if the queue is full.
    pub(super) fn push(&self, item: Item) {
        let mut state = self.state.lock();
        state.bytes += item.text_bytes() + ITEM_OVERHEAD;
        state.items.push_back(item);
        self.pushed.notify_one();
    }

    /// The consumer still receives the items that are queued.
    pub(super) fn close(&self) {
        self.state.lock().is_closed = true;
        self.pushed.notify_one();
    }

    pub(super) fn is_closed(&self) -> bool {
        self.state.lock().is_closed
    }

    /// The oldest items, within the limits of a batch. `None` once the queue is closed and empty.
    pub(super) async fn next_batch(&self) -> Option<Vec<Item>> {
        loop {
            {
                let mut state = self.state.lock();
                if !state.items.is_empty() {
                    self.popped.notify_one();
                    return Some(state.pop_batch());
                }
                if state.is_closed {
                    return None;
                }
            }
            self.pushed.notified().await;
        }
    }
}

impl State {
    fn pop_batch(&mut self) -> Vec<Item> {
        let (mut count, mut bytes) = (0, 0);
        for item in self.items.iter().take(MAX_BATCH_EVENTS) {
            if count > 0 && bytes + item.text_bytes() > MAX_BATCH_BYTES {
                break;
            }
            (count, bytes) = (count + 1, bytes + item.text_bytes());
        }
        self.bytes -= bytes + count * ITEM_OVERHEAD;
        self.full_since = None;
        self.items.drain(..count).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn item(bytes: usize) -> Item {
        Item::notice(Event::Failed("x".repeat(bytes)))
    }

    #[tokio::test]
    async fn batches_respect_both_limits_and_drain_a_closed_queue() {
        let queue = Queue::default();
        (0..3).for_each(|_| queue.push(item(MAX_BATCH_BYTES / 2)));
        (0..MAX_BATCH_EVENTS).for_each(|_| queue.push(item(1)));
        queue.close();
        assert!(!queue.wait_for_capacity(Duration::ZERO).await);
        let mut sizes = Vec::new();
        while let Some(batch) = queue.next_batch().await {
            sizes.push(batch.len());
        }
        assert_eq!(sizes, [2, MAX_BATCH_EVENTS, 1]);
        assert_eq!(queue.state.lock().bytes, 0);
    }

    #[tokio::test]
    async fn a_full_queue_has_capacity_after_a_batch() {
        let queue = Queue::default();
        while queue.wait_for_capacity(Duration::from_millis(1)).await {
            queue.push(item(MAX_BATCH_BYTES));
        }
        assert_eq!(queue.state.lock().items.len(), 3);
        let (has_capacity, _) = tokio::join!(queue.wait_for_capacity(Duration::from_secs(600)), queue.next_batch());
        assert!(has_capacity);
    }
}
