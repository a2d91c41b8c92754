//! Lets peer calls carry a node's gossip values while datagrams do not get through, as behind a firewall that passes
//! only TCP. Nodes that disagreed about who takes work would leave some feeds without an owner.

use std::collections::BTreeMap;

use chitchat::{ChitchatId, NodeState};
use parking_lot::Mutex;
use protocol::NodeId;
use tokio::sync::watch;

use super::{Members, STATE_KEY};

/// The values that one node gossips, by key.
pub type GossipValues = BTreeMap<String, String>;

type LiveNodes = watch::Receiver<BTreeMap<ChitchatId, NodeState>>;

#[derive(Default)]
pub(super) struct GossipRelay {
    /// This node's ID, and the nodes that datagrams keep alive, which include it.
    pub source: Mutex<Option<(ChitchatId, LiveNodes)>>,
    pub relayed: watch::Sender<BTreeMap<NodeId, GossipValues>>,
}

impl Members {
    /// Whether datagrams from `node` arrive, directly or through other nodes.
    pub fn is_gossiping(&self, node: NodeId) -> bool {
        let source = self.0.relay.source.lock();
        source.as_ref().is_some_and(|(_, living)| living.borrow().keys().any(|id| id.node_id.parse() == Ok(node.0)))
    }

    /// Whether datagrams also deliver its values.
    pub fn has_gossiped_values(&self, node: NodeId) -> bool {
        let has_values =
            |(id, state): (&ChitchatId, &NodeState)| id.node_id.parse() == Ok(node.0) && state.contains_key(STATE_KEY);
        let source = self.0.relay.source.lock();
        source.as_ref().is_some_and(|(_, living)| living.borrow().iter().any(has_values))
    }

    /// `None` unless this node gossips.
    pub fn own_gossip(&self) -> Option<GossipValues> {
        let source = self.0.relay.source.lock();
        let (me, living) = source.as_ref().filter(|_| !self.0.stopping.is_cancelled())?;
        let living = living.borrow();
        Some(living.get(me)?.key_values().map(|(key, value)| (key.to_owned(), value.to_owned())).collect())
    }

    /// Lists `node` as live with these `values`, until a call without any. Values from datagrams take precedence.
    pub fn relay_gossip(&self, node: NodeId, values: Option<GossipValues>) {
        self.0.relay.relayed.send_if_modified(|relayed| match values {
            Some(values) => relayed.insert(node, values).as_ref() != relayed.get(&node),
            None => relayed.remove(&node).is_some(),
        });
    }
}
