//! Calls between nodes. A node opens up to three connections to each peer, one per [`Lane`]. Each call has its own
//! deadline, and errors say whether it may have been executed.
//!
//! - `directory.rs`: known and removed peers; `target.rs`: on-demand connections to one peer
//! - `calls.rs`: outbound calls; `server.rs`: inbound calls; `detour.rs`: calls around a broken link
//! - `connection.rs`: encrypted messages on a socket; `frame.rs`: multiplexing
//! - `transfer.rs`: timeouts on a lack of progress; `window.rs`: the bytes in flight on the bulk lane
//! - `handshake.rs`, `cipher.rs`, `socket.rs`: connection setup; `foreign.rs`: refused callers from other clusters
//!
//! See decisions 0010 and 0061 for the rationale.

mod calls;
mod cipher;
mod connection;
mod detour;
mod directory;
mod foreign;
mod frame;
mod handshake;
mod server;
mod socket;
mod target;
#[cfg(test)]
mod tests;
mod transfer;
mod window;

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
    sync::Notify,
    task::AbortHandle,
    time::{Instant, sleep_until},
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};
use whisp_base::task::{self, boxed};

pub(crate) use self::handshake::Key;
use self::{
    calls::{Calls, Mode, Reply, Request},
    connection::{Connection, Reader},
    directory::{Directory, Route},
    foreign::ForeignCalls,
    handshake::{Failure, Greeted, WarningLimiter},
    server::Handler,
    target::Target,
};
pub use self::{
    foreign::ForeignCaller,
    transfer::{Stage, Transfer},
};
use crate::keyring::Keyring;

/// Larger control calls use the bulk lane, so that they do not delay heartbeats.
const LARGE: usize = 128 << 10;

/// Selects the lane for a call of `size` bytes whose default lane is `kind`.
fn lane(kind: Lane, size: usize) -> Lane {
    if kind == Lane::Control && size > LARGE { Lane::Bulk } else { kind }
}

/// The identity that a caller claims. Only its possession of the cluster token is verified.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Caller {
    /// `None`: it has not joined yet.
    pub node: Option<NodeId>,
    pub name: String,
}

/// Why a call failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PeerError {
    /// The peer did not receive the call, so it is safe to retry elsewhere.
    #[error("{0}")]
    Unreachable(String),
    /// Permanent refusal, such as for a different cluster or token, or a removed node.
    #[error("{0}")]
    Refused(String),
    /// The peer may have executed the call.
    #[error("connection lost before the response: {0}")]
    Lost(String),
    /// The peer may have executed the call.
    #[error("no response within {0:?}")]
    Timeout(Duration),
    /// The peer did not execute the call: its handler is not registered yet, or its version does not support it.
    #[error("the peer does not serve call {0}")]
    Unserved(u16),
}

impl PeerError {
    /// Whether the call was definitely not executed.
    pub fn nothing_done(&self) -> bool {
        matches!(self, Self::Unreachable(_) | Self::Refused(_) | Self::Unserved(_))
    }

    /// Whether the peer says that it does not accept this node's cluster token.
    pub fn is_other_token(&self) -> bool {
        self.is_refusal_for(&Failure::OtherToken)
    }

    /// Whether the peer has refused with the error `cause`. The handshake carries only that error's text.
    pub fn is_refusal_for(&self, cause: &dyn std::error::Error) -> bool {
        matches!(self, Self::Refused(why) if why.ends_with(&cause.to_string()))
    }
}

/// Connection status and traffic for one peer, shown to operators.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerReport {
    pub node: u64,
    pub address: Option<String>,
    /// Lanes with an open outbound connection.
    pub connected: Vec<Lane>,
    /// Counted since process start, over inbound and outbound connections.
    pub sent_bytes: u64,
    pub received_bytes: u64,
    /// Outbound calls awaiting a response.
    pub calls: usize,
}

/// Totals over all peers since process start. All but the open connection counts are monotonic.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PeerTotals {
    /// By [`Lane`].
    pub lanes: [LaneTotals; Lane::ALL.len()],
    pub sent_bytes: u64,
    pub received_bytes: u64,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LaneTotals {
    /// Open outbound connections.
    pub connections: u64,
    /// Outbound connections established.
    pub connects: u64,
    pub calls: u64,
    /// Calls without an answer.
    pub failures: u64,
}

/// Counters for one lane.
#[derive(Debug, Default)]
struct LaneCounts {
    connects: AtomicU64,
    calls: AtomicU64,
    failures: AtomicU64,
}

/// The runtimes that drive connections. A call is best read on its handler's runtime, because waking another thread
/// takes longer than a small call.
#[derive(Debug, Clone)]
pub struct Runtimes {
    /// Runs [`Lane::Control`] connections and inbound handshakes.
    pub control: Handle,
    pub others: Handle,
}

impl Runtimes {
    /// Uses one runtime for all lanes.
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

/// Client and server for calls between nodes. Cheap to clone.
#[derive(Clone)]
pub struct Peers(Arc<Inner>);

struct Inner {
    keyring: Keyring,
    /// Outbound connections with a former primary token, which close after their last response.
    draining: Mutex<Vec<Arc<Calls>>>,
    directory: RwLock<Directory>,
    detours: RwLock<HashMap<NodeId, NodeId>>,
    handlers: RwLock<HashMap<u16, (Lane, Handler)>>,
    /// All open connections, inbound and outbound.
    connections: Mutex<Vec<Arc<Connection>>>,
    warning_limiter: WarningLimiter,
    foreign_calls: Mutex<ForeignCalls>,
    /// By [`Lane`].
    counts: [LaneCounts; Lane::ALL.len()],
    /// `None`: there are no connections.
    runtimes: Option<Runtimes>,
    tasks: TaskTracker,
    stopping: CancellationToken,
}

impl Peers {
    /// A transport that neither listens nor connects, for a node without a cluster address.
    pub fn none() -> Self {
        Self::new(Keyring::new("", None), Introduction::default(), None)
    }

    /// Accepts connections until [`Self::stop`]. `listener` must belong to the control runtime. Peers with a
    /// different cluster `token` are refused.
    pub fn start(listener: TcpListener, token: &str, me: Introduction, runtimes: Runtimes) -> Self {
        Self::start_with(listener, Keyring::new(token, None), me, runtimes)
    }

    /// Like [`Self::start`], for a node that may be in a rotation.
    pub fn start_with(listener: TcpListener, keyring: Keyring, me: Introduction, runtimes: Runtimes) -> Self {
        let peers = Self::new(keyring, me, Some(runtimes.clone()));
        peers.serve_detours(&runtimes.others);
        peers.0.spawn(Lane::Control, server::listen(Arc::clone(&peers.0), listener));
        peers
    }

    fn new(keyring: Keyring, me: Introduction, runtimes: Option<Runtimes>) -> Self {
        Self(Arc::new(Inner {
            keyring,
            draining: Mutex::default(),
            directory: RwLock::new(Directory::new(me)),
            detours: RwLock::default(),
            handlers: RwLock::default(),
            connections: Mutex::default(),
            warning_limiter: WarningLimiter::default(),
            foreign_calls: Mutex::default(),
            counts: Default::default(),
            runtimes,
            tasks: TaskTracker::new(),
            stopping: CancellationToken::new(),
        }))
    }

    /// The keys, for gossip to share.
    pub fn keyring(&self) -> Keyring {
        self.0.keyring.clone()
    }

    /// Replaces the tokens of the keyring. Further calls use `primary`, calls in flight with `secondary` complete, and
    /// connections with any other token are closed.
    pub fn set_tokens(&self, primary: &str, secondary: Option<&str>) {
        let mut draining = self.0.draining.lock();
        self.0.keyring.set(primary, secondary);
        let targets = self.0.directory.read().targets();
        draining.extend(targets.iter().flat_map(|target| target.rekey(self.0.keyring.primary())));
        self.0.refuse();
        draining.retain(|calls| calls.is_open());
    }

    /// The number of outbound calls that dropping the secondary token would fail.
    pub fn calls_with_old_token(&self) -> usize {
        self.0.draining.lock().iter().map(|calls| calls.in_flight()).sum()
    }

    /// Sets this node's identity after it joins or creates a cluster. Outbound connections with the old identity
    /// are replaced, but their in-flight calls complete.
    pub fn introduce(&self, me: Introduction) {
        let former = self.0.directory.write().introduce(me);
        former.iter().for_each(|target| target.give_up(None));
        self.0.refuse();
    }

    /// Sets the address (`host:port`) of `node`. In-flight calls to its previous address fail. Has no effect on a
    /// removed node.
    pub fn learn(&self, node: NodeId, address: &str) {
        let former = self.0.directory.write().learn(node, address);
        if let Some(former) = former {
            former.give_up(Some("peer address changed"));
        }
    }

    /// Marks `node` as removed. Calls to and from it are refused with that reason.
    pub fn forget(&self, node: NodeId) {
        let former = self.0.directory.write().forget(node);
        if let Some(former) = former {
            former.give_up(Some("the node was removed from the cluster"));
        }
        self.0.refuse();
    }

    /// Stops calling and reporting `node`, which has left but may rejoin.
    pub fn release(&self, node: NodeId) {
        let former = self.0.directory.write().release(node);
        if let Some(former) = former {
            former.give_up(Some("the node has left the cluster"));
        }
    }

    pub fn address(&self, node: NodeId) -> Option<String> {
        self.0.directory.read().address(node)
    }

    /// Answers calls of type `C` by `handler`, which runs on `on`. Before that they are [`PeerError::Unserved`].
    ///
    /// If the handler panics, its caller gets [`PeerError::Lost`]. A handler keeps running after its caller
    /// cancels.
    pub fn serve<C, F, A>(&self, on: &Handle, handler: F)
    where
        C: PeerCall,
        F: Fn(Caller, C) -> A + Send + Sync + 'static,
        A: Future<Output = C::Answer> + Send + 'static,
    {
        let (on, handler) = (on.clone(), Arc::new(handler));
        let handle: Handler = Arc::new(move |caller, body, responder| {
            let handler = Arc::clone(&handler);
            task::spawn_on(&on, async move {
                match codec::decode::<C>(&body) {
                    Ok(call) => {
                        drop(body);
                        responder.answer(handler(caller, call).await).await;
                    }
                    Err(error) => {
                        tracing::warn!(
                            peer = %caller.name,
                            call = C::ID,
                            %error,
                            "failed to decode peer call"
                        );
                        responder.unserved();
                    }
                }
            });
        });
        self.0.handlers.write().insert(C::ID, (C::LANE, handle));
    }

    /// Calls `node`, connecting if necessary. Dropping the future discards the response, but the call may still
    /// run.
    ///
    /// # Errors
    /// [`PeerError`].
    pub async fn call<C: PeerCall>(&self, node: NodeId, call: &C, within: Duration) -> Result<C::Answer, PeerError> {
        self.ask_node(node, call, within, Mode::Plain).await
    }

    /// Like [`Self::call`], for one part of a long transfer. A connection queues only two such calls at once, so they
    /// cannot starve other calls. `queued` is notified when this one is queued, and the next part may follow.
    pub async fn call_paced<C: PeerCall>(
        &self,
        node: NodeId,
        call: &C,
        within: Duration,
        queued: &Notify,
    ) -> Result<C::Answer, PeerError> {
        self.ask_node(node, call, within, Mode::Paced(queued)).await
    }

    /// Like [`Self::call`], but on the bulk lane, and for as long as the request or the response keeps moving.
    pub async fn transfer<C: PeerCall>(
        &self,
        node: NodeId,
        call: &C,
        transfer: Transfer<'_>,
    ) -> Result<C::Answer, PeerError> {
        self.ask_node(node, call, transfer.stall_timeout, Mode::Transfer(transfer)).await
    }

    /// Like [`Self::call`], for a peer whose node id is not known yet.
    ///
    /// # Errors
    /// [`PeerError`].
    pub async fn call_address<C: PeerCall>(
        &self,
        address: &str,
        call: &C,
        within: Duration,
    ) -> Result<C::Answer, PeerError> {
        let target = self.0.directory.write().target_by_address(address);
        self.ask(Route::To(target), call, within, Mode::Plain).await
    }

    /// Like [`Self::call`], on a new connection to `address`, where `node` must answer. That may be this node's own id.
    pub async fn call_at<C: PeerCall>(
        &self,
        node: NodeId,
        address: &str,
        call: &C,
        within: Duration,
    ) -> Result<C::Answer, PeerError> {
        let target = Target::new(address, Some(node));
        let answer = self.ask(Route::To(Arc::clone(&target)), call, within, Mode::Plain).await;
        target.give_up(None);
        answer
    }

    /// A node of another cluster that takes this node for one of its members.
    pub fn foreign_caller(&self) -> Option<ForeignCaller> {
        self.0.foreign_calls.lock().caller(std::time::Instant::now())
    }

    async fn ask<C: PeerCall>(
        &self,
        route: Route,
        call: &C,
        within: Duration,
        mode: Mode<'_>,
    ) -> Result<C::Answer, PeerError> {
        let size = codec::encoded_len(call) as usize;
        let lane = if matches!(mode, Mode::Transfer(_)) { Lane::Bulk } else { lane(C::LANE, size) };
        let request = Request { call: C::ID, lane, size, encode: &|| codec::encode(call), mode };
        codec::decode(&self.send(route, &request, within).await?).map_err(|error| {
            self.0.counts[request.lane as usize].failures.fetch_add(1, Ordering::Relaxed);
            PeerError::Lost(format!("failed to decode response: {error}"))
        })
    }

    #[boxed]
    async fn send<'a>(&self, route: Route, request: &'a Request<'a>, within: Duration) -> Reply {
        let deadline = Instant::now() + within;
        let Route::To(target) = route else {
            sleep_until(deadline).await;
            return Err(PeerError::Timeout(within));
        };
        if self.0.runtimes.is_none() {
            return Err(PeerError::Unreachable("this node has no cluster address".to_owned()));
        }
        let counts = &self.0.counts[request.lane as usize];
        counts.calls.fetch_add(1, Ordering::Relaxed);
        let answer = loop {
            let calls = match target.connection(request.lane, &self.0, deadline).await {
                Ok(calls) => calls,
                Err(error) => break Err(error),
            };
            match calls.ask(request, deadline, within).await {
                // A rotation retired the connection before the call was sent.
                Err(PeerError::Unreachable(_))
                    if calls.key() != self.0.keyring.primary() && Instant::now() < deadline => {}
                answer => break answer,
            }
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
                calls: open.iter().map(|(_, calls)| calls.in_flight()).sum(),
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

    /// Test support: partitions this node from `node`, or heals the partition. While cut, all traffic is dropped,
    /// so calls in both directions time out or fail when their connection closes after two seconds of silence.
    /// Healing closes the old connections and fails their in-flight calls.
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

    /// Closes all connections, stops listening and unregisters the handlers. Running handlers finish, but their
    /// responses are dropped.
    pub async fn stop(&self) {
        self.0.stopping.cancel();
        let targets = self.0.directory.read().targets();
        targets.iter().for_each(|target| target.give_up(Some(STOPPING)));
        self.0.connections.lock().iter().for_each(|connection| connection.close(STOPPING));
        self.0.tasks.close();
        self.0.tasks.wait().await;
        // Break reference cycles: handlers may own a `Peers`.
        self.0.handlers.write().clear();
    }
}

const STOPPING: &str = "the node is stopping";

impl Inner {
    /// Runs `task` where the connections of `lane` are served.
    fn spawn(&self, lane: Lane, task: impl Future<Output = ()> + Send + 'static) -> Option<AbortHandle> {
        let runtime = self.runtimes.as_ref()?.of(lane);
        Some(task::spawn_on(runtime, self.tasks.track_future(task)).abort_handle())
    }

    fn receive(&self, who: &Introduction) -> Reception {
        self.directory.read().receive(who)
    }

    /// Registers a connection after its handshake. `stream` must belong to the runtime of `lane`.
    fn open(&self, lane: Lane, stream: TcpStream, greeted: Greeted) -> (Arc<Connection>, Reader) {
        let traffic = self.directory.write().traffic(greeted.1.node);
        let (connection, reader) = Connection::new(lane, stream, greeted, traffic);
        self.connections.lock().push(Arc::clone(&connection));
        // Check after registering: a stop, cut, removal or rotation since the handshake would have missed it.
        if self.stopping.is_cancelled() {
            connection.close(STOPPING);
        }
        if self.directory.read().is_cut(connection.peer.node) {
            connection.cut();
        }
        self.refuse();
        self.spawn(lane, Arc::clone(&connection).run_writer());
        (connection, reader)
    }

    /// Closes connections to peers that would now be refused.
    fn refuse(&self) {
        let connections = self.connections.lock();
        let accepted = self.keyring.accepted();
        for connection in &*connections {
            if !accepted.contains(&connection.key) {
                connection.close("the cluster token was rotated");
            } else if let Reception::Refused(why) = self.receive(&connection.peer) {
                connection.close(&why);
            }
        }
    }

    fn ended(&self, connection: &Arc<Connection>) {
        self.connections.lock().retain(|other| !Arc::ptr_eq(other, connection));
    }
}
