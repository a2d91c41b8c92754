//! Documents: values of `meta` that are not OpenWhisk entities, grouped into tables and ordered by a text key.

use serde::{Deserialize, Serialize, de::DeserializeOwned};

use crate::{
    Revision, codec,
    command::{Condition, MetaKey, MetaOp},
};

/// A table of documents. The numbers are stored, so none is ever reused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Table(pub u8);

impl Table {
    pub const FEEDS: Self = Self(1);
    /// Deleted feeds whose resources at the source are not released yet.
    pub const FEED_RELEASES: Self = Self(2);
    /// Which entities of `/whisk.system` the cluster installed.
    pub const CATALOG: Self = Self(3);
    pub const APIS: Self = Self(4);
    pub const API_KEYS: Self = Self(5);
    pub const DOMAINS: Self = Self(6);
    pub const TLS_AUTHORITY: Self = Self(7);
    pub const ACME_ACCOUNTS: Self = Self(8);
    pub const ACME_CERTIFICATES: Self = Self(9);
    pub const ACME_CHALLENGES: Self = Self(10);
    pub const ADMIN_TOKENS: Self = Self(11);
    /// The number of APIs of each namespace.
    pub const API_COUNTS: Self = Self(12);
    /// This table and the next two: see [`crate::entity::history`].
    pub const ACTION_HISTORIES: Self = Self(13);
    pub const ARCHIVED_ACTIONS: Self = Self(14);
    pub const ARCHIVED_CODE: Self = Self(15);
    /// When a subject last lost a namespace.
    pub const DELETED_USERS: Self = Self(16);
    /// The host names of apps.
    pub const APP_HOSTS: Self = Self(17);
    /// The keys of this table and the next two begin with `{namespace}/`.
    pub const SECRETS: Self = Self(18);
    /// Named keys with a role.
    pub const ROLE_KEYS: Self = Self(19);
    /// When each of them was last used.
    pub const KEY_USES: Self = Self(20);
    /// By namespace.
    pub const QUOTAS: Self = Self(21);
    /// Who changed what. Keys begin with `{namespace}/`, or with `/` for the operators' changes.
    pub const AUDIT: Self = Self(22);
    /// The progress of scheduled backups.
    pub const BACKUPS: Self = Self(23);
    /// The rollouts of each app. This table and the next three are keyed by the action's name, and deleted with the action.
    pub const APP_ROLLOUTS: Self = Self(24);
    /// How many workers each app runs.
    pub const APP_SCALES: Self = Self(25);
    /// Which feeds are the schedules of each app.
    pub const APP_SCHEDULES: Self = Self(26);
    /// Who may reach each app, and whether it requires HTTPS.
    pub const APP_INGRESS: Self = Self(27);
    /// How much of an ACME CA's rate limits the cluster has used.
    pub const ACME_RATE_LIMITS: Self = Self(28);
    /// When each app was created. It is keyed by the action's name, and deleted with the action.
    pub const APP_INCARNATIONS: Self = Self(29);
    /// The URLs to which notices are posted. Keys begin with `{namespace}/`.
    pub const NOTIFICATION_TARGETS: Self = Self(30);
    /// The schedules that belong to the versions of each app. It is keyed by the action's name, and deleted with the action.
    pub const APP_SCHEDULE_SETS: Self = Self(35);
    /// See [`crate::hold`].
    pub const VERSION_HOLDS: Self = Self(36);
    /// The unused uploads of each namespace, at the key `{namespace}/`.
    pub const UPLOADS: Self = Self(38);
    /// The latest purge of each namespace, by its name.
    pub const PURGES: Self = Self(39);
    /// The deployments that are under way in each namespace, at the key `{namespace}/`.
    pub const DEPLOYMENT_LOCKS: Self = Self(40);
    /// The last deployment of each project. Keys begin with `{namespace}/`.
    pub const LAST_DEPLOYMENTS: Self = Self(41);
}

/// The type of a table's values. It is stored through [`codec`], so it must not need a self-describing format.
pub trait Document: Serialize + DeserializeOwned {
    const TABLE: Table;

    fn meta_key(key: &str) -> MetaKey {
        MetaKey::Document(Self::TABLE, key.to_owned())
    }

    /// Holds if the document still has `revision`, or is still absent.
    fn unchanged(key: &str, revision: Option<Revision>) -> Condition {
        match revision {
            Some(revision) => Condition::At(Self::meta_key(key), revision),
            None => Condition::Absent(Self::meta_key(key)),
        }
    }

    fn put(&self, key: &str) -> MetaOp {
        MetaOp::Put { key: Self::meta_key(key), value: codec::encode(self), list: None }
    }

    fn delete(key: &str) -> MetaOp {
        MetaOp::Delete(Self::meta_key(key))
    }
}
