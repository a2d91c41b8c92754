//! A socket wrapper that adds the limits and error bodies that actix-http lacks.
//!
//! actix-http times out only a connection's first request head, allows heads of 128 KiB, has no write timeout, and
//! rejects invalid HTTP with an empty body. With pipelining, it frames responses according to the latest request. This
//! wrapper limits the time and size of every head, disconnects stalled clients, gives every rejection the API's error
//! body, and passes on a request only after the previous response has been written.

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
use memchr::memmem;
use protocol::ErrorCode;
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::TcpStream,
    time::{Sleep, sleep},
};

use super::{body::Body, error::ApiError, framing::Request, metrics::OpenConnection};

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
#[derive(Debug, Default)]
pub struct Requests {
    begun: Cell<u64>,
    open: Cell<u32>,
    /// Further input is the remainder of an unread body.
    closing: Cell<bool>,
    /// Output is a handler's response until the next flush with no request open. A web action's response can look
    /// exactly like a rejection by actix-http, so only this state tells them apart. actix-http rejects only
    /// heads, and the next head is withheld until then.
    answering: Cell<bool>,
    /// Wakes the connection if it paused reading until a response is sent.
    waiting: RefCell<Option<Waker>>,
}

impl Requests {
    pub fn begin(self: &Rc<Self>) -> OpenRequest {
        self.begun.set(self.begun.get() + 1);
        self.open.set(self.open.get() + 1);
        self.answering.set(true);
        OpenRequest(Rc::clone(self))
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
#[derive(Debug)]
pub struct OpenRequest(Rc<Requests>);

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
        self.get_mut().body.as_pin_mut().poll_next(cx)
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
    stream: TcpStream,
    _counted: OpenConnection,
    timeouts: Timeouts,
    requests: Rc<Requests>,
    /// The number of requests begun before `request`.
    seen: u64,
    /// The request being received or answered.
    request: Request,
    /// Pipelined bytes that follow `request`.
    next: Bytes,
    /// The head timeout, started when a read first has to wait.
    late: Option<Pin<Box<Sleep>>>,
    /// The write timeout, started when a write blocks.
    stalled: Option<Pin<Box<Sleep>>>,
    linger: Option<LingeringClose>,
}

impl Guarded {
    pub fn new(stream: TcpStream, timeouts: Timeouts, counted: OpenConnection) -> Self {
        Self {
            stream,
            _counted: counted,
            timeouts,
            requests: Rc::default(),
            seen: 0,
            request: Request::default(),
            next: Bytes::new(),
            late: None,
            stalled: None,
            linger: None,
        }
    }

    pub fn requests(&self) -> Rc<Requests> {
        Rc::clone(&self.requests)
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
            return Pin::new(&mut self.stream).poll_read(cx, buffer);
        }
        let fits = self.next.len().min(buffer.remaining());
        buffer.put_slice(&self.next.split_to(fits));
        Poll::Ready(Ok(()))
    }

    /// Reads while a complete request awaits its response: buffers pipelined bytes and reports a disconnect.
    fn read_ahead(&mut self, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        self.requests.waiting.replace(Some(cx.waker().clone()));
        if !self.next.is_empty() {
            return Poll::Pending;
        }
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.stream).poll_read(cx, buffer))?;
        let come = &buffer.filled()[before..];
        if come.is_empty() {
            return Poll::Ready(Ok(()));
        }
        self.next = Bytes::copy_from_slice(come);
        buffer.set_filled(before);
        Poll::Pending
    }

    fn write(&mut self, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        match Pin::new(&mut self.stream).poll_write(cx, bytes) {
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

    fn reject(&mut self, code: ErrorCode) {
        self.linger.get_or_insert_with(|| LingeringClose {
            answer: ApiError::default_of(code).alone(),
            sent: 0,
            end: None,
        });
    }

    /// Drives the lingering close. Ready if it has finished or none was started.
    fn poll_linger(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        self.linger.as_mut().map_or(Poll::Ready(()), |linger| linger.poll(&mut self.stream, cx))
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
                match this.request.take(come) {
                    Ok(taken) => {
                        if taken < come.len() {
                            let behind = Bytes::copy_from_slice(&come[taken..]);
                            this.next =
                                if this.next.is_empty() { behind } else { [behind, this.next.clone()].concat().into() };
                            buffer.set_filled(before + taken);
                        }
                        return Poll::Ready(Ok(()));
                    }
                    Err(code) => code,
                }
            }
            Poll::Pending if this.is_late(cx) => ErrorCode::RequestTimeout,
            other => return other,
        };
        buffer.set_filled(before);
        this.reject(refused);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Guarded {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        if this.requests.answering.get() {
            return this.write(cx, bytes);
        }
        match find_empty_rejection(bytes) {
            None => this.write(cx, bytes),
            Some((0, code)) => {
                this.reject(code);
                ready!(this.poll_linger(cx));
                Poll::Ready(Ok(bytes.len()))
            }
            // Write the preceding bytes first.
            Some((at, _)) => this.write(cx, &bytes[..at]),
        }
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.requests.flushed();
        Pin::new(&mut self.get_mut().stream).poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        ready!(this.poll_linger(cx));
        Pin::new(&mut this.stream).poll_shutdown(cx)
    }
}

/// Finds the start of an error response without a body in `bytes`. Outside a handler's response, only actix-http
/// generates those, and always as the last response.
fn find_empty_rejection(bytes: &[u8]) -> Option<(usize, ErrorCode)> {
    const START: &[u8] = b"HTTP/1.";
    const STATUS: std::ops::Range<usize> = START.len() + 2..START.len() + 5;
    if !bytes.ends_with(b"\r\n\r\n") {
        return None;
    }
    let at = memmem::rfind(bytes, START)?;
    let head = &bytes[at..];
    memmem::find(head, b"content-length: 0\r\n")?;
    match head.get(STATUS)? {
        b"400" => Some((at, ErrorCode::BadRequest)),
        b"408" => Some((at, ErrorCode::RequestTimeout)),
        b"431" => Some((at, ErrorCode::HeadTooLarge)),
        b"500" => Some((at, ErrorCode::Internal)),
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
    fn poll(&mut self, stream: &mut TcpStream, cx: &mut Context<'_>) -> Poll<()> {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_frameworks_own_refusals_are_known() {
        let own = b"HTTP/1.1 400 Bad Request\r\ncontent-length: 0\r\ndate: today\r\n\r\n";
        assert_eq!(find_empty_rejection(own), Some((0, ErrorCode::BadRequest)));
        let older = b"HTTP/1.0 431 X\r\ncontent-length: 0\r\n\r\n";
        assert_eq!(find_empty_rejection(older), Some((0, ErrorCode::HeadTooLarge)));
        let ours = b"HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\n{}";
        assert_eq!(find_empty_rejection(ours), None);
        assert_eq!(find_empty_rejection(&[&ours[..], own].concat()), Some((ours.len(), ErrorCode::BadRequest)));
        for other in [
            &b"HTTP/1.1 100 Continue\r\n\r\n"[..],
            b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n",
            b"HTTP/1.1 400 Bad Request\r\ncontent-length: 4\r\n\r\n\r\n\r\n",
            b"0\r\n\r\n",
            b"",
        ] {
            assert_eq!(find_empty_rejection(other), None, "{}", String::from_utf8_lossy(other));
        }
    }
}
