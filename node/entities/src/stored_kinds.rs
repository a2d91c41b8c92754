//! The kinds that actions can be created with, and those that stored actions have.

use std::{
    borrow::Cow,
    collections::{BTreeMap, HashMap},
    ops::ControlFlow,
    sync::{Arc, atomic::Ordering},
};

use protocol::entity::{Action, Entity, Exec};
use raft_store::MetaReader;
use whisp_cluster::entities::decode;
use whisp_containers::kinds::{BUILTIN, Kinds};

use super::{Entities, EntityError, versions::visit_stable_versions};

/// The stored actions that have a version of one kind in service.
#[derive(Debug)]
pub struct KindUsage {
    pub actions: u64,
    /// Names one of them.
    pub example: String,
}

/// Usage by kind. Sequences, blackbox and built-in actions have no entry.
pub type StoredKinds = BTreeMap<String, KindUsage>;

impl Entities {
    /// The kinds that actions can be created with: this node's and those of its live peers.
    #[doc(hidden)]
    pub fn cluster_kinds(&self) -> Cow<'_, Kinds> {
        self.0.kinds.including(self.0.members.peer_kinds().all())
    }

    /// Scans all entities, unless none has changed since the last scan.
    #[doc(hidden)]
    pub async fn stored_kinds(&self) -> Result<Arc<StoredKinds>, EntityError> {
        self.reading(|entities| {
            // The lock is held during the scan, so that concurrent callers share it.
            let mut cached = entities.0.stored_kinds.lock();
            let changes = entities.0.caches.entity_changes.load(Ordering::SeqCst);
            if let Some((_, kinds)) = cached.as_ref().filter(|(scanned_at, _)| *scanned_at == changes) {
                return Ok(Arc::clone(kinds));
            }
            let kinds = scan(&entities.0.meta)?;
            Ok(Arc::clone(&cached.insert((changes, Arc::new(kinds))).1))
        })
        .await
    }
}

/// Counts the kinds of current versions and of the stable versions of canaries, each once per action.
fn scan(meta: &MetaReader) -> Result<StoredKinds, EntityError> {
    let mut stable_kinds = HashMap::new();
    visit_stable_versions(meta, |name, stable| stable_kinds.extend(managed_kind(stable).map(|kind| (name, kind))))?;

    let mut kinds = StoredKinds::new();
    meta.visit_entities(&mut |name, stored| {
        // A corrupt entity is reported when it is used.
        let Ok(Entity::Action(action)) = decode(&name, &stored.value) else { return ControlFlow::Continue(()) };
        let current = managed_kind(action);
        let stable = stable_kinds.remove(&name).filter(|kind| Some(kind) != current.as_ref());
        for (kind, role) in [(current, ""), (stable, " (in the stable version of its canary)")] {
            let Some(kind) = kind else { continue };
            kinds.entry(kind).or_insert_with(|| KindUsage { actions: 0, example: format!("{name}{role}") }).actions +=
                1;
        }
        ControlFlow::Continue(())
    })?;
    Ok(kinds)
}

fn managed_kind(action: Action) -> Option<String> {
    match action.exec {
        Exec::Managed { kind, .. } => (kind != BUILTIN).then_some(kind),
        Exec::Blackbox { .. } | Exec::Sequence { .. } => None,
    }
}
