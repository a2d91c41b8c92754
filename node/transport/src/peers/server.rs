//! Calls of other nodes: who may make them, and what becomes of them.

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
        Lane,
        frame::{HEADER, Header, Kind, MAX_MESSAGE},
    },
};
use serde::Serialize;
use tokio::{
    net::{TcpListener, TcpStream},
    sync::{OwnedSemaphorePermit, Semaphore},
    task::AbortHandle,
    time::{Sleep, sleep, timeout},
};

use super::{
    Caller, Inner,
    connection::{Connection, Reader},
    frame::{Message, Received},
    handshake::{self, Greeted},
    lane, socket,
};

const LOG_TARGET: &str = "node::cluster::peers::server";

/// Who waits for an answer hears this often that this node lives.
pub(super) const ALIVE_EVERY: Duration = Duration::from_millis(500);
/// Bytes of calls that one connection may have under way here, each with a share for what it takes beside them: 4,096 at most. Beyond
/// that nothing is read from it.
const ROOM: usize = MAX_MESSAGE;
const CALL_BYTES: usize = ROOM / 4096;
/// Connections that have not proven yet that they have the token. Beyond that the oldest ones go: others need milliseconds.
const MAX_STRANGERS: usize = 128;
/// Who has greeted calls at once. A greeting that somebody recorded can be sent again without the token, and nothing after it.
const FIRST_CALL: Duration = Duration::from_secs(10);
/// Pause when there are no descriptors or no memory for another connection.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// Runs a call: gets its body, and answers by the [`Answering`].
pub(super) type Handler = Arc<dyn Fn(Caller, Vec<u8>, Answering) + Send + Sync>;

/// Takes connections until the node stops.
pub(super) async fn listen(peers: Arc<Inner>, listener: TcpListener) {
    let mut strangers: VecDeque<AbortHandle> = VecDeque::new();
    while let Some(accepted) = peers.stopping.run_until_cancelled(listener.accept()).await {
        match accepted {
            Ok((stream, from)) => {
                strangers.retain(|stranger| !stranger.is_finished());
                if strangers.len() >= MAX_STRANGERS
                    && let Some(oldest) = strangers.pop_front()
                {
                    oldest.abort();
                }
                strangers.extend(peers.spawn(Lane::Control, receive(Arc::clone(&peers), stream, from)));
            }
            Err(error) => {
                tracing::warn!(target: LOG_TARGET, %error, "failed to accept peer connection");
                sleep(ACCEPT_PAUSE).await;
            }
        }
    }
    strangers.iter().for_each(AbortHandle::abort);
}

/// Lets somebody in, if they have the token and belong here.
async fn receive(peers: Arc<Inner>, mut stream: TcpStream, from: SocketAddr) {
    let greeted = async {
        socket::prepare_server(&stream)?;
        handshake::answer(&mut stream, &peers.key, |who| peers.receive(who)).await
    };
    match timeout(handshake::PATIENCE, greeted).await {
        Ok(Ok(greeted)) => {
            // In another task: this one may be aborted as a stranger's.
            peers.spawn(Lane::Control, settle(Arc::clone(&peers), stream, greeted));
        }
        Ok(Err(error)) if error.is_refusal() && peers.complaints.are_due(from.ip(), Instant::now()) => {
            tracing::warn!(target: LOG_TARGET, %from, %error, "refused peer connection");
        }
        Ok(Err(error)) => tracing::debug!(target: LOG_TARGET, %from, %error, "peer handshake failed"),
        Err(_elapsed) => tracing::debug!(target: LOG_TARGET, %from, "peer handshake timed out"),
    }
}

/// Has the connection served where its calls are handled, as the first one tells.
async fn settle(peers: Arc<Inner>, stream: TcpStream, greeted: Greeted) {
    let first = peers.stopping.run_until_cancelled(timeout(FIRST_CALL, first_lane(&peers, &stream))).await;
    let Some(Ok(Ok(lane))) = first else {
        tracing::debug!(target: LOG_TARGET, peer = %greeted.1.name, "peer sent no call after the handshake");
        return;
    };
    let serving = Arc::clone(&peers);
    peers.spawn(lane, async move {
        match stream.into_std().and_then(TcpStream::from_std) {
            Ok(stream) => {
                let (connection, reader) = serving.open(lane, stream, greeted);
                serve(serving, connection, reader).await;
            }
            Err(error) => tracing::warn!(target: LOG_TARGET, %error, "failed to move peer connection to its runtime"),
        }
    });
}

/// Of the call that comes first, which stays unread.
async fn first_lane(peers: &Inner, stream: &TcpStream) -> io::Result<Lane> {
    let mut head = [0; HEADER];
    let whole = stream.peek(&mut head).await? == HEADER;
    // What is no call ends the connection when it is read.
    let header = Header::decode(&head).ok().filter(|_| whole);
    let Some(header) = header else { return Ok(Lane::Control) };
    let kind = peers.handlers.read().get(&header.call).map_or(Lane::Control, |(kind, _)| *kind);
    Ok(lane(kind, header.left as usize))
}

/// Reads calls and has them run, until the connection ends.
async fn serve(peers: Arc<Inner>, connection: Arc<Connection>, reader: Reader) {
    let mut line = Line { room: Arc::new(Semaphore::new(ROOM)), pulse: Pulse::new(), connection, reader };
    let caller = Caller { node: line.connection.peer.node, name: line.connection.peer.name.clone() };
    let mut patience = Some(FIRST_CALL);
    let error = loop {
        let next = match patience.take() {
            Some(patience) => timeout(patience, line.next()).await.unwrap_or_else(|late| Err(late.into())),
            None => line.next().await,
        };
        match next {
            Ok((received, room)) => {
                let Received { call, number, body, .. } = received;
                let answering = Answering { connection: Arc::clone(&line.connection), call, number, room: Some(room) };
                let handler = peers.handlers.read().get(&call).cloned();
                match handler {
                    Some((_, handler)) => handler(caller.clone(), body, answering),
                    None => answering.unserved(),
                }
            }
            Err(error) => break error,
        }
    };
    let (why, _) = line.connection.end(&error.to_string());
    tracing::debug!(target: LOG_TARGET, peer = %caller.name, why, "inbound peer connection closed");
    peers.ended(&line.connection);
}

/// A connection on which another node calls.
struct Line {
    connection: Arc<Connection>,
    reader: Reader,
    /// For calls under way, in bytes.
    room: Arc<Semaphore>,
    pulse: Pulse,
}

impl Line {
    /// The next call, and its place among those under way. Meanwhile the caller hears that this node lives.
    async fn next(&mut self) -> io::Result<(Received, OwnedSemaphorePermit)> {
        loop {
            match self.reader.next(|_| true)? {
                Some(received) if received.kind == Kind::Call => {
                    let place = self.place(received.body.len()).await;
                    let closed = || io::Error::other("connection closed");
                    return place.map(|place| (received, place)).ok_or_else(closed);
                }
                Some(received) => return Err(io::Error::other(format!("expected a call, received {}", received.kind))),
                None => {}
            }
            tokio::select! {
                biased;
                filled = self.reader.fill() => {
                    filled?;
                    self.pulse.start();
                }
                () = self.pulse.beat() => self.say_alive(),
            }
        }
    }

    /// `None`: the connection is closed.
    async fn place(&mut self, size: usize) -> Option<OwnedSemaphorePermit> {
        // The largest call has all there is.
        let permits = (size + CALL_BYTES).min(ROOM) as u32;
        if let Ok(place) = Arc::clone(&self.room).try_acquire_many_owned(permits) {
            return Some(place);
        }
        let mut place = std::pin::pin!(Arc::clone(&self.room).acquire_many_owned(permits));
        while self.connection.is_open() {
            self.pulse.start();
            tokio::select! {
                biased;
                place = &mut place => return place.ok(),
                () = self.pulse.beat() => self.say_alive(),
            }
        }
        None
    }

    /// If something is under way; who waits for nothing needs to hear nothing.
    fn say_alive(&mut self) {
        if self.room.available_permits() == ROOM && !self.reader.is_within_message() {
            return;
        }
        self.pulse.start();
        // What waits to be sent says as much.
        if self.connection.is_idle() {
            let alive = Message { kind: Kind::Alive, call: 0, number: 0, body: bytes::Bytes::new(), room: None };
            // The reader finds out that it is closed.
            drop(self.connection.send(alive));
        }
    }
}

/// Beats once, [`ALIVE_EVERY`] after it was started.
struct Pulse {
    next: Pin<Box<Sleep>>,
    runs: bool,
}

impl Pulse {
    fn new() -> Self {
        Self { next: Box::pin(sleep(ALIVE_EVERY)), runs: false }
    }

    fn start(&mut self) {
        if !self.runs {
            self.runs = true;
            self.next.as_mut().reset(tokio::time::Instant::now() + ALIVE_EVERY);
        }
    }

    async fn beat(&mut self) {
        if !self.runs {
            std::future::pending::<()>().await;
        }
        self.next.as_mut().await;
        self.runs = false;
    }
}

/// A call that was begun. Dropped without an answer, as by a panic, it tells the caller so.
pub(super) struct Answering {
    connection: Arc<Connection>,
    call: u16,
    number: u64,
    /// Its place among those under way; `None`: it has its answer.
    room: Option<OwnedSemaphorePermit>,
}

impl Answering {
    pub async fn answer<A: Serialize>(mut self, answer: A) {
        let size = codec::encoded_len(&answer) as usize;
        if size > MAX_MESSAGE {
            tracing::error!(target: LOG_TARGET, call = self.call, size, "response to peer exceeds the size limit");
            return;
        }
        // If the connection is closed, nobody waits.
        if let Some(room) = self.connection.room(size).await {
            self.send(Kind::Answer, codec::encode(&answer), Some(room));
        }
    }

    /// This node does not know the call, and did nothing.
    pub fn unserved(mut self) {
        self.send(Kind::Unserved, Vec::new(), None);
    }

    fn send(&mut self, kind: Kind, body: Vec<u8>, room: Option<OwnedSemaphorePermit>) {
        let Some(_place) = self.room.take() else { return };
        let message = Message { kind, call: self.call, number: self.number, body: body.into(), room };
        // Nobody waits on a closed connection.
        drop(self.connection.send(message));
    }
}

impl Drop for Answering {
    fn drop(&mut self) {
        self.send(Kind::Failed, Vec::new(), None);
    }
}
