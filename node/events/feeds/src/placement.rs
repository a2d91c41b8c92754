//! Which node runs a feed. Nodes may briefly disagree; the compare-and-set of the position makes that harmless.

use protocol::NodeId;
use sha2::{Digest, Sha256};

/// The nodes that run feeds.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Placement(Vec<NodeId>);

impl Placement {
    /// Those of the nodes with an `open` session that take work, or all of them if none does.
    pub fn new(open: Vec<NodeId>, takes_work: impl Fn(NodeId) -> bool) -> Self {
        let willing: Vec<NodeId> = open.iter().copied().filter(|node| takes_work(*node)).collect();
        Self(if willing.is_empty() { open } else { willing })
    }

    /// Rendezvous hashing: when a node comes or goes, only its own feeds move. Different releases must agree on it.
    pub fn owner(&self, key: &str) -> Option<NodeId> {
        if let [only] = self.0[..] {
            return Some(only);
        }
        let hasher = Sha256::new().chain_update(key);
        let score = |node: &NodeId| <[u8; 32]>::from(hasher.clone().chain_update(node.0.to_be_bytes()).finalize());
        self.0.iter().copied().max_by_key(score)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nodes(ids: &[u64]) -> Vec<NodeId> {
        ids.iter().copied().map(NodeId).collect()
    }

    #[test]
    fn feeds_spread_evenly_and_only_those_of_a_leaving_node_move() {
        let all = Placement::new(nodes(&[1, 2, 3]), |_| true);
        let draining = Placement::new(nodes(&[1, 2, 3]), |node| node != NodeId(3));
        let mut shares = [0; 3];
        for key in (0..3000).map(|number| format!("namespace/{number}")) {
            let (before, after) = (all.owner(&key).unwrap(), draining.owner(&key).unwrap());
            shares[before.0 as usize - 1] += 1;
            assert!(after != NodeId(3) && (before == after || before == NodeId(3)), "{key}");
        }
        assert!(shares.iter().all(|share| (900..1100).contains(share)), "{shares:?}");
    }

    #[test]
    fn a_draining_node_runs_feeds_only_if_no_other_can() {
        assert_eq!(Placement::new(nodes(&[4]), |_| false).owner("a/b"), Some(NodeId(4)));
        assert_eq!(Placement::new(Vec::new(), |_| true).owner("a/b"), None);
    }

    #[test]
    fn the_owners_are_frozen() {
        let placement = Placement::new(nodes(&[1, 2, 3, 4, 5, 6, 7, 8]), |_| true);
        let owners = ["guest/a", "guest/b", "shop/orders"].map(|key| placement.owner(key).unwrap().0);
        assert_eq!(owners, [8, 6, 1]);
    }
}
