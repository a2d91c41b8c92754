//! What fails, where, and what the operator does meanwhile.

use std::time::{Duration, Instant};

use clap::ValueEnum;
use rand::{
    SeedableRng,
    rngs::StdRng,
    seq::{IndexedRandom, SliceRandom},
};

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Kind {
    /// No packet passes between two nodes
    Link,
    /// No packet of one node reaches another
    OneWay,
    /// TCP is blocked between two nodes, but gossip passes
    PeerPort,
    /// No gossip reaches a node, but TCP passes
    GossipPort,
    /// Packets above 1,400 bytes are dropped between two nodes
    LargePackets,
    /// A node misses 12 MB of records, and restarts behind 10 Mbit/s
    Bandwidth,
    /// A running node is limited to 10 Mbit/s while clients write 12 MB of records
    Congestion,
    /// A link fails and returns every few seconds
    Flapping,
    /// A node's disk is full
    FullDisk,
    /// No fsync of a node returns
    HangingDisk,
    /// Each fsync of a node takes 1 s
    SlowDisk,
    /// Each fsync of every node takes 1 s
    SlowDisks,
    /// A node with queued work loses 20 to 35% of its packets
    PacketLoss,
    /// Every node is limited to 10 Mbit/s while one namespace writes 12 MB of records
    NarrowLinks,
    /// No IP fragment passes, and a node restarts among many warm functions
    Fragments,
    /// Nobody reads a node's standard error
    StalledLog,
    /// A compute node reaches only one other node, which is a voter
    LastLink,
    /// A link loses 20% of its packets in each direction
    LossyLink,
}

impl Kind {
    /// Whether the fault lies between two nodes.
    pub(super) fn has_peer(self) -> bool {
        matches!(
            self,
            Self::Link | Self::OneWay | Self::PeerPort | Self::LargePackets | Self::Flapping | Self::LossyLink
        )
    }

    pub(super) fn is_narrow(self) -> bool {
        matches!(self, Self::Bandwidth | Self::Congestion)
    }

    /// Whether the fault is the same on all nodes, so that it has no victim and another leader would not help.
    pub(super) fn is_uniform(self) -> bool {
        matches!(self, Self::SlowDisks | Self::NarrowLinks)
    }

    /// Whether the cluster must stay fully healthy, including the victim.
    pub(super) fn is_harmless(self) -> bool {
        matches!(self, Self::Fragments | Self::StalledLog)
    }

    /// Whether no quorum may rely on the victim.
    pub(super) fn disables_voter(self) -> bool {
        matches!(self, Self::FullDisk | Self::HangingDisk | Self::SlowDisk | Self::PacketLoss)
    }

    /// Whether the victim must serve its clients while it is ready. It can if it has a sound link to some peer.
    pub(super) fn victim_must_serve(self) -> bool {
        self.has_peer() || self.is_harmless() || matches!(self, Self::GossipPort | Self::LastLink)
    }
}

/// A node, by its role when the fault begins.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Target {
    MetaLeader,
    /// A node that leads a shard, but not `meta`.
    ShardLeader,
    WorkerHolder,
    Compute,
}

/// What the operator does during a fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    /// Sends SIGTERM to a node that `can-stop` approves, if possible to a healthy voter.
    Stop,
    /// Kills such a node.
    Kill,
    /// Sends SIGTERM to a victim that `can-stop` approves.
    StopVictim,
    /// Kills such a victim.
    KillVictim,
    /// Kills a zone whose loss the status tolerates.
    LoseZone,
    /// Drains a witness.
    Drain,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Case {
    pub kind: Kind,
    pub victim: Target,
    /// The other end, if the fault is one of a link.
    pub peer: Target,
    pub step: Option<Step>,
}

/// Each of `kinds` once in a random order, and so on until `time` has passed since the first case.
pub fn random_cases(seed: u64, kinds: &[Kind], time: Duration) -> impl Iterator<Item = Case> {
    use Step::{Drain, Kill, KillVictim, LoseZone, Stop, StopVictim};
    use Target::{Compute, MetaLeader, ShardLeader, WorkerHolder};
    let mut rng = StdRng::seed_from_u64(seed);
    let mut left = Vec::new();
    let mut began = None;
    (0..).map_while(move |number: usize| {
        if began.get_or_insert_with(Instant::now).elapsed() >= time && number >= kinds.len() {
            return None;
        }
        if left.is_empty() {
            left.extend_from_slice(kinds);
            left.shuffle(&mut rng);
        }
        Some(Case {
            kind: left.pop()?,
            victim: *[MetaLeader, ShardLeader, WorkerHolder, Compute].choose(&mut rng)?,
            peer: *[MetaLeader, ShardLeader, ShardLeader, Compute].choose(&mut rng)?,
            step: *[None, Some(Stop), Some(Kill), Some(StopVictim), Some(KillVictim), Some(LoseZone), Some(Drain)]
                .choose(&mut rng)?,
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_shortest_schedule_has_each_kind_once_and_follows_from_the_seed() {
        let kinds = Kind::value_variants();
        let cases = |seed| random_cases(seed, kinds, Duration::ZERO).collect::<Vec<_>>();
        assert!(kinds.iter().all(|kind| cases(1).iter().filter(|case| case.kind == *kind).count() == 1));
        assert_eq!(cases(1), cases(1));
        assert_ne!(cases(1), cases(2));
    }
}
