//! Feature levels: which stored and wire types a cluster may use.
//!
//! A cluster writes only what its level allows, so every binary that supports the level can run on its data. To add a
//! level, add a constant, point [`FeatureLevel::NEWEST`] at it, and return it for the new variants below.
//! The matches are exhaustive, so a new variant does not compile without a level.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::{
    command::{Condition, MetaCommand, MetaKey, MetaOp, ShardOp},
    delay::DelayOp,
    document::Table,
    entity::Collection,
    feed::FeedOp,
    incident::IncidentKind,
    kv::Effect,
    map::MapChange,
    retry::{RetryOp, RetryTerms},
};

/// A set of formats. Also the version of a data directory and of a backup.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct FeatureLevel(pub u32);

impl FeatureLevel {
    /// Actions, packages and activations.
    pub const V1: Self = Self(1);
    /// Triggers, rules, flows, versions, web actions, retries, feeds, APIs, and rolling changes of Raft timers.
    pub const V2: Self = Self(2);
    /// Envelopes for work, the start times of accepted work, a list of deleted users, purges, state, and apps.
    pub const V3: Self = Self(3);
    /// Feeds, their work and apps that belong to a namespace instead of a user.
    pub const V4: Self = Self(4);
    /// The incarnations of apps, and redrives that wait for their schedule's unfinished run.
    pub const V5: Self = Self(5);
    /// Incidents, dead letters and the failures of maps keep the cause of an error, the sessions of departed nodes are
    /// forgotten, and maps halve batches and follow current limits.
    pub const V6: Self = Self(6);
    /// The level of release 0.7.0.
    pub const V7: Self = Self(7);
    /// The level of release 0.8.0.
    pub const V8: Self = Self(8);
    /// The level of a cluster, a shard or a store that has none stored.
    pub const FIRST: Self = Self::V1;
    /// The lowest level at which a node serves. A starting node migrates older data to it.
    pub const OLDEST_SERVED: Self = Self::V7;
    /// The highest level that this build supports, and the level of a new cluster.
    pub const NEWEST: Self = Self::V8;

    /// The setting of `meta` that holds the cluster's level.
    pub const SETTING: &str = "feature-level";
}

impl fmt::Display for FeatureLevel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The refusal of something that needs a higher level than the cluster has.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "{what_needs} feature level {required}, but the cluster is at level {level}. Upgrade every node, then run `whisp cluster finalize`."
)]
pub struct LevelTooLow {
    /// The subject and verb of the message, such as "Apps need".
    pub what_needs: String,
    pub required: FeatureLevel,
    pub level: FeatureLevel,
}

impl MetaCommand {
    pub fn required_level(&self) -> FeatureLevel {
        match self {
            Self::Write(txn) => {
                let conditions = txn.conditions.iter().map(Condition::required_level);
                conditions.chain(txn.ops.iter().map(MetaOp::required_level)).max().unwrap_or(FeatureLevel::V1)
            }
            Self::OpenSession { .. } | Self::ExpireSession { .. } | Self::Checksum => FeatureLevel::V1,
            Self::ForgetSession { .. } => FeatureLevel::V6,
            Self::ReopenSession { .. } => FeatureLevel::V2,
        }
    }
}

impl Condition {
    fn required_level(&self) -> FeatureLevel {
        match self {
            Self::Absent(key) | Self::Exists(key) | Self::At(key, _) => key.required_level(),
            Self::PackageEmpty(_) | Self::Voters(_) => FeatureLevel::V1,
        }
    }
}

impl MetaOp {
    fn required_level(&self) -> FeatureLevel {
        match self {
            Self::Put { key, list: Some(list), .. } => key.required_level().max(list.collection.required_level()),
            Self::Put { key, list: None, .. } | Self::Delete(key) => key.required_level(),
            Self::DeletePackageContents(_) => FeatureLevel::V1,
            Self::Copy { .. } => FeatureLevel::V2,
            Self::Reinstate { .. } => FeatureLevel::V4,
        }
    }
}

impl Collection {
    const fn required_level(self) -> FeatureLevel {
        match self {
            Self::Actions | Self::Packages => FeatureLevel::V1,
            Self::Triggers | Self::Rules => FeatureLevel::V2,
        }
    }
}

impl MetaKey {
    const fn required_level(&self) -> FeatureLevel {
        match self {
            Self::Entity(_)
            | Self::Code(_)
            | Self::Subject(_)
            | Self::AuthKey(_)
            | Self::Limits(_)
            | Self::Setting(_) => FeatureLevel::V1,
            Self::EnforcedRates(_) => FeatureLevel::V2,
            Self::Document(table, _) => table.required_level(),
        }
    }
}

impl ShardOp {
    /// An envelope needs no level of its shard. It is proposed once `meta` is at level 3, when every replica can read
    /// it, so that calls do not fail while `whisp cluster finalize` has yet to raise the shard.
    pub fn required_level(&self) -> FeatureLevel {
        match self {
            Self::Accept(accept) if RetryTerms::of(&accept.work).is_some() => FeatureLevel::V2,
            Self::Accept(_)
            | Self::Start { .. }
            | Self::Finish(_)
            | Self::Fence { .. }
            | Self::Assign { .. }
            | Self::DropBefore { .. }
            | Self::LogPart { .. }
            | Self::Checksum
            | Self::Release { .. } => FeatureLevel::V1,
            Self::RaiseLevel(level) => *level,
            Self::AddApiCalls(_) => FeatureLevel::V2,
            Self::Feed(op) if matches!(**op, FeedOp::OpenWatch { .. }) => FeatureLevel::V3,
            Self::Feed(op) if matches!(**op, FeedOp::CommitUnlessRunning(_)) => FeatureLevel::V8,
            Self::Feed(_) => FeatureLevel::V2,
            Self::Retry(op) if matches!(**op, RetryOp::WakeEarly { .. }) => FeatureLevel::V5,
            Self::Retry(_) => FeatureLevel::V2,
            Self::AddUsage(_) => FeatureLevel::V2,
            Self::Keyed(keyed) if keyed.op.required_level() >= FeatureLevel::V6 => keyed.op.required_level(),
            Self::Keyed(_) | Self::Withdraw { .. } | Self::ExpireKeys => FeatureLevel::V2,
            Self::Cancel(_) => FeatureLevel::V2,
            Self::ForgetSessions(_) | Self::AddCalls(_) => FeatureLevel::V6,
            Self::RetireSeries(_) => FeatureLevel::V7,
            Self::Delay(op) if matches!(**op, DelayOp::Replace { .. }) => FeatureLevel::V8,
            Self::Delay(_) => FeatureLevel::V7,
            Self::SetStartInterval { .. } => FeatureLevel::V8,
            Self::Incident(op) => op.required_level(),
            Self::Map(op) => op.change.required_level(),
            Self::Kv(write) if write.changes.iter().any(|it| matches!(it.effect, Effect::Replace { .. })) => {
                FeatureLevel::V8
            }
            Self::Purge(_) | Self::Kv(_) => FeatureLevel::V3,
            Self::Fire(_) | Self::AcceptStep(_) | Self::Advance(_) => FeatureLevel::V2,
        }
    }
}

impl Table {
    pub(crate) const fn required_level(self) -> FeatureLevel {
        match self {
            Self::DELETED_USERS
            | Self::APP_HOSTS
            | Self::SECRETS
            | Self::ROLE_KEYS
            | Self::KEY_USES
            | Self::QUOTAS
            | Self::AUDIT
            | Self::BACKUPS => FeatureLevel::V3,
            Self::APP_ROLLOUTS
            | Self::APP_SCALES
            | Self::APP_SCHEDULES
            | Self::APP_INGRESS
            | Self::ACME_RATE_LIMITS => FeatureLevel::V4,
            Self::UPLOADS
            | Self::NOTIFICATION_TARGETS
            | Self::VERSION_HOLDS
            | Self::APP_SCHEDULE_SETS
            | Self::APP_INCARNATIONS => FeatureLevel::V5,
            Self::PURGES => FeatureLevel::V7,
            Self::DEPLOYMENT_LOCKS | Self::LAST_DEPLOYMENTS => FeatureLevel::V8,
            _ => FeatureLevel::V2,
        }
    }
}

impl IncidentKind {
    pub fn required_level(self) -> FeatureLevel {
        match self {
            Self::MinWarm => FeatureLevel::V7,
            Self::Rule | Self::Calls => FeatureLevel::V6,
            _ => FeatureLevel::V5,
        }
    }
}

impl MapChange {
    pub const fn required_level(&self) -> FeatureLevel {
        match self {
            Self::Create { .. }
            | Self::Append { .. }
            | Self::Start { .. }
            | Self::Stop { .. }
            | Self::Rerun { .. }
            | Self::Delete
            | Self::Expire => FeatureLevel::V5,
            Self::Submit { .. } | Self::Resubmit { .. } | Self::SetLimits(_) => FeatureLevel::V6,
        }
    }
}
