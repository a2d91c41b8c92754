//! The documents of named keys.

use std::ops::ControlFlow;

use protocol::{
    EntityName, Revision, codec,
    command::{AuthKeyEntry, Condition, MetaKey, MetaOp},
    document::{Document, Table},
};
use raft_store::{MetaReader, StoreError};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use crate::auth::{Person, Role, users::put};

/// Stored at `{namespace}/{name}`. Like every key, it also has a [`MetaKey::AuthKey`].
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(in crate::auth) struct RoleKey {
    pub uuid: String,
    /// The user whose key created it, directly or through other named keys.
    pub subject: String,
    pub role: Role,
    pub mac: [u8; 32],
    pub created_ms: u64,
    pub expires_ms: Option<u64>,
    /// Set if the key is a sign-in.
    pub person: Option<Person>,
}

impl Document for RoleKey {
    const TABLE: Table = Table::ROLE_KEYS;
}

/// Stored at `{namespace}/`, and rewritten with every new key, so that a write can depend on there being no new one.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(in crate::auth) struct Team {
    /// Any sign-in counts. Stays set without such a key, because code that its holder deployed may still be there.
    pub had_lower_role: bool,
}

impl Document for Team {
    const TABLE: Table = Table::ROLE_KEYS;
}

/// Stored at the key of its [`RoleKey`].
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct KeyUse {
    pub used_ms: u64,
}

impl Document for KeyUse {
    const TABLE: Table = Table::KEY_USES;
}

/// The named keys of a namespace, from one snapshot.
pub(in crate::auth) struct Keys {
    pub team: Team,
    /// Holds until a key is created.
    pub none_added: Condition,
    /// With their document keys, by name.
    pub all: Vec<(String, Revision, RoleKey)>,
}

impl Keys {
    /// Blocking.
    pub fn read(reader: &MetaReader, namespace: &EntityName) -> Result<Self, StoreError> {
        let (prefix, mut documents) = (path(namespace, ""), Vec::new());
        reader.visit_documents(Table::ROLE_KEYS, &prefix, &mut |path, stored| {
            documents.push((path, stored));
            ControlFlow::Continue(())
        })?;
        let mut keys = Self { team: Team::default(), none_added: Team::unchanged(&prefix, None), all: Vec::new() };
        for (path, stored) in documents {
            if path == prefix {
                keys.team = decode(&path, &stored.value)?;
                keys.none_added = Team::unchanged(&path, Some(stored.revision));
            } else {
                let key = decode(&path, &stored.value)?;
                keys.all.push((path, stored.revision, key));
            }
        }
        Ok(keys)
    }
}

impl RoleKey {
    pub fn has_expired(&self, now_ms: u64) -> bool {
        self.expires_ms.is_some_and(|expires_ms| expires_ms <= now_ms)
    }

    /// The ops that store this key `at` a path of `namespace`.
    pub fn creation(&self, namespace: &EntityName, at: &str, team: &Team) -> [MetaOp; 3] {
        let pointer = AuthKeyEntry { subject: self.subject.clone(), namespace: namespace.clone() };
        [team.put(&path(namespace, "")), self.put(at), put(MetaKey::AuthKey(self.uuid.clone()), &pointer)]
    }

    /// The ops that delete this key, which is stored at `path`.
    pub fn removal(&self, path: &str) -> [MetaOp; 3] {
        [Self::delete(path), KeyUse::delete(path), MetaOp::Delete(MetaKey::AuthKey(self.uuid.clone()))]
    }
}

impl KeyUse {
    /// Blocking.
    pub fn read(reader: &MetaReader, path: &str) -> Result<Option<u64>, StoreError> {
        reader.get(&Self::meta_key(path))?.map(|stored| Ok(decode::<Self>(path, &stored.value)?.used_ms)).transpose()
    }
}

pub(super) fn path(namespace: &EntityName, name: &str) -> String {
    format!("{namespace}/{name}")
}

fn decode<T: DeserializeOwned>(path: &str, bytes: &[u8]) -> Result<T, StoreError> {
    codec::decode(bytes)
        .map_err(|error| StoreError::Unreadable { what: format!("the key {path}"), cause: error.to_string() })
}
