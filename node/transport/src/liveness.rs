//! What this node knows of the others: who lives, where, and how busy they are.
//!
//! Gossip tells it within a second, and who answers a call tells its load with the answer, which is newer. All of this only
//! advises: who belongs to the cluster, who is gone and who owns work is decided in `meta`.

mod table;
#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, HashSet},
    io,
    net::SocketAddr,
    sync::Arc,
    time::{Duration, Instant},
};

use base64::{Engine, engine::general_purpose::STANDARD_NO_PAD};
use chitchat::{ChitchatHandle, ChitchatId, NodeState};
use parking_lot::Mutex;
pub use protocol::peer::gossip::NodeLoad;
use protocol::{NodeId, codec, peer::gossip::NodeNews};
use rand::seq::IteratorRandom;
use tokio::{
    runtime::Handle,
    sync::watch,
    time::{sleep, timeout},
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};
use whisp_base::clock;

use self::table::{GOSSIP_DELAY, Table};
use crate::{
    gossip,
    gossip::{
        Identity, TICK, addresses,
        addresses::Addresses,
        sealed::{Datagrams, Sealed},
        socket::Messages,
        wire::{Udp, Wire},
    },
};

const LOG_TARGET: &str = "node::cluster::members";

/// The only key that is gossiped: [`NodeNews`], encoded, in base64. News of another form want another key beside it, until no
/// node reads this one any more.
const NEWS: &str = "news.1";

/// Bytes of encoded news; in base64 they stay below 1 KiB. A value that does not fit into a datagram would end the gossip of its
/// node, and whoever starts gets those of all nodes at once.
const MAX_NEWS: usize = 765;

/// How often a node that knows others looks for one that is not there.
const SEARCH_EVERY: Duration = Duration::from_secs(1);

/// How long a name of a host stands for the same addresses.
const RESOLVE_EVERY: Duration = Duration::from_secs(10);

/// Another node, alive as far as gossip knows.
#[derive(Debug, Clone, PartialEq)]
pub struct Member {
    pub node: NodeId,
    pub name: String,
    /// `host:port` of its API.
    pub api_addr: String,
    /// `host:port` at which other nodes reach it.
    pub cluster_addr: String,
    pub version: String,
    pub load: NodeLoad,
    /// When this load was learned. What does not change is not told again.
    pub heard: Instant,
}

/// Who this node is to the others.
#[derive(Debug, Clone)]
pub struct Myself {
    /// Nodes of another cluster are not heard, even with the same token.
    pub cluster_id: String,
    pub node: NodeId,
    /// At most 64 bytes.
    pub name: String,
    /// `host:port` of the API.
    pub api_addr: String,
    /// `host:port` at which the others reach the cluster port.
    pub cluster_addr: String,
    /// Where this node listens for gossip: UDP on the cluster port.
    pub listen: SocketAddr,
    pub version: String,
}

impl Myself {
    fn identity(&self, address: SocketAddr, generation: u64) -> Identity {
        Identity { cluster_id: self.cluster_id.clone(), node: self.node, generation, address, tick: TICK }
    }
}

/// The other nodes of the cluster. Cheap to clone.
#[derive(Clone)]
pub struct Members(Arc<Inner>);

#[derive(Default)]
struct Inner {
    table: Mutex<Table>,
    changes: watch::Sender<u64>,
    /// Of this node.
    load: watch::Sender<NodeLoad>,
    addresses: watch::Sender<Addresses>,
    datagrams: Arc<Datagrams>,
    running: TaskTracker,
    stopping: CancellationToken,
}

impl Members {
    /// Of a node without a cluster address: there is nobody else.
    pub fn alone() -> Self {
        Self(Arc::default())
    }

    /// Looks for other nodes at `seeds` (`host:port`) and gossips with them, on the runtime `on`, until [`Self::stop`].
    /// `token`: the cluster's secret; nodes with another one are neither seen nor heard.
    ///
    /// # Errors
    /// `listen` is taken or none of this machine, or `cluster_addr` has no IP address.
    pub async fn start(me: Myself, seeds: Vec<String>, token: &str, on: &Handle) -> io::Result<Self> {
        let found = addresses::resolve(&me.cluster_addr).await?;
        // A name may have addresses of both families, and the others most likely listen as this node does.
        let same_family = found.iter().find(|address| address.is_ipv4() == me.listen.is_ipv4());
        let address = *same_family.unwrap_or(&found[0]);
        let udp = Udp::bind(me.listen, on)?;

        let members = Self::looking_at(seeds);
        let wire = Sealed::new(udp, token, members.0.datagrams.clone());
        members.gossip(me.identity(address, clock::unix_ms()), me, wire, on);
        Ok(members)
    }

    fn looking_at(seeds: Vec<String>) -> Self {
        Self(Arc::new(Inner { addresses: watch::Sender::new(Addresses::new(seeds)), ..Inner::default() }))
    }

    fn gossip(&self, identity: Identity, me: Myself, wire: impl Wire, on: &Handle) {
        let (inner, messages) = (self.0.clone(), Messages::over(wire));
        self.0.running.spawn_on(async move { inner.run(identity, me, messages).await }, on);
    }

    /// Tells the others how busy this node is. Cheap; what did not change is not sent.
    pub fn publish(&self, load: NodeLoad) {
        self.0.load.send_if_modified(|shown| {
            let changed = *shown != load;
            *shown = load;
            changed
        });
    }

    /// The others that live, by their number. Cheap.
    pub fn live(&self) -> Arc<[Member]> {
        self.0.table.lock().live()
    }

    /// False if `node` has said that it is to get no work. Who is not heard of is judged by others.
    pub fn takes_work(&self, node: NodeId) -> bool {
        self.live().iter().all(|member| member.node != node || member.load.takes_work())
    }

    /// `node` told its load itself, with an answer: newer than what gossip knows.
    pub fn heard(&self, node: NodeId, load: NodeLoad) {
        self.0.table.lock().answer(node, load, now());
    }

    /// Counts how often [`Self::live`] got others, or one that is elsewhere or has another version. Loads do not count.
    pub fn changed(&self) -> watch::Receiver<u64> {
        self.0.changes.subscribe()
    }

    /// There may be a node at `address` (`host:port`). It is looked for whenever none lives there.
    pub fn meet(&self, address: &str) {
        self.0.addresses.send_if_modified(|addresses| addresses.meet(address));
    }

    /// What became of those of gossip.
    pub fn datagrams(&self) -> &Datagrams {
        &self.0.datagrams
    }

    /// Ends gossip. The others take this node for dead after 2 s.
    pub async fn stop(&self) {
        self.0.stopping.cancel();
        self.0.running.close();
        self.0.running.wait().await;
    }
}

impl Inner {
    async fn run(&self, mut identity: Identity, me: Myself, messages: Messages) {
        loop {
            let news = (NEWS.to_owned(), write(&me, self.load.borrow().clone()));
            let error = match gossip::open(&identity, news, &messages).await {
                Err(error) => error,
                Ok(gossip) => tokio::select! {
                    () = self.stopping.cancelled() => {
                        let _ = gossip.shutdown().await;
                        return;
                    }
                    ended = gossip.termination_watcher() => ended.err().unwrap_or_else(|| anyhow::anyhow!("gossip server stopped")),
                    _ = async { tokio::join!(self.show(&me, &gossip), self.follow(me.node, &gossip), self.search(&gossip)) } => {
                        anyhow::anyhow!("gossip state channels closed")
                    }
                },
            };
            // Only a defect of chitchat leads here. Without gossip this node would be alone from now on.
            tracing::error!(target: LOG_TARGET, %error, "gossip stopped unexpectedly; restarting");
            sleep(SEARCH_EVERY).await;
            identity.generation += 1;
        }
    }

    /// Tells the others of this node's load whenever it changed.
    async fn show(&self, me: &Myself, gossip: &ChitchatHandle) {
        let mut load = self.load.subscribe();
        loop {
            let news = write(me, load.borrow_and_update().clone());
            gossip.with_chitchat(|chitchat| chitchat.self_node_state().set(NEWS, &news)).await;
            // It is sent once per tick, however often it changes.
            sleep(TICK / 2).await;
            if load.changed().await.is_err() {
                return;
            }
        }
    }

    /// Learns who lives and what they tell.
    async fn follow(&self, me: NodeId, gossip: &ChitchatHandle) {
        let mut living = gossip.with_chitchat(|chitchat| chitchat.live_nodes_watcher()).await;
        loop {
            let news = read(me, &living.borrow_and_update());
            if self.table.lock().tell(news, now()) {
                self.live_changed();
            }
            // Also without news: answers count for a while only.
            if let Ok(Err(_)) = timeout(GOSSIP_DELAY, living.changed()).await {
                return;
            }
        }
    }

    fn live_changed(&self) {
        let live = self.table.lock().live();
        self.addresses.send_if_modified(|addresses| {
            // Not `any`, which would stop at the first.
            live.iter().filter(|member| addresses.meet(&member.cluster_addr)).count() > 0
        });
        self.changes.send_modify(|count| *count += 1);
    }

    /// Calls who is not there, one at a time: the seeds at first, later whoever vanished.
    async fn search(&self, gossip: &ChitchatHandle) {
        let mut addresses = self.addresses.subscribe();
        let mut resolved = Vec::new();
        let mut outdated = now();
        loop {
            if now() >= outdated || addresses.has_changed().unwrap_or(false) {
                let known = addresses.borrow_and_update().clone();
                resolved = known.resolve().await;
                outdated = now() + RESOLVE_EVERY;
            }
            // This node is among them.
            let living: HashSet<_> = gossip
                .with_chitchat(|chitchat| chitchat.live_nodes().map(|node| node.gossip_advertise_addr).collect())
                .await;
            let absent = resolved.iter().filter(|address| !living.contains(address)).choose(&mut rand::rng());
            if let Some(address) = absent {
                // It fails only if gossip has ended, which is seen elsewhere.
                let _ = gossip.gossip(*address);
            }
            sleep(if living.len() > 1 { SEARCH_EVERY } else { TICK }).await;
        }
    }
}

/// The value of this node.
fn write(me: &Myself, load: NodeLoad) -> String {
    let Myself { name, api_addr, cluster_addr, version, .. } = me.clone();
    STANDARD_NO_PAD.encode(NodeNews { name, api_addr, cluster_addr, version, load }.encode(MAX_NEWS))
}

/// What the living tell, by their number; `me` left out. A node that was just started again lives beside its earlier process for
/// a while: they are ordered by generation, and the later one stays.
fn read(me: NodeId, living: &BTreeMap<ChitchatId, NodeState>) -> BTreeMap<NodeId, NodeNews> {
    let news = |(id, state): (&ChitchatId, &NodeState)| {
        let node = id.node_id.parse().ok().map(NodeId).filter(|node| *node != me)?;
        let bytes = STANDARD_NO_PAD.decode(state.get(NEWS)?).ok()?;
        Some((node, codec::decode(&bytes).ok()?))
    };
    living.iter().filter_map(news).collect()
}

/// The clock that tests can set.
fn now() -> Instant {
    tokio::time::Instant::now().into_std()
}
