//! Request bodies, and the memory that they take until their handlers read them.
//!
//! Data never waits in h2's queue, where each small frame would keep a whole read buffer alive. The stream's task copies
//! it out, and the client gets its window back when the handler reads it.

use std::{
    cell::{Cell, RefCell},
    io,
    pin::Pin,
    rc::Rc,
    task::{Context, Poll},
};

use actix_web::{error::PayloadError, web::Bytes};
use futures_util::{Stream, StreamExt};
use h2::{Reason, RecvStream};

use crate::api::request::body::UNCOUNTED;

/// Memory for the uploads of one worker thread.
const WORKER_BUDGET: usize = 128 << 20;
/// What a connection may use even if others have exhausted [`WORKER_BUDGET`]. One upload always fits.
const CONNECTION_ALLOWANCE: usize = 1 << 20;

thread_local!(static WORKER_USED: Cell<usize> = const { Cell::new(0) });

/// The bytes that the uploads of one connection use.
#[derive(Clone, Default)]
pub(super) struct UploadMemory(Rc<Cell<usize>>);

impl UploadMemory {
    fn replace(&self, old: usize, new: usize) {
        self.0.set(self.0.get() - old + new);
        WORKER_USED.set(WORKER_USED.get() - old + new);
    }

    fn is_exhausted(&self) -> bool {
        self.0.get() > CONNECTION_ALLOWANCE && WORKER_USED.get() > WORKER_BUDGET
    }
}

/// A request's body. The handler must read it in the stream's task.
#[derive(Clone)]
pub(super) struct RequestBody(Rc<RefCell<Upload>>);

struct Upload {
    stream: RecvStream,
    unread: Vec<u8>,
    /// The bytes that the handler has read.
    delivered: u64,
    /// Set when no more data will arrive.
    end: Option<Result<(), Reason>>,
    memory: UploadMemory,
    /// This upload's part of `memory`.
    used: usize,
}

impl RequestBody {
    /// `None` if the request ended with its head.
    pub fn of(stream: RecvStream, memory: &UploadMemory) -> Option<Self> {
        if stream.is_end_stream() {
            return None;
        }
        let upload = Upload { stream, unread: Vec::new(), delivered: 0, end: None, memory: memory.clone(), used: 0 };
        Some(Self(Rc::new(RefCell::new(upload))))
    }

    /// Buffers what the handler has left unread, so call this after each poll of the handler or its response. Ready if the
    /// upload has failed, with the reason to reset the stream.
    pub fn poll_failure(&self, cx: &mut Context<'_>) -> Poll<Reason> {
        let mut upload = self.0.borrow_mut();
        upload.receive(cx);
        upload.end.and_then(Result::err).map_or(Poll::Pending, Poll::Ready)
    }

    pub async fn discard(mut self) {
        while let Some(Ok(_)) = self.next().await {}
    }
}

impl Upload {
    fn receive(&mut self, cx: &mut Context<'_>) {
        while self.end.is_none()
            && let Poll::Ready(next) = self.stream.poll_data(cx)
        {
            match next {
                Some(Ok(data)) => self.unread.extend_from_slice(&data),
                Some(Err(error)) => self.fail(error.reason().unwrap_or(Reason::CANCEL)),
                None => self.end = Some(Ok(())),
            }
        }
        let before = self.used;
        self.count_memory();
        if self.used > before && self.memory.is_exhausted() {
            tracing::debug!("no memory for an HTTP/2 upload; resetting its stream");
            self.fail(Reason::ENHANCE_YOUR_CALM);
        }
    }

    fn fail(&mut self, reason: Reason) {
        (self.end, self.unread) = (Some(Err(reason)), Vec::new());
        self.count_memory();
    }

    fn count_memory(&mut self) {
        // A handler collects the start of a body without a permit.
        let collected = if self.end.is_none() { self.delivered.min(UNCOUNTED) } else { 0 };
        let used = self.unread.capacity() + collected as usize;
        self.memory.replace(self.used, used);
        self.used = used;
    }

    fn deliver(&mut self) -> Result<Bytes, h2::Error> {
        let data = std::mem::take(&mut self.unread);
        self.delivered += data.len() as u64;
        self.count_memory();
        self.stream.flow_control().release_capacity(data.len())?;
        Ok(data.into())
    }
}

impl Drop for Upload {
    fn drop(&mut self) {
        self.memory.replace(self.used, 0);
    }
}

impl Stream for RequestBody {
    type Item = Result<Bytes, PayloadError>;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let mut upload = self.0.borrow_mut();
        upload.receive(cx);
        let next = match upload.end {
            _ if !upload.unread.is_empty() => upload.deliver(),
            Some(Err(reason)) => Err(h2::Error::from(reason)),
            Some(Ok(())) => return Poll::Ready(None),
            None => return Poll::Pending,
        };
        Poll::Ready(Some(next.map_err(|error| PayloadError::Io(io::Error::other(error)))))
    }
}
