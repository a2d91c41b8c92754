//! The kinds that actions can be created with, and those that stored actions have.

use std::{
    borrow::Cow,
    collections::BTreeMap,
    ops::ControlFlow,
    sync::{Arc, atomic::Ordering},
};

use protocol::{
    FullyQualifiedName,
    entity::{Entity, Exec},
};
use whisp_cluster::entities::decode;
use whisp_containers::kinds::{BUILTIN, Kinds};
use whisp_transport::liveness::Members;

use super::{Entities, EntityError};

/// The stored actions of one kind.
#[derive(Debug)]
pub(crate) struct KindUsage {
    pub actions: u64,
    pub example: FullyQualifiedName,
}

/// Usage by kind. Sequences, blackbox and built-in actions have no entry.
pub(crate) type StoredKinds = BTreeMap<String, KindUsage>;

impl Entities {
    /// Allows the kinds that the live `members` run, in addition to this node's. Only the first call counts.
    pub(crate) fn allow_kinds_of(&self, members: Members) {
        self.0.members.get_or_init(|| members);
    }

    /// The kinds that actions can be created with: this node's and those of its live peers.
    pub(crate) fn cluster_kinds(&self) -> Cow<'_, Kinds> {
        match self.0.members.get() {
            Some(members) => self.0.kinds.including(members.peer_kinds().all()),
            None => Cow::Borrowed(&self.0.kinds),
        }
    }

    /// Scans all entities, unless none has changed since the last scan.
    pub(crate) async fn stored_kinds(&self) -> Result<Arc<StoredKinds>, EntityError> {
        self.reading(|entities| {
            // The lock is held during the scan, so that concurrent callers share it.
            let mut cached = entities.0.stored_kinds.lock();
            let changes = entities.0.caches.entity_changes.load(Ordering::SeqCst);
            if let Some((_, kinds)) = cached.as_ref().filter(|(scanned_at, _)| *scanned_at == changes) {
                return Ok(Arc::clone(kinds));
            }
            let mut kinds = StoredKinds::new();
            entities.0.meta.visit_entities(&mut |name, stored| {
                // A corrupt entity is reported when it is used.
                if let Ok(Entity::Action(action)) = decode(&name, &stored.value)
                    && let Exec::Managed { kind, .. } = action.exec
                    && kind != BUILTIN
                {
                    kinds.entry(kind).or_insert(KindUsage { actions: 0, example: name }).actions += 1;
                }
                ControlFlow::Continue(())
            })?;
            Ok(Arc::clone(&cached.insert((changes, Arc::new(kinds))).1))
        })
        .await
    }
}
