//! The Raft configuration of the groups.

use std::{fmt, time::Duration};

use openraft::{Config, ConfigError, SnapshotPolicy, StepDownPolicy};
use protocol::peer::{lease::MetaTimers, timers::TimersMs};

use crate::types::GroupId;

/// A log is purged in steps of this many bytes. The newest complete step is kept (see [`crate::keep_log_short`]).
pub const LOG_STEP_BYTES: u64 = 32 << 20;
/// Number of entries between the snapshots that record the state machine's position.
const NOTE_AFTER: u64 = 5_000;

/// Raft timers of one kind of group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Timers {
    /// Interval between heartbeats, and the timeout of each.
    pub heartbeat: Duration,
    /// Timeout of a vote request. A failed election is repeated after a random time between this and `election_max`.
    pub election_min: Duration,
    /// How long a follower rejects candidates after it has heard from its leader.
    pub election_max: Duration,
}

impl Timers {
    /// For all groups of a new cluster. Tolerates a round trip of 100 ms together with fsyncs of 200 ms.
    pub const DEFAULT: Self = Self::ms(200, 800, 900);
    /// For `meta` in the fast profile, and in clusters founded at feature level 1. Replaces a leader in 300 to 400 ms.
    pub const META: Self = Self::ms(40, 100, 200);
    /// Like [`Self::META`], for shards: 360 to 480 ms. Their heartbeats dominate the CPU use of an idle cluster.
    pub const SHARD: Self = Self::ms(80, 120, 240);
    /// For tests that are not about failover, so that a loaded machine causes no election.
    pub const RELAXED: Self = Self::ms(250, 1000, 2000);

    pub const fn ms(heartbeat: u64, election_min: u64, election_max: u64) -> Self {
        Self {
            heartbeat: Duration::from_millis(heartbeat),
            election_min: Duration::from_millis(election_min),
            election_max: Duration::from_millis(election_max),
        }
    }

    /// The timers of `group` in the fast profile.
    pub const fn of(group: GroupId) -> Self {
        match group {
            GroupId::Meta => Self::META,
            GroupId::Shard(_) => Self::SHARD,
        }
    }
}

impl From<Timers> for MetaTimers {
    fn from(timers: Timers) -> Self {
        let us = |time: Duration| u64::try_from(time.as_micros()).unwrap_or(u64::MAX);
        Self {
            heartbeat_us: us(timers.heartbeat),
            election_min_us: us(timers.election_min),
            election_max_us: us(timers.election_max),
        }
    }
}

impl From<MetaTimers> for Timers {
    fn from(timers: MetaTimers) -> Self {
        Self {
            heartbeat: Duration::from_micros(timers.heartbeat_us),
            election_min: Duration::from_micros(timers.election_min_us),
            election_max: Duration::from_micros(timers.election_max_us),
        }
    }
}

/// Formats the timers as in a configuration file.
impl fmt::Display for Timers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [heartbeat, min, max] =
            [self.heartbeat, self.election_min, self.election_max].map(|time| time.as_micros() as f64 / 1e3);
        write!(f, r#"{{ heartbeat = "{heartbeat}ms", election_min = "{min}ms", election_max = "{max}ms" }}"#)
    }
}

/// The openraft configuration of `group`.
///
/// `sole_voter` means that the group has one voter and no learner. Ticks are then disabled, so that an idle group uses
/// no CPU, and the node must call `raft.trigger().elect(false)` after each start. Before the membership grows, it must
/// enable them with `raft.runtime_config().tick(true)`.
///
/// # Errors
/// If `timers` do not satisfy heartbeat < election_min < election_max.
pub fn config(group: GroupId, timers: Timers, sole_voter: bool) -> Result<Config, ConfigError> {
    let ms = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
    Config {
        cluster_name: group.to_string(),
        heartbeat_interval: ms(timers.heartbeat),
        election_timeout_min: ms(timers.election_min),
        election_timeout_max: ms(timers.election_max),
        enable_tick: !sole_voter,
        enable_pre_vote: Some(true),
        // Only the node transfers leadership, after leases have expired; openraft must never do so by itself.
        removed_leader_step_down: StepDownPolicy::Never,
        // A restarted leader must be elected again, because its new process does not know the read leases it granted.
        enable_leader_restore: Some(false),
        // A follower that has lost entries must not make its leader panic. The node decides whether it may catch up.
        allow_log_reversion: Some(true),
        quorum_loss_probe_interval: Some(ms(timers.election_max).saturating_mul(2)),
        // Building a snapshot only records the state machine's position (see `snapshot.rs`), so it is cheap.
        snapshot_policy: SnapshotPolicy::LogsSinceLast(NOTE_AFTER),
        // Openraft would purge the log by entry count, including entries that a follower is about to need.
        max_in_snapshot_log_to_keep: u64::MAX,
        install_snapshot_timeout: 60_000,
        ..Config::default()
    }
    .validate()
}

impl From<Timers> for TimersMs {
    fn from(timers: Timers) -> Self {
        let [heartbeat_ms, election_min_ms, election_max_ms] =
            [timers.heartbeat, timers.election_min, timers.election_max].map(|time| time.as_micros() as f64 / 1e3);
        Self { heartbeat_ms, election_min_ms, election_max_ms }
    }
}

#[cfg(test)]
mod tests {
    use protocol::ShardId;

    use super::*;

    #[test]
    fn the_predefined_timers_are_valid() {
        for group in [GroupId::Meta, GroupId::Shard(ShardId(0))] {
            for timers in [Timers::of(group), Timers::DEFAULT, Timers::RELAXED] {
                for sole in [true, false] {
                    let config = config(group, timers, sole).unwrap();
                    assert_eq!(config.enable_tick, !sole);
                }
            }
        }
        assert!(config(GroupId::Meta, Timers::ms(100, 90, 200), false).is_err());
    }
}
