//! The action proxy of a built-in container: a task of the node that answers `/init` and `/run`.
//!
//! The action and the invoking namespace are read from the members of `/run` that the node writes. Users control only
//! `value`, and the environment in `/init`, which is ignored.

use std::{io, sync::Arc};

use parking_lot::Mutex;
use protocol::{ByteSize, EntityName};
use serde::Deserialize;
use serde_json::{json, value::RawValue};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::UnixStream,
    sync::watch,
};
use whisp_base::{
    clock,
    http1::{RequestHead, parse_request_head},
};
use whisp_containers::logs::{LogBuffer, Stream};

use crate::{
    FeedLifecycle, NAMESPACE,
    definition::Run,
    feed_inputs, packages, wire,
    workers::{ActionWorker, Workers},
};

const MAX_HEADERS: usize = 16;

pub(crate) struct Proxy {
    pub workers: Arc<Workers>,
    /// The memory limit of the worker.
    pub memory: ByteSize,
    pub feeds: watch::Receiver<Option<Arc<dyn FeedLifecycle>>>,
    pub logs: Arc<Mutex<LogBuffer>>,
    /// Started by the first call of a function.
    pub worker: Option<ActionWorker>,
}

#[derive(Deserialize)]
struct RunBody<'a> {
    #[serde(borrow)]
    value: &'a RawValue,
    namespace: String,
    action_name: String,
}

enum Response {
    /// A result or an application error.
    Result(String),
    /// A developer error with this text.
    Failed(String),
    /// Nothing ran. The node tries other containers, and then reports a platform error.
    Unavailable,
}

impl Proxy {
    /// Serves until the node closes the connection.
    pub(crate) async fn serve(mut self, mut connection: UnixStream) {
        while let Ok(Some((path, body))) = self.next_request(&mut connection).await {
            let response = if path == "/run" { self.run(&body).await } else { Response::Result("{}".to_owned()) };
            let (status, body) = match response {
                Response::Result(result) => (200, result),
                Response::Failed(text) => (502, json!({ "error": text }).to_string()),
                Response::Unavailable => (503, "{}".to_owned()),
            };
            let message = format!("HTTP/1.1 {status} \r\nContent-Length: {}\r\n\r\n{body}", body.len());
            if connection.write_all(message.as_bytes()).await.is_err() {
                return;
            }
        }
    }

    /// Waits for a request, and meanwhile drops a worker that has exited or is idle.
    async fn next_request(&mut self, connection: &mut UnixStream) -> io::Result<Option<(String, Vec<u8>)>> {
        let mut request = std::pin::pin!(read_request(connection));
        if let Some(worker) = &self.worker {
            tokio::select! {
                biased;
                () = worker.expired() => {}
                request = &mut request => return request,
            }
            self.worker = None;
        }
        request.await
    }

    async fn run(&mut self, body: &[u8]) -> Response {
        let body: RunBody<'_> = match serde_json::from_slice(body) {
            Ok(body) => body,
            Err(error) => return Response::Failed(format!("The arguments are not valid JSON: {error}")),
        };
        let path = body.action_name.strip_prefix(&format!("/{NAMESPACE}/")).unwrap_or_default();
        match packages::find(path).map(|(_, action)| action.run) {
            Some(Run::Echo) => Response::Result(body.value.get().to_owned()),
            Some(Run::Feed) => self.run_feed(path, &body).await,
            Some(Run::Function(_)) => self.run_function(path, &body).await,
            None => Response::Failed(format!(
                "The action {} is not built into version {} of Whisp, which this node runs.",
                body.action_name,
                env!("CARGO_PKG_VERSION")
            )),
        }
    }

    async fn run_feed(&mut self, path: &str, body: &RunBody<'_>) -> Response {
        let parameters = match wire::parameters(body.value) {
            Ok(parameters) => parameters,
            Err(failure) => return Response::Result(json!({ "error": failure.0 }).to_string()),
        };
        if let Some(cause) = feed_inputs::refusal(path, &parameters) {
            return Response::Result(json!({ "error": cause }).to_string());
        }
        let feeds = self.feeds.wait_for(Option::is_some).await.ok().and_then(|feeds| feeds.clone());
        let (Some(feeds), Ok(namespace)) = (feeds, EntityName::new(&body.namespace)) else {
            return Response::Unavailable;
        };
        let mut result = feeds.handle(path, &namespace, &parameters).await;
        feed_inputs::report_ignored(path, &parameters, &mut result);
        Response::Result(result.to_string())
    }

    async fn run_function(&mut self, path: &str, body: &RunBody<'_>) -> Response {
        let mut worker = match self.worker.take() {
            Some(worker) => worker,
            None => match self.workers.start(&body.namespace, self.memory).await {
                Ok(worker) => worker,
                Err(error) => {
                    tracing::error!(action = path, %error, "failed to start built-in action");
                    return Response::Unavailable;
                }
            },
        };
        let request = wire::Request {
            action: path.into(),
            namespace: body.namespace.as_str().into(),
            public_url: self.workers.public_url().into(),
            arguments: body.value,
        };
        match worker.call(&request).await {
            Ok(reply) => {
                self.worker = Some(worker);
                let mut logs = self.logs.lock();
                for line in reply.logs {
                    logs.push(Stream::Stdout, format!("{line}\n").as_bytes(), clock::now());
                }
                Response::Result(reply.result.get().to_owned())
            }
            Err(reason) => Response::Failed(format!("The action did not finish: {reason}")),
        }
    }
}

/// The path and body of the next request; `None` at the end of the connection. The only client is the node, which
/// bounds the size and does not pipeline.
async fn read_request(connection: &mut UnixStream) -> io::Result<Option<(String, Vec<u8>)>> {
    let mut buffer = Vec::with_capacity(4096);
    let RequestHead { path, size, content_length } = loop {
        if connection.read_buf(&mut buffer).await? == 0 {
            return Ok(None);
        }
        if let Some(head) = parse_request_head::<MAX_HEADERS>(&buffer, None)? {
            break head;
        }
    };
    let mut body = buffer.split_off(size);
    let received = body.len().min(content_length);
    body.resize(content_length, 0);
    connection.read_exact(&mut body[received..]).await?;
    Ok(Some((path, body)))
}
