//! Puts a link's received data in order, and counts the credit for what was read.

use std::{
    collections::BTreeMap,
    io,
    task::{Context, Poll},
};

use bytes::Bytes;
use futures_util::task::AtomicWaker;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::window::{MAX_WINDOW, MIN_CREDIT, cost};

#[derive(Default)]
pub(super) struct Inbox {
    state: Mutex<State>,
    reader: AtomicWaker,
    credit_due: Notify,
}

#[derive(Default)]
struct State {
    /// Unread messages by number.
    messages: BTreeMap<u64, Bytes>,
    /// The number of the next message to read.
    next: u64,
    /// The cost of `messages`.
    buffered: usize,
    /// Credit that the sender has not been given yet.
    owed: usize,
    end: Option<Result<(), io::ErrorKind>>,
}

/// The sender has exceeded its window, repeated a number or sent empty data.
#[derive(Debug)]
pub(super) struct ProtocolViolation;

impl Inbox {
    /// Data without a number follows all that has arrived.
    pub fn insert(&self, number: Option<u64>, data: Bytes) -> Result<(), ProtocolViolation> {
        let mut state = self.state.lock();
        let number = number.unwrap_or(state.next + state.messages.len() as u64);
        let is_repeated = number < state.next || state.messages.contains_key(&number);
        if is_repeated || data.is_empty() || state.buffered + cost(&data) > MAX_WINDOW {
            return Err(ProtocolViolation);
        }
        state.buffered += cost(&data);
        state.messages.insert(number, data);
        drop(state);
        self.reader.wake();
        Ok(())
    }

    /// Sets what the reader gets after the data. The first outcome is kept.
    pub fn end(&self, outcome: Result<(), io::ErrorKind>) {
        self.state.lock().end.get_or_insert(outcome);
        self.reader.wake();
    }

    /// The next data, at most `limit` bytes; empty at a clean end.
    pub fn poll_take(&self, cx: &Context<'_>, limit: usize) -> Poll<io::Result<Bytes>> {
        self.reader.register(cx.waker());
        let state = &mut *self.state.lock();
        let Some(message) = state.messages.get_mut(&state.next) else {
            return match state.end {
                Some(Ok(())) => Poll::Ready(Ok(Bytes::new())),
                Some(Err(kind)) => Poll::Ready(Err(kind.into())),
                None => Poll::Pending,
            };
        };
        let data = message.split_to(limit.min(message.len()));
        let freed = if message.is_empty() {
            state.messages.remove(&state.next);
            state.next += 1;
            cost(&data)
        } else {
            data.len()
        };
        state.buffered -= freed;
        state.owed += freed;
        if state.owed >= MIN_CREDIT {
            self.credit_due.notify_one();
        }
        Poll::Ready(Ok(data))
    }

    /// Waits until enough credit is owed for a message, and takes it.
    pub async fn credit(&self) -> usize {
        while self.state.lock().owed < MIN_CREDIT {
            self.credit_due.notified().await;
        }
        std::mem::take(&mut self.state.lock().owed)
    }
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use super::*;

    fn take(inbox: &Inbox) -> Poll<Result<Bytes, io::ErrorKind>> {
        inbox.poll_take(&Context::from_waker(Waker::noop()), 2).map_err(|error| error.kind())
    }

    #[test]
    fn data_is_read_in_order_and_never_past_a_gap() {
        let inbox = Inbox::default();
        inbox.insert(Some(1), "d".into()).unwrap();
        assert_eq!(take(&inbox), Poll::Pending);
        for (number, data) in [(Some(0), "abc"), (None, "e"), (Some(4), "g")] {
            inbox.insert(number, data.into()).unwrap();
        }
        inbox.end(Err(io::ErrorKind::ConnectionReset));
        for expected in ["ab", "c", "d", "e"] {
            assert_eq!(take(&inbox), Poll::Ready(Ok(expected.into())));
        }
        assert_eq!(take(&inbox), Poll::Ready(Err(io::ErrorKind::ConnectionReset)));
        assert_eq!(inbox.state.lock().owed, cost(b"abc") + cost(b"d") + cost(b"e"));
    }

    #[test]
    fn repeated_empty_and_excess_data_is_refused() {
        let inbox = Inbox::default();
        inbox.insert(None, "a".into()).unwrap();
        inbox.insert(None, "b".into()).unwrap();
        assert!(take(&inbox).is_ready());
        for (number, size) in [(0, 1), (1, 1), (2, 0), (2, MAX_WINDOW)] {
            assert!(inbox.insert(Some(number), vec![0; size].into()).is_err(), "{size} bytes as {number}");
        }
    }
}
