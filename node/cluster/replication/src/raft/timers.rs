//! The Raft timers that this process runs, and what its followers have promised.

use std::time::Duration;

use parking_lot::Mutex;
use protocol::peer::timers::ClusterTimers;
use raft_store::{
    GroupId, Timers,
    mistakes::{Mistake, makes},
};
use whisp_base::clock::boot_now;

use super::latency::Latency;
use crate::leases::Promises;

/// Raft timers of the groups.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct GroupTimers {
    pub meta: Timers,
    pub shards: Timers,
}

impl GroupTimers {
    /// The timers of a new cluster.
    pub const DEFAULT: Self = Self { meta: Timers::DEFAULT, shards: Timers::DEFAULT };
    /// For fast disks and networks. Also the timers of a cluster founded at feature level 1.
    pub const FAST: Self = Self { meta: Timers::META, shards: Timers::SHARD };

    pub(crate) fn of(&self, group: GroupId) -> Timers {
        match group {
            GroupId::Meta => self.meta,
            GroupId::Shard(_) => self.shards,
        }
    }

    /// The longest time for which a follower with these timers rejects candidates.
    pub(crate) fn longest_refusal(&self) -> Duration {
        self.meta.election_max.max(self.shards.election_max)
    }
}

impl From<GroupTimers> for ClusterTimers {
    fn from(timers: GroupTimers) -> Self {
        Self { meta: timers.meta.into(), shards: timers.shards.into() }
    }
}

impl From<ClusterTimers> for GroupTimers {
    fn from(timers: ClusterTimers) -> Self {
        Self { meta: timers.meta.into(), shards: timers.shards.into() }
    }
}

/// The timers of this process, and what it has learned about those of its peers.
#[derive(Debug)]
pub struct NodeTimers {
    groups: GroupTimers,
    /// How long this process neither votes nor campaigns, to keep the promises of its predecessors.
    silence: Duration,
    meta_promises: Mutex<Promises>,
    shard_promises: Mutex<Promises>,
    pub(crate) latency: Latency,
}

impl NodeTimers {
    pub(crate) fn new(groups: GroupTimers, silence: Duration) -> Self {
        Self {
            groups,
            silence,
            meta_promises: Mutex::new(Promises::new(groups.meta.election_max)),
            shard_promises: Mutex::new(Promises::new(groups.shards.election_max)),
            latency: Latency::default(),
        }
    }

    /// For a node whose timers never change.
    pub(crate) fn fixed(groups: GroupTimers) -> Self {
        Self::new(groups, groups.longest_refusal())
    }

    pub fn groups(&self) -> GroupTimers {
        self.groups
    }

    pub(crate) fn silence(&self) -> Duration {
        self.silence
    }

    /// The timers that this node states in its acknowledgements to the leader of `group`.
    pub(crate) fn promised(&self, group: GroupId) -> Timers {
        let timers = self.groups.of(group);
        if makes(Mistake::HasOtherTimers) { Timers { election_max: Duration::MAX, ..timers } } else { timers }
    }

    /// Records the timers of a follower. Must be called before Raft sees the acknowledgement that stated them.
    pub(crate) fn acknowledged(&self, group: GroupId, follower: Timers) {
        self.promises(group).lock().record(follower.election_max, boot_now());
    }

    /// See [`Promises::refusal`].
    pub(crate) fn refusal(&self, group: GroupId, at: Duration) -> Duration {
        self.promises(group).lock().refusal(at)
    }

    fn promises(&self, group: GroupId) -> &Mutex<Promises> {
        match group {
            GroupId::Meta => &self.meta_promises,
            GroupId::Shard(_) => &self.shard_promises,
        }
    }
}
