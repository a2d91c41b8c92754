//! Calls that raise a cluster's feature level and keep binaries below that level out of it.

use serde::{Deserialize, Serialize};

use super::{
    Call, PeerCall,
    join::{Join, Joined},
};
use crate::{ids::ShardId, level::FeatureLevel};

/// Asks which formats the receiver supports and uses.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GetCapabilities;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Capabilities {
    /// The binary's version, for operators.
    pub version: String,
    /// The highest level that the binary supports.
    pub highest: FeatureLevel,
    /// Binaries below this level cannot open the node's data directory.
    pub data_version: FeatureLevel,
    /// The applied level of each shard replica on the node.
    pub shards: Vec<(ShardId, FeatureLevel)>,
}

impl PeerCall for GetCapabilities {
    const CALL: Call = Call::GET_CAPABILITIES;
    type Answer = Capabilities;
}

/// Asks the receiver to raise its data version durably. It then admits no node below `level`. Idempotent.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PrepareLevel {
    pub level: FeatureLevel,
}

impl PeerCall for PrepareLevel {
    const CALL: Call = Call::PREPARE_LEVEL;
    /// `Err`: the cause, for operators.
    type Answer = Result<(), String>;
}

/// A [`Join`] that states the highest level of the caller's binary.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct VersionedJoin {
    pub join: Join,
    pub highest: FeatureLevel,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Admission {
    /// The caller must raise its data version to `level` before it accepts replicated data.
    Admitted { joined: Joined, level: FeatureLevel },
    /// The cluster needs a binary that supports `required`.
    TooOld { required: FeatureLevel },
    /// The cause, for operators. A retry may succeed.
    Failed(String),
}

#[cfg(test)]
mod tests {
    use std::fmt::Debug;

    use serde::de::DeserializeOwned;

    use super::*;
    use crate::{NodeId, codec};

    /// `fields`: the encoding in hex, with a space between fields.
    #[track_caller]
    fn assert_frozen<T: Serialize + DeserializeOwned + PartialEq + Debug>(value: &T, fields: &str) {
        let bytes = codec::encode(value);
        assert_eq!(hex::encode(&bytes), fields.replace(' ', ""));
        assert_eq!(codec::decode::<T>(&bytes).unwrap(), *value);
    }

    #[test]
    fn level_calls_have_their_frozen_bytes() {
        assert_eq!([GetCapabilities::ID, PrepareLevel::ID], [90, 91]);
        let (level, highest) = (FeatureLevel(2), FeatureLevel(3));
        assert_frozen(&level, "01 02000000");

        assert_frozen(&GetCapabilities, "01");
        let shards = vec![(ShardId(5), FeatureLevel(1))];
        assert_frozen(
            &Capabilities { version: "v".to_owned(), highest, data_version: level, shards },
            "01 010000000000000076 03000000 02000000 0100000000000000 0500 01000000",
        );

        assert_frozen(&PrepareLevel { level }, "01 02000000");
        assert_frozen::<<PrepareLevel as PeerCall>::Answer>(&Ok(()), "01 00000000");
        assert_frozen::<<PrepareLevel as PeerCall>::Answer>(&Err("e".to_owned()), "01 01000000 010000000000000065");

        let join = Join { ticket: "t".to_owned(), name: "n".to_owned(), address: "a".to_owned() };
        assert_frozen(
            &VersionedJoin { join, highest },
            "01 010000000000000074 01000000000000006e 010000000000000061 03000000",
        );
        let joined = Joined { node: NodeId(4), cluster_id: "c".to_owned(), data_key: [9; 32], members: vec![] };
        assert_frozen(
            &Admission::Admitted { joined, level },
            &format!("01 00000000 0400000000000000 010000000000000063 {} 0000000000000000 02000000", "09".repeat(32)),
        );
        assert_frozen(&Admission::TooOld { required: level }, "01 01000000 02000000");
        assert_frozen(&Admission::Failed("e".to_owned()), "01 02000000 010000000000000065");
    }
}
