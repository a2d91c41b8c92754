//! Answers the requests that peers relay, with the routes of the plain listener.

use std::{collections::HashMap, future::poll_fn, net::SocketAddr, pin::Pin, rc::Rc, sync::Arc};

use actix_http::Request;
use actix_web::{
    HttpMessage,
    body::{BoxBody, MessageBody},
    http::header::{CONTENT_LENGTH, HeaderValue},
};
use tokio::{
    runtime::Handle,
    sync::{Mutex, mpsc, oneshot},
    time::timeout,
};
use whisp_cluster::raft::Groups;

use super::{CHUNK_TIMEOUT, Chunk, ReadChunk, RelayedRequest, ResponseHead, WasRelayed, end_to_end};
use crate::api::transport::http2::Routes;

const MAX_CHUNK: usize = 1 << 20;

/// The response bodies that are being read, by ID.
type Bodies = Arc<parking_lot::Mutex<HashMap<u64, Arc<Mutex<mpsc::Receiver<Chunk>>>>>>;

/// Runs on an actix system, because handlers are not `Send`. Ends when the groups stop.
pub(in crate::api) async fn serve<S: Routes>(groups: Groups, routes: impl Future<Output = Result<S, ()>>) {
    let Ok(routes) = routes.await.map(Rc::new) else {
        return tracing::error!("failed to serve relayed requests");
    };
    let (sender, mut requests) = mpsc::channel(1);
    groups.peers().serve(&Handle::current(), move |_, request: RelayedRequest| {
        let (sender, (reply, head)) = (sender.clone(), oneshot::channel());
        async move {
            sender.send((request, reply)).await.ok()?;
            head.await.ok()
        }
    });
    let bodies = Bodies::default();
    let readable = Arc::clone(&bodies);
    groups.peers().serve(&Handle::current(), move |_, ReadChunk(id)| {
        let body = readable.lock().get(&id).cloned();
        async move { body.ok_or("the response has expired")?.lock().await.recv().await.ok_or("the response broke off")? }
    });
    while let Some(Some((request, reply))) = groups.stopped().run_until_cancelled(requests.recv()).await {
        actix_web::rt::spawn(answer(Rc::clone(&routes), request, reply, Arc::clone(&bodies)));
    }
}

/// `None` if the response was not delivered. The peer then reports the failure to its client.
async fn answer<S: Routes>(
    routes: Rc<S>,
    relayed: RelayedRequest,
    reply: oneshot::Sender<ResponseHead>,
    bodies: Bodies,
) -> Option<()> {
    let response = routes.call(convert(relayed)?).await.ok()?;
    let (body_id, (sender, receiver)) = (rand::random(), mpsc::channel(1));
    bodies.lock().insert(body_id, Arc::new(Mutex::new(receiver)));
    let head = ResponseHead { status: response.status().as_u16(), headers: end_to_end(response.headers()), body_id };
    let delivered = if reply.send(head).is_ok() { send_body(response.into_body(), sender).await } else { None };
    bodies.lock().remove(&body_id);
    delivered
}

fn convert(RelayedRequest { method, target, headers, client, body }: RelayedRequest) -> Option<Request> {
    let mut request = Request::new();
    let head = request.head_mut();
    head.method = method.parse().ok()?;
    head.uri = target.parse().ok()?;
    head.peer_addr = Some(SocketAddr::new(client, 0));
    for (name, value) in headers {
        head.headers.append(name.parse().ok()?, HeaderValue::from_bytes(&value).ok()?);
    }
    head.headers.insert(CONTENT_LENGTH, body.len().into());
    *request.payload() = body.into();
    request.extensions_mut().insert(WasRelayed);
    Some(request)
}

/// Returns once the peer has taken the end of `body`, or has stopped reading.
async fn send_body(mut body: BoxBody, sender: mpsc::Sender<Chunk>) -> Option<()> {
    while let Some(bytes) = poll_fn(|context| Pin::new(&mut body).poll_next(context)).await {
        let bytes = bytes.ok()?;
        for chunk in bytes.chunks(MAX_CHUNK) {
            sender.send_timeout(Ok(Some(bytes.slice_ref(chunk))), CHUNK_TIMEOUT).await.ok()?;
        }
    }
    sender.send_timeout(Ok(None), CHUNK_TIMEOUT).await.ok()?;
    timeout(CHUNK_TIMEOUT, sender.reserve()).await.ok().map(drop)
}
