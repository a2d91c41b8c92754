//! Sign-ins: the expiring keys that single sign-on issues.

use std::time::Duration;

use protocol::{
    EntityName,
    command::{Condition, MetaKey},
    document::Document,
};
use serde::{Deserialize, Serialize};
use whisp_base::{clock, task::boxed};

use super::{
    KeyError, KeyInfo, RoleKeys,
    stored::{RoleKey, Team, path},
};
use crate::auth::{Credentials, Role, UserError};

/// A further sign-in replaces one of the person's, unless all are younger than [`RATE_WINDOW_MS`]. That also bounds
/// what a viewer can add to the audit trail.
pub(super) const MAX_PER_PERSON: usize = 100;
const RATE_WINDOW_MS: u64 = 3_600_000;
pub(super) const MAX_PER_NAMESPACE: usize = 2000;
/// An expired sign-in stays, so that its holder is told the cause, until a later one finds it this old.
const RETENTION_MS: u64 = 7 * 86_400_000;
/// Begins the name of a sign-in to an app. The limits count these separately, so that visiting apps never ends or
/// prevents a sign-in to the API.
const APP_PREFIX: &str = "app-";

/// A person or a CI job, as an identity provider knows it.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Person {
    /// The operator's name for the provider.
    pub provider: String,
    /// The claim `sub`.
    pub id: String,
    /// For display only.
    pub name: String,
}

impl Person {
    /// The `who` of audit entries.
    pub fn audit_name(&self) -> String {
        format!("sso:{}:{}", self.provider, self.name)
    }
}

impl RoleKeys {
    #[boxed]
    pub async fn sign_in(
        &self,
        person: Person,
        namespace: &EntityName,
        role: Role,
        lifetime: Duration,
    ) -> Result<(KeyInfo, Credentials), KeyError> {
        let name = format!("sso-{:016x}", rand::random::<u64>());
        self.issue(&name, person, namespace, role, lifetime).await
    }

    /// Issues a key whose secret nobody learns, so it is of no use at the API. `id` becomes part of its name.
    ///
    /// # Errors
    /// [`KeyError::Exists`] if a sign-in has this `id`, even one that has expired.
    #[boxed]
    pub async fn sign_in_to_app(
        &self,
        id: &str,
        person: Person,
        namespace: &EntityName,
        role: Role,
        lifetime: Duration,
    ) -> Result<KeyInfo, KeyError> {
        let name = format!("{APP_PREFIX}{id}");
        let (info, _) = self.issue(&name, person, namespace, role, lifetime).await?;
        Ok(info)
    }

    /// The write does not depend on other keys, so that parallel CI jobs do not conflict. Concurrent sign-ins can
    /// therefore exceed a limit by their number.
    async fn issue(
        &self,
        name: &str,
        person: Person,
        namespace: &EntityName,
        role: Role,
        lifetime: Duration,
    ) -> Result<(KeyInfo, Credentials), KeyError> {
        let keys = self.users.named_keys(namespace).await?;
        let at = path(namespace, name);
        if keys.all.iter().any(|(other, ..)| *other == at) {
            return Err(KeyError::Exists(name.to_owned()));
        }
        let no_user = || KeyError::NoUser(namespace.clone());
        let owner = self.authenticator.owner(namespace).ok().flatten().ok_or_else(no_user)?;
        let credentials = Credentials::random();
        let (now_ms, spread_ms) = clock::unix_ms_with_spread();
        let of_same_kind = keys.all.iter().filter(|(other, ..)| is_for_app(other) == is_for_app(&at));
        let replaced = replaced(of_same_kind.map(|(at, _, key)| (at.as_str(), key)), &person, now_ms)?;
        let key = RoleKey {
            uuid: credentials.uuid.clone(),
            subject: owner.subject.clone(),
            role,
            mac: self.authenticator.data_key().mac(&credentials.key),
            created_ms: now_ms,
            expires_ms: Some(now_ms + spread_ms + lifetime.as_millis() as u64),
            person: Some(person),
        };
        let mut ops = Vec::from(key.creation(namespace, &at, &Team { had_lower_role: true }));
        ops.extend(replaced.into_iter().flat_map(|(at, key)| key.removal(at)));
        let conditions = vec![Condition::Exists(MetaKey::AuthKey(owner.uuid.clone())), RoleKey::unchanged(&at, None)];
        self.users.groups.write_if(conditions, ops).await.map_err(UserError::from)?.ok_or(UserError::Contended)?;
        Ok((self.info(&at, key, None), credentials))
    }

    /// Makes the sign-in `uuid` expire, whatever a node's clock says.
    #[boxed]
    pub async fn sign_out(&self, uuid: &str) -> Result<(), KeyError> {
        let key = self.authenticator.directory().named_key(uuid).filter(|key| key.stored.person.is_some());
        let key = key.ok_or(KeyError::NotSignedIn)?;
        let expired = RoleKey { expires_ms: Some(0), ..key.stored.clone() };
        // If the condition fails, the key was revoked or signed out meanwhile.
        let conditions = vec![RoleKey::unchanged(&key.path, Some(key.revision))];
        self.users.groups.write_if(conditions, vec![expired.put(&key.path)]).await.map_err(UserError::from)?;
        Ok(())
    }
}

fn is_for_app(path: &str) -> bool {
    path.split_once('/').is_some_and(|(_, name)| name.starts_with(APP_PREFIX))
}

/// The sign-ins among a namespace's `keys` that a new one of `person` deletes.
fn replaced<'a>(
    keys: impl Iterator<Item = (&'a str, &'a RoleKey)>,
    person: &Person,
    now_ms: u64,
) -> Result<Vec<(&'a str, &'a RoleKey)>, KeyError> {
    let is_stale = |key: &RoleKey| key.has_expired(now_ms) && key.created_ms + RETENTION_MS <= now_ms;
    let is_own =
        |key: &RoleKey| key.person.as_ref().is_some_and(|it| it.provider == person.provider && it.id == person.id);
    let (mut deleted, mut kept): (Vec<_>, Vec<_>) =
        keys.filter(|(_, key)| key.person.is_some()).partition(|(_, key)| is_stale(key));
    kept.sort_by_key(|(_, key)| key.expires_ms);
    let mut candidates = kept.iter().copied().filter(|(_, key)| key.created_ms + RATE_WINDOW_MS <= now_ms);
    if kept.iter().filter(|(_, key)| is_own(key)).count() >= MAX_PER_PERSON {
        deleted.push(candidates.find(|(_, key)| is_own(key)).ok_or(KeyError::SignInRate)?);
    } else if kept.len() >= MAX_PER_NAMESPACE {
        deleted.push(candidates.find(|(_, key)| key.has_expired(now_ms)).ok_or(KeyError::TooManySignIns)?);
    }
    Ok(deleted)
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: u64 = 3_600_000;

    fn person(id: &str) -> Person {
        Person { provider: "p".to_owned(), id: id.to_owned(), name: "shared name".to_owned() }
    }

    /// Valid for 12 hours.
    fn key(id: &str, created_ms: u64) -> RoleKey {
        let (uuid, subject, mac) = Default::default();
        let (expires_ms, person) = (Some(created_ms + 12 * HOUR), Some(person(id)));
        RoleKey { uuid, subject, role: Role::Viewer, mac, created_ms, expires_ms, person }
    }

    fn deleted(keys: &[RoleKey], id: &str, now_ms: u64) -> Result<Vec<u64>, KeyError> {
        let deleted = replaced(keys.iter().map(|key| ("", key)), &person(id), now_ms)?;
        Ok(deleted.iter().map(|(_, key)| key.created_ms).collect())
    }

    #[test]
    fn a_person_at_the_limit_replaces_only_their_own_sign_ins() {
        let mut keys: Vec<_> = (1..=MAX_PER_PERSON as u64).map(|at| key("ada", at)).chain([key("bob", 0)]).collect();
        assert!(deleted(&keys, "bob", 200).unwrap().is_empty());
        assert_eq!(deleted(&keys, "ada", 2 * HOUR).unwrap(), [1]);
        keys[6].expires_ms = Some(0);
        assert_eq!(deleted(&keys, "ada", 2 * HOUR).unwrap(), [7]);
        assert!(matches!(deleted(&keys, "ada", 200), Err(KeyError::SignInRate)));
    }

    #[test]
    fn a_full_namespace_replaces_only_expired_sign_ins() {
        let keys: Vec<_> = (0..MAX_PER_NAMESPACE as u64).map(|at| key(&at.to_string(), at)).collect();
        assert!(matches!(deleted(&keys, "ada", 2 * HOUR), Err(KeyError::TooManySignIns)));
        assert_eq!(deleted(&keys, "ada", 13 * HOUR).unwrap(), [0]);
    }

    #[test]
    fn old_sign_ins_are_deleted_and_named_keys_are_not() {
        let keys = [RoleKey { person: None, ..key("", 0) }, key("bob", 1), key("bob", 2)];
        assert_eq!(deleted(&keys, "ada", RETENTION_MS + 1).unwrap(), [1]);
    }
}
