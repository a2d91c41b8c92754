//! A node's status, gossiped as [`NodeNews`]. Its load is also included in responses to calls.

use serde::{Deserialize, Serialize};

use crate::codec;

/// How busy a node is. Changes several times a second.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct NodeLoad {
    pub cores: u16,
    /// Running activations.
    pub running: u32,
    /// Activations that wait for a container.
    pub queued: u32,
    /// Unallocated container memory, in MiB.
    pub memory_free_mb: u32,
    /// Memory that evicting idle containers would free, in MiB.
    pub memory_reclaimable_mb: u32,
    /// Actions with idle containers, as sorted hashes of invoking namespace, action and revision.
    pub idle: Vec<u32>,
    /// Whether the node is draining, and so takes no new work.
    pub draining: bool,
    /// Whether a fault keeps it from taking work: a nearly full disk, packet loss, a wrong clock or bad health. The node
    /// then leads no group that another node can lead.
    pub impaired: bool,
}

impl NodeLoad {
    /// Maximum number of idle actions that a node advertises.
    const MAX_IDLE: usize = 128;

    /// Whether the node may be given activations and leadership.
    pub fn takes_work(&self) -> bool {
        !self.draining && !self.impaired
    }

    pub fn has_idle(&self, key: u32) -> bool {
        self.idle.binary_search(&key).is_ok()
    }

    /// The load as it is advertised to peers, with a bounded number of idle actions.
    pub fn told(mut self) -> Self {
        while self.idle.len() > Self::MAX_IDLE {
            self.leave_out_half();
        }
        self
    }

    /// Drops every second idle action. Truncating the sorted list would omit the same actions on all nodes.
    fn leave_out_half(&mut self) {
        self.idle = self.idle.iter().copied().skip(1).step_by(2).collect();
    }
}

/// The single value that a node gossips.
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
    /// Encodes the value in at most `most` bytes, with as many idle actions as fit. Names and addresses are never
    /// truncated; the longest fit into 700 bytes.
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
    fn many_idle_actions_are_sampled_in_order() {
        let load = NodeLoad { idle: (0..300).collect(), ..NodeLoad::default() }.told();
        assert_eq!(load.idle.len(), 75);
        assert!(load.idle.is_sorted() && load.has_idle(load.idle[70]));
    }

    #[test]
    fn long_addresses_reduce_the_advertised_idle_actions() {
        let told = |news: NodeNews| {
            let bytes = news.encode(765);
            assert!(bytes.len() <= 765, "{}", bytes.len());
            codec::decode::<NodeNews>(&bytes).unwrap().load.idle.len()
        };
        assert_eq!(told(news(39, 120)), 120);
        assert_eq!(told(news(253, 32)), 16);
    }

    #[test]
    fn the_gossiped_value_has_its_frozen_bytes() {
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
                impaired: false,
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
