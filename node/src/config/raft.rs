//! `[raft]`: the replicated groups.

use raft_store::Timers;
use serde::Deserialize;
use whisp_cluster::{raft::GroupTimers, timing::Configured};

use super::{ConfigError, HumanDuration};

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Raft {
    /// Number of groups that store activations, 1 to 64. Fixed at bootstrap; a node configured with another value logs
    /// a warning. Default 8.
    pub shards: u16,
    /// Timers of the group that stores entities. [`Timers::DEFAULT`] stands for the cluster's timers, unless
    /// [`TimerSettings`] says that the configuration file set them.
    pub meta: Timers,
    /// Timers of the shards, likewise.
    pub shard: Timers,
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct Raw {
    shards: Option<u16>,
    profile: Option<String>,
    meta: RawTimers,
    shard: RawTimers,
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct RawTimers {
    heartbeat: Option<HumanDuration>,
    election_min: Option<HumanDuration>,
    election_max: Option<HumanDuration>,
}

/// Which timers the operator has set. A node takes the others from its cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct TimerSettings {
    meta_is_set: bool,
    shard_is_set: bool,
}

impl TimerSettings {
    /// Treats the timers that differ from the default as set.
    pub(crate) fn of(raft: &Raft) -> Self {
        Self { meta_is_set: raft.meta != Timers::DEFAULT, shard_is_set: raft.shard != Timers::DEFAULT }
    }

    pub(crate) fn configured(&self, raft: &Raft) -> Configured {
        // A program may have changed `raft` after it was loaded.
        let changed = Self::of(raft);
        Configured::new(
            (self.meta_is_set || changed.meta_is_set).then_some(raft.meta),
            (self.shard_is_set || changed.shard_is_set).then_some(raft.shard),
        )
    }
}

impl Raw {
    pub fn timer_settings(&self) -> Result<TimerSettings, ConfigError> {
        let has_profile = self.profile()?.is_some();
        Ok(TimerSettings {
            meta_is_set: has_profile || self.meta.is_set(),
            shard_is_set: has_profile || self.shard.is_set(),
        })
    }

    fn profile(&self) -> Result<Option<GroupTimers>, ConfigError> {
        match self.profile.as_deref().map(|name| name.trim().to_ascii_lowercase()).as_deref() {
            None => Ok(None),
            Some("default") => Ok(Some(GroupTimers::DEFAULT)),
            Some("fast") => Ok(Some(GroupTimers::FAST)),
            Some(_) => Err(ConfigError::invalid("raft.profile", "must be \"default\" or \"fast\"")),
        }
    }

    pub fn checked(self) -> Result<Raft, ConfigError> {
        let shards = self.shards.unwrap_or(8);
        if !(1..=64).contains(&shards) {
            return Err(ConfigError::invalid("raft.shards", "must be 1 to 64"));
        }
        let profile = self.profile()?;
        // Without a profile, a partial table is completed from the fast one, as it was before profiles existed.
        let base = |timers: &RawTimers| {
            profile.unwrap_or(if timers.is_set() { GroupTimers::FAST } else { GroupTimers::DEFAULT })
        };
        Ok(Raft {
            shards,
            meta: self.meta.checked("raft.meta", base(&self.meta).meta)?,
            shard: self.shard.checked("raft.shard", base(&self.shard).shards)?,
        })
    }
}

impl RawTimers {
    fn is_set(&self) -> bool {
        self.heartbeat.is_some() || self.election_min.is_some() || self.election_max.is_some()
    }

    fn checked(&self, key: &'static str, default: Timers) -> Result<Timers, ConfigError> {
        let timers = Timers {
            heartbeat: self.heartbeat.map_or(default.heartbeat, Into::into),
            election_min: self.election_min.map_or(default.election_min, Into::into),
            election_max: self.election_max.map_or(default.election_max, Into::into),
        };
        let ordered = timers.heartbeat < timers.election_min && timers.election_min < timers.election_max;
        if timers.heartbeat.is_zero() || !ordered {
            return Err(ConfigError::invalid(key, "0 < heartbeat < election_min < election_max must hold"));
        }
        Ok(timers)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The timers of `meta` and of the shards that `text` sets.
    fn set_by(text: &str) -> Result<[Option<Timers>; 2], ConfigError> {
        let raw: Raw = toml::from_str(text).unwrap();
        let (settings, raft) = (raw.timer_settings()?, raw.checked()?);
        Ok([settings.meta_is_set.then_some(raft.meta), settings.shard_is_set.then_some(raft.shard)])
    }

    #[test]
    fn keys_override_the_profile_and_unset_groups_follow_the_cluster() {
        let cases = [
            ("shards = 4", [None, None]),
            ("profile = 'default'", [Some(Timers::DEFAULT); 2]),
            ("profile = 'Fast'", [Some(Timers::META), Some(Timers::SHARD)]),
            ("meta.election_max = '300ms'", [Some(Timers::ms(40, 100, 300)), None]),
            ("shard.heartbeat = '50ms'", [None, Some(Timers::ms(50, 120, 240))]),
            (
                "profile = 'default'\nmeta.election_max = '2s'",
                [Some(Timers::ms(200, 800, 2000)), Some(Timers::DEFAULT)],
            ),
        ];
        for (text, timers) in cases {
            assert_eq!(set_by(text).unwrap(), timers, "{text}");
        }
        let refusal = set_by("profile = 'slow'").unwrap_err().to_string();
        assert!(refusal.contains("raft.profile") && refusal.contains(r#""default" or "fast""#), "{refusal}");
    }
}
