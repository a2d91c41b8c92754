//! This node's view of which other nodes are alive, their addresses, load and action kinds.
//!
//! Gossip updates the view within a second, and responses to calls carry fresher load reports. The view is
//! advisory: membership, session expiry and ownership of work are decided in the `meta` group.

mod conditions;
mod kinds;
mod lossy_links;
mod relay;
mod table;
#[cfg(test)]
mod tests;
mod warm;

use std::{
    collections::{BTreeMap, BTreeSet, HashSet},
    io,
    net::SocketAddr,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering},
    },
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
use whisp_base::{background::loops, clock, task::boxed};

pub use self::kinds::PeerKinds;
pub use self::{conditions::Conditions, relay::GossipValues};
use self::{
    kinds::KindList,
    lossy_links::LossyLinks,
    relay::GossipRelay,
    table::{GOSSIP_DELAY, Table},
    warm::WarmActions,
};
use crate::{
    gossip,
    gossip::{
        Identity, TICK, addresses,
        addresses::Addresses,
        loss::PacketLoss,
        sealed::{Datagrams, Sealed},
        socket::Messages,
        wire::{Udp, Wire},
    },
    keyring::Keyring,
};

/// The main gossip key. Its value is an encoded [`NodeNews`] in base64. A new format needs a new key, published
/// alongside this one until no node reads this one.
const STATE_KEY: &str = "news.1";

/// Maximum size of the encoded state, which stays below 1 KiB in base64. A value too large for a datagram would
/// stall its node's gossip, and a starting node receives all values at once.
const MAX_STATE_BYTES: usize = 765;

/// How often a node that has live peers probes a missing one.
const SEARCH_EVERY: Duration = Duration::from_secs(1);

/// Minimum interval between two filters of warm actions, each of which goes to all nodes.
const WARM_EVERY: Duration = Duration::from_secs(2);

/// How long DNS results are cached.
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
    /// When `load` was received. Unchanged load is not gossiped again.
    pub heard: Instant,
}

/// The identity and addresses that this node advertises.
#[derive(Debug, Clone)]
pub struct Myself {
    /// Nodes of another cluster are ignored, even with the same token.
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
    /// This node's load.
    load: watch::Sender<NodeLoad>,
    /// This node's kinds; `None` until they are published.
    kinds: watch::Sender<Option<KindList>>,
    memory_mb: OnceLock<u64>,
    peer_kinds: Mutex<Arc<PeerKinds>>,
    /// This node's conditions.
    conditions: watch::Sender<Conditions>,
    peer_conditions: Mutex<BTreeMap<NodeId, Conditions>>,
    is_lossy_outlier: watch::Sender<bool>,
    has_bulk_traffic: Arc<AtomicBool>,
    lossy_nodes: watch::Sender<BTreeSet<NodeId>>,
    lossy_links: Mutex<LossyLinks>,
    peer_warm: Mutex<BTreeMap<NodeId, WarmActions>>,
    addresses: watch::Sender<Addresses>,
    relay: GossipRelay,
    datagrams: Arc<Datagrams>,
    running: TaskTracker,
    stopping: CancellationToken,
}

impl Members {
    /// An empty view, for a node without a cluster address.
    pub fn alone() -> Self {
        Self(Arc::default())
    }

    /// Discovers nodes through `seeds` (`host:port`) and gossips on the runtime `on` until [`Self::stop`]. Nodes
    /// with a different cluster `token` are ignored.
    ///
    /// # Errors
    /// If `listen` is in use or not local, or `cluster_addr` does not resolve.
    #[boxed]
    pub async fn start(me: Myself, seeds: Vec<String>, token: &str, on: &Handle) -> io::Result<Self> {
        Self::start_with(me, seeds, Keyring::new(token, None), on).await
    }

    /// Like [`Self::start`], with tokens that can change.
    #[boxed]
    pub async fn start_with(me: Myself, seeds: Vec<String>, keyring: Keyring, on: &Handle) -> io::Result<Self> {
        let found = addresses::resolve(&me.cluster_addr).await?;
        // A name may have addresses of both families, and the others most likely listen as this node does.
        let same_family = found.iter().find(|address| address.is_ipv4() == me.listen.is_ipv4());
        let address = *same_family.unwrap_or(&found[0]);
        let udp = Udp::bind(me.listen, on)?;

        let members = Self::with_seeds(seeds);
        let wire = Sealed::with_keyring(udp, keyring, members.0.datagrams.clone());
        members.gossip(me.identity(address, clock::unix_ms()), me, wire, on);
        Ok(members)
    }

    fn with_seeds(seeds: Vec<String>) -> Self {
        Self(Arc::new(Inner { addresses: watch::Sender::new(Addresses::new(seeds)), ..Inner::default() }))
    }

    fn gossip(&self, identity: Identity, me: Myself, wire: impl Wire, on: &Handle) {
        let (inner, messages) = (self.0.clone(), Messages::over(wire).beside(self.0.has_bulk_traffic.clone()));
        self.0.running.spawn_on(async move { inner.run(identity, me, messages).await }, on);
    }

    /// Publishes this node's load. Cheap; an unchanged load is not sent.
    pub fn publish(&self, load: NodeLoad) {
        self.0.load.send_if_modified(|shown| {
            let changed = *shown != load;
            *shown = load;
            changed
        });
    }

    /// Sets this node's memory for containers, which is published with its kinds. Only the first call counts.
    pub fn set_container_memory(&self, memory_mb: u64) {
        self.0.memory_mb.get_or_init(|| memory_mb);
    }

    /// Publishes the action kinds that this node runs. An unchanged list is not sent.
    pub fn publish_kinds(&self, kinds: &[String]) {
        let kinds = Some(KindList::new(kinds).with_memory(self.0.memory_mb.get().copied()));
        self.0.kinds.send_if_modified(|shown| std::mem::replace(shown, kinds) != *shown);
    }

    /// Publishes this node's conditions. It leaves those of its links, clock, Raft groups and shutdown as they are.
    pub fn publish_conditions(&self, conditions: Conditions) {
        self.0.change_conditions(|shown| Conditions {
            loses_packets: shown.loses_packets,
            has_wrong_clock: shown.has_wrong_clock,
            is_unhealthy: shown.is_unhealthy,
            leads: shown.leads,
            has_slow_disk: shown.has_slow_disk,
            has_slow_links: shown.has_slow_links,
            is_stopping: shown.is_stopping,
            ..conditions
        });
    }

    pub fn set_wrong_clock(&self, has_wrong_clock: bool) {
        self.0.change_conditions(|shown| Conditions { has_wrong_clock, ..shown });
    }

    pub fn publish_health(&self, is_unhealthy: bool, leads: bool) {
        self.0.change_conditions(|shown| Conditions { is_unhealthy, leads, ..shown });
    }

    pub fn publish_slowness(&self, has_slow_disk: bool, has_slow_links: bool) {
        self.0.change_conditions(|shown| Conditions { has_slow_disk, has_slow_links, ..shown });
    }

    pub fn publish_stop(&self) {
        self.0.change_conditions(|shown| Conditions { is_stopping: true, ..shown });
    }

    /// Says whether this node's connections carry enough data to fill a narrow link, which then drops datagrams.
    pub fn set_bulk_traffic(&self, has_bulk_traffic: bool) {
        self.0.has_bulk_traffic.store(has_bulk_traffic, Ordering::Relaxed);
    }

    /// The nodes that lose packets, which may include this one.
    pub fn watch_lossy_nodes(&self) -> watch::Receiver<BTreeSet<NodeId>> {
        self.0.lossy_nodes.subscribe()
    }

    /// This node's conditions as last published.
    pub fn own_conditions(&self) -> Conditions {
        *self.0.conditions.borrow()
    }

    /// The conditions of a live peer.
    pub fn conditions(&self, node: NodeId) -> Conditions {
        self.0.peer_conditions.lock().get(&node).copied().unwrap_or_default()
    }

    /// Whether `node` probably had an idle container for the action `key` a few seconds ago. Complements its load, which
    /// is fresher but lists only some actions.
    pub fn was_warm(&self, node: NodeId, key: u32) -> bool {
        self.0.peer_warm.lock().get(&node).is_some_and(|warm| warm.may_contain(key))
    }

    /// Whether this node's links lose packets while those of most nodes do not, so that it should neither lead nor be
    /// given work. Cheap.
    pub fn is_lossy_outlier(&self) -> bool {
        *self.0.is_lossy_outlier.borrow()
    }

    /// Waits until [`Self::is_lossy_outlier`].
    pub async fn becomes_lossy_outlier(&self) {
        // The sender lives as long as `self`.
        let _ = self.0.is_lossy_outlier.subscribe().wait_for(|is_outlier| *is_outlier).await;
    }

    /// Whether this node advertises that it takes no work because of its containers, clock, links or progress.
    pub fn is_impaired(&self) -> bool {
        let conditions = self.own_conditions();
        conditions.cannot_create_containers
            || conditions.has_wrong_clock
            || conditions.is_unhealthy
            || self.is_lossy_outlier()
    }

    /// The nodes that were marked dead in the last minute, each with the least time for which it has been silent.
    pub fn recently_lost(&self) -> Vec<(NodeId, Duration)> {
        let silence = |(node, since): (NodeId, Instant)| (node, now() - since + gossip::DEAD_AFTER);
        self.0.table.lock().lost().map(silence).collect()
    }

    /// Whether `kind` is among this node's published kinds. True if none were published.
    pub fn runs_here(&self, kind: &str) -> bool {
        self.0.kinds.borrow().as_ref().is_none_or(|kinds| kinds.contains(kind))
    }

    /// The action kinds of the other nodes. Cheap.
    pub fn peer_kinds(&self) -> Arc<PeerKinds> {
        Arc::clone(&self.0.peer_kinds.lock())
    }

    /// The other live nodes, sorted by id. Cheap.
    pub fn live(&self) -> Arc<[Member]> {
        self.0.table.lock().live()
    }

    /// False if `node` has advertised that it accepts no work. True for nodes that gossip does not list as live.
    pub fn takes_work(&self, node: NodeId) -> bool {
        self.live().iter().all(|member| member.node != node || member.load.takes_work())
    }

    /// Records the load that `node` reported in a response, which is fresher than gossip.
    pub fn heard(&self, node: NodeId, load: NodeLoad) {
        self.0.table.lock().apply_response(node, load, now());
    }

    /// Counts changes to the nodes in [`Self::live`], their addresses or their versions. Load changes do not count.
    pub fn changed(&self) -> watch::Receiver<u64> {
        self.0.changes.subscribe()
    }

    /// Adds `address` (`host:port`) to those probed whenever no live node is known there.
    pub fn meet(&self, address: &str) {
        self.0.addresses.send_if_modified(|addresses| addresses.meet(address));
    }

    /// Undoes [`Self::meet`], so that nodes that have left do not slow the search for those that are missing.
    pub fn forget_address(&self, address: &str) {
        self.0.addresses.send_modify(|addresses| addresses.forget(address));
    }

    /// Gossip datagram counters.
    pub fn datagrams(&self) -> &Datagrams {
        &self.0.datagrams
    }

    /// Stops gossip. Other nodes mark this node dead after 2 s.
    #[boxed]
    pub async fn stop(&self) {
        self.0.stopping.cancel();
        self.0.running.close();
        self.0.running.wait().await;
    }
}

impl Inner {
    async fn run(&self, mut identity: Identity, me: Myself, messages: Messages) {
        loop {
            let news = (STATE_KEY.to_owned(), write(&me, self.load.borrow().clone()));
            let error = match gossip::open(&identity, news, &messages).await {
                Err(error) => error,
                Ok(gossip) => tokio::select! {
                                    () = self.stopping.cancelled() => {
                                        let _ = gossip.shutdown().await;
                                        return;
                                    }
                                    ended = gossip.termination_watcher() => {
                                        ended.err().unwrap_or_else(|| anyhow::anyhow!("gossip server stopped"))
                                    }
                                    () = loops::GOSSIP.supervise(|| async {
                                        tokio::join!(
                                            self.publish_load(&me, &gossip),
                                            self.publish_kinds(&gossip),
                                            self.publish_conditions(&gossip),
                                            self.publish_warm(&gossip),
                lossy_links::publish(&gossip, messages.watch_loss()),
                                            self.follow(me.node, &gossip, messages.watch_loss()),
                                            self.search(&gossip),
                                        );
                                    }) => {
                                        anyhow::anyhow!("gossip state channels closed")
                                    }
                                },
            };
            // Only a bug in chitchat leads here. Restart, or this node would stay isolated.
            tracing::error!(%error, "gossip stopped unexpectedly; restarting");
            sleep(SEARCH_EVERY).await;
            identity.generation += 1;
        }
    }

    /// Publishes this node's load whenever it changes.
    async fn publish_load(&self, me: &Myself, gossip: &ChitchatHandle) {
        let mut load = self.load.subscribe();
        loop {
            let news = write(me, load.borrow_and_update().clone());
            gossip.with_chitchat(|chitchat| chitchat.self_node_state().set(STATE_KEY, &news)).await;
            // It is sent once per tick, however often it changes.
            sleep(TICK / 2).await;
            if load.changed().await.is_err() {
                return;
            }
        }
    }

    /// Publishes this node's kinds whenever they change.
    async fn publish_kinds(&self, gossip: &ChitchatHandle) {
        let mut published = self.kinds.subscribe();
        loop {
            let current = published.borrow_and_update().clone();
            if let Some(current) = current {
                // Keys arrive in the order in which they were set, so a peer that knows the kinds knows the memory.
                if let Some(memory_mb) = current.memory_mb {
                    gossip.with_chitchat(|chitchat| chitchat.self_node_state().set(kinds::MEMORY_KEY, memory_mb)).await;
                }
                gossip.with_chitchat(|chitchat| chitchat.self_node_state().set(kinds::KEY, current.encode())).await;
            }
            if published.changed().await.is_err() {
                return;
            }
        }
    }

    /// Publishes all actions of this node's load.
    async fn publish_warm(&self, gossip: &ChitchatHandle) {
        let mut load = self.load.subscribe();
        loop {
            let value = WarmActions::new(&load.borrow_and_update().idle).encode();
            gossip.with_chitchat(|chitchat| chitchat.self_node_state().set(warm::KEY, &value)).await;
            sleep(WARM_EVERY).await;
            if load.changed().await.is_err() {
                return;
            }
        }
    }

    /// Publishes this node's conditions whenever they change.
    async fn publish_conditions(&self, gossip: &ChitchatHandle) {
        let mut published = self.conditions.subscribe();
        loop {
            let value = published.borrow_and_update().encode();
            gossip.with_chitchat(|chitchat| chitchat.self_node_state().set(conditions::KEY, &value)).await;
            if published.changed().await.is_err() {
                return;
            }
        }
    }

    fn change_conditions(&self, change: impl FnOnce(Conditions) -> Conditions) {
        self.conditions.send_if_modified(|shown| std::mem::replace(shown, change(*shown)) != *shown);
    }

    /// Compares this node's packet loss with that of its live `peers`.
    fn update_conditions(&self, me: NodeId, loses_packets: bool, peers: BTreeMap<NodeId, Conditions>) {
        let mut lossy: BTreeSet<NodeId> =
            peers.iter().filter(|(_, peer)| peer.loses_packets).map(|(node, _)| *node).collect();
        let lossy_peers = lossy.len();
        lossy.extend(loses_packets.then_some(me));
        let is_outlier = loses_packets && (lossy_peers == 0 || 2 * (lossy_peers + 1) <= peers.len());
        *self.peer_conditions.lock() = peers;
        match (self.conditions.borrow().loses_packets, loses_packets) {
            (false, true) => tracing::warn!("this node's links to its peers lose packets"),
            (true, false) => tracing::info!("this node's links no longer lose packets"),
            _ => {}
        }
        self.change_conditions(|shown| Conditions { loses_packets, ..shown });
        self.is_lossy_outlier.send_if_modified(|shown| std::mem::replace(shown, is_outlier) != is_outlier);
        self.lossy_nodes.send_if_modified(|shown| std::mem::replace(shown, lossy) != *shown);
    }

    /// Updates the table from chitchat's live nodes and their state.
    async fn follow(&self, me: NodeId, gossip: &ChitchatHandle, mut loss: watch::Receiver<PacketLoss>) {
        let mut living = gossip.with_chitchat(|chitchat| chitchat.live_nodes_watcher()).await;
        *self.relay.source.lock() = Some((gossip.chitchat_id().clone(), living.clone()));
        let mut relayed = self.relay.relayed.subscribe();
        loop {
            let PeerStates { news, kinds, conditions, warm } =
                read(me, &living.borrow_and_update(), &relayed.borrow_and_update());
            *self.peer_warm.lock() = warm;
            *self.lossy_links.lock() = lossy_links::read(&living.borrow());
            let loses_packets: bool = loss.borrow_and_update().is_on_most_links;
            self.update_conditions(me, loses_packets, conditions);
            let kinds = self.peer_kinds.lock().updated(kinds, now());
            *self.peer_kinds.lock() = Arc::new(kinds);
            if self.table.lock().apply_gossip(news, now()) {
                self.live_changed();
            }
            // Also refresh without a change, to expire load reports taken from responses.
            let changed = async {
                tokio::select! {
                    changed = living.changed() => changed,
                    changed = relayed.changed() => changed,
                    changed = loss.changed() => changed,
                }
            };
            if let Ok(Err(_)) = timeout(GOSSIP_DELAY, changed).await {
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

    /// Probes addresses that have no live node, one at a time: seeds and nodes that have disappeared.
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

/// Encodes this node's gossip state.
fn write(me: &Myself, load: NodeLoad) -> String {
    let Myself { name, api_addr, cluster_addr, version, .. } = me.clone();
    STANDARD_NO_PAD.encode(NodeNews { name, api_addr, cluster_addr, version, load }.encode(MAX_STATE_BYTES))
}

/// The values of the live peers, by gossip key.
#[derive(Default)]
struct PeerStates {
    news: BTreeMap<NodeId, NodeNews>,
    kinds: BTreeMap<NodeId, KindList>,
    conditions: BTreeMap<NodeId, Conditions>,
    warm: BTreeMap<NodeId, WarmActions>,
}

/// Decodes the state of all live nodes except `me`. A restarted node briefly appears twice; entries are sorted by
/// generation, so the newer one wins.
fn read(me: NodeId, living: &BTreeMap<ChitchatId, NodeState>, relayed: &BTreeMap<NodeId, GossipValues>) -> PeerStates {
    let mut peers = PeerStates::default();
    for (id, state) in living.iter().rev() {
        if let Some(node) = id.node_id.parse().ok().map(NodeId).filter(|node| *node != me) {
            peers.add(node, |key| state.get(key));
        }
    }
    for (node, values) in relayed {
        peers.add(*node, |key| values.get(key).map(String::as_str));
    }
    peers
}

impl PeerStates {
    /// Keeps the first readable state of each node.
    fn add<'a>(&mut self, node: NodeId, get: impl Fn(&str) -> Option<&'a str>) {
        if self.news.contains_key(&node) {
            return;
        }
        let bytes = get(STATE_KEY).and_then(|news| STANDARD_NO_PAD.decode(news).ok());
        let Some(news) = bytes.and_then(|bytes| codec::decode(&bytes).ok()) else { return };
        self.news.insert(node, news);
        let memory_mb = get(kinds::MEMORY_KEY).and_then(|value| value.parse().ok());
        let kinds = get(kinds::KEY).and_then(KindList::decode);
        self.kinds.extend(kinds.map(|kinds| (node, kinds.with_memory(memory_mb))));
        self.conditions.insert(node, Conditions::decode(get(conditions::KEY).unwrap_or_default()));
        self.warm.insert(node, WarmActions::decode(get(warm::KEY).unwrap_or_default()));
    }
}

/// The clock that tests can set.
fn now() -> Instant {
    tokio::time::Instant::now().into_std()
}
