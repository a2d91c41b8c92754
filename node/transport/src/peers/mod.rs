//! Calls between nodes: three connections per pair, each call with its own deadline, errors that say whether it may have
//! been done.
//!
//! - `directory.rs`: who is known, who is refused; `target.rs`: connections to one of them, made when they are needed
//! - `calls.rs`: calls of this node and their answers; `server.rs`: calls of others
//! - `connection.rs`: sealed messages on a socket; `frame.rs`: how they take turns; `handshake.rs`, `cipher.rs`,
//!   `socket.rs`: how it begins
//!
//! `decisions/0010-peer-connections.md` says why it is so.

mod calls;
mod cipher;
mod connection;
mod directory;
mod frame;
mod handshake;
mod server;
mod socket;
mod target;
#[cfg(test)]
mod tests;

use std::{
    collections::HashMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use parking_lot::{Mutex, RwLock};
pub use protocol::peer::greeting::Introduction;
use protocol::{
    NodeId, codec,
    peer::{Lane, PeerCall, greeting::Reception},
};
use serde::{Deserialize, Serialize};
use tokio::{
    net::{TcpListener, TcpStream},
    runtime::Handle,
    task::AbortHandle,
    time::{Instant, sleep_until},
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use self::{
    connection::{Connection, Reader},
    directory::{Directory, Way},
    handshake::{Complaints, Greeted, Key},
    server::Handler,
    target::Target,
};

const LOG_TARGET: &str = "node::cluster::peers";

/// A call of more bytes does not travel among heartbeats.
const LARGE: usize = 128 << 10;

/// Of a call of `size` bytes whose kind belongs to `kind`.
fn lane(kind: Lane, size: usize) -> Lane {
    if kind == Lane::Control && size > LARGE { Lane::Bulk } else { kind }
}

/// Who a connection says it is. Proven is only that it has the cluster's key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Caller {
    /// `None`: it has not joined yet.
    pub node: Option<NodeId>,
    pub name: String,
}

/// Why a call has no answer.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PeerError {
    /// The peer certainly did not get it: it may be sent elsewhere.
    #[error("{0}")]
    Unreachable(String),
    /// It will not talk to this node: another cluster, another key, removed from the cluster. Time does not mend it.
    #[error("{0}")]
    Refused(String),
    /// It may have got it.
    #[error("connection lost before the response: {0}")]
    Lost(String),
    /// It may have got it.
    #[error("no response within {0:?}")]
    Timeout(Duration),
    /// It got the call and did nothing: it does not serve it, yet or in its version.
    #[error("the peer does not serve call {0}")]
    Unserved(u16),
}

impl PeerError {
    /// Did the peer certainly do nothing?
    pub fn nothing_done(&self) -> bool {
        matches!(self, Self::Unreachable(_) | Self::Refused(_) | Self::Unserved(_))
    }
}

/// What goes on between this node and another, for people.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerReport {
    pub node: u64,
    pub address: Option<String>,
    /// On which this node calls it.
    pub connected: Vec<Lane>,
    /// Since this process started, calls of both sides.
    pub sent_bytes: u64,
    pub received_bytes: u64,
    /// Of this node that wait for its answer.
    pub calls: usize,
}

/// The same of all others together, since this process started. Only grows, but for connections.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PeerTotals {
    /// By [`Lane`].
    pub lanes: [LaneTotals; Lane::ALL.len()],
    pub sent_bytes: u64,
    pub received_bytes: u64,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LaneTotals {
    /// On which this node calls now.
    pub connections: u64,
    /// That were made for it.
    pub connects: u64,
    pub calls: u64,
    /// Calls without an answer.
    pub failures: u64,
}

/// What happened on one lane.
#[derive(Debug, Default)]
struct LaneCounts {
    connects: AtomicU64,
    calls: AtomicU64,
    failures: AtomicU64,
}

/// Where connections are served. A call is handled sooner if that is where it is read: waking another thread takes longer than a
/// small call.
#[derive(Debug, Clone)]
pub struct Runtimes {
    /// Of [`Lane::Control`], and of the greetings of others.
    pub control: Handle,
    pub others: Handle,
}

impl Runtimes {
    /// One for everything.
    pub fn only(runtime: &Handle) -> Self {
        Self { control: runtime.clone(), others: runtime.clone() }
    }

    fn of(&self, lane: Lane) -> &Handle {
        match lane {
            Lane::Control => &self.control,
            Lane::Invocations | Lane::Bulk => &self.others,
        }
    }
}

/// The other nodes. Cheap to clone.
#[derive(Clone)]
pub struct Peers(Arc<Inner>);

struct Inner {
    key: Key,
    directory: RwLock<Directory>,
    handlers: RwLock<HashMap<u16, (Lane, Handler)>>,
    /// All that are open, in both directions.
    connections: Mutex<Vec<Arc<Connection>>>,
    complaints: Complaints,
    /// By [`Lane`].
    counts: [LaneCounts; Lane::ALL.len()],
    /// `None`: there are no connections.
    runtimes: Option<Runtimes>,
    tasks: TaskTracker,
    stopping: CancellationToken,
}

impl Peers {
    /// Knows nobody and is known to nobody: for a node without a cluster address.
    pub fn none() -> Self {
        Self::new("", Introduction::default(), None)
    }

    /// Listens on `listener`, which is of the runtime for control. `token`: the cluster's secret; who has another is refused. It
    /// goes on until [`Self::stop`].
    pub fn start(listener: TcpListener, token: &str, me: Introduction, runtimes: Runtimes) -> Self {
        let peers = Self::new(token, me, Some(runtimes));
        peers.0.spawn(Lane::Control, server::listen(Arc::clone(&peers.0), listener));
        peers
    }

    fn new(token: &str, me: Introduction, runtimes: Option<Runtimes>) -> Self {
        Self(Arc::new(Inner {
            key: Key::of(token),
            directory: RwLock::new(Directory::new(me)),
            handlers: RwLock::default(),
            connections: Mutex::default(),
            complaints: Complaints::default(),
            counts: Default::default(),
            runtimes,
            tasks: TaskTracker::new(),
            stopping: CancellationToken::new(),
        }))
    }

    /// From now on this node is that: after it has joined or founded a cluster. Connections on which it called under its former
    /// name are replaced; calls under way have their answers first.
    pub fn introduce(&self, me: Introduction) {
        let former = self.0.directory.write().introduce(me);
        former.iter().for_each(|target| target.give_up(None));
        self.0.refuse();
    }

    /// `node` is reached at `address` (`host:port`) from now on. Calls under way to another address are lost. One that was
    /// forgotten stays so.
    pub fn learn(&self, node: NodeId, address: &str) {
        let former = self.0.directory.write().learn(node, address);
        if let Some(former) = former {
            former.give_up(Some("peer address changed"));
        }
    }

    /// `node` is no member any more: its calls are refused, with the reason, and it is not called.
    pub fn forget(&self, node: NodeId) {
        let former = self.0.directory.write().forget(node);
        if let Some(former) = former {
            former.give_up(Some("the node was removed from the cluster"));
        }
        self.0.refuse();
    }

    pub fn address(&self, node: NodeId) -> Option<String> {
        self.0.directory.read().address(node)
    }

    /// Answers calls of type `C` by `handler`, which runs on `on`. Before that they are [`PeerError::Unserved`].
    ///
    /// A handler that panics costs its caller the answer ([`PeerError::Lost`]). It goes on when its caller has given up.
    pub fn serve<C, F, A>(&self, on: &Handle, handler: F)
    where
        C: PeerCall,
        F: Fn(Caller, C) -> A + Send + Sync + 'static,
        A: Future<Output = C::Answer> + Send + 'static,
    {
        let (on, handler) = (on.clone(), Arc::new(handler));
        let handle: Handler = Arc::new(move |caller, body, answering| {
            let handler = Arc::clone(&handler);
            on.spawn(async move {
                match codec::decode::<C>(&body) {
                    Ok(call) => {
                        drop(body);
                        answering.answer(handler(caller, call).await).await;
                    }
                    Err(error) => {
                        tracing::warn!(target: LOG_TARGET, peer = %caller.name, call = C::ID, %error, "failed to decode peer call");
                        answering.unserved();
                    }
                }
            });
        });
        self.0.handlers.write().insert(C::ID, (C::LANE, handle));
    }

    /// Asks `node`; connects if need be. Cancel safe in that nobody waits for the answer then.
    ///
    /// # Errors
    /// [`PeerError`].
    pub async fn call<C: PeerCall>(&self, node: NodeId, call: &C, within: Duration) -> Result<C::Answer, PeerError> {
        let deadline = Instant::now() + within;
        let way = self.0.directory.read().way(node)?;
        match way {
            Way::To(target) => self.ask(&target, call, deadline, within).await,
            Way::Cut => {
                sleep_until(deadline).await;
                Err(PeerError::Timeout(within))
            }
        }
    }

    /// The same for who is not known by a number yet.
    ///
    /// # Errors
    /// [`PeerError`].
    pub async fn call_address<C: PeerCall>(
        &self,
        address: &str,
        call: &C,
        within: Duration,
    ) -> Result<C::Answer, PeerError> {
        let deadline = Instant::now() + within;
        let target = self.0.directory.write().way_by_address(address);
        self.ask(&target, call, deadline, within).await
    }

    async fn ask<C: PeerCall>(
        &self,
        target: &Arc<Target>,
        call: &C,
        deadline: Instant,
        within: Duration,
    ) -> Result<C::Answer, PeerError> {
        if self.0.runtimes.is_none() {
            return Err(PeerError::Unreachable("this node has no cluster address".to_owned()));
        }
        let size = codec::encoded_len(call) as usize;
        let lane = lane(C::LANE, size);
        let counts = &self.0.counts[lane as usize];
        counts.calls.fetch_add(1, Ordering::Relaxed);
        let answer = match target.connection(lane, &self.0, deadline).await {
            Ok(calls) => calls.ask(call, size, deadline, within).await,
            Err(error) => Err(error),
        };
        if answer.is_err() {
            counts.failures.fetch_add(1, Ordering::Relaxed);
        }
        answer
    }

    /// One entry per member that is known, by number.
    pub fn report(&self) -> Vec<PeerReport> {
        let directory = self.0.directory.read();
        let members = directory.members().map(|(node, target, traffic)| {
            let open = target.map(|target| target.open()).unwrap_or_default();
            PeerReport {
                node: node.0,
                address: target.map(|target| target.address.clone()),
                connected: open.iter().map(|(lane, _)| *lane).collect(),
                sent_bytes: traffic.sent.load(Ordering::Relaxed),
                received_bytes: traffic.received.load(Ordering::Relaxed),
                calls: open.iter().map(|(_, calls)| calls.under_way()).sum(),
            }
        });
        members.collect()
    }

    pub fn totals(&self) -> PeerTotals {
        let directory = self.0.directory.read();
        let count = |count: &AtomicU64| count.load(Ordering::Relaxed);
        let mut totals = PeerTotals {
            lanes: self.0.counts.each_ref().map(|counts| LaneTotals {
                connections: 0,
                connects: count(&counts.connects),
                calls: count(&counts.calls),
                failures: count(&counts.failures),
            }),
            ..PeerTotals::default()
        };
        for (lane, _) in directory.targets().iter().flat_map(|target| target.open()) {
            totals.lanes[lane as usize].connections += 1;
        }
        for traffic in directory.all_traffic() {
            totals.sent_bytes += count(&traffic.sent);
            totals.received_bytes += count(&traffic.received);
        }
        totals
    }

    /// Test support: with `cut`, all that this node and `node` send each other is lost, as if somebody had pulled the cable. New
    /// calls end with their time, in both directions; so do those under way, or with their connection, which is given up after
    /// two seconds of silence. Without `cut` new connections are made; calls under way on the old ones are lost.
    pub fn cut(&self, node: NodeId, cut: bool) {
        self.0.directory.write().set_cut(node, cut);
        for connection in self.0.connections.lock().iter().filter(|connection| connection.peer.node == Some(node)) {
            if cut {
                connection.cut();
            } else if connection.is_cut() {
                connection.close("the link was cut");
            }
        }
    }

    /// Ends all connections and stops listening. Handlers that run go on, and answer nobody; none is kept.
    pub async fn stop(&self) {
        self.0.stopping.cancel();
        let targets = self.0.directory.read().targets();
        targets.iter().for_each(|target| target.give_up(Some(STOPPING)));
        self.0.connections.lock().iter().for_each(|connection| connection.close(STOPPING));
        self.0.tasks.close();
        self.0.tasks.wait().await;
        // They may hold what holds this.
        self.0.handlers.write().clear();
    }
}

const STOPPING: &str = "the node is stopping";

impl Inner {
    /// Runs `task` where the connections of `lane` are served.
    fn spawn(&self, lane: Lane, task: impl Future<Output = ()> + Send + 'static) -> Option<AbortHandle> {
        Some(self.tasks.spawn_on(task, self.runtimes.as_ref()?.of(lane)).abort_handle())
    }

    fn receive(&self, who: &Introduction) -> Reception {
        self.directory.read().receive(who)
    }

    /// After a handshake, in either direction. `stream` is of the runtime of `lane`.
    fn open(&self, lane: Lane, stream: TcpStream, (seal, peer): Greeted) -> (Arc<Connection>, Reader) {
        let traffic = self.directory.write().traffic(peer.node);
        let (connection, reader) = Connection::new(stream, seal, peer, traffic);
        self.connections.lock().push(Arc::clone(&connection));
        // Only now: what changed since the handshake has not met this connection.
        if self.stopping.is_cancelled() {
            connection.close(STOPPING);
        }
        if self.directory.read().is_cut(connection.peer.node) {
            connection.cut();
        }
        self.refuse();
        self.spawn(lane, Arc::clone(&connection).write_rest());
        (connection, reader)
    }

    /// Closes connections with those whom this node does not talk with any more.
    fn refuse(&self) {
        for connection in &*self.connections.lock() {
            if let Reception::Refused(why) = self.receive(&connection.peer) {
                connection.close(&why);
            }
        }
    }

    fn ended(&self, connection: &Arc<Connection>) {
        self.connections.lock().retain(|other| !Arc::ptr_eq(other, connection));
    }
}
