//! This node's identity and the addresses and status of its peers. No I/O.

use std::{
    collections::BTreeMap,
    sync::{Arc, atomic::Ordering},
};

use protocol::{
    NodeId,
    peer::greeting::{Introduction, Reception},
};

use super::{PeerError, connection::Traffic, target::Target};

#[derive(Default)]
pub(super) struct Directory {
    me: Introduction,
    nodes: BTreeMap<NodeId, Node>,
    /// Targets that are called by address rather than node id.
    unnamed: BTreeMap<String, Arc<Target>>,
    /// The highest ID among the nodes that have left, and the traffic of those whose entries are deleted.
    highest_left: Option<NodeId>,
    left_traffic: Traffic,
}

#[derive(Default)]
struct Node {
    target: Option<Arc<Target>>,
    traffic: Arc<Traffic>,
    is_removed: bool,
    has_left: bool,
    is_cut: bool,
}

/// The route to a node.
pub(super) enum Route {
    To(Arc<Target>),
    /// Partitioned by a test: all traffic is dropped.
    Cut,
}

/// Number of address-only targets at which unused ones are evicted.
const UNNAMED: usize = 32;

impl Directory {
    pub fn new(me: Introduction) -> Self {
        Self { me, ..Self::default() }
    }

    pub fn me(&self) -> &Introduction {
        &self.me
    }

    /// Sets this node's identity. Returns the targets whose connections used the previous one.
    pub fn introduce(&mut self, me: Introduction) -> Vec<Arc<Target>> {
        if self.me == me {
            return Vec::new();
        }
        self.me = me;
        let renew = |target: &mut Arc<Target>| {
            let fresh = Target::new(&target.address, target.node);
            std::mem::replace(target, fresh)
        };
        let mut former: Vec<_> = self.nodes.values_mut().filter_map(|node| node.target.as_mut()).map(renew).collect();
        former.extend(std::mem::take(&mut self.unnamed).into_values());
        former
    }

    /// Sets a node's address. Returns the previous target if the address changed.
    pub fn learn(&mut self, id: NodeId, address: &str) -> Option<Arc<Target>> {
        let node = self.nodes.entry(id).or_default();
        if node.is_removed || node.target.as_ref().is_some_and(|target| target.address == address) {
            return None;
        }
        node.has_left = false;
        node.target.replace(Target::new(address, Some(id)))
    }

    /// Marks a node as removed. This is permanent, because node ids are never reused.
    pub fn forget(&mut self, id: NodeId) -> Option<Arc<Target>> {
        let node = self.nodes.entry(id).or_default();
        node.is_removed = true;
        node.target.take()
    }

    /// Drops a node's address until it is learned again.
    pub fn release(&mut self, id: NodeId) -> Option<Arc<Target>> {
        self.delete_left();
        self.highest_left = self.highest_left.max(Some(id));
        let node = self.nodes.get_mut(&id)?;
        node.has_left = true;
        node.target.take()
    }

    /// Deletes the entries of the nodes that have left, unless a connection still counts traffic in them.
    fn delete_left(&mut self) {
        let is_unused =
            |node: &Node| node.has_left && !node.is_removed && !node.is_cut && Arc::strong_count(&node.traffic) == 1;
        for (_, node) in self.nodes.extract_if(.., |_, node| is_unused(node)) {
            *self.left_traffic.sent.get_mut() += node.traffic.sent.load(Ordering::Relaxed);
            *self.left_traffic.received.get_mut() += node.traffic.received.load(Ordering::Relaxed);
        }
    }

    pub fn set_cut(&mut self, id: NodeId, is_cut: bool) {
        self.nodes.entry(id).or_default().is_cut = is_cut;
    }

    pub fn is_cut(&self, id: Option<NodeId>) -> bool {
        self.node(id).is_some_and(|node| node.is_cut)
    }

    fn node(&self, id: Option<NodeId>) -> Option<&Node> {
        self.nodes.get(&id?)
    }

    pub fn address(&self, id: NodeId) -> Option<String> {
        Some(self.nodes.get(&id)?.target.as_ref()?.address.clone())
    }

    pub fn route(&self, id: NodeId) -> Result<Route, PeerError> {
        match self.nodes.get(&id) {
            Some(node) if node.is_removed => Err(PeerError::Refused(removed(id))),
            Some(node) if node.is_cut => Ok(Route::Cut),
            Some(Node { target: Some(target), .. }) => Ok(Route::To(Arc::clone(target))),
            _ => Err(PeerError::Unreachable(format!("node {id} has no known address"))),
        }
    }

    pub fn target_by_address(&mut self, address: &str) -> Arc<Target> {
        if let Some(target) = self.unnamed.get(address) {
            return Arc::clone(target);
        }
        if self.unnamed.len() >= UNNAMED {
            self.unnamed.retain(|_, target| !target.is_unused());
        }
        let target = Target::new(address, None);
        self.unnamed.insert(address.to_owned(), Arc::clone(&target));
        target
    }

    /// The cluster of `other`, if this node belongs to a different one.
    pub fn foreign_cluster(&self, other: &Introduction) -> Option<String> {
        let mine = self.me.cluster.as_ref()?;
        other.cluster.clone().filter(|theirs| theirs != mine)
    }

    /// Decides whether to accept a peer's handshake.
    pub fn receive(&self, other: &Introduction) -> Reception {
        if let Some((mine, theirs)) = self.me.cluster.as_ref().zip(self.foreign_cluster(other)) {
            let (me, other) = (&self.me.name, &other.name);
            let why = format!("node {other} belongs to cluster {theirs}, node {me} to cluster {mine}");
            return Reception::Refused(why);
        }
        match other.node {
            Some(id) if self.nodes.get(&id).is_some_and(|node| node.is_removed) => Reception::Refused(removed(id)),
            _ => Reception::Welcome(self.me.clone()),
        }
    }

    /// The traffic counters of node `id`. A peer without an id gets counters that are not reported.
    pub fn traffic(&mut self, id: Option<NodeId>) -> Arc<Traffic> {
        // A late connection must not list a node again.
        let unknown = || Node { has_left: id <= self.highest_left, ..Node::default() };
        id.map(|id| Arc::clone(&self.nodes.entry(id).or_insert_with(unknown).traffic)).unwrap_or_default()
    }

    /// All other known nodes that have neither left nor been removed.
    pub fn members(&self) -> impl Iterator<Item = (NodeId, Option<&Arc<Target>>, &Traffic)> {
        let members =
            self.nodes.iter().filter(|(id, node)| !node.is_removed && !node.has_left && Some(**id) != self.me.node);
        members.map(|(id, node)| (*id, node.target.as_ref(), &*node.traffic))
    }

    /// Traffic counters of all nodes, including removed ones so that totals never decrease.
    pub fn all_traffic(&self) -> impl Iterator<Item = &Traffic> {
        self.nodes.values().map(|node| &*node.traffic).chain([&self.left_traffic])
    }

    pub fn targets(&self) -> Vec<Arc<Target>> {
        self.nodes.values().filter_map(|node| node.target.as_ref()).chain(self.unnamed.values()).cloned().collect()
    }
}

fn removed(id: NodeId) -> String {
    format!("node {id} was removed from the cluster")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(cluster: Option<&str>, id: Option<u64>) -> Introduction {
        Introduction { cluster: cluster.map(Into::into), node: id.map(NodeId), name: "n".to_owned() }
    }

    #[test]
    fn two_clusters_do_not_talk_and_who_has_none_talks_with_all() {
        let directory = Directory::new(node(Some("a"), Some(1)));
        let welcome = Reception::Welcome(node(Some("a"), Some(1)));
        assert_eq!(directory.receive(&node(Some("a"), Some(2))), welcome);
        assert_eq!(directory.receive(&node(None, None)), welcome);
        let Reception::Refused(why) = directory.receive(&node(Some("b"), Some(2))) else { panic!("welcome") };
        assert_eq!(why, "node n belongs to cluster b, node n to cluster a");
        let joining = Directory::new(node(None, None));
        assert!(matches!(joining.receive(&node(Some("b"), Some(2))), Reception::Welcome(_)));
    }

    #[test]
    fn nodes_that_have_left_do_not_accumulate_but_their_traffic_counts() {
        let mut directory = Directory::default();
        for id in (1..=10).map(NodeId) {
            directory.traffic(Some(id)).sent.store(1, Ordering::Relaxed);
            directory.release(id);
        }
        assert_eq!(directory.nodes.len(), 1);
        assert_eq!(directory.all_traffic().map(|traffic| traffic.sent.load(Ordering::Relaxed)).sum::<u64>(), 10);
        directory.traffic(Some(NodeId(1)));
        assert_eq!(directory.members().count(), 0);
    }

    #[test]
    fn a_removed_node_stays_so() {
        let mut directory = Directory::new(node(Some("a"), Some(1)));
        assert!(directory.learn(NodeId(2), "a:1").is_none());
        assert_eq!(directory.address(NodeId(2)).as_deref(), Some("a:1"));
        assert!(directory.forget(NodeId(2)).is_some());
        assert!(directory.learn(NodeId(2), "a:2").is_none());
        assert_eq!(directory.address(NodeId(2)), None);
        let removed = "node 2 was removed from the cluster";
        assert_eq!(directory.receive(&node(Some("a"), Some(2))), Reception::Refused(removed.to_owned()));
        assert!(matches!(directory.route(NodeId(2)), Err(PeerError::Refused(why)) if why == removed));
    }

    #[test]
    fn a_target_is_replaced_when_it_leads_elsewhere_or_this_node_is_another() {
        let mut directory = Directory::new(node(None, None));
        assert!(directory.learn(NodeId(2), "a:1").is_none());
        assert!(directory.learn(NodeId(2), "a:1").is_none(), "as before");
        assert_eq!(directory.learn(NodeId(2), "a:2").expect("the former").address, "a:1");
        directory.target_by_address("b:1");
        assert!(directory.introduce(node(None, None)).is_empty(), "as before");
        let former = directory.introduce(node(Some("a"), Some(1)));
        assert_eq!(former.iter().map(|target| &*target.address).collect::<Vec<_>>(), ["a:2", "b:1"]);
        assert_eq!(directory.address(NodeId(2)).as_deref(), Some("a:2"));
    }

    #[test]
    fn addresses_of_no_use_are_not_kept_for_ever() {
        let mut directory = Directory::default();
        for port in 0..1000 {
            directory.target_by_address(&format!("a:{port}"));
        }
        assert!(directory.unnamed.len() <= UNNAMED);
    }
}
