//! Named keys with a role: the commands of `whisp key`.
//!
//! A named key has its own uuid and the subject of the key that created it. It fails while that subject is blocked, and
//! is deleted when the subject loses the namespace. A sign-in passes to another user instead.

pub(super) mod index;
mod sign_ins;
pub(super) mod stored;
mod uses;

use std::sync::{Arc, atomic::Ordering};

use protocol::{
    EntityName,
    command::{Condition, MetaKey, MetaTxn},
    document::Document,
    identity::Identity,
};
use whisp_base::clock;
use whisp_cluster::raft::Groups;
pub use whisp_public_api::bodies::team::{KeyInfo, NewKey};

pub use self::sign_ins::Person;
use self::stored::{KeyUse, Keys, RoleKey, Team, path};
use super::{Authenticator, Credentials, Role, UserError, Users};

const MAX_NAME: usize = 60;
const MAX_KEYS: usize = 100;
const MAX_LIFETIME_MS: u64 = 3650 * 86_400_000;
/// Maximum attempts of a conflicting write.
const ATTEMPTS: u32 = 16;

pub struct RoleKeys {
    users: Users,
    authenticator: Arc<Authenticator>,
}

#[derive(Debug)]
pub struct CreatedKey {
    pub info: KeyInfo,
    pub credentials: Credentials,
    /// Whether it is the namespace's first key below owner.
    pub begins_sharing: bool,
}

#[derive(Debug, thiserror::Error)]
pub enum KeyError {
    // The name is not quoted: it may be a key that was pasted in its place.
    #[error(
        "A key's name must be 1 to {MAX_NAME} letters, digits, '-', '_', '.' or '@', and begin with a letter or digit."
    )]
    Name,
    #[error("A key's lifetime must be positive and at most 3650 days.")]
    Lifetime,
    #[error("The key '{0}' exists already. Revoke it, or choose another name.")]
    Exists(String),
    #[error("There is no key '{0}'. `whisp key list` shows the names.")]
    Unknown(String),
    #[error("The namespace has {MAX_KEYS} named keys, including expired ones. Revoke one first.")]
    TooMany,
    #[error("The caller's key has been deleted.")]
    CallerDeleted,
    #[error("The namespace '{0}' has no user, or only blocked ones. An operator can run `whisp user create`.")]
    NoUser(EntityName),
    #[error("You have signed in to this namespace {} times within an hour. Try again later.", sign_ins::MAX_PER_PERSON)]
    SignInRate,
    #[error("The namespace has {} sign-ins. Wait until one expires, or revoke one.", sign_ins::MAX_PER_NAMESPACE)]
    TooManySignIns,
    #[error("This key is not from a sign-in, so it stays valid.")]
    NotSignedIn,
    #[error(transparent)]
    Failed(#[from] UserError),
}

impl RoleKeys {
    pub fn new(groups: Groups, authenticator: Arc<Authenticator>) -> Self {
        Self { users: Users::new(groups, authenticator.data_key().clone()), authenticator }
    }

    /// Creates a key for the namespace of `owner`. Its secret cannot be read again.
    pub async fn create(&self, owner: &Identity, new: &NewKey) -> Result<CreatedKey, KeyError> {
        check_name(&new.name)?;
        if new.expires_in_ms.is_some_and(|lifetime| !(1..=MAX_LIFETIME_MS).contains(&lifetime)) {
            return Err(KeyError::Lifetime);
        }
        let (credentials, groups) = (Credentials::random(), &self.users.groups);
        let (created_ms, spread_ms) = clock::unix_ms_with_spread();
        let key = RoleKey {
            uuid: credentials.uuid.clone(),
            subject: owner.subject.clone(),
            role: new.role,
            mac: self.authenticator.data_key().mac(&credentials.key),
            created_ms,
            expires_ms: new.expires_in_ms.map(|lifetime| created_ms + spread_ms + lifetime),
            person: None,
        };
        let (at, owner_key) = (path(&owner.namespace, &new.name), MetaKey::AuthKey(owner.uuid.clone()));
        for _ in 0..ATTEMPTS {
            let keys = self.users.named_keys(&owner.namespace).await?;
            if keys.all.iter().any(|(other, ..)| *other == at) {
                return Err(KeyError::Exists(new.name.clone()));
            } else if keys.all.iter().filter(|(.., key)| key.person.is_none()).count() >= MAX_KEYS {
                return Err(KeyError::TooMany);
            } else if self.users.stored(&owner_key).await?.is_none() {
                return Err(KeyError::CallerDeleted);
            }
            let team = Team { had_lower_role: keys.team.had_lower_role || new.role < Role::Owner };
            let conditions = vec![keys.none_added, Condition::Exists(owner_key.clone())];
            let ops = key.creation(&owner.namespace, &at, &team).into();
            if groups.write_if(conditions, ops).await.map_err(UserError::from)?.is_some() {
                let begins_sharing = team.had_lower_role && !keys.team.had_lower_role;
                return Ok(CreatedKey { info: self.info(&at, key, None), credentials, begins_sharing });
            }
        }
        Err(UserError::Contended.into())
    }

    /// By name, without expired sign-ins.
    pub async fn list(&self, namespace: &EntityName) -> Result<Vec<KeyInfo>, KeyError> {
        let namespace = namespace.clone();
        let read = self.users.blocking(move |reader| {
            let keys = Keys::read(&reader, &namespace)?.all.into_iter();
            let keys = keys.filter(|(.., key)| key.person.is_none() || !key.has_expired(clock::unix_ms()));
            keys.map(|(at, _, key)| Ok((KeyUse::read(&reader, &at)?, at, key))).collect::<Result<Vec<_>, UserError>>()
        });
        Ok(read.await?.into_iter().map(|(used_ms, at, key)| self.info(&at, key, used_ms)).collect())
    }

    /// Returns the uuid that the key had.
    pub async fn revoke(&self, namespace: &EntityName, name: &str) -> Result<String, KeyError> {
        check_name(name)?;
        let at = path(namespace, name);
        for _ in 0..ATTEMPTS {
            let found = self.users.named_keys(namespace).await?.all.into_iter().find(|(other, ..)| *other == at);
            let (_, revision, key) = found.ok_or_else(|| KeyError::Unknown(name.to_owned()))?;
            let (conditions, ops) = (vec![RoleKey::unchanged(&at, Some(revision))], key.removal(&at).into());
            if self.users.groups.write_if(conditions, ops).await.map_err(UserError::from)?.is_some() {
                return Ok(key.uuid);
            }
        }
        Err(UserError::Contended.into())
    }

    fn info(&self, at: &str, key: RoleKey, stored_use: Option<u64>) -> KeyInfo {
        let here = self.authenticator.directory().named_key(&key.uuid).map(|key| key.used_ms.load(Ordering::Relaxed));
        KeyInfo {
            name: at.split_once('/').map_or(at, |(_, name)| name).to_owned(),
            role: key.role,
            uuid: key.uuid,
            subject: key.subject,
            created: key.created_ms,
            expires: key.expires_ms,
            last_used: stored_use.max(here.filter(|used_ms| *used_ms > 0)),
            person: key.person.map(|person| person.name),
        }
    }
}

impl Users {
    /// Extends `txn` to delete the named keys of `namespace` that `is_revoked` selects.
    pub(super) async fn revoke_named_keys(
        &self,
        namespace: &EntityName,
        is_revoked: impl Fn(&RoleKey) -> bool,
        txn: &mut MetaTxn,
    ) -> Result<(), UserError> {
        let keys = self.named_keys(namespace).await?;
        txn.conditions.push(keys.none_added);
        let revoked = keys.all.iter().filter(|(.., key)| is_revoked(key));
        txn.ops.extend(revoked.flat_map(|(at, _, key)| key.removal(at)));
        Ok(())
    }

    pub(super) async fn named_keys(&self, namespace: &EntityName) -> Result<Keys, UserError> {
        let namespace = namespace.clone();
        self.blocking(move |reader| Ok(Keys::read(&reader, &namespace)?)).await
    }
}

fn check_name(name: &str) -> Result<(), KeyError> {
    let is_plain = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.@".contains(&byte));
    let begins_well = name.starts_with(|first: char| first.is_ascii_alphanumeric());
    if is_plain && begins_well && name.len() <= MAX_NAME { Ok(()) } else { Err(KeyError::Name) }
}

#[cfg(test)]
mod tests {
    use protocol::codec::encode;

    use super::*;

    #[test]
    fn the_stored_bytes_are_frozen() {
        let (uuid, subject) = ("u".to_owned(), "s".to_owned());
        let key = RoleKey {
            uuid,
            subject,
            role: Role::Deployer,
            mac: [7; 32],
            created_ms: 2,
            expires_ms: Some(3),
            person: None,
        };
        let head = "0101000000000000007501000000000000007302000000";
        let expected = format!("{head}{}020000000000000001030000000000000000", "07".repeat(32));
        assert_eq!(hex::encode(encode(&key)), expected);
        let person = Person { provider: "p".to_owned(), id: "i".to_owned(), name: "n".to_owned() };
        assert_eq!(hex::encode(encode(&person)), "0101000000000000007001000000000000006901000000000000006e");
        assert_eq!(hex::encode(encode(&Team { had_lower_role: true })), "0101");
        assert_eq!(hex::encode(encode(&KeyUse { used_ms: 4 })), "010400000000000000");
    }
}
