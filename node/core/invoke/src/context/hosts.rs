//! Decides which nodes may run an action: those that meet its requirements, and have its kind, enough memory, and a share
//! of its `instances`.

use std::sync::{Arc, OnceLock};

use protocol::{ByteSize, NodeId, entity::Exec, peer::gossip::NodeLoad};
use whisp_admin_api::enumerate;
use whisp_cluster::roster::Roster;
use whisp_containers::{Lease, PoolId, kinds::BUILTIN, min_warm, spec::AdmissionTerms};
use whisp_entities::{requirements::NodeRequirement, resolved::ResolvedAction};
use whisp_transport::liveness::Member;

use super::Context;

/// The nodes for one action, as far as gossip knows.
pub struct ActionHosts<'a> {
    context: &'a Context,
    action: &'a ResolvedAction,
    roster: OnceLock<Arc<Roster>>,
    has_preferred_node: OnceLock<bool>,
}

impl Context {
    pub fn hosts<'a>(&'a self, action: &'a ResolvedAction) -> ActionHosts<'a> {
        ActionHosts { context: self, action, roster: OnceLock::new(), has_preferred_node: OnceLock::new() }
    }
}

impl ActionHosts<'_> {
    pub fn include_this_node(&self) -> bool {
        self.is_able_here() && self.own_share() != Some(0)
    }

    pub(crate) fn has_kind_here(&self) -> bool {
        self.label().is_none_or(|kind| self.context.members.runs_here(kind))
    }

    /// Whether the peer `node` is known not to run the action.
    pub(crate) fn exclude(&self, node: NodeId) -> bool {
        self.is_unable(node)
            || self.cap().is_some_and(|cap| self.share_with_loans(cap, node, &self.sharing_nodes()) == 0)
    }

    /// Those of the live `peers` that the action may be sent to.
    pub(crate) fn among<'m>(&self, peers: impl Iterator<Item = &'m Member>) -> Vec<&'m Member> {
        let mut hosts = self.able(peers);
        if let Some(cap) = self.cap() {
            let nodes = self.sharing_nodes();
            hosts.retain(|peer| self.share_with_loans(cap, peer.node, &nodes) > 0);
        }
        // A detour around a faulty link is worth taking only if there is no other way to run the action.
        let health = self.context.groups.health();
        let is_linked = |peer: &&Member| health.is_linked(peer.node);
        if !hosts.iter().all(is_linked) && (hosts.iter().any(is_linked) || self.include_this_node()) {
            hosts.retain(is_linked);
        }
        hosts
    }

    /// A capped action has no warm path, because its shares change with the cluster.
    pub(crate) fn has_warm_path(&self) -> bool {
        self.cap().is_none() && self.suits_preference(self.context.groups.node())
    }

    pub fn lease_warm(&self, id: &PoolId) -> Option<Lease> {
        self.has_warm_path().then(|| self.context.pools.lease_warm(id))?
    }

    /// This node's part of a `min-warm` of `count`.
    pub(crate) fn warm_share(&self, count: usize) -> usize {
        let live = self.context.members.live();
        let peers = live.iter().filter(|peer| !peer.load.draining && !self.is_unable(peer.node));
        let own = (self.is_able_here() && !self.context.is_draining()).then(|| self.context.groups.node());
        let nodes: Vec<NodeId> = peers.map(|peer| peer.node).chain(own).collect();
        self.share(count, self.context.groups.node(), &nodes)
    }

    pub(crate) fn is_allowed_on(&self, node: NodeId) -> bool {
        self.meets(&self.action.requirements.strict, node)
    }

    /// A sentence for users, if the action's requirements or its size leave it without a live node.
    pub fn obstacle(&self) -> Option<String> {
        let (here, roster) = (self.context.groups.node(), self.context.groups.roster());
        let (live, kinds) = (self.context.members.live(), self.context.members.peer_kinds());
        let mut nodes: Vec<NodeId> = live.iter().map(|peer| peer.node).filter(|node| kinds.knows(*node)).collect();
        if self.is_able_here() || nodes.iter().any(|peer| !self.is_unable(*peer)) {
            return None;
        }
        nodes.push(here);
        let is_scarce = |requirement: &&NodeRequirement| {
            let meeting = nodes.iter().filter(|node| requirement.is_met_by(&roster, **node)).count();
            meeting == 0 || meeting < nodes.len() && **requirement != NodeRequirement::RunsCode
        };
        let mut needs: Vec<String> =
            self.action.requirements.strict.iter().filter(is_scarce).map(ToString::to_string).collect();
        nodes.retain(|node| self.is_allowed_on(*node));
        if nodes.iter().any(|node| self.has_kind(*node)) {
            needs.push(format!("{} MB for containers", self.memory_mb()));
        } else if needs.is_empty() {
            // A missing kind has its own error.
            return None;
        } else if !nodes.is_empty() {
            needs.push(format!("the kind '{}'", self.action.action.exec.kind()));
        }
        Some(format!("No live node has {}, which {} needs.", enumerate(needs.into_iter()), self.action.full_name))
    }

    /// The terms on which this node admits work of the action.
    pub fn terms(&self) -> AdmissionTerms {
        let (action, share) = (self.action, self.allotted_share());
        let must_leave = !self.is_able_here() || share.map(|share| self.with_own_loans(share)) == Some(0);
        AdmissionTerms {
            must_leave,
            // Work whose start is committed must run here even if the share has moved. The pool adds the loans itself.
            max_containers: share.map(|share| share.max(must_leave.into())),
            may_call: action.provides_api_key && action.app.is_none() && action.action.exec.kind() != BUILTIN,
            server_memory: action.server_memory_mb.map(|memory_mb| ByteSize::mib(memory_mb.into())),
        }
    }

    /// A peer whose kinds are unknown counts, unless this node cannot run the action and knows a peer that can.
    fn able<'m>(&self, peers: impl Iterator<Item = &'m Member>) -> Vec<&'m Member> {
        let kinds = self.context.members.peer_kinds();
        let mut able: Vec<&Member> = peers.filter(|peer| !self.is_unable(peer.node)).collect();
        if able.iter().any(|peer| kinds.knows(peer.node)) && !self.is_able_here() {
            able.retain(|peer| kinds.knows(peer.node));
        }
        able
    }

    fn is_able_here(&self) -> bool {
        let here = self.context.groups.node();
        self.is_equipped(here) && self.suits_preference(here)
    }

    fn is_unable(&self, peer: NodeId) -> bool {
        !self.is_equipped(peer) || !self.suits_preference(peer)
    }

    fn is_equipped(&self, node: NodeId) -> bool {
        let fits = match node == self.context.groups.node() {
            true => self.fits_here(),
            false => !self.context.members.peer_kinds().is_smaller_than(node, self.memory_mb()),
        };
        self.has_kind(node) && self.is_allowed_on(node) && (fits || !self.fits_anywhere())
    }

    /// True for a peer whose kinds are unknown.
    fn has_kind(&self, node: NodeId) -> bool {
        if node == self.context.groups.node() {
            return self.has_kind_here();
        }
        self.label().is_none_or(|kind| self.context.members.peer_kinds().runs(node, kind) != Some(false))
    }

    /// Whether `node` has the preferred tags, or no node that takes work has.
    fn suits_preference(&self, node: NodeId) -> bool {
        let preferred = &self.action.requirements.preferred;
        let find_preferred = || {
            let live = self.context.members.live();
            let peers = live.iter().filter(|peer| peer.load.takes_work()).map(|peer| peer.node);
            let own = self.takes_work_here().then(|| self.context.groups.node());
            peers.chain(own).any(|node| self.meets(preferred, node) && self.is_equipped(node))
        };
        self.meets(preferred, node) || !self.has_preferred_node.get_or_init(find_preferred)
    }

    fn meets(&self, requirements: &[NodeRequirement], node: NodeId) -> bool {
        let roster = || self.roster.get_or_init(|| self.context.groups.roster());
        requirements.iter().all(|requirement| requirement.is_met_by(roster(), node))
    }

    fn takes_work_here(&self) -> bool {
        !self.context.is_draining() && !self.context.is_impaired()
    }

    fn fits_here(&self) -> bool {
        self.memory_mb() <= self.context.pools.memory_limit().as_mib()
    }

    /// If not, any node with its kind takes the action, and fails it with the reason.
    fn fits_anywhere(&self) -> bool {
        self.fits_here() && self.has_kind_here()
            || self.context.members.peer_kinds().any_has_memory(self.label(), self.memory_mb())
            || self.context.groups.roster().expects_memory(self.memory_mb())
    }

    fn memory_mb(&self) -> u64 {
        self.action.action.limits.memory_mb.into()
    }

    /// The action's `instances`, if they apply. Tasks and workers have no cap.
    pub(crate) fn cap(&self) -> Option<usize> {
        let cap =
            self.action.action.limits.instances.filter(|cap| *cap > 0 && self.action.server_memory_mb.is_none())?;
        Some(cap as usize)
    }

    /// This node's share of the cap, without what it has borrowed or lent.
    pub(crate) fn allotted_share(&self) -> Option<usize> {
        Some(self.share(self.cap()?, self.context.groups.node(), &self.sharing_nodes()))
    }

    /// The peer with the most memory to spare, if that is enough for a container.
    pub(crate) fn borrower(&self) -> Option<NodeId> {
        let (live, health) = (self.context.members.live(), self.context.groups.health());
        let peers = self.able(live.iter()).into_iter().filter(|it| it.load.takes_work() && health.is_linked(it.node));
        let best = peers.max_by_key(|peer| spare_mb(&peer.load))?;
        self.fits_beside(&best.load).then_some(best.node)
    }

    /// The peers that have a share, and no memory for another container.
    pub(crate) fn full_peers(&self) -> Vec<NodeId> {
        let live = self.context.members.live();
        self.among(live.iter()).into_iter().filter(|peer| !self.fits_beside(&peer.load)).map(|peer| peer.node).collect()
    }

    pub(crate) fn fits_beside(&self, load: &NodeLoad) -> bool {
        spare_mb(load) >= self.memory_mb()
    }

    /// The one of `nodes` that would keep a minimum of one container.
    pub(crate) fn home_among(&self, nodes: &[NodeId]) -> Option<NodeId> {
        nodes.iter().copied().find(|node| self.share(1, *node, nodes) == 1)
    }

    fn own_share(&self) -> Option<usize> {
        Some(self.with_own_loans(self.allotted_share()?))
    }

    fn with_own_loans(&self, share: usize) -> usize {
        share.saturating_add_signed(self.context.pools.borrowed_instances(&self.action.action.fqn()))
    }

    /// The share of a peer, as far as this node has heard of its loans.
    fn share_with_loans(&self, cap: usize, peer: NodeId, nodes: &[NodeId]) -> usize {
        let borrowed = self.context.loans.borrowed_by(peer, &self.action.action.fqn());
        self.share(cap, peer, nodes).saturating_add_signed(borrowed)
    }

    /// The cap is divided like `min-warm`, so a node's warm containers are within its share. All nodes must divide alike, so
    /// they read the sizes from the roster.
    fn share(&self, cap: usize, node: NodeId, nodes: &[NodeId]) -> usize {
        let roster = self.context.groups.roster();
        let key = min_warm::ShareKey::action(&self.action.action.fqn());
        let zone_of = |node| roster.zone(node);
        let room = |node| roster.profiles.get(&node).map(|profile| profile.memory_mb / self.memory_mb().max(1));
        let knows_sizes = nodes.iter().all(|node| room(*node).is_some());
        if knows_sizes {
            min_warm::share_by_room(key, cap, node, nodes, zone_of, |node| room(node).unwrap_or(0))
        } else {
            min_warm::share_of(key, cap, node, nodes, zone_of)
        }
    }

    /// The nodes that divide the cap. Nodes that take no work count only if there are no others.
    fn sharing_nodes(&self) -> Vec<NodeId> {
        let (context, live) = (self.context, self.context.members.live());
        let peers = self.able(live.iter()).into_iter().map(|peer| (peer.node, peer.load.takes_work()));
        let own = self.is_able_here().then(|| (context.groups.node(), self.takes_work_here()));
        let all: Vec<(NodeId, bool)> = peers.chain(own).collect();
        let has_willing = all.iter().any(|(_, is_willing)| *is_willing);
        all.into_iter().filter(|(_, is_willing)| *is_willing == has_willing).map(|(node, _)| node).collect()
    }

    /// What a node gossips if it runs the action. `None` if every node takes it.
    fn label(&self) -> Option<&str> {
        self.action.built_label.as_deref().or_else(|| managed_kind(self.action))
    }
}

fn spare_mb(load: &NodeLoad) -> u64 {
    u64::from(load.memory_free_mb) + u64::from(load.memory_reclaimable_mb)
}

/// `None` for a blackbox action: every backend offers that kind, and decides by the image. Likewise for a built-in one.
pub fn managed_kind(action: &ResolvedAction) -> Option<&str> {
    match &action.action.exec {
        Exec::Managed { kind, .. } => (kind != BUILTIN).then_some(kind),
        Exec::Blackbox { .. } | Exec::Sequence { .. } => None,
    }
}
