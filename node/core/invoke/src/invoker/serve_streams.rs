//! Runs activations for peers whose callers accept a stream, and answers their pulls.

use std::{collections::HashMap, sync::Arc, time::Duration};

use bytes::Bytes;
use parking_lot::Mutex;
use protocol::{ActivationId, peer::invoke::RanHere};
use tokio::{
    sync::{mpsc, oneshot},
    task::JoinHandle,
    time::timeout,
};

use super::{Invoker, serve::JobParts};
use crate::{
    forwarding::web_call::WebCall,
    stream::{
        self, First, Opened, Opening, Reader,
        calls::{Began, PULL_INTERVAL, Pull, Pulled, RunStreaming, Want},
    },
};

/// A stream that is not pulled for this long is cancelled, because the node with its client has failed.
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);

type Request = (Want, oneshot::Sender<Pulled>);

/// The open streams, each served by a task of its own.
#[derive(Clone, Default)]
struct Streams(Arc<Mutex<HashMap<ActivationId, mpsc::Sender<Request>>>>);

impl Invoker {
    /// Registers the handlers for forwarded streams.
    pub(super) fn stream_for_others(&self) {
        let (peers, runtime) = (self.0.context.groups.peers(), &self.0.context.background);
        let streams = Streams::default();
        let (invoker, of_runs) = (self.clone(), streams.clone());
        peers.serve(runtime, move |caller, WebCall(RunStreaming(call), request): WebCall<RunStreaming>| {
            let (sink, opening) = stream::sink();
            let parts = JobParts { request: Some(request), stream: Some(sink), ..JobParts::default() };
            of_runs.clone().begin(invoker.clone(), opening, invoker.clone().serve(caller.node, call, parts))
        });
        peers.serve(runtime, move |_, pull: Pull| streams.clone().pull(pull));
    }
}

impl Streams {
    async fn begin(
        self,
        invoker: Invoker,
        opening: Opening,
        run: impl Future<Output = RanHere> + Send + 'static,
    ) -> Began {
        let mut run = Box::pin(run);
        let (Opened { activation_id, head, mut body }, ran) = match opening.race(&mut run).await {
            First::Outcome(ran) => return Began::Ran(ran),
            First::Stream(opened, ran) => (opened, ran),
        };
        let data = body.batch(Bytes::new());
        let (sender, requests) = mpsc::channel(1);
        self.0.lock().insert(activation_id, sender);
        // Both tasks are tracked, so that a drain waits until the end of the body has been pulled.
        let tasks = &invoker.0.context.tasks;
        let ran = tasks.spawn(async move { if let Some(ran) = ran { ran } else { run.await } });
        tasks.spawn(async move {
            answer_pulls(requests, body, ran).await;
            self.0.lock().remove(&activation_id);
        });
        Began::Opened { head, data }
    }

    async fn pull(self, Pull { activation_id, want }: Pull) -> Pulled {
        let Some(requests) = self.0.lock().get(&activation_id).cloned() else { return Pulled::Unknown };
        let (reply, pulled) = oneshot::channel();
        // A failed send drops `reply`.
        drop(requests.send((want, reply)).await);
        pulled.await.unwrap_or(Pulled::Unknown)
    }
}

async fn answer_pulls(mut requests: mpsc::Receiver<Request>, mut body: Reader, ran: JoinHandle<RanHere>) {
    let (is_complete, reply) = loop {
        let Ok(Some((want, reply))) = timeout(IDLE_TIMEOUT, requests.recv()).await else { return };
        let data = match want {
            Want::Data => match timeout(PULL_INTERVAL, body.next()).await {
                Ok(Some(Ok(first))) => body.batch(first),
                Ok(end) => break (end.is_none(), reply),
                Err(_elapsed) => Bytes::new(),
            },
            Want::KeepAlive => Bytes::new(),
            Want::Cancel => break (false, reply),
        };
        drop(reply.send(Pulled::Data(data)));
    };
    // This cancels a stream that has not ended.
    drop(body);
    if let Ok(ran) = ran.await {
        drop(reply.send(Pulled::Ended { is_complete, ran }));
    }
}
