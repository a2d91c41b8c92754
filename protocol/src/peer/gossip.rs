//! What a node tells of itself: gossiped as [`NodeNews`], its load also in answers to calls.

use serde::{Deserialize, Serialize};

use crate::codec;

/// How busy a node is. Changes several times a second.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct NodeLoad {
    pub cores: u16,
    /// Activations that run.
    pub running: u32,
    /// Activations that wait for a container.
    pub queued: u32,
    /// MiB of container memory that nobody holds.
    pub memory_free_mb: u32,
    /// MiB of it that idle containers would give up.
    pub memory_reclaimable_mb: u32,
    /// Actions with idle containers: hashes of invoking namespace, action and revision, in order.
    pub idle: Vec<u32>,
    /// Takes no new work.
    pub draining: bool,
    /// Its disk is almost full: it leads nothing that another can lead.
    pub disk_short: bool,
}

impl NodeLoad {
    /// So many idle actions are told at most.
    const MAX_IDLE: usize = 128;

    /// May it be given activations, and groups to lead?
    pub fn takes_work(&self) -> bool {
        !self.draining && !self.disk_short
    }

    pub fn has_idle(&self, key: u32) -> bool {
        self.idle.binary_search(&key).is_ok()
    }

    /// As others are told of it.
    pub fn told(mut self) -> Self {
        while self.idle.len() > Self::MAX_IDLE {
            self.leave_out_half();
        }
        self
    }

    /// Every other idle action, so that it is not on all nodes the same ones that nobody hears of.
    fn leave_out_half(&mut self) {
        self.idle = self.idle.iter().copied().skip(1).step_by(2).collect();
    }
}

/// A node's one gossiped value.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeNews {
    pub name: String,
    /// `host:port` of its API.
    pub api_addr: String,
    /// `host:port` at which other nodes reach it.
    pub cluster_addr: String,
    pub version: String,
    pub load: NodeLoad,
}

impl NodeNews {
    /// The encoding in at most `most` bytes, with as many idle actions as fit. Names and addresses are told whole; 700
    /// bytes hold the longest there are.
    pub fn encode(mut self, most: usize) -> Vec<u8> {
        loop {
            let bytes = codec::encode(&self);
            if bytes.len() <= most || self.load.idle.is_empty() {
                return bytes;
            }
            self.load.leave_out_half();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn news(host: usize, idle: usize) -> NodeNews {
        let address = format!("{}:65535", "h".repeat(host));
        NodeNews {
            name: "n".repeat(64),
            api_addr: address.clone(),
            cluster_addr: address,
            version: "10.20.30".to_owned(),
            load: NodeLoad { idle: (0..idle as u32).collect(), ..NodeLoad::default() },
        }
    }

    #[test]
    fn of_many_idle_actions_some_are_told_in_order() {
        let load = NodeLoad { idle: (0..300).collect(), ..NodeLoad::default() }.told();
        assert_eq!(load.idle.len(), 75);
        assert!(load.idle.is_sorted() && load.has_idle(load.idle[70]));
    }

    #[test]
    fn an_ordinary_node_tells_all_its_idle_actions_and_one_with_a_long_name_fewer() {
        let told = |news: NodeNews| {
            let bytes = news.encode(765);
            assert!(bytes.len() <= 765, "{}", bytes.len());
            codec::decode::<NodeNews>(&bytes).unwrap().load.idle.len()
        };
        assert_eq!(told(news(39, 120)), 120);
        assert_eq!(told(news(253, 32)), 16);
    }

    #[test]
    fn the_bytes_of_news_never_change() {
        let news = NodeNews {
            name: "a".to_owned(),
            api_addr: "b:1".to_owned(),
            cluster_addr: "c:2".to_owned(),
            version: "3".to_owned(),
            load: NodeLoad {
                cores: 4,
                running: 5,
                queued: 6,
                memory_free_mb: 7,
                memory_reclaimable_mb: 8,
                idle: vec![9],
                draining: true,
                disk_short: false,
            },
        };
        let hex = hex::encode(codec::encode(&news));
        let frozen = [
            "01",
            "0100000000000000",
            "61",
            "0300000000000000",
            "623a31",
            "0300000000000000",
            "633a32",
            "0100000000000000",
            "33",
            "0400",
            "05000000",
            "06000000",
            "07000000",
            "08000000",
            "0100000000000000",
            "09000000",
            "01",
            "00",
        ];
        assert_eq!(hex, frozen.concat());
    }
}
