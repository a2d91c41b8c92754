//! What gossip told of the living, corrected by what they answered since. No I/O, no clock.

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

/// For so long after an answer, gossip may still bring what is older than it.
pub const GOSSIP_DELAY: Duration = TICK.saturating_mul(3);

#[derive(Default)]
pub struct Table {
    known: BTreeMap<NodeId, Known>,
    /// The same for readers.
    live: Arc<[Member]>,
}

struct Known {
    news: NodeNews,
    /// When gossip told the load.
    told: Instant,
    answered: Option<(NodeLoad, Instant)>,
}

impl Table {
    pub fn live(&self) -> Arc<[Member]> {
        self.live.clone()
    }

    /// These live, says gossip. Returns whether they are others than before, or one is elsewhere or another version.
    pub fn tell(&mut self, living: BTreeMap<NodeId, NodeNews>, now: Instant) -> bool {
        let mut before = std::mem::take(&mut self.known);
        let learn = |(node, news)| {
            let known = match before.remove(&node) {
                Some(known) => known.learn(news, now),
                None => Known { news, told: now, answered: None },
            };
            (node, known)
        };
        self.known = living.into_iter().map(learn).collect();
        let live: Arc<[Member]> = self.known.iter().map(|(node, known)| known.member(*node)).collect();
        let changed = !live.iter().map(whereabouts).eq(self.live.iter().map(whereabouts));
        self.live = live;
        changed
    }

    /// `node` said so itself, just now. Of one who does not live, as far as gossip knows, nothing is kept.
    pub fn answer(&mut self, node: NodeId, load: NodeLoad, now: Instant) {
        let Some(known) = self.known.get_mut(&node) else { return };
        known.answered = Some((load.clone(), now));
        let Ok(place) = self.live.binary_search_by_key(&node, |member| member.node) else { return };
        // This copies all members, but only while somebody looks at them.
        let member = &mut Arc::make_mut(&mut self.live)[place];
        (member.load, member.heard) = (load, now);
    }
}

impl Known {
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

fn whereabouts(member: &Member) -> (NodeId, [&str; 4]) {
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
        assert!(!table.tell(told([]), now));
        assert!(table.tell(told([(2, news("a", 0)), (1, news("b", 0))]), now));
        assert_eq!(table.live().iter().map(|member| member.node.0).collect::<Vec<_>>(), [1, 2]);
        assert!(!table.tell(told([(2, news("a", 5)), (1, news("b", 0))]), now));
        assert_eq!(table.live()[1].load, load(5));
        assert!(table.tell(told([(2, news("c", 5)), (1, news("b", 0))]), now));
        assert!(table.tell(told([(2, news("c", 5))]), now));
        assert_eq!(table.live().len(), 1);
    }

    #[test]
    fn an_answer_counts_until_gossip_must_be_newer() {
        let now = Instant::now();
        let mut table = Table::default();
        table.tell(told([(1, news("a", 1))]), now);
        let before = table.live();

        let answered = now + TICK;
        table.answer(NodeId(1), load(7), answered);
        table.answer(NodeId(2), load(7), answered);
        assert_eq!(before[0].load, load(1), "who looked before sees what was");
        let loads = |table: &Table| table.live().iter().map(|m| (m.load.running, m.heard)).collect::<Vec<_>>();
        assert_eq!(loads(&table), [(7, answered)]);

        // Told before the answer, arrived after it.
        table.tell(told([(1, news("a", 2))]), answered + TICK);
        assert_eq!(loads(&table), [(7, answered)]);
        table.tell(told([(1, news("a", 2))]), answered + GOSSIP_DELAY);
        assert_eq!(loads(&table), [(2, answered + TICK)]);
    }
}
