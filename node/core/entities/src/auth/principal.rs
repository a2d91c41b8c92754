//! On whose behalf work runs: that of a key, or that of its namespace.
//!
//! From feature level 4, the work of feeds and web actions belongs to the namespace and outlives any one user. Its
//! `key_uuid` is `namespace:{generation}`, so that flows, retries, dead letters and peer calls carry it like a key's.
//! No key's uuid has a colon.

use protocol::{command::AcceptedWork, identity::Identity};

use super::{Authenticator, Role};

const NAMESPACE_PREFIX: &str = "namespace:";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Principal {
    Key,
    /// The generation changes whenever the namespace loses its last user.
    Namespace {
        generation: u64,
    },
}

/// Whether work may run a feed action, which is a deployer's operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FeedAccess {
    Granted,
    /// Anybody may have caused the work, so a built-in feed action needs a deployer's key in its arguments.
    NeedsKey,
    Denied,
}

impl Principal {
    pub fn of(key_uuid: &str) -> Self {
        let generation = key_uuid.strip_prefix(NAMESPACE_PREFIX).and_then(|number| number.parse().ok());
        generation.map_or(Self::Key, |generation| Self::Namespace { generation })
    }
}

impl Authenticator {
    /// The caller of work that belongs to the namespace of `user`. Its records name `user`. Needs feature level 4.
    pub fn namespace_identity(&self, user: &Identity) -> Identity {
        let uuid = format!("{NAMESPACE_PREFIX}{}", self.directory().generation(&user.namespace));
        Identity { subject: user.subject.clone(), namespace: user.namespace.clone(), uuid }
    }

    /// The value of `__OW_API_KEY` for `work`; see [`Self::credentials_of`].
    pub fn api_key_for(&self, work: &AcceptedWork) -> Option<String> {
        let directory = self.directory();
        match Principal::of(&work.key_uuid) {
            Principal::Key => self.credentials_of(&work.key_uuid),
            Principal::Namespace { generation } if generation != directory.generation(&work.namespace) => None,
            Principal::Namespace { .. } => {
                self.credentials_of(&directory.acting_user(&work.namespace, &work.subject)?.uuid)
            }
        }
    }

    pub fn feed_access(&self, work: &AcceptedWork) -> FeedAccess {
        let directory = self.directory();
        if !directory.is_shared(&work.namespace) {
            return FeedAccess::Granted;
        }
        if Principal::of(&work.key_uuid) != Principal::Key {
            return FeedAccess::NeedsKey;
        }
        match directory.credential(&work.key_uuid) {
            Ok(Some(credential)) if credential.role() >= Role::Deployer => FeedAccess::Granted,
            // A revoked key may have had any role.
            _ => FeedAccess::Denied,
        }
    }
}
