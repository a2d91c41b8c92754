//! Accepts and authenticates peer connections and dispatches their calls to handlers.

use std::{
    collections::VecDeque,
    io,
    net::SocketAddr,
    pin::Pin,
    sync::Arc,
    time::{Duration, Instant},
};

use protocol::{
    codec,
    peer::{
        Lane, PeerCall,
        frame::{HEADER, Header, Kind, MAX_MESSAGE},
        raft::SnapshotPart,
    },
};
use serde::Serialize;
use tokio::{
    net::{TcpListener, TcpStream},
    sync::{OwnedSemaphorePermit, Semaphore},
    task::AbortHandle,
    time::{Sleep, sleep, timeout},
};
use whisp_base::background::loops;

use super::{
    Caller, Inner, Introduction,
    connection::{Connection, Reader},
    frame::{Message, Received},
    handshake::{self, Failure, Greeted},
    lane, socket,
};

/// Interval between keepalives to a peer that is waiting for a response.
pub(super) const KEEPALIVE_INTERVAL: Duration = Duration::from_millis(500);
/// Byte budget for one connection's in-flight calls. Each is also charged a fixed overhead, which limits them to
/// 4,096. Reading pauses when the budget is exhausted (backpressure).
const IN_FLIGHT_BYTES: usize = MAX_MESSAGE;
const CALL_BYTES: usize = IN_FLIGHT_BYTES / 4096;
/// Maximum number of unauthenticated connections. The oldest is dropped first, as a real handshake takes
/// milliseconds.
const MAX_HANDSHAKES: usize = 128;
/// Real peers call right after the handshake. This timeout closes replayed handshakes, which need no token but
/// cannot be followed by a valid call.
const FIRST_CALL_TIMEOUT: Duration = Duration::from_secs(10);
/// Pause when there are no descriptors or no memory for another connection.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// Runs a call: gets its body, and answers by the [`Responder`].
pub(super) type Handler = Arc<dyn Fn(Caller, Vec<u8>, Responder) + Send + Sync>;

/// Takes connections until the node stops.
pub(super) async fn listen(peers: Arc<Inner>, listener: TcpListener) {
    loops::PEER_LISTENER.supervise(|| accept_all(Arc::clone(&peers), &listener)).await;
}

async fn accept_all(peers: Arc<Inner>, listener: &TcpListener) {
    let mut handshakes: VecDeque<AbortHandle> = VecDeque::new();
    while let Some(accepted) = peers.stopping.run_until_cancelled(listener.accept()).await {
        match accepted {
            Ok((stream, from)) => {
                handshakes.retain(|task| !task.is_finished());
                if handshakes.len() >= MAX_HANDSHAKES
                    && let Some(oldest) = handshakes.pop_front()
                {
                    oldest.abort();
                }
                handshakes.extend(peers.spawn(Lane::Control, receive(Arc::clone(&peers), stream, from)));
            }
            Err(error) => {
                tracing::warn!(%error, "failed to accept peer connection");
                sleep(ACCEPT_PAUSE).await;
            }
        }
    }
    handshakes.iter().for_each(AbortHandle::abort);
}

/// Runs the handshake on an inbound connection.
async fn receive(peers: Arc<Inner>, mut stream: TcpStream, from: SocketAddr) {
    let mut foreign_cluster = None;
    let authorize = |who: &Introduction| {
        foreign_cluster = peers.directory.read().foreign_cluster(who);
        peers.receive(who)
    };
    let greeted = async {
        socket::prepare_server(&stream)?;
        handshake::answer(&mut stream, &peers.keyring, authorize).await
    };
    let outcome = timeout(handshake::TIMEOUT, greeted).await;
    if foreign_cluster.is_some() || matches!(outcome, Ok(Err(Failure::OtherToken))) {
        peers.foreign_calls.lock().record(from.ip(), foreign_cluster, Instant::now());
    }
    match outcome {
        Ok(Ok(greeted)) => {
            // Use a new task, because this one may be aborted to limit unauthenticated connections.
            peers.spawn(Lane::Control, serve_on_lane(Arc::clone(&peers), stream, greeted));
        }
        Ok(Err(error)) if error.is_refusal() && peers.warning_limiter.allow(from.ip(), Instant::now()) => {
            tracing::warn!(%from, %error, "refused peer connection");
        }
        Ok(Err(error)) => tracing::debug!(%from, %error, "peer handshake failed"),
        Err(_elapsed) => tracing::debug!(%from, "peer handshake timed out"),
    }
}

/// Moves the connection to the runtime for the lane of its first call, and serves it there.
async fn serve_on_lane(peers: Arc<Inner>, stream: TcpStream, greeted: Greeted) {
    let first = peers.stopping.run_until_cancelled(timeout(FIRST_CALL_TIMEOUT, first_lane(&peers, &stream))).await;
    let Some(Ok(Ok(lane))) = first else {
        tracing::debug!(peer = %greeted.1.name, "peer sent no call after the handshake");
        return;
    };
    let serving = Arc::clone(&peers);
    peers.spawn(lane, async move {
        match stream.into_std().and_then(TcpStream::from_std) {
            Ok(stream) => {
                let (connection, reader) = serving.open(lane, stream, greeted);
                serve(serving, connection, reader).await;
            }
            Err(error) => tracing::warn!(%error, "failed to move peer connection to its runtime"),
        }
    });
}

/// The first call on a bulk connection, which every release refuses without effect. A real call might look like one of
/// the control lane, or take longer than [`FIRST_CALL_TIMEOUT`] to arrive.
pub(super) fn bulk_opener() -> Message {
    let part = SnapshotPart { group: u32::MAX, transfer: 0, number: 0, chunk: Vec::new(), install: None };
    // Calls are numbered from 1, so the response is discarded.
    Message::new(Kind::Call, SnapshotPart::ID, 0, codec::encode(&part).into())
}

/// Peeks at the first call's header to determine its lane.
async fn first_lane(peers: &Inner, stream: &TcpStream) -> io::Result<Lane> {
    let mut head = [0; HEADER];
    let whole = stream.peek(&mut head).await? == HEADER;
    // An invalid header closes the connection later, when it is read.
    let header = Header::decode(&head).ok().filter(|_| whole);
    let Some(header) = header else { return Ok(Lane::Control) };
    if header.call == SnapshotPart::ID {
        // A node that is starting has no handler for the opener yet.
        return Ok(Lane::Bulk);
    }
    let kind = peers.handlers.read().get(&header.call).map_or(Lane::Control, |(kind, _)| *kind);
    Ok(lane(kind, header.left as usize))
}

/// Reads calls and has them run, until the connection ends.
async fn serve(peers: Arc<Inner>, connection: Arc<Connection>, reader: Reader) {
    let mut inbound = Inbound {
        capacity: Arc::new(Semaphore::new(IN_FLIGHT_BYTES)),
        keepalive: KeepaliveTimer::new(),
        connection,
        reader,
    };
    let caller = Caller { node: inbound.connection.peer.node, name: inbound.connection.peer.name.clone() };
    let mut first_timeout = Some(FIRST_CALL_TIMEOUT);
    let error = loop {
        let next = match first_timeout.take() {
            Some(first_timeout) => timeout(first_timeout, inbound.next()).await.unwrap_or_else(|late| Err(late.into())),
            None => inbound.next().await,
        };
        match next {
            Ok((received, permit)) => {
                let Received { call, number, body, .. } = received;
                let responder =
                    Responder { connection: Arc::clone(&inbound.connection), call, number, permit: Some(permit) };
                let handler = peers.handlers.read().get(&call).cloned();
                match handler {
                    Some((_, handler)) => handler(caller.clone(), body, responder),
                    None => responder.unserved(),
                }
            }
            Err(error) => break error,
        }
    };
    let (why, _) = inbound.connection.end(&error.to_string());
    tracing::debug!(peer = %caller.name, why, "inbound peer connection closed");
    peers.ended(&inbound.connection);
}

/// The server's side of a connection.
struct Inbound {
    connection: Arc<Connection>,
    reader: Reader,
    /// Byte budget for in-flight calls.
    capacity: Arc<Semaphore>,
    keepalive: KeepaliveTimer,
}

impl Inbound {
    /// Returns the next call and its in-flight permit, sending keepalives while waiting.
    async fn next(&mut self) -> io::Result<(Received, OwnedSemaphorePermit)> {
        loop {
            match self.reader.next(|_| true)? {
                Some(received) if received.kind == Kind::Call => {
                    let permit = self.acquire(received.body.len()).await;
                    let closed = || io::Error::other("connection closed");
                    // Calls that had arrived can still be read from a connection that was closed to refuse its peer.
                    let permit = permit.filter(|_| self.connection.is_open());
                    return permit.map(|permit| (received, permit)).ok_or_else(closed);
                }
                Some(received) => return Err(io::Error::other(format!("expected a call, received {}", received.kind))),
                None => {}
            }
            tokio::select! {
                biased;
                filled = self.reader.fill() => {
                    filled?;
                    self.keepalive.start();
                }
                () = self.keepalive.tick() => self.send_keepalive(),
            }
        }
    }

    /// Acquires the in-flight permit for a call of `size` bytes. Returns `None` if the connection closes.
    async fn acquire(&mut self, size: usize) -> Option<OwnedSemaphorePermit> {
        // A call of the maximum size takes the whole budget.
        let permits = (size + CALL_BYTES).min(IN_FLIGHT_BYTES) as u32;
        if let Ok(permit) = Arc::clone(&self.capacity).try_acquire_many_owned(permits) {
            return Some(permit);
        }
        let mut permit = std::pin::pin!(Arc::clone(&self.capacity).acquire_many_owned(permits));
        while self.connection.is_open() {
            self.keepalive.start();
            tokio::select! {
                biased;
                permit = &mut permit => return permit.ok(),
                () = self.keepalive.tick() => self.send_keepalive(),
            }
        }
        None
    }

    /// Sends a keepalive if a call is in flight or partially received.
    fn send_keepalive(&mut self) {
        if self.capacity.available_permits() == IN_FLIGHT_BYTES && !self.reader.is_within_message() {
            return;
        }
        self.keepalive.start();
        // Queued data serves as a keepalive too.
        if self.connection.is_idle() {
            let alive = Message::new(Kind::Alive, 0, 0, bytes::Bytes::new());
            // The reader finds out that it is closed.
            drop(self.connection.send(alive));
        }
    }
}

/// A one-shot timer that fires [`KEEPALIVE_INTERVAL`] after it is started.
struct KeepaliveTimer {
    next: Pin<Box<Sleep>>,
    runs: bool,
}

impl KeepaliveTimer {
    fn new() -> Self {
        Self { next: Box::pin(sleep(KEEPALIVE_INTERVAL)), runs: false }
    }

    fn start(&mut self) {
        if !self.runs {
            self.runs = true;
            self.next.as_mut().reset(tokio::time::Instant::now() + KEEPALIVE_INTERVAL);
        }
    }

    async fn tick(&mut self) {
        if !self.runs {
            std::future::pending::<()>().await;
        }
        self.next.as_mut().await;
        self.runs = false;
    }
}

/// Sends the response to one call. If dropped without responding, as in a panic, it reports a failure to the
/// caller.
pub(super) struct Responder {
    connection: Arc<Connection>,
    call: u16,
    number: u64,
    /// The call's in-flight permit, or `None` once it has been answered.
    permit: Option<OwnedSemaphorePermit>,
}

impl Responder {
    pub async fn answer<A: Serialize>(mut self, answer: A) {
        let size = codec::encoded_len(&answer) as usize;
        if size > MAX_MESSAGE {
            tracing::error!(call = self.call, size, "response to peer exceeds the size limit");
            return;
        }
        // If the connection is closed, nobody waits.
        if let Some(permit) = self.connection.reserve(size).await {
            self.send(Kind::Answer, codec::encode(&answer), Some(permit));
        }
    }

    /// This node does not know the call, and did nothing.
    pub fn unserved(mut self) {
        self.send(Kind::Unserved, Vec::new(), None);
    }

    fn send(&mut self, kind: Kind, body: Vec<u8>, permit: Option<OwnedSemaphorePermit>) {
        let Some(_in_flight) = self.permit.take() else { return };
        let message = Message { permit, ..Message::new(kind, self.call, self.number, body.into()) };
        // Nobody waits on a closed connection.
        drop(self.connection.send(message));
    }
}

impl Drop for Responder {
    fn drop(&mut self) {
        self.send(Kind::Failed, Vec::new(), None);
    }
}
