//! The connector process itself: one task for each call of the node.

use std::{collections::HashMap, io, panic::AssertUnwindSafe, process::ExitCode};

use bytes::Bytes;
use futures_util::FutureExt;
use protocol::codec;
use tokio::{io::BufReader, net::UnixStream, sync::mpsc};
use tokio_util::task::AbortOnDropHandle;
use whisp_base::task::boxed;

use super::{CallId, FRAMING, FromWorker, MAX_MESSAGE, Method, Output, ToWorker};
use crate::{
    redact::redact,
    source::{Batch, Feed, Position, Sink, SourceError},
    sources,
};

/// Messages that wait to be written. A call that finds the queue full waits.
const MAX_QUEUED: usize = 16;

/// Serves the node's calls until it closes the connection.
pub fn connector_main() -> ExitCode {
    // Users see the end of this process's output, and the message of a panic could hold another feed's credentials.
    std::panic::set_hook(Box::new(|panic| panic.location().into_iter().for_each(|at| eprintln!("panic at {at}"))));
    whisp_egress::run_worker(serve)
}

async fn serve(mut stream: UnixStream) -> io::Result<()> {
    let (reader, mut writer) = stream.split();
    let mut reader = BufReader::new(reader);
    let (outgoing, mut queued) = mpsc::channel::<Bytes>(MAX_QUEUED);
    let write = async {
        while let Some(message) = queued.recv().await {
            FRAMING.write(&mut writer, &message).await?;
        }
        Ok(())
    };
    let read = async {
        // The node cancels every call, also one that has ended.
        let mut calls = HashMap::new();
        while let Some(frame) = FRAMING.read(&mut reader).await? {
            match codec::decode(&frame).map_err(io::Error::other)? {
                ToWorker::Start { call, source, feed, method } => {
                    let (acknowledge, acknowledged) = mpsc::channel(1);
                    let link = Link::new(call, outgoing.clone(), acknowledged);
                    let task = AbortOnDropHandle::new(tokio::spawn(link.run(source, feed, method)));
                    calls.insert(call, (acknowledge, task));
                }
                // Fails only if the call has ended.
                ToWorker::Acknowledge(call) => _ = calls.get(&call).map(|(acknowledge, _)| acknowledge.try_send(())),
                ToWorker::Cancel(call) => _ = calls.remove(&call),
            }
        }
        Ok(())
    };
    tokio::select! {
        outcome = write => outcome,
        outcome = read => outcome,
    }
}

/// One call's connection to the node.
struct Link {
    call: CallId,
    outgoing: mpsc::Sender<Bytes>,
    acknowledged: mpsc::Receiver<()>,
}

impl Link {
    fn new(call: CallId, outgoing: mpsc::Sender<Bytes>, acknowledged: mpsc::Receiver<()>) -> Self {
        Self { call, outgoing, acknowledged }
    }

    async fn run(mut self, source: String, feed: String, method: Method) {
        let result = AssertUnwindSafe(self.dispatch(&source, &feed, method)).catch_unwind().await;
        let result = result.unwrap_or_else(|_| Err(SourceError("internal error in the connector".to_owned())));
        if let Err(error) = self.send(FromWorker::Output(self.call, Output::Done(result))).await {
            // The result was too large. If this fails too, the node is gone.
            let _ = self.send(FromWorker::Output(self.call, Output::Done(Err(error)))).await;
        }
    }

    async fn dispatch(&mut self, source: &str, feed: &str, method: Method) -> Result<Position, SourceError> {
        let unknown = || SourceError("the connector cannot run this feed".to_owned());
        let source = sources::ALL.iter().copied().find(|known| known.name() == source).ok_or_else(unknown)?;
        let connector = source.connector().ok_or_else(unknown)?;
        let feed: Feed = serde_json::from_str(feed).map_err(|_| unknown())?;
        let result = match method {
            Method::Prepare => connector.prepare(&feed).await,
            Method::Update(position) => connector.update(&feed, &position).await.map(|()| Position::new()),
            Method::Stream(position) => Err(connector.stream(&feed, position, self).await),
            Method::Release => connector.release(&feed).await.map(|()| Position::new()),
            Method::CanWait => connector.can_wait(&feed).await.map(|can_wait| can_wait.to_string()),
        };
        result.map_err(|SourceError(text)| SourceError(redact(source, &feed, &text)))
    }

    async fn send(&self, message: FromWorker) -> Result<(), SourceError> {
        let bytes = codec::encode(&message);
        drop(message);
        if bytes.len() > MAX_MESSAGE {
            return Err(SourceError(format!("the source produced a message of {} bytes", bytes.len())));
        }
        self.outgoing.send(bytes.into()).await.map_err(|_| disconnected())
    }
}

#[boxed]
impl Sink for Link {
    async fn deliver(&mut self, batch: Batch) -> Result<(), SourceError> {
        self.send(FromWorker::Output(self.call, Output::Batch(batch))).await?;
        self.acknowledged.recv().await.ok_or_else(disconnected)
    }

    async fn report(&mut self, lag: Option<u64>) {
        // If the node is gone, this process is about to exit.
        let _ = self.send(FromWorker::Connected { call: self.call, lag }).await;
    }
}

fn disconnected() -> SourceError {
    SourceError("the node has stopped the feed".to_owned())
}
