//! Issues, checks, lists and revokes API keys, and stores which namespaces may issue them.

mod cache;
mod cleanup;
mod stored;

use std::{
    hash::{BuildHasher, RandomState},
    sync::Arc,
};

use parking_lot::RwLock;
use protocol::{
    EntityName,
    command::{Condition, MetaOp},
    document::Document,
};
use subtle::ConstantTimeEq;
use tokio::sync::{Mutex, MutexGuard};
use whisp_base::{clock, task::boxed};
use whisp_cluster::raft::{Groups, ProposeError};

pub(crate) use self::cleanup::has_keys_or_shares;
pub use self::stored::KEY_PREFIX;
use self::{
    cache::{ApiKeys, Cache},
    stored::{Access, Record, StoredKey, document_key},
};
pub use self::{
    cleanup::{namespace_removal, removal},
    stored::{KeyId, Sharing},
};
use super::{ApiId, Policies};

/// Keys that the owner may issue for one API. Other namespaces cannot use up this quota.
const MAX_OWNER_KEYS: usize = 1000;
/// Keys that one other namespace may issue for one API.
const MAX_NAMESPACE_KEYS: usize = 20;
/// Keys of all other namespaces for one API. Bounds the transaction that deletes the API.
const MAX_SHARED_KEYS: usize = 4000;
const MAX_NAMESPACES: usize = 100;
const MAX_NAME_CHARS: usize = 128;

/// The API that a management call is about.
#[derive(Debug, Clone)]
pub struct Target {
    pub id: ApiId,
    pub base_path: String,
    pub url: String,
    pub uses_keys: bool,
    /// Holds while the API's document is the one that these fields came from.
    pub unchanged: Condition,
}

/// A key without its secret.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyInfo {
    pub id: KeyId,
    pub name: String,
    /// The namespace that issued it.
    pub namespace: EntityName,
    pub created_ms: u64,
    /// False while the API is not shared with `namespace`.
    pub enabled: bool,
}

/// A new key. Its secret cannot be recovered later.
pub struct IssuedKey {
    pub info: KeyInfo,
    pub secret: String,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct SharedApi {
    pub owner: EntityName,
    pub base_path: String,
}

/// Why a management call failed. The texts are meant for the caller.
#[derive(Debug, thiserror::Error)]
pub enum KeyError {
    /// Callers must not be able to tell this from a missing API.
    #[error("The API does not exist or is not shared with this namespace.")]
    NotShared,
    #[error("The key does not exist.")]
    UnknownKey,
    #[error("The API does not check keys. Add an apiKey entry to its securityDefinitions first.")]
    NoKeyPolicy,
    #[error("A key's name must have at most {MAX_NAME_CHARS} characters, and no control characters.")]
    InvalidName,
    #[error("An API can be shared with at most {MAX_NAMESPACES} named namespaces.")]
    TooManyNamespaces,
    #[error("The API already has its limit of {limit} keys from {issuer}. Revoke one first.")]
    TooManyKeys { limit: usize, issuer: &'static str },
    /// Nothing was written. Retry with a current [`Target`].
    #[error("The API or its keys were changed concurrently.")]
    Conflict,
    #[error(transparent)]
    Propose(#[from] ProposeError),
}

/// The verdict on a presented secret.
pub(super) enum Check {
    Valid(KeyId),
    /// Genuine, but its namespace lost the share.
    Disabled(KeyId),
    Unknown,
}

pub(super) struct Keys {
    groups: Groups,
    cache: Arc<RwLock<Cache>>,
    /// Serialize this node's writes per API, by hash, because concurrent ones would fail each other's condition.
    writers: [Mutex<()>; 32],
    hasher: RandomState,
}

impl Keys {
    pub fn start(groups: &Groups) -> Self {
        let cache = Cache::follow(groups);
        Self { groups: groups.clone(), cache, writers: Default::default(), hasher: RandomState::new() }
    }

    pub fn check(&self, api: &ApiId, client_id: Option<&str>, secret: &str) -> Check {
        let id = KeyId::in_secret(secret).filter(|id| client_id.is_none_or(|client_id| client_id.parse() == Ok(*id)));
        let Some(id) = id else { return Check::Unknown };
        let hash = stored::hash(secret);
        let cache = self.cache.read();
        let Some(entry) = cache.0.get(&*api.id) else { return Check::Unknown };
        match entry.keys.get(&id).filter(|key| key.hash.ct_eq(&hash).into()) {
            Some(key) if entry.allows(&api.owner, &key.namespace) => Check::Valid(id),
            Some(_) => Check::Disabled(id),
            None => Check::Unknown,
        }
    }

    fn read<T>(&self, api: &ApiId, read: impl FnOnce(&ApiKeys) -> T) -> T {
        match self.cache.read().0.get(&*api.id) {
            Some(entry) => read(entry),
            None => read(&ApiKeys::default()),
        }
    }

    async fn lock(&self, api: &ApiId) -> MutexGuard<'_, ()> {
        self.writers[self.hasher.hash_one(&api.id) as usize % self.writers.len()].lock().await
    }

    async fn write(&self, conditions: Vec<Condition>, ops: Vec<MetaOp>) -> Result<(), KeyError> {
        self.groups.write_if(conditions, ops).await?.map(drop).ok_or(KeyError::Conflict)
    }
}

impl Policies {
    /// Issues a key on behalf of `caller`, which owns the API or has a share of it.
    ///
    /// # Errors
    /// [`KeyError`].
    #[boxed]
    pub async fn issue_key(&self, target: &Target, caller: &EntityName, name: &str) -> Result<IssuedKey, KeyError> {
        if name.chars().count() > MAX_NAME_CHARS || name.contains(char::is_control) {
            return Err(KeyError::InvalidName);
        }
        let (keys, api) = (&self.0.keys, &target.id);
        let _writing = keys.lock(api).await;
        let (revision, sharing) = keys.read(api, |entry| {
            check_issue(target, entry, caller).map(|()| (entry.revision(), entry.sharing().clone()))
        })?;
        let id = KeyId(rand::random());
        let (secret, document) = (id.new_secret(), document_key(&api.id, id));
        let key = StoredKey {
            namespace: caller.clone(),
            name: name.to_owned(),
            created_ms: clock::unix_ms(),
            hash: stored::hash(&secret),
        };
        let info = key_info(id, &key, true);
        let conditions =
            vec![target.unchanged.clone(), Record::unchanged(&api.id, revision), Record::unchanged(&document, None)];
        keys.write(conditions, vec![put_access(target, sharing), Record::Key(key).put(&document)]).await?;
        Ok(IssuedKey { info, secret })
    }

    /// The keys that `caller` issued, or all keys for the owner, the oldest first.
    ///
    /// # Errors
    /// [`KeyError::NotShared`] if `caller` has neither a share nor keys.
    pub fn list_keys(&self, api: &ApiId, caller: &EntityName) -> Result<Vec<KeyInfo>, KeyError> {
        let mut listed = self.0.keys.read(api, |entry| {
            let visible = entry.keys.iter().filter(|(_, key)| manages(api, caller, key));
            let listed: Vec<_> =
                visible.map(|(id, key)| key_info(*id, key, entry.allows(&api.owner, &key.namespace))).collect();
            if listed.is_empty() && !entry.allows(&api.owner, caller) { Err(KeyError::NotShared) } else { Ok(listed) }
        })?;
        listed.sort_by_key(|key| (key.created_ms, key.id));
        Ok(listed)
    }

    /// Deletes a key that [`Self::list_keys`] shows to `caller`.
    ///
    /// # Errors
    /// [`KeyError`].
    #[boxed]
    pub async fn revoke_key(&self, api: &ApiId, caller: &EntityName, id: KeyId) -> Result<KeyInfo, KeyError> {
        let key = self.list_keys(api, caller)?.into_iter().find(|key| key.id == id).ok_or(KeyError::UnknownKey)?;
        self.0.keys.write(Vec::new(), vec![Record::delete(&document_key(&api.id, id))]).await?;
        Ok(KeyInfo { enabled: false, ..key })
    }

    pub fn sharing(&self, api: &ApiId) -> Sharing {
        self.0.keys.read(api, |entry| entry.sharing().clone())
    }

    /// Replaces the API's sharing. Keys of namespaces that it leaves out are disabled until they are included again.
    ///
    /// # Errors
    /// [`KeyError`].
    #[boxed]
    pub async fn share(&self, target: &Target, sharing: Sharing) -> Result<(), KeyError> {
        if matches!(&sharing, Sharing::Namespaces(namespaces) if namespaces.len() > MAX_NAMESPACES) {
            return Err(KeyError::TooManyNamespaces);
        }
        // Shares can still be withdrawn after the API has stopped checking keys.
        let is_withdrawal = sharing == Sharing::Private && self.sharing(&target.id) != Sharing::Private;
        if !target.uses_keys && !is_withdrawal {
            return Err(KeyError::NoKeyPolicy);
        }
        let _writing = self.0.keys.lock(&target.id).await;
        self.0.keys.write(vec![target.unchanged.clone()], vec![put_access(target, sharing)]).await
    }

    /// The APIs of other namespaces for which `caller` may issue keys, sorted.
    pub fn shared_with(&self, caller: &EntityName) -> Vec<SharedApi> {
        let cache = self.0.keys.cache.read();
        let mut shared: Vec<SharedApi> = (cache.0.values().filter_map(|entry| entry.access.as_ref()))
            .filter(|(_, access)| access.owner != *caller && access.sharing.includes(caller))
            .map(|(_, access)| SharedApi { owner: access.owner.clone(), base_path: access.base_path.clone() })
            .collect();
        drop(cache);
        shared.sort();
        shared
    }
}

fn check_issue(target: &Target, entry: &ApiKeys, caller: &EntityName) -> Result<(), KeyError> {
    let owner = &target.id.owner;
    if !entry.allows(owner, caller) {
        return Err(KeyError::NotShared);
    }
    if !target.uses_keys {
        return Err(KeyError::NoKeyPolicy);
    }
    let issued_by = |namespace: &EntityName| entry.keys.values().filter(|key| key.namespace == *namespace).count();
    let limit = if caller == owner { MAX_OWNER_KEYS } else { MAX_NAMESPACE_KEYS };
    if issued_by(caller) >= limit {
        return Err(KeyError::TooManyKeys { limit, issuer: "this namespace" });
    }
    if caller != owner && entry.keys.len() - issued_by(owner) >= MAX_SHARED_KEYS {
        return Err(KeyError::TooManyKeys { limit: MAX_SHARED_KEYS, issuer: "other namespaces" });
    }
    Ok(())
}

fn manages(api: &ApiId, caller: &EntityName, key: &StoredKey) -> bool {
    *caller == api.owner || *caller == key.namespace
}

fn put_access(target: &Target, sharing: Sharing) -> MetaOp {
    let access = Access { owner: target.id.owner.clone(), base_path: target.base_path.clone(), sharing };
    Record::Access(access).put(&target.id.id)
}

fn key_info(id: KeyId, key: &StoredKey, enabled: bool) -> KeyInfo {
    KeyInfo { id, name: key.name.clone(), namespace: key.namespace.clone(), created_ms: key.created_ms, enabled }
}
