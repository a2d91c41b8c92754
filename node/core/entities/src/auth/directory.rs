//! All credentials in memory.

use std::{
    collections::{BTreeMap, HashMap, HashSet},
    ops::ControlFlow,
    sync::Arc,
};

use parking_lot::RwLock;
use protocol::{
    EntityName,
    call::{ActionCall, Principal},
    codec,
    command::MetaKey,
    document::Table,
    identity::{Identity, Subject, UserDeletion},
};
use raft_store::{MetaChange, MetaReader, StoreError};
use whisp_base::clock;

use super::{
    Role, Standing,
    generations::GenerationIndex,
    role_keys::index::{Index, NamedKey},
};

/// The subjects and named keys in `meta` as of the last applied entry. [`Directory::meta_applied`] runs before a write is
/// acknowledged, so a deleted or blocked key is rejected from then on.
pub struct Directory {
    reader: MetaReader,
    state: RwLock<State>,
}

#[derive(Default)]
struct State {
    /// By uuid; those of blocked subjects are not here.
    credentials: HashMap<Arc<str>, UserKey>,
    named: Index,
    /// Blocked subjects, by name: an accepted activation may carry a key that no longer exists.
    blocked: HashSet<Arc<str>>,
    /// The subject of each key of a blocked subject, by uuid.
    suspended: HashMap<String, Arc<str>>,
    /// The identities of each subject in `credentials`.
    identities: HashMap<Arc<str>, Vec<Arc<Identity>>>,
    /// The identities in `credentials` by namespace and subject. Sorted, so that every node picks the same owner.
    owners: HashMap<EntityName, BTreeMap<Arc<str>, Arc<Identity>>>,
    generations: GenerationIndex,
    /// A reload failed: what is here may be wrong.
    unusable: bool,
}

struct UserKey {
    identity: Arc<Identity>,
    mac: [u8; 32],
    sealed: Arc<[u8]>,
}

/// What is known of a uuid.
pub(super) struct Credential {
    pub identity: Arc<Identity>,
    pub mac: [u8; 32],
    pub kind: Kind,
}

pub(super) enum Kind {
    /// A user's own key. `is_shared`: the namespace has or had a key below owner.
    User { sealed: Arc<[u8]>, is_shared: bool },
    /// `account` is the identity of its user's own key.
    Named { key: Arc<NamedKey>, account: Arc<Identity> },
}

impl Credential {
    pub fn role(&self) -> Role {
        match &self.kind {
            Kind::User { .. } => Role::Owner,
            Kind::Named { key, .. } => key.stored.role,
        }
    }

    pub fn is_withheld(&self) -> bool {
        !matches!(self.kind, Kind::User { is_shared: false, .. })
    }
}

/// The directory failed to load, so no credentials can be verified.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("failed to read users from the store")]
pub struct DirectoryError;

impl Directory {
    /// Reads everything. Blocking; before the groups start, or changes would be missed.
    ///
    /// # Errors
    /// [`StoreError`] if the store cannot be read.
    pub fn load(reader: MetaReader) -> Result<Self, StoreError> {
        let state = RwLock::new(read(&reader)?);
        Ok(Self { reader, state })
    }

    /// Follows what was applied. Called in order, by the observer of `meta`.
    pub fn meta_applied(&self, changes: &[MetaChange]) {
        // Most writes are about entities: do not take the lock for them.
        let relevant = |change: &&MetaChange| match change {
            MetaChange::Put { key, .. } | MetaChange::Deleted(key) => {
                matches!(
                    key,
                    MetaKey::Subject(_) | MetaKey::Document(Table::ROLE_KEYS | Table::DELETED_USERS | Table::PURGES, _)
                )
            }
            MetaChange::Reset => true,
            _ => false,
        };
        let mut changes = changes.iter().filter(relevant).peekable();
        if changes.peek().is_none() {
            return;
        }
        let mut state = self.state.write();
        for change in changes {
            match change {
                MetaChange::Put { key: MetaKey::Subject(name), value, .. } => state.put_subject(name, value),
                MetaChange::Deleted(MetaKey::Subject(name)) => state.remove_subject(name),
                MetaChange::Put { key: MetaKey::Document(Table::DELETED_USERS, key), revision, .. } => {
                    state.generations.put_deletion(key, *revision, clock::unix_ms())
                }
                MetaChange::Put { key: MetaKey::Document(Table::PURGES, key), value, .. } => {
                    state.generations.put_marker(key, value)
                }
                MetaChange::Put { key: MetaKey::Document(Table::ROLE_KEYS, path), revision, value } => {
                    state.named.put(path, *revision, value)
                }
                MetaChange::Deleted(MetaKey::Document(Table::ROLE_KEYS, path)) => state.named.remove(path),
                MetaChange::Reset => match read(&self.reader) {
                    Ok(mut read) => {
                        read.generations.keep_times(&state.generations, clock::unix_ms());
                        *state = read;
                    }
                    Err(error) => {
                        tracing::error!(
                            %error,
                            "failed to read users from the store; all logins will fail"
                        );
                        *state = State { unusable: true, ..State::default() };
                    }
                },
                _ => {}
            }
        }
    }

    /// Whether `uuid` is that of a blocked user's own key, or of a named key that such a user has created.
    pub(super) fn is_suspended(&self, uuid: &str) -> bool {
        let state = self.state.read();
        state.suspended.contains_key(uuid) || state.named.get(uuid).is_some() && state.credential(uuid).is_none()
    }

    pub(super) fn is_blocked(&self, subject: &str) -> bool {
        self.state.read().blocked.contains(subject)
    }

    /// `None` if the caller of `work` has the namespace under another key than the one that it used.
    pub(super) fn standing(&self, work: &ActionCall) -> Result<Option<Standing>, DirectoryError> {
        let state = self.state.read();
        if state.unusable {
            return Err(DirectoryError);
        }
        Ok(match &work.principal {
            Principal::Key(uuid) => state.standing_of_key(work, uuid),
            Principal::Namespace { generation } if *generation < state.generation(&work.namespace) => {
                Some(Standing::Deleted)
            }
            Principal::Namespace { .. } if state.owners.contains_key(&work.namespace) => Some(Standing::Active),
            Principal::Namespace { .. } => Some(Standing::Blocked),
        })
    }

    /// See [`Principal::Namespace`].
    pub(super) fn generation(&self, namespace: &EntityName) -> u64 {
        self.state.read().generation(namespace)
    }

    pub(super) fn with_generations<T>(&self, read: impl FnOnce(&GenerationIndex) -> T) -> T {
        read(&self.state.read().generations)
    }

    /// `preferred` if that is an unblocked user of `namespace`, and otherwise the first one by name.
    pub(super) fn acting_user(&self, namespace: &EntityName, preferred: &str) -> Option<Arc<Identity>> {
        self.state.read().acting_user(namespace, preferred).cloned()
    }

    /// Whether `namespace` has or had a key below owner.
    pub(super) fn is_shared(&self, namespace: &EntityName) -> bool {
        self.state.read().named.is_shared(namespace)
    }

    pub(super) fn reader(&self) -> &MetaReader {
        &self.reader
    }

    pub(super) fn credential(&self, uuid: &str) -> Result<Option<Credential>, DirectoryError> {
        let state = self.state.read();
        if state.unusable { Err(DirectoryError) } else { Ok(state.credential(uuid)) }
    }

    pub(super) fn named_key(&self, uuid: &str) -> Option<Arc<NamedKey>> {
        self.state.read().named.get(uuid).cloned()
    }

    pub(super) fn named_keys(&self) -> Vec<Arc<NamedKey>> {
        self.state.read().named.all()
    }

    pub(super) fn owner(&self, namespace: &EntityName) -> Result<Option<Arc<Identity>>, DirectoryError> {
        let state = self.state.read();
        if state.unusable {
            return Err(DirectoryError);
        }
        Ok(state.owners.get(namespace).and_then(|subjects| subjects.values().next()).cloned())
    }
}

impl State {
    fn credential(&self, uuid: &str) -> Option<Credential> {
        if let Some(UserKey { identity, mac, sealed }) = self.credentials.get(uuid) {
            let kind = Kind::User { sealed: Arc::clone(sealed), is_shared: self.named.is_shared(&identity.namespace) };
            return Some(Credential { identity: Arc::clone(identity), mac: *mac, kind });
        }
        let key = self.named.get(uuid)?;
        let account = self.acting_user(&key.identity.namespace, &key.identity.subject)?;
        let identity = if account.subject == key.identity.subject {
            Arc::clone(&key.identity)
        } else if key.stored.person.is_some() {
            // A sign-in is a person's own access, so it does not depend on the user that it was issued under.
            Arc::new(Identity { uuid: key.stored.uuid.clone(), ..Identity::clone(account) })
        } else {
            return None;
        };
        let kind = Kind::Named { key: Arc::clone(key), account: Arc::clone(account) };
        Some(Credential { identity, mac: key.stored.mac, kind })
    }

    fn standing_of_key(&self, work: &ActionCall, uuid: &str) -> Option<Standing> {
        let subject = work.subject.as_str();
        let has_namespace = || self.owners.get(&work.namespace).is_some_and(|users| users.contains_key(subject));
        match self.credential(uuid).map(|credential| credential.kind) {
            Some(Kind::Named { key, .. }) if key.stored.person.is_some() => Some(Standing::Active),
            _ if self.blocked.contains(subject) => Some(Standing::Blocked),
            Some(_) => Some(Standing::Active),
            None => (!has_namespace()).then_some(Standing::Deleted),
        }
    }

    fn acting_user(&self, namespace: &EntityName, preferred: &str) -> Option<&Arc<Identity>> {
        let users = self.owners.get(namespace)?;
        users.get(preferred).or_else(|| users.values().next())
    }

    fn generation(&self, namespace: &EntityName) -> u64 {
        self.generations.current(namespace).number
    }

    fn put_subject(&mut self, name: &str, value: &[u8]) {
        self.remove_subject(name);
        match codec::decode::<Subject>(value) {
            Ok(subject) => self.add_subject(subject),
            // Written by a newer version, or damaged: that subject cannot log in, the others can.
            Err(error) => {
                tracing::error!(subject = name, %error, "failed to decode a stored subject")
            }
        }
    }

    fn add_subject(&mut self, subject: Subject) {
        let name: Arc<str> = subject.subject.as_str().into();
        if subject.blocked {
            self.suspended.extend(subject.namespaces.into_iter().map(|key| (key.uuid, Arc::clone(&name))));
            self.blocked.insert(name);
            return;
        }
        for key in subject.namespaces {
            let uuid: Arc<str> = key.uuid.as_str().into();
            let identity =
                Arc::new(Identity { subject: subject.subject.clone(), namespace: key.namespace, uuid: key.uuid });
            self.owners.entry(identity.namespace.clone()).or_default().insert(Arc::clone(&name), Arc::clone(&identity));
            self.identities.entry(Arc::clone(&name)).or_default().push(Arc::clone(&identity));
            self.credentials.insert(uuid, UserKey { identity, mac: key.mac, sealed: key.sealed.into() });
        }
    }

    fn remove_subject(&mut self, name: &str) {
        if self.blocked.remove(name) {
            self.suspended.retain(|_, subject| &**subject != name);
        }
        for identity in self.identities.remove(name).unwrap_or_default() {
            self.credentials.remove(identity.uuid.as_str());
            if let Some(subjects) = self.owners.get_mut(&identity.namespace) {
                subjects.remove(name);
                if subjects.is_empty() {
                    self.owners.remove(&identity.namespace);
                }
            }
        }
    }
}

fn read(reader: &MetaReader) -> Result<State, StoreError> {
    let mut state = State::default();
    reader.visit_subjects(&mut |name, stored| {
        state.put_subject(&name, &stored.value);
        ControlFlow::Continue(())
    })?;
    reader.visit_documents(Table::ROLE_KEYS, "", &mut |path, stored| {
        state.named.put(&path, stored.revision, &stored.value);
        ControlFlow::Continue(())
    })?;
    reader.visit_documents(Table::DELETED_USERS, "", &mut |key, stored| {
        // When an earlier process learned of the deletion is not stored, and the deletion's own time comes closest.
        let deleted_ms = codec::decode(&stored.value).map_or(0, |deletion: UserDeletion| deletion.deleted_ms);
        state.generations.put_deletion(&key, stored.revision, deleted_ms);
        ControlFlow::Continue(())
    })?;
    reader.visit_documents(Table::PURGES, "", &mut |key, stored| {
        state.generations.put_marker(&key, &stored.value);
        ControlFlow::Continue(())
    })?;
    Ok(state)
}
