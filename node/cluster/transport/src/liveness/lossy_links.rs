//! Finds the single links that lose packets. Each node gossips the peers that it suspects, and a link counts only if both
//! of its ends name each other. One end alone cannot tell a lossy link from a peer that is congested or lossy itself.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
};

use chitchat::{ChitchatHandle, ChitchatId, NodeState};
use protocol::NodeId;
use tokio::sync::watch;

use super::Members;
use crate::gossip::loss::PacketLoss;

/// The gossip key. Its value is the gossip addresses of the suspected peers, one per line.
const KEY: &str = "lossy-links.1";

/// Each link has its lower ID first.
pub(super) type LossyLinks = BTreeSet<(NodeId, NodeId)>;

impl Members {
    /// The links that lose packets although their ends have other links that work, each with its lower ID first.
    pub fn lossy_links(&self) -> BTreeSet<(NodeId, NodeId)> {
        self.0.lossy_links.lock().clone()
    }
}

/// Publishes the peers that this node suspects whenever they change.
pub(super) async fn publish(gossip: &ChitchatHandle, mut loss: watch::Receiver<PacketLoss>) {
    loop {
        let peers: Vec<String> = loss.borrow_and_update().peers.iter().map(SocketAddr::to_string).collect();
        let value: String = peers.join("\n");
        gossip.with_chitchat(|chitchat| chitchat.self_node_state().set(KEY, &value)).await;
        if loss.changed().await.is_err() {
            return;
        }
    }
}

/// Reads the links from the states of the live nodes, which include this one.
pub(super) fn read(living: &BTreeMap<ChitchatId, NodeState>) -> LossyLinks {
    let reports = living.iter().filter_map(|(id, state)| {
        Some(Suspicion {
            node: NodeId(id.node_id.parse().ok()?),
            address: id.gossip_advertise_addr,
            peers: state.get(KEY)?,
        })
    });
    mutual(&Vec::from_iter(reports))
}

/// What one node has published.
struct Suspicion<'a> {
    node: NodeId,
    address: SocketAddr,
    peers: &'a str,
}

impl Suspicion<'_> {
    fn names(&self, other: &Self) -> bool {
        self.peers.lines().any(|peer| peer.parse() == Ok(other.address))
    }
}

fn mutual(suspicions: &[Suspicion<'_>]) -> LossyLinks {
    let pairs = suspicions.iter().flat_map(|one| suspicions.iter().map(move |other| (one, other)));
    let agreeing = pairs.filter(|(one, other)| one.node < other.node && one.names(other) && other.names(one));
    agreeing.map(|(one, other)| (one.node, other.node)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_link_is_lossy_only_if_both_ends_name_each_other() {
        let links = |peers: [&str; 3]| {
            let node = |(id, peers)| Suspicion { node: NodeId(id), address: ([10, 0, 0, id as u8], 7).into(), peers };
            Vec::from_iter(mutual(&Vec::from_iter((1..).zip(peers).map(node))))
        };
        assert_eq!(links(["10.0.0.2:7\n10.0.0.3:7", "", "10.0.0.1:7"]), [(NodeId(1), NodeId(3))]);
        assert_eq!(links(["10.0.0.3:7", "10.0.0.3:7", "nonsense"]), []);
    }
}
