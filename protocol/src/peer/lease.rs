//! Read leases of `meta`. Every node renews its lease with the leader many times a second, which is also the heartbeat
//! of its session.

use serde::{Deserialize, Serialize};

use super::{Call, PeerCall};
use crate::{NodeId, SessionId};

/// Requests a lease, reports the node's applied index, and keeps its session alive.
///
/// The call carries no timestamp: the node records when it sent the call, and measures its lease from then.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Renew {
    pub session: SessionId,
    /// The index of `meta` up to which the node has applied all entries, including to its caches.
    pub applied: u64,
}

impl PeerCall for Renew {
    const CALL: Call = Call::RENEW;
    type Answer = Renewed;
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Renewed {
    Granted(ReadLease),
    /// The session is alive but gets no lease now: it was just granted one, the node is behind, or the leader has not
    /// confirmed its quorum.
    Heard,
    /// The session is closed or expired, and will never be open again.
    Ended,
    /// The receiver is not the leader.
    NotLeading,
}

/// The right to read `meta` locally.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReadLease {
    pub leader: Leader,
    /// Microseconds from the moment at which the node sent its [`Renew`].
    pub length_us: u64,
    /// The lease is valid only once the node has applied this index.
    pub must_apply: u64,
}

/// One leadership, in Raft's order. A term may have two leaders, of which the greater node id is the later.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
pub struct Leader {
    pub term: u64,
    pub node: NodeId,
}

/// The Raft timers of one group, in microseconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct MetaTimers {
    pub heartbeat_us: u64,
    pub election_min_us: u64,
    pub election_max_us: u64,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec;

    #[test]
    fn leases_have_their_frozen_bytes() {
        let renew = Renew { session: SessionId { node: NodeId(2), incarnation: 5 }, applied: 0x0102 };
        let bytes = codec::encode(&renew);
        assert_eq!(hex::encode(&bytes), "01020000000000000005000000000000000201000000000000");
        assert_eq!(codec::decode::<Renew>(&bytes).unwrap(), renew);

        let leader = Leader { term: 3, node: NodeId(1) };
        let answers = [
            (
                Renewed::Granted(ReadLease { leader, length_us: 180_000, must_apply: 7 }),
                "01000000000300000000000000010000000000000020bf0200000000000700000000000000",
            ),
            (Renewed::Heard, "0101000000"),
            (Renewed::Ended, "0102000000"),
            (Renewed::NotLeading, "0103000000"),
        ];
        for (answer, frozen) in answers {
            let bytes = codec::encode(&answer);
            assert_eq!(hex::encode(&bytes), frozen, "{answer:?}");
            assert_eq!(codec::decode::<Renewed>(&bytes).unwrap(), answer);
        }
    }

    #[test]
    fn timers_have_their_frozen_bytes() {
        let timers = MetaTimers { heartbeat_us: 1, election_min_us: 2, election_max_us: 3 };
        let bytes = codec::encode(&timers);
        assert_eq!(hex::encode(&bytes), "01010000000000000002000000000000000300000000000000");
        assert_eq!(codec::decode::<MetaTimers>(&bytes).unwrap(), timers);
    }
}
