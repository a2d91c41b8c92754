//! Reading the whole state of a group, for a backup: its leader keeps it as it was at one moment, while it is read.

use serde::{Deserialize, Serialize};

use super::{Lane, PeerCall, leader::NotDone};
use crate::ids::{NodeId, ShardId};

/// Keeps the state of a group: all that was answered before this call is in it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenCopy {
    /// `None`: `meta`.
    pub shard: Option<ShardId>,
}

impl PeerCall for OpenCopy {
    const ID: u16 = 70;
    const LANE: Lane = Lane::Control;
    type Answer = Result<CopyPlace, NotDone>;
}

/// Where a state is kept. One that is not read for a minute is gone.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopyPlace {
    pub node: NodeId,
    /// Made by that node.
    pub copy: u64,
    /// Of the last entry that is applied in it.
    pub index: u64,
}

/// Asks for the next chunk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReadCopy {
    pub copy: u64,
}

impl PeerCall for ReadCopy {
    const ID: u16 = 71;
    const LANE: Lane = Lane::Bulk;
    /// `None`: that was all. `Err`: why there is no more.
    type Answer = Result<Option<CopyChunk>, String>;
}

/// A chunk of a snapshot, as `raft-store` encodes it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopyChunk {
    #[serde(with = "crate::codec::bytes")]
    pub chunk: Vec<u8>,
}

#[cfg(test)]
mod tests {
    use std::fmt::Debug;

    use serde::de::DeserializeOwned;

    use super::*;
    use crate::codec;

    fn frozen<T: Serialize + DeserializeOwned + PartialEq + Debug>(value: T, hex: &str) {
        let bytes = codec::encode(&value);
        assert_eq!(hex::encode(&bytes), hex, "{value:?}");
        assert_eq!(codec::decode::<T>(&bytes).unwrap(), value);
    }

    #[test]
    fn calls_and_answers_have_their_frozen_bytes() {
        frozen(OpenCopy { shard: None }, "0100");
        frozen(OpenCopy { shard: Some(ShardId(3)) }, "01010300");
        let place = CopyPlace { node: NodeId(2), copy: 3, index: 4 };
        frozen(Ok::<_, NotDone>(place), "0100000000020000000000000003000000000000000400000000000000");
        frozen(ReadCopy { copy: 3 }, "010300000000000000");
        let chunk = CopyChunk { chunk: vec![1, 2] };
        frozen(Ok::<_, String>(Some(chunk)), "01000000000102000000000000000102");
    }
}
