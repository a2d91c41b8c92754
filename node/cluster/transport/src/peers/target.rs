//! Outbound connections to one peer: one per lane, opened on demand and reopened after a failure.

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
use whisp_base::backoff::Backoff;

use super::{
    Inner, PeerError, STOPPING,
    calls::Calls,
    cipher,
    handshake::{self, Failure, Greeted, Key},
    server, socket,
};

/// Shorter than the kernel's one-second SYN retransmission, so that a healed link is noticed sooner.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);
/// The backoff after a failed attempt, during which calls fail fast. This adds to failover time.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(25), Duration::from_millis(200));

/// How an attempt to connect ended.
pub(super) type Connected = Result<Arc<Calls>, PeerError>;

pub(super) struct Target {
    pub address: String,
    /// The node expected at the address. `None` accepts any node.
    pub node: Option<NodeId>,
    slots: [Mutex<LaneSlot>; Lane::ALL.len()],
}

struct LaneSlot {
    state: State,
    /// Backoff to apply after the next failure.
    backoff: Backoff,
}

enum State {
    Unused,
    Connecting(watch::Receiver<Option<Connected>>),
    Open(Arc<Calls>),
    Failed {
        until: Instant,
        why: PeerError,
    },
    /// The target takes no more calls.
    GivenUp,
}

impl Target {
    pub fn new(address: &str, node: Option<NodeId>) -> Arc<Self> {
        let slots = Lane::ALL.map(|_| Mutex::new(LaneSlot { state: State::Unused, backoff: BACKOFF }));
        Arc::new(Self { address: address.to_owned(), node, slots })
    }

    /// Returns the connection for `lane`, connecting if necessary.
    ///
    /// # Errors
    /// If there is none before `deadline`. Nothing was sent then.
    pub async fn connection(self: &Arc<Self>, lane: Lane, peers: &Arc<Inner>, deadline: Instant) -> Connected {
        let mut outcome = {
            let mut slot = self.slots[lane as usize].lock();
            match &slot.state {
                State::Open(calls) if calls.is_open() => return Ok(Arc::clone(calls)),
                State::Failed { until, why } if Instant::now() < *until => return Err(why.clone()),
                State::GivenUp => {
                    return Err(PeerError::Unreachable(format!("peer address {} is no longer in use", self.address)));
                }
                State::Connecting(outcome) => outcome.clone(),
                State::Unused | State::Open(_) | State::Failed { .. } => {
                    let (sender, outcome) = watch::channel(None);
                    slot.state = State::Connecting(outcome.clone());
                    // Use a separate task, because the attempt may outlast this caller's deadline.
                    peers.spawn(lane, Arc::clone(self).connect(lane, Arc::clone(peers), sender));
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

    async fn connect(self: Arc<Self>, lane: Lane, peers: Arc<Inner>, sender: watch::Sender<Option<Connected>>) {
        let outcome = loop {
            let key = peers.keyring.primary();
            let outcome = peers.stopping.run_until_cancelled(self.attempt(lane, &peers, key)).await;
            let outcome = outcome.unwrap_or_else(|| Err(PeerError::Unreachable(STOPPING.to_owned())));
            if outcome.is_ok() {
                peers.counts[lane as usize].connects.fetch_add(1, Ordering::Relaxed);
            }
            let mut slot = self.slots[lane as usize].lock();
            // Checked under the lock, so that either this or `rekey` catches a connection with a replaced key.
            if key != peers.keyring.primary() {
                outcome.iter().for_each(|calls| calls.retire());
                continue;
            }
            match (&slot.state, &outcome) {
                (State::GivenUp, Ok(calls)) => calls.retire(),
                (State::GivenUp, Err(_)) => {}
                (_, Ok(calls)) => *slot = LaneSlot { state: State::Open(Arc::clone(calls)), backoff: BACKOFF },
                (_, Err(why)) => {
                    let until = Instant::now() + slot.backoff.next_delay();
                    slot.state = State::Failed { until, why: why.clone() };
                }
            }
            break outcome;
        };
        sender.send_replace(Some(outcome));
    }

    async fn attempt(&self, lane: Lane, peers: &Arc<Inner>, key: Key) -> Connected {
        let (stream, greeted) = self.greet(peers, key).await.map_err(|failure| {
            let why = format!("{}: {failure}", self.address);
            if failure.is_refusal() { PeerError::Refused(why) } else { PeerError::Unreachable(why) }
        })?;
        let (connection, reader) = peers.open(lane, stream, greeted);
        if lane == Lane::Bulk {
            // The first call finds out if the connection is closed.
            drop(connection.send(server::bulk_opener()));
        }
        let calls = Calls::new(Arc::clone(&connection));
        let (peers_too, reading) = (Arc::clone(peers), Arc::clone(&calls).read_responses(reader));
        peers.spawn(lane, async move {
            reading.await;
            peers_too.ended(&connection);
        });
        Ok(calls)
    }

    async fn greet(&self, peers: &Inner, key: Key) -> Result<(TcpStream, Greeted), Failure> {
        let late = |_| io::Error::new(io::ErrorKind::TimedOut, "connection timed out");
        let mut stream = timeout(CONNECT_TIMEOUT, TcpStream::connect(&self.address)).await.map_err(late)??;
        socket::prepare_caller(&stream)?;
        let me = peers.directory.read().me().clone();
        let greeting = handshake::greet(&mut stream, &key, cipher::preferred(), &me);
        let (seal, peer, key) = timeout(handshake::TIMEOUT, greeting).await.map_err(late)??;
        if self.node.is_some() && peer.node != self.node {
            return Err(Failure::WrongNode(peer.name));
        }
        match peers.receive(&peer) {
            Reception::Welcome(_) => Ok((stream, (seal, peer, key))),
            Reception::Refused(why) => Err(Failure::Refused(why)),
        }
    }

    /// Rejects further calls. In-flight calls fail with `why`, or complete if it is `None`.
    pub fn give_up(&self, why: Option<&str>) {
        for slot in &self.slots {
            let state = std::mem::replace(&mut slot.lock().state, State::GivenUp);
            match (state, why) {
                (State::Open(calls), Some(why)) => calls.close(why),
                (State::Open(calls), None) => calls.retire(),
                _ => {}
            }
        }
    }

    /// Retires the connections that were not made with `key`, and returns them. Further calls connect again.
    pub fn rekey(&self, key: Key) -> Vec<Arc<Calls>> {
        let mut retired = Vec::new();
        for slot in &self.slots {
            let mut slot = slot.lock();
            if let State::Open(calls) = &slot.state
                && calls.key() != key
            {
                calls.retire();
                retired.push(Arc::clone(calls));
                slot.state = State::Unused;
            }
        }
        retired
    }

    /// The open connections.
    pub fn open(&self) -> Vec<(Lane, Arc<Calls>)> {
        let open = |lane: Lane| match &self.slots[lane as usize].lock().state {
            State::Open(calls) if calls.is_open() => Some((lane, Arc::clone(calls))),
            _ => None,
        };
        Lane::ALL.into_iter().filter_map(open).collect()
    }

    /// Whether no lane is connected, connecting or backing off.
    pub fn is_unused(&self) -> bool {
        self.slots.iter().all(|slot| match &slot.lock().state {
            State::Unused | State::GivenUp => true,
            State::Connecting(_) => false,
            State::Open(calls) => !calls.is_open(),
            State::Failed { until, .. } => *until < Instant::now(),
        })
    }
}
