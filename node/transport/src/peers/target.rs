//! Where a node is reached: a connection per lane, made when somebody calls, kept, and made anew after a loss.

use std::{
    io,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use parking_lot::Mutex;
use protocol::{
    NodeId,
    peer::{Lane, greeting::Reception},
};
use tokio::{
    net::TcpStream,
    sync::watch,
    time::{Instant, timeout, timeout_at},
};

use super::{
    Inner, PeerError, STOPPING,
    calls::Calls,
    cipher,
    handshake::{self, Failure, Greeted},
    socket,
};

/// How long the system may try to connect. Its own second try comes after a second, which is long for who waits for a healed link.
const CONNECT: Duration = Duration::from_millis(500);
/// After a failed attempt all calls fail at once for so long: at first, and at most. A failover waits for it.
const FIRST_PAUSE: Duration = Duration::from_millis(25);
const LAST_PAUSE: Duration = Duration::from_millis(200);

/// How an attempt to connect ended.
pub(super) type Connected = Result<Arc<Calls>, PeerError>;

pub(super) struct Target {
    pub address: String,
    /// Who has to answer there; `None`: whoever does.
    pub node: Option<NodeId>,
    lines: [Mutex<Line>; Lane::ALL.len()],
}

struct Line {
    state: State,
    /// How long the next failure will count.
    pause: Duration,
}

enum State {
    Unused,
    Connecting(watch::Receiver<Option<Connected>>),
    Open(Arc<Calls>),
    Failed {
        until: Instant,
        why: PeerError,
    },
    /// Nobody is to be reached through this target any more.
    GivenUp,
}

impl Target {
    pub fn new(address: &str, node: Option<NodeId>) -> Arc<Self> {
        let lines = Lane::ALL.map(|_| Mutex::new(Line { state: State::Unused, pause: FIRST_PAUSE }));
        Arc::new(Self { address: address.to_owned(), node, lines })
    }

    /// The connection of `lane`, when there is one.
    ///
    /// # Errors
    /// If there is none before `deadline`. Nothing was sent then.
    pub async fn connection(self: &Arc<Self>, lane: Lane, peers: &Arc<Inner>, deadline: Instant) -> Connected {
        let mut outcome = {
            let mut line = self.lines[lane as usize].lock();
            match &line.state {
                State::Open(calls) if calls.is_open() => return Ok(Arc::clone(calls)),
                State::Failed { until, why } if Instant::now() < *until => return Err(why.clone()),
                State::GivenUp => {
                    return Err(PeerError::Unreachable(format!("peer address {} is no longer in use", self.address)));
                }
                State::Connecting(outcome) => outcome.clone(),
                State::Unused | State::Open(_) | State::Failed { .. } => {
                    let (tell, outcome) = watch::channel(None);
                    line.state = State::Connecting(outcome.clone());
                    // In a task of its own: the attempt may take longer than the patience of who made it necessary.
                    peers.spawn(lane, Arc::clone(self).connect(lane, Arc::clone(peers), tell));
                    outcome
                }
            }
        };
        let stopping = || Err(PeerError::Unreachable(STOPPING.to_owned()));
        match timeout_at(deadline, outcome.wait_for(Option::is_some)).await {
            Ok(Ok(connected)) => connected.clone().unwrap_or_else(stopping),
            Ok(Err(_)) => stopping(),
            Err(_elapsed) => Err(PeerError::Unreachable(format!("timed out connecting to {}", self.address))),
        }
    }

    async fn connect(self: Arc<Self>, lane: Lane, peers: Arc<Inner>, tell: watch::Sender<Option<Connected>>) {
        let outcome = peers.stopping.run_until_cancelled(self.attempt(lane, &peers)).await;
        let outcome = outcome.unwrap_or_else(|| Err(PeerError::Unreachable(STOPPING.to_owned())));
        if outcome.is_ok() {
            peers.counts[lane as usize].connects.fetch_add(1, Ordering::Relaxed);
        }
        {
            let mut line = self.lines[lane as usize].lock();
            match (&line.state, &outcome) {
                (State::GivenUp, Ok(calls)) => calls.retire(),
                (State::GivenUp, Err(_)) => {}
                (_, Ok(calls)) => *line = Line { state: State::Open(Arc::clone(calls)), pause: FIRST_PAUSE },
                (_, Err(why)) => {
                    let state = State::Failed { until: Instant::now() + line.pause, why: why.clone() };
                    *line = Line { state, pause: (2 * line.pause).min(LAST_PAUSE) };
                }
            }
        }
        tell.send_replace(Some(outcome));
    }

    async fn attempt(&self, lane: Lane, peers: &Arc<Inner>) -> Connected {
        let (stream, greeted) = self.greet(peers).await.map_err(|failure| {
            let why = format!("{}: {failure}", self.address);
            if failure.is_refusal() { PeerError::Refused(why) } else { PeerError::Unreachable(why) }
        })?;
        let (connection, reader) = peers.open(lane, stream, greeted);
        let calls = Calls::new(Arc::clone(&connection));
        let (peers_too, hearing) = (Arc::clone(peers), Arc::clone(&calls).hear(reader));
        peers.spawn(lane, async move {
            hearing.await;
            peers_too.ended(&connection);
        });
        Ok(calls)
    }

    async fn greet(&self, peers: &Inner) -> Result<(TcpStream, Greeted), Failure> {
        let late = |_| io::Error::new(io::ErrorKind::TimedOut, "connection timed out");
        let mut stream = timeout(CONNECT, TcpStream::connect(&self.address)).await.map_err(late)??;
        socket::prepare_caller(&stream)?;
        let me = peers.directory.read().me().clone();
        let greeting = handshake::greet(&mut stream, &peers.key, cipher::preferred(), &me);
        let (seal, peer) = timeout(handshake::PATIENCE, greeting).await.map_err(late)??;
        if self.node.is_some() && peer.node != self.node {
            return Err(Failure::Inherited(peer.name));
        }
        match peers.receive(&peer) {
            Reception::Welcome(_) => Ok((stream, (seal, peer))),
            Reception::Refused(why) => Err(Failure::Refused(why)),
        }
    }

    /// No call is made through it from now on. `why`: calls under way are lost; `None`: they have their answers first.
    pub fn give_up(&self, why: Option<&str>) {
        for line in &self.lines {
            let state = std::mem::replace(&mut line.lock().state, State::GivenUp);
            match (state, why) {
                (State::Open(calls), Some(why)) => calls.close(why),
                (State::Open(calls), None) => calls.retire(),
                _ => {}
            }
        }
    }

    /// The open connections.
    pub fn open(&self) -> Vec<(Lane, Arc<Calls>)> {
        let open = |lane: Lane| match &self.lines[lane as usize].lock().state {
            State::Open(calls) if calls.is_open() => Some((lane, Arc::clone(calls))),
            _ => None,
        };
        Lane::ALL.into_iter().filter_map(open).collect()
    }

    /// Has nobody used it for long, nor tries to?
    pub fn is_unused(&self) -> bool {
        self.lines.iter().all(|line| match &line.lock().state {
            State::Unused | State::GivenUp => true,
            State::Connecting(_) => false,
            State::Open(calls) => !calls.is_open(),
            State::Failed { until, .. } => *until < Instant::now(),
        })
    }
}
