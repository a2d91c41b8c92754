//! A minimal HTTP client for one connection to an action proxy. It reports exactly how far a request got, which
//! determines whether the activation can be retried elsewhere.
//!
//! Whichever worker holds the container's lease can call, without a thread hop: see [`super::socket`].
//!
//! Source: apache/openwhisk `ApacheBlockingContainerClient.scala`, `docs/actions-new.md`.

pub mod stream;

use std::{
    io::{self, IoSlice, Write},
    iter::once,
    os::fd::{AsFd, BorrowedFd},
    time::Duration,
};

use protocol::ByteSize;
use rustix::net::{SendAncillaryBuffer, SendFlags};
use tokio::{
    io::{Interest, Ready},
    time::Instant,
};
use whisp_base::{
    http1::{ChunkedDecoder, Framing, Head, MAX_HEAD, parse_head},
    timer::ReusableTimer,
};

use self::stream::OPENS_STREAM;
use super::{
    busy_poll::InFlightCall,
    socket::{READ_SIZE, Registered, Socket, ensure_idle, is_readable, read_some},
};
use crate::runtime::connection::Connection;

/// A TCP connection that was idle this long is not reused. Node.js closes idle connections after 5 s or more, and a
/// request that crosses the close would count as lost without having run.
const TCP_IDLE_LIMIT: Duration = Duration::from_secs(4);

/// Calls `/init` and `/run` of one container, one at a time.
#[derive(Debug)]
pub struct ProxyConnection {
    socket: Socket,
    /// Bytes of the answer that is being read, beyond what its body took.
    buffer: Vec<u8>,
    /// Bytes of the previous answer's body that were left in the socket because it was too long.
    unread: u64,
    /// How long the last answer to `/run` took, if it came.
    last_run: Option<Duration>,
    /// False during a call, and after one that left the connection in an unknown state.
    usable: bool,
    /// The last answer opened a stream, whose frames are still to be read.
    has_stream: bool,
    /// When the connection was opened or its last call ended.
    idle_since: Instant,
    /// `None` during a call.
    timer: Option<ReusableTimer>,
    /// The head of the latest request.
    head: Vec<u8>,
    /// The headers before `Content-Length`.
    headers: &'static str,
}

/// What to call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Endpoint {
    Init,
    Run,
}

impl Endpoint {
    const fn request_line(self) -> &'static str {
        match self {
            Self::Init => "POST /init HTTP/1.1",
            Self::Run => "POST /run HTTP/1.1",
        }
    }
}

/// Response size limits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AnswerLimits {
    /// The longest body that is a result; exactly this is allowed.
    pub limit: ByteSize,
    /// How much of a longer one is read.
    pub truncation: ByteSize,
}

impl Default for AnswerLimits {
    /// The defaults of the system's limits.
    fn default() -> Self {
        Self { limit: ByteSize::mib(1), truncation: ByteSize::mib(1) }
    }
}

/// The result and duration of a call.
#[derive(Debug)]
pub struct CallOutcome {
    pub observed: Observed,
    /// From the request to the last byte of the answer, or to the failure.
    pub elapsed: Duration,
}

#[derive(Debug)]
pub enum Observed {
    /// The connection was already gone: the container got nothing, so another one may do the work.
    NotSent(io::Error),
    /// The container got the request, or a part of it, and gave no usable answer.
    Lost(io::Error),
    /// No complete answer within the time allowed.
    TimedOut,
    Answer(Answer),
}

/// A complete HTTP answer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Answer {
    pub status: u16,
    pub body: AnswerBody,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AnswerBody {
    Whole(Vec<u8>),
    /// Longer than `limit`: its length, and the first bytes.
    TooLong {
        length: u64,
        limit: ByteSize,
        prefix: Vec<u8>,
    },
}

impl ProxyConnection {
    /// Takes over a fresh `connection`.
    ///
    /// # Errors
    /// If the socket cannot be made non-blocking.
    pub fn new(connection: Connection) -> io::Result<Self> {
        Ok(Self {
            socket: Socket::new(connection)?,
            buffer: Vec::new(),
            unread: 0,
            last_run: None,
            usable: true,
            has_stream: false,
            idle_since: Instant::now(),
            timer: None,
            head: Vec::new(),
            headers: "Host: action\r\nContent-Type: application/json\r\nAccept: application/json\r\n",
        })
    }

    /// Omits the headers that Whisp's own launchers ignore, so that they recognize a call by its first bytes.
    #[must_use]
    pub fn to_launcher(self) -> Self {
        Self { headers: "", ..self }
    }

    /// How long the last call of `/run` took, if it was answered.
    pub(crate) fn last_run(&self) -> Option<Duration> {
        self.last_run
    }

    /// True if another call may be made; otherwise the container must be connected anew or destroyed.
    pub fn is_usable(&self) -> bool {
        self.usable && !(self.socket.is_tcp() && self.idle_since.elapsed() >= TCP_IDLE_LIMIT)
    }

    /// The time since its last call has ended.
    pub(crate) fn idle_time(&self) -> Duration {
        self.idle_since.elapsed()
    }

    /// Whether the current runtime made the last call. Any other has to register the socket anew.
    pub(crate) fn is_local(&self) -> bool {
        self.socket.is_local()
    }

    /// Posts `body`, which is JSON, and reads the answer within `timeout`.
    ///
    /// Dropping the future leaves the connection unusable: the answer could come at any time.
    pub async fn call(
        &mut self,
        endpoint: Endpoint,
        body: &[u8],
        timeout: Duration,
        limits: AnswerLimits,
    ) -> CallOutcome {
        self.call_vectored(endpoint, &[body], timeout, limits).await
    }

    /// Like [`Self::call`], for a body in several parts, which are sent without being joined.
    pub async fn call_vectored(
        &mut self,
        endpoint: Endpoint,
        body: &[&[u8]],
        timeout: Duration,
        limits: AnswerLimits,
    ) -> CallOutcome {
        let last = self.last_run.take();
        let outcome = self.post(endpoint.request_line(), body, timeout, limits, last).await;
        if endpoint == Endpoint::Run
            && let Observed::Answer(answer) = &outcome.observed
        {
            self.last_run = Some(outcome.elapsed);
            self.has_stream = answer.status == OPENS_STREAM;
            self.usable &= !self.has_stream;
        }
        outcome
    }

    /// Waits until one of Whisp's launchers has handled what happened while it stood still. No call starts meanwhile.
    pub(crate) async fn settle(&mut self, timeout: Duration) -> io::Result<()> {
        match self.post("POST /settle HTTP/1.1", &[], timeout, AnswerLimits::default(), None).await.observed {
            Observed::Answer(Answer { status: 200, .. }) => Ok(()),
            Observed::Answer(_) => Err(io::Error::other("the action's process has exited")),
            Observed::NotSent(error) | Observed::Lost(error) => Err(error),
            Observed::TimedOut => Err(io::Error::new(io::ErrorKind::TimedOut, "the launcher did not settle in time")),
        }
    }

    async fn post(
        &mut self,
        request_line: &str,
        body: &[&[u8]],
        timeout: Duration,
        limits: AnswerLimits,
        last: Option<Duration>,
    ) -> CallOutcome {
        let began = Instant::now();
        let was_usable = self.is_usable();
        self.usable = false;
        let mut progress = Progress::default();
        let observed = if was_usable {
            let mut timer = self.timer.take().unwrap_or_default();
            let exchanged = tokio::select! {
                biased;
                exchanged = self.exchange(request_line, body, limits, last, &mut progress) => Ok(exchanged),
                // The timer is set after the request is sent, while the container works.
                () = async { timer.after(timeout.saturating_sub(began.elapsed())).await } => Err(()),
            };
            self.timer = Some(timer);
            match exchanged {
                Ok(Ok(answer)) => Observed::Answer(answer),
                Ok(Err(error)) if progress.sent == 0 => Observed::NotSent(error),
                Ok(Err(error)) => Observed::Lost(error),
                Err(_) if progress.sent == 0 => {
                    Observed::NotSent(io::Error::new(io::ErrorKind::TimedOut, "timed out before sending the request"))
                }
                Err(_) => Observed::TimedOut,
            }
        } else {
            Observed::NotSent(io::Error::new(io::ErrorKind::NotConnected, "connection is no longer usable"))
        };
        self.has_stream = false;
        self.usable = progress.clean;
        self.idle_since = Instant::now();
        CallOutcome { observed, elapsed: self.idle_since - began }
    }

    async fn exchange(
        &mut self,
        request_line: &str,
        body: &[&[u8]],
        limits: AnswerLimits,
        last: Option<Duration>,
        progress: &mut Progress,
    ) -> io::Result<Answer> {
        let call = InFlightCall::begin();
        let Self { socket, buffer, unread, head, headers, .. } = self;
        if *unread > 0 {
            discard(socket.reader()?, unread).await?;
        }
        // Detect a closed connection or unsolicited data before sending anything.
        ensure_idle(socket)?;

        let length: usize = body.iter().map(|part| part.len()).sum();
        head.clear();
        write!(head, "{request_line}\r\n{headers}Content-Length: {length}\r\n\r\n")?;
        let mut parts: Vec<_> = once(&head[..]).chain(body.iter().copied()).map(IoSlice::new).collect();
        let mut request = Request(&mut parts);
        let mut answered_early = false;
        let for_both;
        let registered = if request.send(socket.as_fd(), progress)? {
            socket.acknowledge_promptly()?;
            socket.reader()?
        } else {
            for_both = socket.reader_and_writer()?;
            answered_early = request.send_rest(&for_both, progress).await?;
            socket.acknowledge_promptly()?;
            &for_both
        };

        buffer.clear();
        call.spin(registered, last).await;
        let head = read_head(registered, buffer).await?;
        buffer.drain(..head.size);
        let body = match head.framing {
            Framing::Length(length) => read_sized(registered, buffer, length, limits, unread).await?,
            Framing::Chunked => read_chunked(registered, buffer, limits).await?,
            Framing::Absent => return Err(broken("response has no body")),
        };
        // Trailing bytes would be mistaken for the next response.
        progress.clean = head.keep_alive && !answered_early && buffer.is_empty();
        Ok(Answer { status: head.status, body })
    }
}

#[derive(Debug, Default)]
struct Progress {
    /// Bytes of the request that the kernel took.
    sent: usize,
    /// The exchange completed and the connection can be reused.
    clean: bool,
}

/// What is left to send.
struct Request<'a, 'b>(&'a mut [IoSlice<'b>]);

impl Request<'_, '_> {
    fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Sends what the socket takes now; true once all is sent.
    fn send(&mut self, socket: BorrowedFd<'_>, progress: &mut Progress) -> io::Result<bool> {
        while !self.is_empty() {
            let no_control = &mut SendAncillaryBuffer::default();
            match rustix::net::sendmsg(socket, self.0, no_control, SendFlags::NOSIGNAL | SendFlags::DONTWAIT) {
                Ok(sent) => {
                    progress.sent += sent;
                    IoSlice::advance_slices(&mut self.0, sent);
                }
                Err(rustix::io::Errno::INTR) => {}
                Err(rustix::io::Errno::AGAIN) => return Ok(false),
                Err(error) => return Err(error.into()),
            }
        }
        Ok(true)
    }

    /// Sends the rest of the request. Returns true if the proxy responds early, for example to reject a large request;
    /// the remainder is then not sent.
    async fn send_rest(&mut self, to: &Registered, progress: &mut Progress) -> io::Result<bool> {
        while !self.is_empty() {
            let mut ready = to.ready(Interest::READABLE | Interest::WRITABLE).await?;
            if ready.ready().is_readable() {
                if is_readable(to)? {
                    return Ok(true);
                }
                ready.clear_ready_matching(Ready::READABLE);
            }
            if ready.ready().is_writable() && !self.send(to.as_fd(), progress)? {
                ready.clear_ready_matching(Ready::WRITABLE);
            }
        }
        Ok(false)
    }
}

/// Size of the first read, enough for a small response.
const FIRST_READ: usize = 4 << 10;

async fn read_head(from: &Registered, buffer: &mut Vec<u8>) -> io::Result<Head> {
    loop {
        if !buffer.is_empty()
            && let Some(head) = parse_head(buffer)?
        {
            if head.is_interim() {
                buffer.drain(..head.size);
                continue;
            }
            return Ok(head);
        }
        let max_bytes = if buffer.is_empty() { FIRST_READ } else { MAX_HEAD.saturating_sub(buffer.len()).max(1) };
        read_some(from, buffer, max_bytes).await?;
    }
}

/// Reads a body of `length` bytes. Of one beyond the limit only the prefix is read; `unread` tells what remains.
async fn read_sized(
    from: &Registered,
    buffer: &mut Vec<u8>,
    length: u64,
    limits: AnswerLimits,
    unread: &mut u64,
) -> io::Result<AnswerBody> {
    let too_long = length > limits.limit.bytes();
    let wanted = if too_long { length.min(limits.truncation.bytes()) } else { length };
    let wanted = usize::try_from(wanted).map_err(|_| broken("response body exceeds the address space"))?;
    let at_hand = wanted.min(buffer.len());
    let mut body = Vec::with_capacity(wanted.min(1 << 20));
    body.extend(buffer.drain(..at_hand));
    while body.len() < wanted {
        let max_bytes = wanted - body.len();
        read_some(from, &mut body, max_bytes).await?;
    }
    if !too_long {
        return Ok(AnswerBody::Whole(body));
    }
    let left = length - wanted as u64;
    let beyond = usize::try_from(left).unwrap_or(usize::MAX).min(buffer.len());
    buffer.drain(..beyond);
    *unread = left - beyond as u64;
    Ok(AnswerBody::TooLong { length, limit: limits.limit, prefix: body })
}

/// Reads a chunked body to its end, keeping no more than may be shown of it. Its length is known only then.
async fn read_chunked(from: &Registered, buffer: &mut Vec<u8>, limits: AnswerLimits) -> io::Result<AnswerBody> {
    let most = usize::try_from(limits.limit.max(limits.truncation).bytes()).unwrap_or(usize::MAX);
    let mut decoder = ChunkedDecoder::default();
    let mut body = Vec::new();
    let mut length = 0u64;
    loop {
        let used = decoder.decode(buffer, |bytes| {
            length += bytes.len() as u64;
            body.extend_from_slice(&bytes[..bytes.len().min(most - body.len())]);
        })?;
        buffer.drain(..used);
        if decoder.is_done() {
            break;
        }
        read_some(from, buffer, READ_SIZE).await?;
    }
    if length <= limits.limit.bytes() {
        return Ok(AnswerBody::Whole(body));
    }
    body.truncate(usize::try_from(limits.truncation.bytes()).unwrap_or(usize::MAX));
    Ok(AnswerBody::TooLong { length, limit: limits.limit, prefix: body })
}

/// Reads and forgets `unread` bytes.
async fn discard(from: &Registered, unread: &mut u64) -> io::Result<()> {
    let mut scrap = Vec::new();
    while *unread > 0 {
        scrap.clear();
        read_some(from, &mut scrap, usize::try_from(*unread).unwrap_or(usize::MAX).min(READ_SIZE)).await?;
        *unread -= scrap.len() as u64;
    }
    Ok(())
}

fn broken(reason: &'static str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, reason)
}

#[cfg(test)]
mod tests;
