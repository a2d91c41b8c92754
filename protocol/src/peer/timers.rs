//! Calls that report which Raft timers a node runs.

use serde::{Deserialize, Serialize};

use super::{
    Call, PeerCall,
    lease::MetaTimers,
    raft::{RaftCall, SnapshotPart},
};

/// The timers of both kinds of group. The setting [`Self::SETTING`] holds those that all voters have confirmed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterTimers {
    pub meta: MetaTimers,
    pub shards: MetaTimers,
}

impl ClusterTimers {
    /// Absent in a cluster of level 1.
    pub const SETTING: &str = "timers";
}

/// Asks for the receiver's timers and disk latency. The caller also uses it to measure the round trip.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct GetTiming;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Timing {
    /// The timers of the receiver's process.
    pub running: ClusterTimers,
    /// The timers for a node that configures none.
    pub cluster: ClusterTimers,
    /// Whether nodes may run different timers. It is always true, and release 0.7.0 reads it.
    pub may_differ: bool,
    /// Median duration of the receiver's recent fsyncs, in microseconds.
    pub fsync_us: u64,
}

impl PeerCall for GetTiming {
    const CALL: Call = Call::GET_TIMING;
    type Answer = Timing;
}

/// A call from a leader whose answer includes the follower's timers for the group, and thereby states how long the
/// follower will reject other candidates.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Timed<C>(pub C);

impl PeerCall for Timed<RaftCall> {
    const CALL: Call = Call::TIMED_RAFT_CALL;
    type Answer = (MetaTimers, <RaftCall as PeerCall>::Answer);
}

impl PeerCall for Timed<SnapshotPart> {
    const CALL: Call = Call::TIMED_SNAPSHOT_PART;
    type Answer = (MetaTimers, <SnapshotPart as PeerCall>::Answer);
}

/// The timers of one kind of group in milliseconds, as the admin API reports them.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct TimersMs {
    pub heartbeat_ms: f64,
    pub election_min_ms: f64,
    pub election_max_ms: f64,
}

#[cfg(test)]
mod tests {
    use std::fmt::Debug;

    use serde::de::DeserializeOwned;

    use super::*;
    use crate::{codec, peer::raft::RaftRpc};

    const META: MetaTimers = MetaTimers { heartbeat_us: 1, election_min_us: 2, election_max_us: 3 };
    const META_HEX: &str = "0100000000000000 0200000000000000 0300000000000000";
    const SHARDS: MetaTimers = MetaTimers { heartbeat_us: 4, election_min_us: 5, election_max_us: 6 };
    const SHARDS_HEX: &str = "0400000000000000 0500000000000000 0600000000000000";

    /// `fields`: the encoding in hex, with a space between fields.
    #[track_caller]
    fn assert_frozen<T: Serialize + DeserializeOwned + PartialEq + Debug>(value: &T, fields: &str) {
        let bytes = codec::encode(value);
        assert_eq!(hex::encode(&bytes), fields.replace(' ', ""));
        assert_eq!(codec::decode::<T>(&bytes).unwrap(), *value);
    }

    #[test]
    fn timing_has_its_frozen_bytes() {
        assert_eq!((GetTiming::ID, ClusterTimers::SETTING), (62, "timers"));
        assert_frozen(&GetTiming, "01");
        let running = ClusterTimers { meta: META, shards: SHARDS };
        assert_frozen(&running, &format!("01 {META_HEX} {SHARDS_HEX}"));
        let cluster = ClusterTimers { meta: SHARDS, shards: META };
        assert_frozen(
            &Timing { running, cluster, may_differ: true, fsync_us: 7 },
            &format!("01 {META_HEX} {SHARDS_HEX} {SHARDS_HEX} {META_HEX} 01 0700000000000000"),
        );
    }

    #[test]
    fn timed_calls_have_their_frozen_bytes() {
        assert_eq!([Timed::<RaftCall>::ID, Timed::<SnapshotPart>::ID], [4, 5]);
        let call = RaftCall { group: 2, rpc: RaftRpc::Append, body: vec![9] };
        assert_frozen(&Timed(call), "01 02000000 00000000 0100000000000000 09");
        let answer: <Timed<RaftCall> as PeerCall>::Answer = (META, Ok(vec![9]));
        assert_frozen(&answer, &format!("01 {META_HEX} 00000000 0100000000000000 09"));

        let part = SnapshotPart { group: 2, transfer: 3, number: 4, chunk: vec![9], install: None };
        assert_frozen(&Timed(part), "01 02000000 0300000000000000 0400000000000000 0100000000000000 09 00");
        let answer: <Timed<SnapshotPart> as PeerCall>::Answer = (META, Ok(None));
        assert_frozen(&answer, &format!("01 {META_HEX} 00000000 00"));
    }
}
