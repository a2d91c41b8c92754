//! Reads of the group `meta`.

use std::{
    collections::BTreeSet,
    ops::ControlFlow,
    sync::{Arc, atomic::Ordering},
};

use protocol::{
    EntityName, FullyQualifiedName, Revision, SessionId, command::MetaKey, document::Table, entity::Collection,
    forgotten::ForgottenSessions,
};

use crate::{
    apply::meta::indexes,
    key_spaces::{AppList, text_prefix},
};
use crate::{
    apply::{self, ReadState, scan_prefix},
    error::StoreError,
    key_spaces::{
        CountKey, Counts, Forgotten, KeySpace, List, PackageList, Sessions, Values, auth_keys_prefix, entities_prefix,
        generation_prefix, list_prefix, subjects_prefix,
    },
    store::{Group, Inner},
    types::GroupId,
    view::{Frozen, View},
};

/// A value of `meta` as stored.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Stored {
    /// Index of the entry that wrote it.
    pub revision: Revision,
    pub value: Vec<u8>,
}

/// A node's newest session and its name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NewestSession {
    pub session: SessionId,
    pub node_name: String,
    pub open: bool,
}

/// Reads `meta` as applied on this node. Cheap to clone.
#[derive(Clone)]
pub struct MetaReader {
    inner: Arc<Inner>,
    group: Arc<Group>,
}

impl MetaReader {
    pub(crate) fn new(inner: Arc<Inner>) -> Self {
        let group = inner.group(GroupId::Meta);
        Self { inner, group }
    }

    /// Index of the last applied entry whose changes were observed.
    pub fn applied(&self) -> u64 {
        self.group.applied.load(Ordering::Acquire)
    }

    /// The value of `key`.
    ///
    /// # Errors
    /// [`StoreError`] if the disk cannot be read, as for all methods of this type.
    pub fn get(&self, key: &MetaKey) -> Result<Option<Stored>, StoreError> {
        let generation = self.group.generation.read();
        let view = View { reads: self.inner.live(), prefix: generation_prefix(GroupId::Meta, *generation) };
        stored(&view, key)
    }

    /// Like [`Self::get`], without blocking.
    ///
    /// # Errors
    /// [`StoreError::NotAtHand`] if the value is not in memory or is large.
    pub fn get_at_hand(&self, key: &MetaKey) -> Result<Option<Stored>, StoreError> {
        let stored = self.inner.get_cached::<Values>(GroupId::Meta, &self.group, key)?;
        Ok(stored.map(|stored| Stored { revision: stored.revision, value: stored.value }))
    }

    /// Visits the names in a collection, most recently updated first: those of one package, or those of the whole
    /// namespace including its packages.
    pub fn visit_names(
        &self,
        namespace: &EntityName,
        collection: Collection,
        package: Option<&EntityName>,
        visit: &mut dyn FnMut(FullyQualifiedName) -> ControlFlow<()>,
    ) -> Result<(), StoreError> {
        scan_prefix(&self.frozen(), &list_prefix(namespace, collection, package), &mut |key, _| {
            let place = if package.is_some() { apply::key::<PackageList>(key)? } else { apply::key::<List>(key)? };
            Ok(visit(FullyQualifiedName::from(place)))
        })
    }

    /// The apps of `namespace`, most recently updated first. Below level 7, it returns all its actions.
    pub fn app_candidates(&self, namespace: &EntityName) -> Result<Vec<FullyQualifiedName>, StoreError> {
        let (view, mut names) = (self.frozen(), Vec::new());
        let is_indexed = indexes::exist(&view)?;
        let prefix = match is_indexed {
            true => text_prefix(AppList::NUMBER, namespace.as_str()),
            false => list_prefix(namespace, Collection::Actions, None),
        };
        scan_prefix(&view, &prefix, &mut |key, _| {
            let place = if is_indexed { apply::key::<AppList>(key)? } else { apply::key::<List>(key)? };
            names.push(FullyQualifiedName::from(place));
            Ok(ControlFlow::Continue(()))
        })?;
        Ok(names)
    }

    /// The newest `limit` audit entries with a revision below `before`, the newest first. `trail` is the beginning of
    /// their keys up to the slash, or empty for all trails.
    pub fn audit_entries(
        &self,
        trail: &str,
        before: Option<Revision>,
        limit: usize,
    ) -> Result<Vec<(String, Stored)>, StoreError> {
        super::audit::page(&self.frozen(), trail, before, limit)
    }

    /// How many names [`MetaReader::visit_names`] would visit. Reads one counter.
    pub fn count(
        &self,
        namespace: &EntityName,
        collection: Collection,
        package: Option<&EntityName>,
    ) -> Result<u64, StoreError> {
        let key = CountKey { namespace: namespace.clone(), collection, package: package.cloned() };
        Ok(apply::get::<Counts>(&self.frozen(), &key)?.unwrap_or(0))
    }

    /// The namespaces that have entities in `collection`.
    pub fn namespaces_with(&self, collection: Collection) -> Result<BTreeSet<EntityName>, StoreError> {
        let mut namespaces = BTreeSet::new();
        scan_prefix(&self.frozen(), &[Counts::NUMBER], &mut |key, _| {
            let key = apply::key::<Counts>(key)?;
            namespaces.extend((key.collection == collection).then_some(key.namespace));
            Ok(ControlFlow::Continue(()))
        })?;
        Ok(namespaces)
    }

    /// Visits all subjects by name.
    pub fn visit_subjects(&self, visit: &mut dyn FnMut(String, Stored) -> ControlFlow<()>) -> Result<(), StoreError> {
        self.visit_values(&subjects_prefix(), &mut |key, stored| match key {
            MetaKey::Subject(name) => visit(name, stored),
            _ => ControlFlow::Continue(()),
        })
    }

    /// Visits all credentials by uuid.
    pub fn visit_auth_keys(&self, visit: &mut dyn FnMut(String, Stored) -> ControlFlow<()>) -> Result<(), StoreError> {
        self.visit_values(&auth_keys_prefix(), &mut |key, stored| match key {
            MetaKey::AuthKey(uuid) => visit(uuid, stored),
            _ => ControlFlow::Continue(()),
        })
    }

    /// Visits all entities of all namespaces, by name.
    pub fn visit_entities(
        &self,
        visit: &mut dyn FnMut(FullyQualifiedName, Stored) -> ControlFlow<()>,
    ) -> Result<(), StoreError> {
        self.visit_values(&entities_prefix(), &mut |key, stored| match key {
            MetaKey::Entity(name) => visit(name, stored),
            _ => ControlFlow::Continue(()),
        })
    }

    /// Visits all entities and then all earlier versions of actions, which are entities too. One snapshot serves both,
    /// so a concurrent update or rollback cannot hide a version.
    pub fn visit_entities_and_versions(
        &self,
        visit: &mut dyn FnMut(MetaKey, Vec<u8>) -> ControlFlow<()>,
    ) -> Result<(), StoreError> {
        let (view, mut flow) = (self.frozen(), ControlFlow::Continue(()));
        for prefix in [entities_prefix(), Values::key(&MetaKey::Document(Table::ARCHIVED_ACTIONS, String::new()))] {
            if flow.is_continue() {
                scan_prefix(&view, &prefix, &mut |key, value| {
                    flow = visit(apply::key::<Values>(key)?, apply::value::<Values>(value)?.value);
                    Ok(flow)
                })?;
            }
        }
        Ok(())
    }

    /// Visits the documents of `table` whose keys begin with `prefix`, by key.
    pub fn visit_documents(
        &self,
        table: Table,
        prefix: &str,
        visit: &mut dyn FnMut(String, Stored) -> ControlFlow<()>,
    ) -> Result<(), StoreError> {
        let prefix = Values::key(&MetaKey::Document(table, prefix.to_owned()));
        self.visit_values(&prefix, &mut |key, stored| match key {
            MetaKey::Document(_, key) => visit(key, stored),
            _ => ControlFlow::Continue(()),
        })
    }

    /// The ended sessions of departed nodes, which [`Self::sessions`] omits.
    pub fn forgotten_sessions(&self) -> Result<ForgottenSessions, StoreError> {
        Ok(apply::get::<Forgotten>(&self.frozen(), &())?.unwrap_or_default())
    }

    /// The newest session of every node, by node. That of a departed compute node is deleted.
    pub fn sessions(&self) -> Result<Vec<NewestSession>, StoreError> {
        let mut sessions = Vec::new();
        scan_prefix(&self.frozen(), &[Sessions::NUMBER], &mut |key, value| {
            let node = apply::key::<Sessions>(key)?;
            let newest = apply::value::<Sessions>(value)?;
            let session = SessionId { node, incarnation: newest.incarnation };
            sessions.push(NewestSession { session, node_name: newest.node_name, open: newest.open });
            Ok(ControlFlow::Continue(()))
        })?;
        Ok(sessions)
    }

    fn visit_values(
        &self,
        prefix: &[u8],
        visit: &mut dyn FnMut(MetaKey, Stored) -> ControlFlow<()>,
    ) -> Result<(), StoreError> {
        scan_prefix(&self.frozen(), prefix, &mut |key, value| {
            let key = apply::key::<Values>(key)?;
            let stored = apply::value::<Values>(value)?;
            Ok(visit(key, Stored { revision: stored.revision, value: stored.value }))
        })
    }

    fn frozen(&self) -> View<Frozen<'_>> {
        self.inner.frozen(GroupId::Meta, &self.group)
    }
}

pub(super) fn stored(view: &impl ReadState, key: &MetaKey) -> Result<Option<Stored>, StoreError> {
    let stored = apply::get::<Values>(view, key)?;
    Ok(stored.map(|stored| Stored { revision: stored.revision, value: stored.value }))
}
