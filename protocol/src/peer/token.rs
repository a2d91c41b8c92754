//! Rotation of the cluster token.
//!
//! `meta` holds only the [`Rotation`]. The token travels in [`SyncToken`], so it reaches no Raft log, backup or removed
//! node.

use serde::{Deserialize, Serialize};

use super::{Call, PeerCall};

/// A hash that identifies a token, and from which no key can be derived.
pub type Fingerprint = [u8; 32];

/// A rotation in progress.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rotation {
    pub new_token: Fingerprint,
    pub phase: Phase,
}

impl Rotation {
    /// The setting of `meta`, which exists only during a rotation.
    pub const SETTING: &str = "token-rotation";
}

/// Nodes in adjacent phases understand each other.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Phase {
    /// Send with the old token, and accept both.
    Install,
    /// Send with the new token, and accept both.
    Use,
    /// Accept only the new token.
    Retire,
}

/// Asks the receiver to enter the committed phase of the rotation to `token`, durably. Idempotent.
#[derive(Serialize, Deserialize)]
pub struct SyncToken {
    pub token: String,
}

impl PeerCall for SyncToken {
    const CALL: Call = Call::SYNC_TOKEN;
    /// The number of calls that the receiver made with the old token and still awaits. `Err`: the cause, for operators.
    type Answer = Result<u64, String>;
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::encode;

    #[test]
    fn token_rotation_has_its_frozen_bytes() {
        for (phase, tag) in [(Phase::Install, "00"), (Phase::Use, "01"), (Phase::Retire, "02")] {
            let bytes = encode(&Rotation { new_token: [9; 32], phase });
            assert_eq!(hex::encode(bytes), format!("01{}{tag}000000", "09".repeat(32)));
        }
        assert_eq!(hex::encode(encode(&SyncToken { token: "t".to_owned() })), "01010000000000000074");
        let answer: <SyncToken as PeerCall>::Answer = Ok(2);
        assert_eq!(hex::encode(encode(&answer)), "01000000000200000000000000");
    }
}
