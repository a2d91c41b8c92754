//! A socket wrapper that adds the limits and error bodies that actix-http lacks.
//!
//! actix-http times out only a connection's first request head, allows heads of 128 KiB, has no write timeout, and
//! rejects invalid HTTP with an empty body. With pipelining, it frames responses according to the latest request. This
//! wrapper limits the time and size of every head, disconnects stalled clients, gives every rejection the API's error
//! body, and passes on a request only after the previous response has been written. When a response's body fails,
//! actix-http discards what it has not written yet; here that is sent first. After a WebSocket handshake it
//! takes the socket away from actix-http, whose buffers would cost an idle connection more than the rest together.

use std::{
    cell::{Cell, RefCell},
    io,
    pin::Pin,
    rc::Rc,
    task::{Context, Poll, Waker, ready},
    time::Duration,
};

use actix_web::{
    body::{BodySize, BoxBody, MessageBody},
    web::Bytes,
};
use futures_util::future::LocalBoxFuture;
use protocol::ErrorCode;
use rustix::net::sockopt::set_socket_linger;
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    time::{Instant, Sleep, sleep, sleep_until},
};

use super::{framing::Request, metrics::OpenConnection, tls::Stream};
use crate::api::request::{body::Body, error::ApiError};

/// Time for a rejected client to close, so that a TCP reset does not discard the response.
const LINGER_TIMEOUT: Duration = Duration::from_secs(1);

/// Client timeouts.
#[derive(Debug, Clone, Copy)]
pub struct Timeouts {
    /// For receiving a complete request head.
    pub head: Duration,
    /// For a response write to make progress.
    pub answer: Duration,
}

/// The request state of one connection, updated by the handlers.
#[derive(Default)]
pub struct Requests {
    begun: Cell<u64>,
    open: Cell<u32>,
    /// Further input is the remainder of an unread body.
    closing: Cell<bool>,
    /// Output is a handler's response until the next flush with no request open. A web action's response can look
    /// exactly like a rejection by actix-http, so only this state tells them apart. actix-http rejects only
    /// heads, and the next head is withheld until then.
    answering: Cell<bool>,
    /// The client has closed its side of the connection.
    read_eof: Cell<bool>,
    /// A response's body has failed, so the connection is to be dropped after the next flush.
    aborting: Cell<bool>,
    /// An incomplete body that has neither a length nor chunks is being sent. Only a reset tells the client that such a
    /// body was cut short.
    unframed: Cell<bool>,
    /// Wakes the connection if it paused reading until a response is sent.
    waiting: RefCell<Option<Waker>>,
    upgrade: RefCell<Upgrade>,
}

/// A connection that has left HTTP.
pub struct Upgraded {
    pub stream: Stream,
    /// The head of the response that switches protocols.
    pub unsent: Bytes,
    /// What the client has sent after its request.
    pub unread: Bytes,
    pub _counted: OpenConnection,
}

/// Serves a connection that has left HTTP.
pub type UpgradeHandler = Box<dyn FnOnce(Upgraded) -> LocalBoxFuture<'static, ()>>;

#[derive(Default)]
enum Upgrade {
    #[default]
    None,
    Wanted(UpgradeHandler),
    Done(LocalBoxFuture<'static, ()>),
}

impl Requests {
    pub fn begin(self: &Rc<Self>) -> OpenRequest {
        self.begun.set(self.begun.get() + 1);
        self.open.set(self.open.get() + 1);
        self.answering.set(true);
        OpenRequest(Rc::clone(self))
    }

    /// The connection's task is woken when this becomes true.
    pub fn has_read_eof(&self) -> bool {
        self.read_eof.get()
    }

    /// Passes the socket to `handler` when actix-http writes the next response, which must have the status 101.
    pub fn upgrade(&self, handler: UpgradeHandler) {
        self.upgrade.replace(Upgrade::Wanted(handler));
    }

    /// What serves the connection after actix-http has given it up.
    pub fn take_upgraded(&self) -> Option<LocalBoxFuture<'static, ()>> {
        match self.upgrade.take() {
            Upgrade::Done(served) => Some(served),
            Upgrade::None | Upgrade::Wanted(_) => None,
        }
    }

    /// Whether every request that has begun is answered and its response written.
    fn is_idle(&self) -> bool {
        self.open.get() == 0 && !self.answering.get()
    }

    /// Notes that actix-http has written all of its buffered output.
    fn flushed(&self) {
        if self.open.get() == 0 && self.answering.replace(false) {
            self.resume_reading();
        }
    }

    fn resume_reading(&self) {
        if let Some(waiting) = self.waiting.take() {
            waiting.wake();
        }
    }
}

/// A request that is being answered.
pub struct OpenRequest(Rc<Requests>);

impl OpenRequest {
    /// Notes that the response's body ends with the connection.
    pub fn set_unframed(&self) {
        self.0.unframed.set(true);
    }
}

impl Drop for OpenRequest {
    fn drop(&mut self) {
        self.0.open.set(self.0.open.get() - 1);
        self.0.resume_reading();
    }
}

/// A response body that keeps its request open until it is sent. It also keeps the request body alive: actix-http
/// drains a dropped, unread body for as long as the client keeps sending.
pub struct Answer {
    pub body: BoxBody,
    pub request_body: Body,
    pub request: Option<OpenRequest>,
}

impl MessageBody for Answer {
    type Error = <BoxBody as MessageBody>::Error;

    fn size(&self) -> BodySize {
        self.body.size()
    }

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes, Self::Error>>> {
        let Self { body, request, .. } = self.get_mut();
        let Some(OpenRequest(requests)) = request else { return body.as_pin_mut().poll_next(cx) };
        if requests.aborting.get() {
            return Poll::Pending;
        }
        match ready!(body.as_pin_mut().poll_next(cx)) {
            Some(Ok(bytes)) => Poll::Ready(Some(Ok(bytes))),
            None => {
                requests.unframed.set(false);
                Poll::Ready(None)
            }
            // No waker is needed: actix-http flushes whenever the body is pending.
            Some(Err(_)) => {
                *body = BoxBody::new(());
                requests.aborting.set(true);
                Poll::Pending
            }
        }
    }
}

impl Drop for Answer {
    fn drop(&mut self) {
        if let (true, Some(OpenRequest(requests))) = (self.request_body.is_unread(), &self.request) {
            requests.closing.set(true);
        }
    }
}

/// A client connection with timeouts and size limits.
pub struct Guarded {
    /// `None` after an upgrade.
    socket: Option<(Stream, OpenConnection)>,
    timeouts: Timeouts,
    requests: Rc<Requests>,
    /// The number of requests begun before `request`.
    seen: u64,
    /// The request being received or answered.
    request: Request,
    /// Input that actix-http has not got yet, such as pipelined requests.
    next: Bytes,
    /// The head timeout, started when a read first has to wait.
    late: Option<Pin<Box<Sleep>>>,
    /// The write timeout, started when a write blocks.
    stalled: Option<Pin<Box<Sleep>>>,
    linger: Option<LingeringClose>,
    /// Closing the socket resets the connection, even if this process is killed.
    resets_on_close: bool,
}

impl Guarded {
    pub fn new(stream: Stream, timeouts: Timeouts, counted: OpenConnection) -> Self {
        Self {
            socket: Some((stream, counted)),
            timeouts,
            requests: Rc::default(),
            seen: 0,
            request: Request::default(),
            next: Bytes::new(),
            late: None,
            stalled: None,
            linger: None,
            resets_on_close: false,
        }
    }

    /// Makes the first head due at `deadline`, for a connection whose handshake has used part of the timeout.
    pub fn with_first_deadline(self, deadline: Instant) -> Self {
        Self { late: Some(Box::pin(sleep_until(deadline))), ..self }
    }

    pub fn local_address(&self) -> Option<std::net::IpAddr> {
        Some(self.socket.as_ref()?.0.socket().local_addr().ok()?.ip())
    }

    pub fn is_encrypted(&self) -> bool {
        matches!(self.socket, Some((Stream::Tls(_), _)))
    }

    pub fn requests(&self) -> Rc<Requests> {
        Rc::clone(&self.requests)
    }

    fn stream(&mut self) -> io::Result<Pin<&mut Stream>> {
        self.socket.as_mut().map(|(stream, _)| Pin::new(stream)).ok_or_else(upgraded)
    }

    /// Whether the head timeout has expired. It does not run between requests.
    fn is_late(&mut self, cx: &mut Context<'_>) -> bool {
        if !self.request.is_in_head() || self.seen > 0 && !self.request.has_begun() {
            return false;
        }
        let late = self.late.get_or_insert_with(|| Box::pin(sleep(self.timeouts.head)));
        late.as_mut().poll(cx).is_ready()
    }

    /// Reads buffered pipelined bytes if there are any, otherwise from the socket.
    fn read(&mut self, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if self.next.is_empty() {
            return self.stream()?.poll_read(cx, buffer);
        }
        let fits = self.next.len().min(buffer.remaining());
        buffer.put_slice(&self.next.split_to(fits));
        Poll::Ready(Ok(()))
    }

    /// Makes `bytes` the start of the next read.
    fn put_back(&mut self, bytes: &[u8]) {
        self.next = [bytes, &self.next].concat().into();
    }

    /// Reads while a complete request awaits its response: buffers pipelined bytes and reports a disconnect.
    fn read_ahead(&mut self, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        self.requests.waiting.replace(Some(cx.waker().clone()));
        if !self.next.is_empty() {
            return Poll::Pending;
        }
        let before = buffer.filled().len();
        ready!(self.stream()?.poll_read(cx, buffer))?;
        let come = &buffer.filled()[before..];
        if come.is_empty() {
            self.requests.read_eof.set(true);
            return Poll::Ready(Ok(()));
        }
        self.next = Bytes::copy_from_slice(come);
        buffer.set_filled(before);
        Poll::Pending
    }

    /// Applies the write timeout to the `outcome` of polling the stream. TLS buffers output, so a flush can stall too.
    fn time_write<T>(&mut self, cx: &mut Context<'_>, outcome: Poll<io::Result<T>>) -> Poll<io::Result<T>> {
        match outcome {
            Poll::Pending => {
                let stalled = self.stalled.get_or_insert_with(|| Box::pin(sleep(self.timeouts.answer)));
                ready!(stalled.as_mut().poll(cx));
                Poll::Ready(Err(io::Error::new(io::ErrorKind::TimedOut, "client stopped reading the response")))
            }
            done => {
                self.stalled = None;
                done
            }
        }
    }

    /// Responds with `error` and closes the connection.
    pub fn reject(&mut self, error: &ApiError) {
        self.linger.get_or_insert_with(|| LingeringClose { answer: error.alone(), sent: 0, end: None });
    }

    /// Drives the lingering close. Ready if it has finished or none was started.
    fn poll_linger(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let lingering = self.linger.as_mut().zip(self.socket.as_mut());
        lingering.map_or(Poll::Ready(()), |(linger, (stream, _))| linger.poll(stream, cx))
    }
}

impl AsyncRead for Guarded {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if this.linger.is_some() {
            // Report EOF. actix-http then shuts the connection down, which sends the rejection.
            return Poll::Ready(Ok(()));
        }
        if this.requests.closing.get() {
            return this.read(cx, buffer);
        }
        let begun = this.requests.begun.get();
        if this.seen != begun && this.requests.is_idle() {
            (this.seen, this.request, this.late) = (begun, Request::default(), None);
        }
        if this.request.is_whole() {
            return this.read_ahead(cx, buffer);
        }
        let before = buffer.filled().len();
        let refused = match this.read(cx, buffer) {
            Poll::Ready(Ok(())) => {
                let come = &buffer.filled()[before..];
                if let Some(escaped) = this.request.escape_target(come) {
                    // The longer input may not fit into the buffer, so it is read again.
                    this.put_back(&escaped);
                    buffer.set_filled(before);
                    return Pin::new(this).poll_read(cx, buffer);
                }
                match this.request.take(come) {
                    Ok(taken) => {
                        if taken < come.len() {
                            this.put_back(&come[taken..]);
                            buffer.set_filled(before + taken);
                        }
                        this.request.decline_upgrade(&mut buffer.filled_mut()[before..]);
                        return Poll::Ready(Ok(()));
                    }
                    Err(code) => code,
                }
            }
            Poll::Pending if this.is_late(cx) => ErrorCode::RequestTimeout,
            other => return other,
        };
        buffer.set_filled(before);
        this.reject(&ApiError::default_of(refused));
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Guarded {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        if let Some(code) = rejection(bytes).filter(|_| !this.requests.answering.get()) {
            this.reject(&ApiError::default_of(code));
            ready!(this.poll_linger(cx));
            return Poll::Ready(Ok(bytes.len()));
        }
        if let Upgrade::Wanted(handler) = this.requests.upgrade.take()
            && let Some((stream, _counted)) = this.socket.take()
        {
            let (unsent, unread) = (Bytes::copy_from_slice(bytes), std::mem::take(&mut this.next));
            this.requests.upgrade.replace(Upgrade::Done(handler(Upgraded { stream, unsent, unread, _counted })));
            return Poll::Ready(Err(upgraded()));
        }
        let written = this.stream()?.poll_write(cx, bytes);
        this.time_write(cx, written)
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        this.requests.flushed();
        if this.resets_on_close != this.requests.unframed.get() {
            this.resets_on_close = !this.resets_on_close;
            let linger = this.resets_on_close.then_some(Duration::ZERO);
            set_socket_linger(this.stream()?.socket(), linger)?;
        }
        let flushed = this.stream()?.poll_flush(cx);
        ready!(this.time_write(cx, flushed))?;
        if this.requests.aborting.get() {
            return Poll::Ready(Err(io::Error::new(io::ErrorKind::ConnectionAborted, "the response's body failed")));
        }
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        ready!(this.poll_linger(cx));
        let closed = this.stream()?.poll_shutdown(cx);
        this.time_write(cx, closed)
    }
}

/// Makes actix-http drop a connection whose socket has been passed on.
fn upgraded() -> io::Error {
    io::Error::new(io::ErrorKind::ConnectionAborted, "the connection has switched protocols")
}

/// The error that `output` begins with. Outside a handler's response, actix-http writes only `100 Continue` and its
/// own empty rejections.
fn rejection(output: &[u8]) -> Option<ErrorCode> {
    match output.strip_prefix(b"HTTP/1.")?.get(2..5)? {
        b"400" => Some(ErrorCode::BadRequest),
        b"431" => Some(ErrorCode::HeadTooLarge),
        b"500" => Some(ErrorCode::Internal),
        _ => None,
    }
}

/// Sends the rejection, then discards input for up to [`LINGER_TIMEOUT`].
struct LingeringClose {
    answer: Vec<u8>,
    sent: usize,
    end: Option<Pin<Box<Sleep>>>,
}

impl LingeringClose {
    /// Ready when the connection can be dropped. Errors are ignored, as they cannot be reported to the client.
    fn poll(&mut self, stream: &mut Stream, cx: &mut Context<'_>) -> Poll<()> {
        let end = self.end.get_or_insert_with(|| Box::pin(sleep(LINGER_TIMEOUT)));
        if end.as_mut().poll(cx).is_ready() {
            return Poll::Ready(());
        }
        while self.sent < self.answer.len() {
            match ready!(Pin::new(&mut *stream).poll_write(cx, &self.answer[self.sent..])) {
                Ok(sent @ 1..) => self.sent += sent,
                _ => return Poll::Ready(()),
            }
        }
        let _ = ready!(Pin::new(&mut *stream).poll_shutdown(cx));
        let mut scrap = [0; 4 << 10];
        loop {
            let mut scrap = ReadBuf::new(&mut scrap);
            match ready!(Pin::new(&mut *stream).poll_read(cx, &mut scrap)) {
                Ok(()) if !scrap.filled().is_empty() => {}
                _ => return Poll::Ready(()),
            }
        }
    }
}
