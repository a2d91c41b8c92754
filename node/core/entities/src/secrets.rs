//! Secrets: named values of a namespace, which are encrypted with the data key and reach only its actions and feeds.
//!
//! This file stores them. `binding` gives them to the actions that name them, and `proposed` has values that are only tried.

mod binding;
mod proposed;
mod sensitive;

use std::ops::ControlFlow;

use protocol::{
    EntityName, ErrorCode, FullyQualifiedName, Revision, codec,
    command::MetaTxn,
    document::{Document, Table},
    entity::{Action, Collection},
};
use serde::{Deserialize, Serialize};
use whisp_base::clock;
use whisp_cluster::data_key::DataKey;
use whisp_public_api::bodies::team::SecretInfo;

pub use self::{
    binding::ActionSecrets,
    proposed::ProposedVariables,
    sensitive::{sensitive_arguments, sensitive_values},
};
use crate::{DiskUse, Entities, EntityError, Source, holds, resolve::locate, versions::read_live};

pub const MAX_VALUE_BYTES: usize = 16 << 10;
/// Per namespace. Concurrent creations can exceed it by their number.
const MAX_SECRETS: usize = 256;
/// How many of the actions and feeds that use a secret an error names.
const MAX_NAMED_USERS: usize = 5;

#[derive(Serialize, Deserialize)]
struct StoredSecret {
    sealed: Vec<u8>,
    updated_ms: u64,
}

impl Document for StoredSecret {
    const TABLE: Table = Table::SECRETS;
}

/// A name that is valid for an environment variable, and is none of Whisp's own.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct SecretName(String);

impl SecretName {
    /// # Errors
    /// The text does not quote `name`, which may be a value that was typed in its place.
    pub fn new(name: &str) -> Result<Self, String> {
        whisp_public_api::settings::secrets::check_name(name)?;
        Ok(Self(name.to_owned()))
    }

    fn key(&self, namespace: &EntityName) -> String {
        format!("{namespace}/{}", self.0)
    }
}

/// What stands for the secret with this `key` among the dependencies of a cached action. An entity of the same name
/// only causes a needless invalidation.
pub(crate) fn dependency(key: &str) -> Option<FullyQualifiedName> {
    FullyQualifiedName::parse(key).ok()
}

/// Binds a ciphertext to its namespace and name, and tells it from other things that the data key seals.
fn associated_data(key: &str) -> String {
    format!("secret:{key}")
}

fn check_value(value: &str) -> Result<(), EntityError> {
    if value.len() > MAX_VALUE_BYTES {
        let text = format!("A secret may have {MAX_VALUE_BYTES} bytes, and this one has {}.", value.len());
        return Err(EntityError::refused(ErrorCode::TooLarge, text));
    }
    if value.contains('\0') {
        return Err(EntityError::bad_request("A secret cannot contain a NUL character. Encode it as base64."));
    }
    Ok(())
}

impl Entities {
    /// Creates or replaces a secret. Once this returns, no activation or request starts with the previous value.
    /// An unchanged value is not written, because a new revision would replace the containers that have it.
    pub async fn set_secret(
        &self,
        namespace: EntityName,
        name: SecretName,
        value: &str,
    ) -> Result<SecretInfo, EntityError> {
        check_value(value)?;
        let key = name.key(&namespace);
        let sealed = self.secrets_key()?.seal(&associated_data(&key), value);
        let value = value.to_owned();
        self.transact(DiskUse::Grows, move |entities| {
            if let Some(stored) = entities.secret_with_value(&key, &value) {
                return Ok((SecretInfo { name: name.0.clone(), updated: stored.updated_ms }, MetaTxn::default()));
            }
            let existing = entities.read_secrets(&namespace)?;
            if existing.len() >= MAX_SECRETS && existing.iter().all(|secret| secret.name != name.0) {
                return Err(EntityError::bad_request(format!(
                    "The namespace has {MAX_SECRETS} secrets. Delete one first."
                )));
            }
            let stored = StoredSecret { sealed: sealed.clone(), updated_ms: clock::unix_ms() };
            let info = SecretInfo { name: name.0.clone(), updated: stored.updated_ms };
            Ok((info, MetaTxn { conditions: Vec::new(), ops: vec![stored.put(&key)] }))
        })
        .await
    }

    /// By name.
    pub async fn secrets(&self, namespace: EntityName) -> Result<Vec<SecretInfo>, EntityError> {
        self.reading(move |entities| entities.read_secrets(&namespace)).await
    }

    /// Without `force`, a secret stays while a feed, or a version that is in service, names it.
    pub async fn delete_secret(
        &self,
        namespace: EntityName,
        name: SecretName,
        force: bool,
    ) -> Result<SecretInfo, EntityError> {
        self.transact(DiskUse::Shrinks, move |entities| {
            let key = name.key(&namespace);
            let (revision, stored) = entities.read_secret(&key)?.ok_or_else(EntityError::missing)?;
            let users = if force { Vec::new() } else { entities.users_of(&namespace, &name)? };
            if !users.is_empty() {
                return Err(EntityError::conflict(format!(
                    "The secret is used by {}. Remove it there, or force the deletion and let them fail.",
                    users.join(", ")
                )));
            }
            let conditions = vec![StoredSecret::unchanged(&key, Some(revision))];
            let info = SecretInfo { name: name.0.clone(), updated: stored.updated_ms };
            Ok((info, MetaTxn { conditions, ops: vec![StoredSecret::delete(&key)] }))
        })
        .await
    }

    /// What [`Self::delete_secret`] refuses for.
    pub async fn users_of_secret(&self, namespace: EntityName, name: SecretName) -> Result<Vec<String>, EntityError> {
        self.reading(move |entities| match entities.read_secret(&name.key(&namespace))? {
            Some(_) => entities.users_of(&namespace, &name),
            None => Ok(Vec::new()),
        })
        .await
    }

    /// The first few actions whose current or stable version names `secret`, and maps, feeds and bindings that do.
    fn users_of(&self, namespace: &EntityName, secret: &SecretName) -> Result<Vec<String>, EntityError> {
        let (meta, mut actions, mut users) = (&self.0.meta, Vec::new(), Vec::new());
        meta.visit_names(namespace, Collection::Actions, None, &mut |name| {
            actions.push(name);
            ControlFlow::Continue(())
        })?;
        let uses_secret = |version: &Action| binding::named_by(version).is_ok_and(|names| names.contains(secret));
        for name in actions {
            let action = match locate(meta, namespace, &name).and_then(|location| read_live(meta, &location)) {
                // It was deleted meanwhile.
                Err(EntityError::Refused(..)) => continue,
                action => action?,
            };
            let mut versions = [Some(&action), action.stable_version().map(|stable| &**stable)].into_iter().flatten();
            if versions.any(|version| uses_secret(&version.action)) {
                users.push(action.recorded.filter_name.to_string());
            }
            if users.len() == MAX_NAMED_USERS {
                break;
            }
        }
        // The hold of calls outlasts them, so it is no evidence of a user.
        for hold in holds::list(meta, &format!("{namespace}/"))?.into_iter().filter(|hold| !holds::is_for_calls(hold)) {
            if holds::read(meta, &hold)?.is_some_and(|(version, _)| uses_secret(&version)) {
                users.push(format!("the map {}", hold.map));
            }
        }
        let feeds = whisp_feeds::users_of_secret(&self.0.groups, self.secrets_key()?, namespace, &secret.0);
        users.extend(feeds.map_err(|error| EntityError::Internal(error.0))?);
        users.extend(self.bindings_naming(namespace, &secret.0)?);
        users.truncate(MAX_NAMED_USERS);
        Ok(users)
    }

    /// The revision and value of a secret, for an action or feed of `namespace`. Blocks on the store.
    pub fn secret_value(
        &self,
        namespace: &EntityName,
        name: &SecretName,
    ) -> Result<Option<(Revision, String)>, EntityError> {
        let key = name.key(namespace);
        let Some((revision, stored)) = self.read_secret(&key)? else { return Ok(None) };
        let value = self.secrets_key()?.unseal(&associated_data(&key), &stored.sealed);
        let unreadable =
            || EntityError::bad_request(format!("The secret {} cannot be decrypted. Set it again.", name.0));
        Ok(Some((revision, value.ok_or_else(unreadable)?)))
    }

    /// The secret `key`, if it has `value`. An unreadable one counts as different, so that setting it repairs it.
    fn secret_with_value(&self, key: &str, value: &str) -> Option<StoredSecret> {
        let (_, stored) = self.read_secret(key).ok()??;
        let current = self.secrets_key().ok()?.unseal(&associated_data(key), &stored.sealed)?;
        (current == value).then_some(stored)
    }

    fn read_secrets(&self, namespace: &EntityName) -> Result<Vec<SecretInfo>, EntityError> {
        let prefix = format!("{namespace}/");
        let stored = self.0.groups.documents::<StoredSecret>(&prefix);
        let stored = stored.map_err(|error| EntityError::Corrupted(format!("secrets of {namespace}: {error}")))?;
        let info = |key: &str, updated| SecretInfo { name: key[prefix.len()..].to_owned(), updated };
        Ok(stored.iter().map(|(key, secret)| info(key, secret.value.updated_ms)).collect())
    }

    fn read_secret(&self, key: &str) -> Result<Option<(Revision, StoredSecret)>, EntityError> {
        let Some(stored) = self.0.meta.stored(&StoredSecret::meta_key(key))? else { return Ok(None) };
        let secret =
            codec::decode(&stored.value).map_err(|error| EntityError::Corrupted(format!("secret {key}: {error}")))?;
        Ok(Some((stored.revision, secret)))
    }

    fn secrets_key(&self) -> Result<&DataKey, EntityError> {
        self.0.data_key.as_ref().ok_or_else(|| EntityError::bad_request("This server has no data key for secrets."))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_bytes_are_frozen() {
        let secret = StoredSecret { sealed: vec![7], updated_ms: 2 };
        assert_eq!(hex::encode(codec::encode(&secret)), "010100000000000000070200000000000000");
    }

    #[test]
    fn a_name_is_a_variable_and_a_dependency() {
        let namespace = EntityName::new("a b@c.d").unwrap();
        for name in ["A", "_", "_a1", &"x".repeat(128)] {
            assert!(dependency(&SecretName::new(name).unwrap().key(&namespace)).is_some(), "{name}");
        }
        for name in ["", "1A", "A-B", "A/B", "A=hunter2", "ä", "PORT", "__OW_API_KEY", &"x".repeat(129)] {
            assert!(!SecretName::new(name).unwrap_err().contains("hunter2"), "{name}");
        }
    }

    #[test]
    fn a_ciphertext_opens_only_under_its_own_key() {
        let key = DataKey::of(&[1; 32]);
        let sealed = key.seal(&associated_data("a/X"), "value");
        let opened = ["a/X", "b/X", "a/Y"].map(|name| key.unseal(&associated_data(name), &sealed).is_some());
        assert_eq!(opened, [true, false, false]);
    }
}
