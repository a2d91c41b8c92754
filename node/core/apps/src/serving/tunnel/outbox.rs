//! Collects a client's writes into the link's next message. Unlike a pipe, it hands over its buffer without a copy, and
//! has none while it is idle.

use std::{
    io,
    task::{Context, Poll},
};

use bytes::Bytes;
use futures_util::task::AtomicWaker;
use parking_lot::Mutex;

use super::window::MAX_DATA;

#[derive(Default)]
pub(super) struct Outbox {
    state: Mutex<State>,
    writer: AtomicWaker,
    reader: AtomicWaker,
}

#[derive(Default)]
struct State {
    data: Vec<u8>,
    has_ended: bool,
}

impl Outbox {
    pub fn poll_write(&self, cx: &Context<'_>, data: &[u8]) -> Poll<io::Result<usize>> {
        let mut state = self.state.lock();
        if state.has_ended {
            return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
        }
        let free = MAX_DATA - state.data.len();
        if free == 0 {
            self.writer.register(cx.waker());
            return Poll::Pending;
        }
        let count = data.len().min(free);
        // Doubling would copy a large message again, and exceed its limit.
        if state.data.len() + count > MAX_DATA / 4 {
            state.data.reserve_exact(free);
        }
        state.data.extend_from_slice(&data[..count]);
        drop(state);
        self.reader.wake();
        Poll::Ready(Ok(count))
    }

    /// All that was written since the last call; empty at the end.
    pub fn poll_take(&self, cx: &Context<'_>) -> Poll<Bytes> {
        let mut state = self.state.lock();
        if state.data.is_empty() && !state.has_ended {
            self.reader.register(cx.waker());
            return Poll::Pending;
        }
        let mut data = std::mem::take(&mut state.data);
        drop(state);
        self.writer.wake();
        // The window counts only the length.
        data.shrink_to_fit();
        Poll::Ready(data.into())
    }

    /// Makes further writes fail. Earlier ones can still be taken.
    pub fn end(&self) {
        self.state.lock().has_ended = true;
        self.reader.wake();
        self.writer.wake();
    }
}
