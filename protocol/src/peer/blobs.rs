//! Calls about action code that lies in files: who has it, and its bytes. Code travels in parts, so that neither side holds
//! more than one of them beside the code itself.

use serde::{Deserialize, Serialize};

use super::{Lane, PeerCall};

/// Most bytes of code in one call or answer.
pub const PART: usize = 1 << 20;

/// Does the node have this code, whole? Then it keeps it for 24 hours from now, whoever names it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct RenewBlob {
    pub sha256: [u8; 32],
}

impl PeerCall for RenewBlob {
    const ID: u16 = 40;
    const LANE: Lane = Lane::Bulk;
    type Answer = bool;
}

/// A part of code that the node is to keep. One upload sends its parts one after the other.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoreBlobPart {
    /// Made by the sender for each upload.
    pub upload: [u8; 16],
    /// Bytes before this part.
    pub offset: u64,
    #[serde(with = "crate::codec::bytes")]
    pub chunk: Vec<u8>,
    /// With the last part: the hash of all. The answer comes once they are checked and on disk.
    pub sha256: Option<[u8; 32]>,
}

impl PeerCall for StoreBlobPart {
    const ID: u16 = 41;
    const LANE: Lane = Lane::Bulk;
    /// Why it was not taken.
    type Answer = Result<(), String>;
}

/// Asks for [`PART`] bytes of code behind `offset`, or as many as there are.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReadBlobPart {
    pub sha256: [u8; 32],
    pub offset: u64,
}

impl PeerCall for ReadBlobPart {
    const ID: u16 = 42;
    const LANE: Lane = Lane::Bulk;
    /// `None`: it does not have the code.
    type Answer = Option<BlobPart>;
}

/// Bytes of code as they lie on the other's disk: only who has all of them can check them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BlobPart {
    #[serde(with = "crate::codec::bytes")]
    pub chunk: Vec<u8>,
}

/// Makes the node fetch all code that actions name and that is missing or damaged there. Before a learner becomes a voter.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct CompleteBlobs {
    /// The node applies `meta` up to this index before it looks. 0: as it stands there.
    pub applied: u64,
}

impl PeerCall for CompleteBlobs {
    const ID: u16 = 43;
    const LANE: Lane = Lane::Bulk;
    /// How many were fetched, once all are there; or why some are missing still.
    type Answer = Result<u64, String>;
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
        let sha256 = [0xab; 32];
        let hash = "ab".repeat(32);
        frozen(RenewBlob { sha256 }, &format!("01{hash}"));
        let part = StoreBlobPart { upload: [0xcd; 16], offset: 3, chunk: vec![1, 2], sha256: None };
        let bytes = format!("01{}030000000000000002000000000000000102", "cd".repeat(16));
        frozen(part.clone(), &format!("{bytes}00"));
        frozen(StoreBlobPart { sha256: Some(sha256), ..part }, &format!("{bytes}01{hash}"));
        frozen(ReadBlobPart { sha256, offset: 3 }, &format!("01{hash}0300000000000000"));
        frozen(Some(BlobPart { chunk: vec![1, 2] }), "010102000000000000000102");
        frozen(CompleteBlobs { applied: 3 }, "010300000000000000");
    }
}
