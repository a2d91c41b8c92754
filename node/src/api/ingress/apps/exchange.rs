//! One request and its response on a connection to an app's server.
//!
//! The request's body is sent while the response is read, because a server may answer early or echo. Each direction
//! holds one chunk at a time, so the slower side sets the pace.

use std::{
    future::poll_fn,
    io,
    pin::{Pin, pin},
    rc::Rc,
    task::{Context, Poll, ready},
    time::Duration,
};

use actix_web::{
    http::header::HeaderValue,
    web::{Buf, Bytes},
};
use protocol::ByteSize;
use tokio::{
    io::AsyncWrite,
    time::{Instant, sleep},
};
use whisp_apps::serving::{Upstream, poll_chunk, wait_until_request};

use super::response::{Head, Invalid};
use crate::api::{request::body::BodyStream, transport::client::ClientConnection};

/// Why an exchange failed.
#[derive(Debug)]
pub(super) enum Broken {
    /// The server closed the connection before it sent anything.
    Closed,
    /// The server closed the connection within its response.
    Truncated,
    Invalid(Invalid),
    ServerTimedOut,
    ClientTimedOut,
    ClientGone,
    TooLarge,
}

/// The rest of a request's body.
pub(super) struct Upload {
    pub body: Rc<BodyStream>,
    pub is_chunked: bool,
    /// How many more bytes it may have.
    pub allowed: ByteSize,
}

pub(super) struct Exchange {
    pub upstream: Upstream,
    /// Bytes for the server that are not written yet.
    outgoing: Bytes,
    upload: Option<Upload>,
    /// The server closed the connection before it had the whole request.
    is_cut_off: bool,
    /// Set whenever the server takes bytes.
    pub has_progressed: bool,
    /// Bytes from the server that are not consumed yet.
    pub received: Bytes,
    client: ClientConnection,
}

impl Exchange {
    pub fn new(upstream: Upstream, head: Bytes, upload: Option<Upload>, client: ClientConnection) -> Self {
        Self {
            upstream,
            outgoing: head,
            upload,
            is_cut_off: false,
            has_progressed: false,
            received: Bytes::new(),
            client,
        }
    }

    /// Sends as much of the request as both sides allow.
    fn poll_send(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Broken>> {
        while !self.is_cut_off {
            if !self.outgoing.is_empty() {
                match ready!(Pin::new(&mut self.upstream).poll_write(cx, &self.outgoing)) {
                    Ok(written @ 1..) => self.outgoing.advance(written),
                    // Its response may still be readable.
                    _ => self.is_cut_off = true,
                }
                self.has_progressed = true;
                continue;
            }
            if self.upload.is_none() {
                break;
            }
            self.outgoing = ready!(self.poll_upload(cx))?;
        }
        Poll::Ready(Ok(()))
    }

    /// The next part of the request's body, with its framing.
    fn poll_upload(&mut self, cx: &mut Context<'_>) -> Poll<Result<Bytes, Broken>> {
        let Some(upload) = &mut self.upload else { return Poll::Ready(Ok(Bytes::new())) };
        let part = match ready!(upload.body.poll_next(cx)) {
            Some(Err(_)) => return Poll::Ready(Err(Broken::ClientGone)),
            Some(Ok(data)) => {
                upload.allowed =
                    ByteSize(upload.allowed.bytes().checked_sub(data.len() as u64).ok_or(Broken::TooLarge)?);
                match upload.is_chunked && !data.is_empty() {
                    true => [format!("{:x}\r\n", data.len()).as_bytes(), &data, b"\r\n"].concat().into(),
                    false => data,
                }
            }
            None if self.upload.take().is_some_and(|upload| upload.is_chunked) => Bytes::from_static(b"0\r\n\r\n"),
            None => Bytes::new(),
        };
        Poll::Ready(Ok(part))
    }

    /// Appends to the head what has arrived of the body, so that a small request takes one write and wakes the server
    /// once. It does not wait for the client.
    async fn join_body(&mut self) -> Result<(), Broken> {
        let mut is_first_poll = true;
        let part = poll_fn(|cx| match self.poll_upload(cx) {
            // actix-http calls the handler before it decodes the rest of its buffer.
            Poll::Pending if std::mem::take(&mut is_first_poll) => {
                cx.waker().wake_by_ref();
                Poll::Pending
            }
            Poll::Pending => Poll::Ready(Ok(Bytes::new())),
            ready => ready,
        });
        let part = part.await?;
        if !part.is_empty() {
            self.outgoing = [&self.outgoing[..], &part].concat().into();
        }
        Ok(())
    }

    /// The server's next bytes, which are empty at the end. Continues to send meanwhile.
    pub fn poll_receive(&mut self, cx: &mut Context<'_>) -> Poll<Result<io::Result<Bytes>, Broken>> {
        if let Poll::Ready(Err(broken)) = self.poll_send(cx) {
            return Poll::Ready(Err(broken));
        }
        match poll_chunk(&mut self.upstream, cx) {
            // A server may be silent for minutes, so waiting for a write to fail would keep its slot as long.
            Poll::Pending if self.client.is_gone() => Poll::Ready(Err(Broken::ClientGone)),
            polled => polled.map(Ok),
        }
    }

    /// The final head. `timeout` starts again whenever the server takes a part of the request.
    pub async fn head(&mut self, timeout: Duration) -> Result<Head, Broken> {
        self.join_body().await?;
        let mut timer = pin!(sleep(timeout));
        let mut is_timer_running = false;
        let (mut partial, mut is_silent) = (Vec::new(), true);
        loop {
            let data = poll_fn(|cx| {
                let polled = self.poll_receive(cx);
                let has_waited = std::mem::replace(&mut is_timer_running, true);
                if std::mem::take(&mut self.has_progressed) && has_waited {
                    timer.as_mut().reset(Instant::now() + timeout);
                }
                if polled.is_pending() && timer.as_mut().poll(cx).is_ready() {
                    let waits_for_client = self.upload.is_some() && self.outgoing.is_empty();
                    return Poll::Ready(Err(if waits_for_client {
                        Broken::ClientTimedOut
                    } else {
                        Broken::ServerTimedOut
                    }));
                }
                polled
            });
            let data = data.await?.ok().filter(|data| !data.is_empty());
            let mut data = data.ok_or(if is_silent { Broken::Closed } else { Broken::Truncated })?;
            is_silent = false;
            if !partial.is_empty() {
                partial.extend_from_slice(&data);
                // Parsing only after a complete line bounds the work for a head that arrives byte by byte.
                if !data.contains(&b'\n') && partial.len() < whisp_base::http1::MAX_HEAD {
                    continue;
                }
                data = std::mem::take(&mut partial).into();
            }
            while let Some(head) = Head::take(&mut data).map_err(Broken::Invalid)? {
                // actix-http cannot send interim responses, and has answered `Expect` itself.
                if !head.is_interim {
                    self.received = data;
                    return Ok(head);
                }
            }
            if timer.is_elapsed() || Instant::now() >= timer.deadline() {
                return Err(Broken::ServerTimedOut);
            }
            partial = data.into();
        }
    }

    /// Ends an exchange whose response is complete. With `wait_until`, the container stays busy for up to `timeout`,
    /// until the work that the handler has left behind is done.
    pub fn finish(self, keep_alive: bool, wait_until: Option<HeaderValue>, timeout: Duration) {
        let is_sent = self.upload.is_none() && self.outgoing.is_empty() && !self.is_cut_off;
        if !(keep_alive && is_sent && self.received.is_empty()) {
            return;
        }
        let Some(id) = wait_until.as_ref().and_then(|id| id.to_str().ok()) else { return self.upstream.keep() };
        let mut exchange = Self::new(self.upstream, wait_until_request(id), None, ClientConnection::None);
        actix_web::rt::spawn(async move {
            if let Ok(head) = exchange.head(timeout).await {
                exchange.finish(head.keep_alive && !head.may_have_body(), None, timeout);
            }
        });
    }
}
