//! Lets a container run its next activation while the engine is still delivering the previous one's logs.
//!
//! A container has one log reader. Each collection waits for it, reads up to its own sentinels and passes it on, so
//! activations get their logs in the order in which they ran.

use std::{
    convert::Infallible,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use protocol::ByteSize;
use tokio::sync::{Semaphore, oneshot};
use whisp_base::clock;

use super::logs::{End, Logs};
use crate::logs::{CollectedLogs, LogBuffer, LogRequest, LogWatcher, PendingLogs};

/// Activations per container whose logs or records may be outstanding. The next one keeps the container until its
/// logs have arrived.
const MAX_PENDING: usize = 16;

#[derive(Debug)]
pub(super) struct LogQueue {
    reader: Reader,
    /// Tells the newest pending collection that another activation has begun.
    has_successor: Option<Arc<AtomicBool>>,
    /// Set while the latest collection found its sentinels. Only they can separate logs that arrive together.
    is_delimited: Arc<AtomicBool>,
    permits: Arc<Semaphore>,
    /// Gets the lines that are drained for the current activation.
    pub watcher: Option<Arc<dyn LogWatcher>>,
}

#[derive(Debug)]
enum Reader {
    Available(Box<Logs>),
    /// The newest pending collection sends it here when it is done.
    InUse(oneshot::Receiver<Box<Logs>>),
    /// A pending collection was cancelled.
    Lost,
}

impl LogQueue {
    pub fn new(logs: Logs) -> Self {
        Self {
            reader: Reader::Available(Box::new(logs)),
            has_successor: None,
            is_delimited: Arc::default(),
            permits: Arc::new(Semaphore::new(MAX_PENDING)),
            watcher: None,
        }
    }

    /// Notes that output may from now on belong to a new activation.
    pub fn begin(&mut self) {
        if let Some(has_successor) = self.has_successor.take() {
            has_successor.store(true, Ordering::SeqCst);
        }
    }

    /// The reader, once all pending collections are done. Cancel safe.
    pub async fn reader(&mut self) -> Option<&mut Logs> {
        if let Reader::InUse(receiver) = &mut self.reader {
            self.reader = receiver.await.map_or(Reader::Lost, Reader::Available);
        }
        match &mut self.reader {
            Reader::Available(logs) => Some(logs),
            Reader::InUse(_) | Reader::Lost => None,
        }
    }

    /// See [`Logs::drain`].
    pub async fn drain(&mut self) -> Infallible {
        let watcher = self.watcher.clone();
        match self.reader().await {
            Some(logs) => logs.drain(watcher.as_deref()).await,
            None => std::future::pending().await,
        }
    }

    /// Collects the current activation's logs, after those that are pending.
    pub async fn collect(&mut self, request: LogRequest, end: End) -> CollectedLogs {
        let Some(logs) = self.reader().await else { return unavailable(request) };
        let collected = logs.collect(request, end).await;
        self.is_delimited.store(end == End::Sentinels && !collected.unreliable, Ordering::SeqCst);
        collected
    }

    /// Queues the collection of the current activation's logs, which end at its sentinels. `None` if the container must
    /// wait for [`Self::collect`] instead.
    pub fn detach(&mut self, request: LogRequest) -> Option<PendingLogs> {
        if request.limit.bytes() == 0 || !self.is_delimited.load(Ordering::SeqCst) {
            return None;
        }
        let permit = Arc::clone(&self.permits).try_acquire_owned().ok()?;
        let (pass_on, receiver) = oneshot::channel();
        let reader = std::mem::replace(&mut self.reader, Reader::InUse(receiver));
        let has_successor = Arc::clone(self.has_successor.insert(Arc::default()));
        let is_delimited = Arc::clone(&self.is_delimited);
        let collect = async move {
            let Some(mut logs) = reader.take().await else {
                is_delimited.store(false, Ordering::SeqCst);
                return unavailable(request);
            };
            let collected = logs.collect_overlapped(request, has_successor).await;
            is_delimited.fetch_and(!collected.unreliable, Ordering::SeqCst);
            // The container may have been dropped.
            drop(pass_on.send(logs));
            collected
        };
        Some(PendingLogs::new(collect, permit))
    }
}

impl Reader {
    async fn take(self) -> Option<Box<Logs>> {
        match self {
            Self::Available(logs) => Some(logs),
            Self::InUse(receiver) => receiver.await.ok(),
            Self::Lost => None,
        }
    }
}

/// A log that only says that collection failed.
fn unavailable(request: LogRequest) -> CollectedLogs {
    LogBuffer::new(ByteSize(0)).collect(request, true, clock::now())
}
