//! Calls that read the whole state of a group for a backup. The leader holds a snapshot while it is read.

use serde::{Deserialize, Serialize};

use super::{Call, PeerCall, leader::NotDone};
use crate::ids::{NodeId, ShardId};

/// Opens a snapshot of a group. It contains every write that was acknowledged before this call.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenCopy {
    /// `None` for `meta`.
    pub shard: Option<ShardId>,
}

impl PeerCall for OpenCopy {
    const CALL: Call = Call::OPEN_COPY;
    type Answer = Result<CopyPlace, NotDone>;
}

/// The location of an open snapshot. A snapshot that is not read for a minute expires.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopyPlace {
    pub node: NodeId,
    /// The id that `node` assigned to the snapshot.
    pub copy: u64,
    /// The index of the last entry applied in the snapshot.
    pub index: u64,
}

/// Asks for the next chunk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReadCopy {
    pub copy: u64,
}

impl PeerCall for ReadCopy {
    const CALL: Call = Call::READ_COPY;
    /// `None` after the last chunk. `Err`: why the snapshot cannot be read further.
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
