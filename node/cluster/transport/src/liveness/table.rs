//! The live nodes' gossip state, overlaid with fresher load reports from responses. No I/O, no clock.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use protocol::{
    NodeId,
    peer::gossip::{NodeLoad, NodeNews},
};

use super::Member;
use crate::gossip::TICK;

/// For this long after a response, gossip may still deliver an older load.
pub const GOSSIP_DELAY: Duration = TICK.saturating_mul(3);

/// How long the time of a node's loss is kept.
const REMEMBER_LOSS: Duration = Duration::from_secs(60);

#[derive(Default)]
pub struct Table {
    known: BTreeMap<NodeId, Entry>,
    /// Snapshot of `known`, shared with readers.
    live: Arc<[Member]>,
    /// When nodes that were live were marked dead.
    lost: BTreeMap<NodeId, Instant>,
}

struct Entry {
    news: NodeNews,
    /// When gossip delivered the current load.
    told: Instant,
    answered: Option<(NodeLoad, Instant)>,
}

impl Table {
    pub fn live(&self) -> Arc<[Member]> {
        self.live.clone()
    }

    pub fn lost(&self) -> impl Iterator<Item = (NodeId, Instant)> {
        self.lost.iter().map(|(node, since)| (*node, *since))
    }

    /// Replaces the live set. Returns whether the nodes, their names, addresses or versions changed.
    pub fn apply_gossip(&mut self, living: BTreeMap<NodeId, NodeNews>, now: Instant) -> bool {
        let mut before = std::mem::take(&mut self.known);
        let learn = |(node, news)| {
            let known = match before.remove(&node) {
                Some(known) => known.learn(news, now),
                None => Entry { news, told: now, answered: None },
            };
            (node, known)
        };
        self.known = living.into_iter().map(learn).collect();
        self.lost.extend(before.into_keys().map(|node| (node, now)));
        self.lost.retain(|node, since| !self.known.contains_key(node) && now < *since + REMEMBER_LOSS);
        let live: Arc<[Member]> = self.known.iter().map(|(node, known)| known.member(*node)).collect();
        let changed = !live.iter().map(identity_fields).eq(self.live.iter().map(identity_fields));
        self.live = live;
        changed
    }

    /// Records the load from a response of `node`. Ignored unless gossip lists the node as live.
    pub fn apply_response(&mut self, node: NodeId, load: NodeLoad, now: Instant) {
        let Some(known) = self.known.get_mut(&node) else { return };
        known.answered = Some((load.clone(), now));
        let Ok(index) = self.live.binary_search_by_key(&node, |member| member.node) else { return };
        // Copy on write: clones the members only while a reader holds the snapshot.
        let member = &mut Arc::make_mut(&mut self.live)[index];
        (member.load, member.heard) = (load, now);
    }
}

impl Entry {
    fn learn(self, news: NodeNews, now: Instant) -> Self {
        Self {
            told: if news.load == self.news.load { self.told } else { now },
            answered: self.answered.filter(|(_, answered)| now < *answered + GOSSIP_DELAY),
            news,
        }
    }

    fn member(&self, node: NodeId) -> Member {
        let (load, heard) = match &self.answered {
            Some((load, answered)) => (load, *answered),
            None => (&self.news.load, self.told),
        };
        let NodeNews { name, api_addr, cluster_addr, version, load: _ } = self.news.clone();
        Member { node, name, api_addr, cluster_addr, version, load: load.clone(), heard }
    }
}

fn identity_fields(member: &Member) -> (NodeId, [&str; 4]) {
    (member.node, [&member.name, &member.api_addr, &member.cluster_addr, &member.version])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn load(running: u32) -> NodeLoad {
        NodeLoad { running, ..NodeLoad::default() }
    }

    fn news(address: &str, running: u32) -> NodeNews {
        NodeNews {
            name: String::new(),
            api_addr: String::new(),
            cluster_addr: address.to_owned(),
            version: String::new(),
            load: load(running),
        }
    }

    fn told<const N: usize>(nodes: [(u64, NodeNews); N]) -> BTreeMap<NodeId, NodeNews> {
        nodes.into_iter().map(|(node, news)| (NodeId(node), news)).collect()
    }

    #[test]
    fn who_lives_and_where_is_a_change_and_its_load_is_none() {
        let now = Instant::now();
        let mut table = Table::default();
        assert!(!table.apply_gossip(told([]), now));
        assert!(table.apply_gossip(told([(2, news("a", 0)), (1, news("b", 0))]), now));
        assert_eq!(table.live().iter().map(|member| member.node.0).collect::<Vec<_>>(), [1, 2]);
        assert!(!table.apply_gossip(told([(2, news("a", 5)), (1, news("b", 0))]), now));
        assert_eq!(table.live()[1].load, load(5));
        assert!(table.apply_gossip(told([(2, news("c", 5)), (1, news("b", 0))]), now));
        assert!(table.apply_gossip(told([(2, news("c", 5))]), now));
        assert_eq!(table.live().len(), 1);
    }

    #[test]
    fn an_answer_counts_until_gossip_must_be_newer() {
        let now = Instant::now();
        let mut table = Table::default();
        table.apply_gossip(told([(1, news("a", 1))]), now);
        let before = table.live();

        let answered = now + TICK;
        table.apply_response(NodeId(1), load(7), answered);
        table.apply_response(NodeId(2), load(7), answered);
        assert_eq!(before[0].load, load(1), "who looked before sees what was");
        let loads = |table: &Table| table.live().iter().map(|m| (m.load.running, m.heard)).collect::<Vec<_>>();
        assert_eq!(loads(&table), [(7, answered)]);

        // Told before the answer, arrived after it.
        table.apply_gossip(told([(1, news("a", 2))]), answered + TICK);
        assert_eq!(loads(&table), [(7, answered)]);
        table.apply_gossip(told([(1, news("a", 2))]), answered + GOSSIP_DELAY);
        assert_eq!(loads(&table), [(2, answered + TICK)]);
    }
}
