//! HTTP/2 connections of the TLS listeners. The `h2` crate implements the protocol, and each request goes to the same
//! actix service as with HTTP/1.1.
//!
//! This file accepts a connection's streams and closes it. [`stream`] serves one stream, with the conversions in
//! [`request`], [`upload`] and [`response`].

mod head_timeout;
mod request;
mod response;
mod stream;
mod upload;

use std::{future::poll_fn, net::SocketAddr, pin::pin, rc::Rc, time::Duration};

use actix_http::{ConnectionType, Request};
use actix_service::Service;
use actix_web::{dev::ServiceResponse, web::Bytes};
use futures_util::FutureExt;
use h2::{
    Reason,
    server::{Builder, Connection},
};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite},
    sync::watch,
    task::JoinSet,
    time::{Instant, sleep, sleep_until, timeout, timeout_at},
};

use self::{
    head_timeout::HeadTimeout,
    upload::{RequestBody, UploadMemory},
};
use super::{connection::Timeouts, framing::MAX_HEAD};

/// The protocol's name in a TLS handshake.
pub(crate) const ALPN: &[u8] = b"h2";
/// Maximum open streams per connection.
const MAX_STREAMS: u32 = 128;
/// Maximum running handlers per connection. A handler can outlive a stream that the client resets.
const MAX_HANDLERS: usize = 2 * MAX_STREAMS as usize;
/// Maximum malformed or excess streams in the life of a connection.
const MAX_STREAM_ERRORS: usize = 1024;
/// Maximum bytes of a request's body that its handler has not read.
const STREAM_WINDOW: u32 = 256 << 10;
/// How long a client gets for each step while its connection closes.
const LINGER_TIMEOUT: Duration = Duration::from_secs(1);

/// The actix service that answers requests.
pub(crate) trait Routes:
    Service<Request, Response = ServiceResponse, Error = actix_web::Error> + 'static
{
}

impl<S: Service<Request, Response = ServiceResponse, Error = actix_web::Error> + 'static> Routes for S {}

/// Serves the HTTP/2 connections of one listener on one worker thread.
pub(crate) struct Http2Server<S> {
    pub routes: Rc<S>,
    pub timeouts: Timeouts,
    pub keep_alive: Duration,
    /// Set when the listener closes.
    pub closing: watch::Receiver<bool>,
}

impl<S: Routes> Http2Server<S> {
    /// Returns when the connection and all its handlers have ended. The first request is due at `deadline`.
    pub async fn serve(
        &self,
        mut socket: impl AsyncRead + AsyncWrite + Unpin,
        peer: Option<SocketAddr>,
        deadline: Instant,
    ) {
        let handshake = settings().handshake::<_, Bytes>(HeadTimeout::new(&mut socket, self.timeouts.head));
        let mut connection = tokio::select! {
            biased;
            outcome = timeout_at(deadline, handshake) => match outcome {
                Ok(Ok(connection)) => connection,
                _ => return,
            },
            // The first request may be on its way, right behind the preface.
            () = self.listener_closed().then(|()| sleep(LINGER_TIMEOUT)) => return,
        };
        let mut handlers = JoinSet::new();
        if let Err(error) = self.accept_streams(&mut connection, &mut handlers, peer, deadline).await {
            tracing::debug!(%error, "HTTP/2 connection failed");
        }
        drop(connection);
        let _ = timeout(self.timeouts.answer, linger(socket)).await;
        // Until they end, the connection counts against the worker's limit.
        while handlers.join_next().await.is_some() {}
    }

    async fn accept_streams(
        &self,
        connection: &mut Connection<impl AsyncRead + AsyncWrite + Unpin, Bytes>,
        handlers: &mut JoinSet<ConnectionType>,
        peer: Option<SocketAddr>,
        deadline: Instant,
    ) -> Result<(), h2::Error> {
        let mut listener_closed = pin!(self.listener_closed());
        let mut idle = pin!(sleep_until(deadline));
        let memory = UploadMemory::default();
        let mut is_going_away = false;
        loop {
            let should_go_away = tokio::select! {
                biased;
                Some(ended) = handlers.join_next() => matches!(ended, Ok(ConnectionType::Close)),
                () = &mut listener_closed, if !is_going_away => true,
                () = &mut idle, if handlers.is_empty() => {
                    if is_going_away {
                        break;
                    }
                    true
                }
                accepted = connection.accept() => {
                    let Some((request, mut responder)) = accepted.transpose()? else { return Ok(()) };
                    let is_full = handlers.len() >= MAX_HANDLERS;
                    if is_full {
                        responder.send_reset(Reason::REFUSED_STREAM);
                    } else {
                        let request = request.map(|body| RequestBody::of(body, &memory));
                        let routes = Rc::clone(&self.routes);
                        handlers.spawn_local(stream::serve(routes, request, responder, peer, self.timeouts.answer));
                    }
                    is_full
                }
            };
            if should_go_away {
                // h2 still accepts streams for one round trip, so a request that is on its way is not lost.
                connection.graceful_shutdown();
                is_going_away = true;
            }
            if handlers.is_empty() {
                let allowed = match is_going_away {
                    false => self.keep_alive,
                    // The end of a response is not written yet.
                    true if connection.has_streams() => self.timeouts.answer,
                    true => LINGER_TIMEOUT,
                };
                idle.as_mut().reset(Instant::now() + allowed);
            }
        }
        // The client has not reacted. This GOAWAY names the last request that was served, so it can repeat later ones.
        connection.abrupt_shutdown(Reason::NO_ERROR);
        timeout(self.timeouts.answer, poll_fn(|cx| connection.poll_closed(cx))).await.unwrap_or(Ok(()))
    }

    async fn listener_closed(&self) {
        let mut closing = self.closing.clone();
        // An error means that the server has stopped.
        let _ = closing.wait_for(|closing| *closing).await;
    }
}

/// Extended CONNECT stays off, so browsers open an HTTP/1.1 connection for a WebSocket.
fn settings() -> Builder {
    let mut builder = Builder::new();
    builder
        .max_concurrent_streams(MAX_STREAMS)
        .initial_window_size(STREAM_WINDOW)
        // With less, uploads that wait for a container could starve the upload that occupies it.
        .initial_connection_window_size(MAX_STREAMS * STREAM_WINDOW)
        // h2 adds 32 bytes for each field, and its 431 has no body. `request` applies the exact limit.
        .max_header_list_size(2 * MAX_HEAD as u32)
        // A browser that leaves a page cancels all its requests at once.
        .max_pending_accept_reset_streams(MAX_STREAMS as usize)
        .max_local_error_reset_streams(Some(MAX_STREAM_ERRORS));
    builder
}

/// Discards input until the client closes or pauses. A client sends window updates while it reads, and a closed socket
/// would answer them with a TCP reset that discards the end of the response.
async fn linger(mut socket: impl AsyncRead + Unpin) {
    let mut discarded = vec![0; 4 << 10];
    while let Ok(Ok(1..)) = timeout(LINGER_TIMEOUT, socket.read(&mut discarded)).await {}
}

#[cfg(test)]
mod tests;
