//! The bounded queue between a streaming activation and its reader.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use parking_lot::Mutex;
use protocol::ActivationId;
use tokio::sync::{mpsc, oneshot};

/// The queue holds this many pieces of at most [`MAX_PIECE`] bytes.
const CAPACITY: usize = 4;
const MAX_PIECE: usize = 64 << 10;

/// Where an activation may open a stream, once. The queue is allocated only then.
#[derive(Debug, Clone)]
pub(crate) struct Sink(Arc<Mutex<SinkState>>);

#[derive(Debug)]
struct SinkState {
    /// `None` once the caller has had its answer.
    caller: Option<oneshot::Sender<Opened>>,
    head: Option<String>,
}

/// The caller's end of a [`Sink`].
pub(crate) struct Opening {
    sink: Sink,
    opened: oneshot::Receiver<Opened>,
}

/// A stream that has begun.
#[derive(Debug)]
pub struct Opened {
    pub activation_id: ActivationId,
    /// The result without its body: a JSON object.
    pub head: String,
    pub body: Reader,
}

/// Which came first.
pub(crate) enum First<T> {
    Outcome(T),
    /// With the outcome, if a short stream has already ended.
    Stream(Opened, Option<T>),
}

/// Dropping it without [`Writer::complete`] breaks the stream.
pub(super) struct Writer {
    pieces: mpsc::Sender<Bytes>,
    is_complete: Arc<AtomicBool>,
}

/// Dropping it cancels the stream.
#[derive(Debug)]
pub struct Reader {
    pieces: mpsc::Receiver<Bytes>,
    is_complete: Arc<AtomicBool>,
}

/// The stream ended before the action had completed it.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("the action's stream broke off")]
pub struct Broken;

pub(crate) fn sink() -> (Sink, Opening) {
    let (sender, opened) = oneshot::channel();
    let sink = Sink(Arc::new(Mutex::new(SinkState { caller: Some(sender), head: None })));
    (sink.clone(), Opening { sink, opened })
}

impl Sink {
    /// Whether the caller has had its answer, such as the start of a stream.
    pub fn is_answered(&self) -> bool {
        self.0.lock().caller.is_none()
    }

    /// The [`Opened::head`] of the stream, if one was opened.
    pub fn head(&self) -> Option<String> {
        self.0.lock().head.clone()
    }

    /// `None` if the caller has had another answer. If the caller has gone, the writer is closed from the start.
    pub(super) fn open(&self, activation_id: ActivationId, head: String) -> Option<Writer> {
        let mut state = self.0.lock();
        let caller = state.caller.take()?;
        state.head = Some(head.clone());
        let (sender, receiver) = mpsc::channel(CAPACITY);
        let is_complete = Arc::new(AtomicBool::new(false));
        let body = Reader { pieces: receiver, is_complete: Arc::clone(&is_complete) };
        drop(caller.send(Opened { activation_id, head, body }));
        Some(Writer { pieces: sender, is_complete })
    }
}

impl Opening {
    /// Drives `run` until it ends or opens a stream.
    pub async fn race<F: Future + Unpin>(mut self, run: F) -> First<F::Output> {
        let outcome = tokio::select! {
            biased;
            outcome = run => outcome,
            Ok(opened) = &mut self.opened => return First::Stream(opened, None),
        };
        // An activation that outlasts its caller's wait must not open a stream that nobody reads.
        self.sink.0.lock().caller.take();
        match self.opened.try_recv() {
            Ok(opened) => First::Stream(opened, Some(outcome)),
            Err(_) => First::Outcome(outcome),
        }
    }
}

impl Writer {
    /// Waits while the queue is full. Returns false if the reader has gone.
    pub async fn send(&self, mut data: Bytes) -> bool {
        while !data.is_empty() {
            if self.pieces.send(data.split_to(data.len().min(MAX_PIECE))).await.is_err() {
                return false;
            }
        }
        !self.pieces.is_closed()
    }

    /// Waits until the reader has gone.
    pub async fn closed(&self) {
        self.pieces.closed().await;
    }

    pub fn complete(self) {
        self.is_complete.store(true, Ordering::Release);
    }
}

impl Reader {
    /// The next piece, which is never empty. A broken stream fails only after all that was sent has been read.
    pub fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes, Broken>>> {
        Poll::Ready(match ready!(self.pieces.poll_recv(cx)) {
            Some(piece) => Some(Ok(piece)),
            None if self.is_complete.load(Ordering::Acquire) => None,
            None => Some(Err(Broken)),
        })
    }

    /// Cancel safe.
    pub(crate) async fn next(&mut self) -> Option<Result<Bytes, Broken>> {
        std::future::poll_fn(|cx| self.poll_next(cx)).await
    }

    /// `first`, followed by the pieces that are queued now.
    pub(crate) fn batch(&mut self, first: Bytes) -> Bytes {
        let queued = std::iter::from_fn(|| self.pieces.try_recv().ok()).take(CAPACITY);
        std::iter::once(first).chain(queued).collect::<Vec<_>>().concat().into()
    }
}

#[cfg(test)]
mod tests {
    use std::{future::ready, pin::pin};

    use futures_util::poll;

    use super::*;

    async fn opened() -> (Writer, Reader) {
        let (sink, opening) = sink();
        let writer = sink.open(ActivationId::new(1), "{}".to_owned()).unwrap();
        let First::Stream(opened, Some(())) = opening.race(ready(())).await else { panic!("the stream was missed") };
        (writer, opened.body)
    }

    #[tokio::test]
    async fn a_full_queue_blocks_the_writer_until_the_reader_reads_or_leaves() {
        let (writer, mut reader) = opened().await;
        let mut sending = pin!(writer.send(vec![0; (CAPACITY + 2) * MAX_PIECE].into()));
        assert!(poll!(&mut sending).is_pending());
        assert_eq!(reader.next().await.unwrap().unwrap().len(), MAX_PIECE);
        assert!(poll!(&mut sending).is_pending());
        drop(reader);
        assert!(!sending.await);
    }

    #[tokio::test]
    async fn a_stream_is_broken_unless_it_was_completed() {
        for (completes, end) in [(true, None), (false, Some(Err(Broken)))] {
            let (writer, mut reader) = opened().await;
            assert!(writer.send("last".into()).await);
            if completes {
                writer.complete()
            } else {
                drop(writer)
            }
            assert_eq!((reader.next().await, reader.next().await), (Some(Ok("last".into())), end));
        }
    }

    #[tokio::test]
    async fn a_late_stream_is_refused_after_an_answer_and_closed_after_a_disconnect() {
        let (answered, opening) = sink();
        assert!(matches!(opening.race(ready(202)).await, First::Outcome(202)));
        assert!(answered.open(ActivationId::new(1), "{}".to_owned()).is_none());

        let (abandoned, _) = sink();
        assert!(!abandoned.open(ActivationId::new(1), "{}".to_owned()).unwrap().send(Bytes::new()).await);
    }
}
