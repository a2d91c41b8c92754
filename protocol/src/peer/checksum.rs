//! Calls that compare the replicas of a group. Each replica computes a checksum of its state at the same log index.

use serde::{Deserialize, Serialize};

use super::{Call, PeerCall, leader::NotDone};
use crate::ids::{NodeId, ShardId};

/// Asks the group's leader to propose the checksum command. The leader responds once it has applied the command.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct BeginChecksum {
    /// `None` for `meta`.
    pub shard: Option<ShardId>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChecksumBegun {
    /// The index of the command's entry.
    pub index: u64,
    /// The group's voters and learners.
    pub replicas: Vec<NodeId>,
}

impl PeerCall for BeginChecksum {
    const CALL: Call = Call::BEGIN_CHECKSUM;
    type Answer = Result<ChecksumBegun, NotDone>;
}

/// Asks for the receiver's checksum at `index`. A node that does not serve this call does not know the command either,
/// and its groups would halt at it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct GetChecksum {
    /// `None` for `meta`.
    pub shard: Option<ShardId>,
    pub index: u64,
}

impl PeerCall for GetChecksum {
    const CALL: Call = Call::GET_CHECKSUM;
    type Answer = ChecksumAt;
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ChecksumAt {
    Known(Checksum),
    /// The receiver has not applied that entry, or has not finished reading its data.
    Pending,
    /// The receiver is past that index and has no checksum: it received a snapshot instead of the entry, has restarted,
    /// or has evicted the checksum for newer ones.
    Missed,
    /// The receiver has no replica of the group.
    Elsewhere,
    Failed(String),
}

/// The checksum of a replica at one index. It covers exactly what a snapshot would contain.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Checksum {
    pub crc32: u32,
    /// The number of key-value pairs.
    pub entries: u64,
    /// The total size of all keys and values.
    pub bytes: u64,
}

#[cfg(test)]
mod tests {
    use std::fmt::Debug;

    use super::*;
    use crate::codec;

    fn check<T: Serialize + serde::de::DeserializeOwned + PartialEq + Debug>(value: &T, frozen: &str) {
        let bytes = codec::encode(value);
        let hex = hex::encode(&bytes);
        assert_eq!(hex, frozen, "{value:?}");
        assert_eq!(codec::decode::<T>(&bytes).unwrap(), *value);
    }

    #[test]
    fn calls_have_their_frozen_bytes() {
        check(&BeginChecksum { shard: None }, "0100");
        check(&BeginChecksum { shard: Some(ShardId(3)) }, "01010300");
        let begun = ChecksumBegun { index: 7, replicas: vec![NodeId(2)] };
        check(&begun, "01070000000000000001000000000000000200000000000000");
        check(&GetChecksum { shard: Some(ShardId(3)), index: 7 }, "010103000700000000000000");
        let sum = Checksum { crc32: 0x0102, entries: 3, bytes: 4 };
        check(&ChecksumAt::Known(sum), "01000000000201000003000000000000000400000000000000");
        check(&ChecksumAt::Pending, "0101000000");
        check(&ChecksumAt::Missed, "0102000000");
        check(&ChecksumAt::Elsewhere, "0103000000");
        check(&ChecksumAt::Failed("e".to_owned()), "0104000000010000000000000065");
    }
}
