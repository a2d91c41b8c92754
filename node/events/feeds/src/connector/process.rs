//! The connector processes of this node. One starts with the first call of its namespace and stops when it is idle.
//!
//! A process parses what users' servers send, so it may be compromised. It can affect only its own calls, the node
//! buffers at most two messages for each, and a violation of the protocol kills it.

use std::{
    collections::HashMap,
    convert::Infallible,
    sync::{Arc, OnceLock},
    time::Duration,
};

use bytes::Bytes;
use parking_lot::Mutex;
use protocol::{ByteSize, EntityName, codec};
use tokio::{
    io::BufReader,
    net::UnixStream,
    runtime::Handle,
    sync::mpsc::{self, error::TrySendError},
    time::{sleep, timeout},
};
use tokio_util::sync::CancellationToken;
use whisp_egress::{Egress, WorkerSpec};

use super::{CONNECTOR_COMMAND, CallId, FRAMING, FromWorker, Method, Output, ToWorker, feed_json};
use crate::{
    monitor::Monitor,
    source::{Feed, Source, SourceError},
};

/// A process without calls exits after one to two times this.
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum number of messages that a process has not read. Each call has at most three.
const MAX_QUEUED: usize = 4096;
/// How long to wait for the exit reason of a process that has closed its connection.
const EXIT_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) struct Processes {
    egress: Egress,
    memory: ByteSize,
    runtime: Handle,
    /// Locked before a process's calls.
    running: Mutex<HashMap<EntityName, Arc<Process>>>,
}

struct Process {
    outgoing: mpsc::Sender<Bytes>,
    calls: Mutex<Calls>,
    /// Cancelled if `outgoing` overflows.
    stalled: CancellationToken,
    /// Set before the calls are closed.
    exit_reason: OnceLock<String>,
}

#[derive(Default)]
struct Calls {
    started: CallId,
    open: HashMap<CallId, (mpsc::Sender<Output>, Option<Arc<Monitor>>)>,
}

/// A call in a connector process. Dropping it cancels the call.
pub(super) struct Call {
    process: Arc<Process>,
    id: CallId,
    outputs: mpsc::Receiver<Output>,
}

impl Processes {
    pub fn new(egress: Egress, memory: ByteSize, runtime: Handle) -> Self {
        Self { egress, memory, runtime, running: Mutex::default() }
    }

    pub fn call(
        self: &Arc<Self>,
        source: &dyn Source,
        feed: &Feed,
        method: Method,
        monitor: Option<Arc<Monitor>>,
    ) -> Call {
        let namespace = &feed.trigger.path.namespace;
        let mut running = self.running.lock();
        let process = running.entry(namespace.clone()).or_insert_with(|| {
            let (process, outgoing) = Process::new();
            self.runtime.spawn(Arc::clone(self).supervise(namespace.clone(), Arc::clone(&process), outgoing));
            process
        });
        let call = process.open(monitor);
        drop(running);
        let feed = feed_json(feed);
        call.process.send(&ToWorker::Start { call: call.id, source: source.name().to_owned(), feed, method });
        call
    }

    async fn supervise(self: Arc<Self>, namespace: EntityName, process: Arc<Process>, outgoing: mpsc::Receiver<Bytes>) {
        let reason = tokio::select! {
            reason = self.run(&process, outgoing) => reason,
            () = process.stalled.cancelled() => "the connector does not respond".to_owned(),
            () = self.retire_when_idle(&namespace, &process) => return,
        };
        self.running.lock().remove(&namespace);
        process.exit_reason.get_or_init(|| reason);
        process.calls.lock().open.clear();
    }

    /// Returns why the process ended. Dropping the future kills it.
    async fn run(&self, process: &Process, outgoing: mpsc::Receiver<Bytes>) -> String {
        let spec = WorkerSpec { name: "connector".to_owned(), command: CONNECTOR_COMMAND, memory: self.memory };
        let (worker, stream) = match self.egress.spawn(spec).await {
            Ok(started) => started,
            Err(error) => return error.to_string(),
        };
        let Err(ended) = match UnixStream::from_std(stream) {
            Ok(stream) => process.exchange(stream, outgoing).await,
            Err(error) => return error.to_string(),
        };
        match ended {
            Ended::Violation => "the connector sent an invalid message".to_owned(),
            Ended::Closed => timeout(EXIT_TIMEOUT, worker.exit_reason())
                .await
                .unwrap_or_else(|_| "the connector closed its connection".to_owned()),
        }
    }

    async fn retire_when_idle(&self, namespace: &EntityName, process: &Process) {
        let mut started = 0;
        loop {
            sleep(IDLE_TIMEOUT).await;
            let (mut running, calls) = (self.running.lock(), process.calls.lock());
            if calls.open.is_empty() && calls.started == started {
                running.remove(namespace);
                return;
            }
            started = calls.started;
        }
    }
}

#[derive(Debug, PartialEq, Eq)]
enum Ended {
    Closed,
    Violation,
}

impl Process {
    fn new() -> (Arc<Self>, mpsc::Receiver<Bytes>) {
        let (outgoing, receiver) = mpsc::channel(MAX_QUEUED);
        let (calls, stalled, exit_reason) = Default::default();
        (Arc::new(Self { outgoing, calls, stalled, exit_reason }), receiver)
    }

    fn open(self: &Arc<Self>, monitor: Option<Arc<Monitor>>) -> Call {
        // One batch, and the result of a stream that fails before the batch is acknowledged.
        let (sender, outputs) = mpsc::channel(2);
        let mut calls = self.calls.lock();
        calls.started += 1;
        let id = calls.started;
        calls.open.insert(id, (sender, monitor));
        Call { process: Arc::clone(self), id, outputs }
    }

    fn send(&self, message: &ToWorker) {
        // If the channel is closed, the process has ended and its calls are being failed.
        if let Err(TrySendError::Full(_)) = self.outgoing.try_send(codec::encode(message).into()) {
            self.stalled.cancel();
        }
    }

    async fn exchange(&self, mut stream: UnixStream, mut outgoing: mpsc::Receiver<Bytes>) -> Result<Infallible, Ended> {
        let (reader, mut writer) = stream.split();
        let mut reader = BufReader::new(reader);
        let write = async {
            while let Some(message) = outgoing.recv().await
                && FRAMING.write(&mut writer, &message).await.is_ok()
            {}
            Err(Ended::Closed)
        };
        let read = async {
            loop {
                match FRAMING.read(&mut reader).await {
                    Ok(Some(frame)) => self.receive(codec::decode(&frame).map_err(|_| Ended::Violation)?)?,
                    Err(error) if error.kind() == std::io::ErrorKind::InvalidData => {
                        return Err(Ended::Violation);
                    }
                    Ok(None) | Err(_) => return Err(Ended::Closed),
                }
            }
        };
        tokio::select! {
            ended = write => ended,
            ended = read => ended,
        }
    }

    /// Ignores messages of unknown calls, which may have just been cancelled.
    fn receive(&self, message: FromWorker) -> Result<(), Ended> {
        let calls = self.calls.lock();
        match message {
            FromWorker::Connected { call, lag } => {
                if let Some((_, Some(monitor))) = calls.open.get(&call) {
                    monitor.connected(lag);
                }
            }
            FromWorker::Output(call, output) => {
                if let Some((outputs, _)) = calls.open.get(&call) {
                    outputs.try_send(output).map_err(|_| Ended::Violation)?;
                }
            }
        }
        Ok(())
    }
}

impl Call {
    /// The next output. The end of the process is a failure of the call. Cancel safe.
    pub async fn next(&mut self) -> Output {
        let ended = || Output::Done(Err(SourceError(self.process.exit_reason.get().cloned().unwrap_or_default())));
        self.outputs.recv().await.unwrap_or_else(ended)
    }

    pub fn acknowledge(&self) {
        self.process.send(&ToWorker::Acknowledge(self.id));
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        self.process.calls.lock().open.remove(&self.id);
        self.process.send(&ToWorker::Cancel(self.id));
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt;

    use super::*;
    use crate::source::Batch;

    fn frame(body: &[u8]) -> Vec<u8> {
        [&(body.len() as u32).to_be_bytes(), body].concat()
    }

    fn batch(call: CallId) -> Vec<u8> {
        let batch = Batch { events: Vec::new(), position: Default::default() };
        frame(&codec::encode(&FromWorker::Output(call, Output::Batch(batch))))
    }

    /// How the exchange with a process ends that has the open call 1, sends `bytes` and exits.
    async fn after(bytes: Vec<u8>) -> Ended {
        let (process, outgoing) = Process::new();
        let _call = process.open(None);
        let (ours, mut theirs) = UnixStream::pair().unwrap();
        theirs.write_all(&bytes).await.unwrap();
        drop(theirs);
        let Err(ended) = process.exchange(ours, outgoing).await;
        ended
    }

    #[tokio::test]
    async fn a_process_that_breaks_the_protocol_is_ended() {
        assert_eq!(after([batch(1), batch(2), batch(2), batch(2)].concat()).await, Ended::Closed);
        assert_eq!(after([batch(1), batch(1), batch(1)].concat()).await, Ended::Violation);
        assert_eq!(after(frame(b"not a message")).await, Ended::Violation);
        assert_eq!(after(u32::MAX.to_be_bytes().to_vec()).await, Ended::Violation);
    }

    #[test]
    fn a_process_that_does_not_read_counts_as_stalled() {
        let (process, _outgoing) = Process::new();
        let call = process.open(None);
        (0..MAX_QUEUED).for_each(|_| call.acknowledge());
        assert!(!process.stalled.is_cancelled());
        call.acknowledge();
        assert!(process.stalled.is_cancelled());
    }
}
