//! The kinds that actions can be created with, and those that stored actions have.

use std::{
    borrow::Cow,
    collections::{BTreeMap, HashMap},
    ops::ControlFlow,
    sync::{Arc, atomic::Ordering},
};

use protocol::entity::{Action, Entity, Exec, exec::CodeBody};
use raft_store::MetaReader;
use whisp_cluster::entities::decode;
use whisp_containers::{
    kinds::{BUILTIN, Kinds, labels},
    runtime::archive::listing,
};
use whisp_plan::{BuildNeed, FileTree, PlanSettings};

use super::{Entities, EntityError, holds, versions::visit_stable_versions};

/// The stored actions that have a version of one kind in service.
#[derive(Debug)]
pub struct KindUsage {
    pub actions: u64,
    /// Names one of them.
    pub example: String,
}

/// Usage by placement label. Sequences, images and built-in actions have no entry.
pub type StoredKinds = BTreeMap<String, KindUsage>;

impl Entities {
    /// The kinds that actions can be created with: this node's, those that it builds and those of its live peers.
    pub fn cluster_kinds(&self) -> Cow<'_, Kinds> {
        self.0.kinds.including(self.0.members.peer_kinds().all())
    }

    /// Whether `code` runs only after a build, because no interpreter or image of the cluster takes it as it is.
    ///
    /// # Errors
    /// If the node is stopping.
    pub(crate) async fn kind_needs_build(&self, kind: &str, code: &CodeBody) -> Result<bool, EntityError> {
        if !self.0.kinds.is_built(kind) || !self.cluster_kinds().is_built(kind) {
            return Ok(false);
        }
        // Containers of such a kind take executables.
        if self.0.kinds.resolve(kind).is_some() {
            let (kind, code) = (kind.to_owned(), code.clone());
            if !self.reading(move |_| Ok(is_source(kind, code))).await? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Whether a live node runs the stored version `action` as it is.
    pub(crate) fn has_node_for(&self, action: &Action) -> bool {
        let (members, kinds, kind) = (&self.0.members, self.cluster_kinds(), action.exec.kind());
        let is_live = |label: &str| members.runs_here(label) || members.peer_kinds().all().contains(label);
        match labels::built_label(action) {
            Some(label) => is_live(&label),
            None => kinds.resolve(kind).is_some() && (!kinds.is_built(kind) || is_live(kind)),
        }
    }

    /// Scans all entities, unless none has changed since the last scan.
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

/// Binary code that is not a readable zip file is left to the container, which takes executables and tar files too.
fn is_source(kind: String, code: CodeBody) -> bool {
    let settings = PlanSettings { kind: Some(kind), is_single_file: !code.binary, ..PlanSettings::default() };
    let tree = if code.binary {
        // Listing checks the limits that bound the memory of the tree.
        let is_zip = code.bytes.starts_with(b"PK") && listing::list(&code.bytes, "").is_ok();
        is_zip.then(|| FileTree::zip(code.bytes).ok()).flatten()
    } else {
        Some(FileTree::memory([("source", code.bytes)]))
    };
    tree.is_some_and(|tree| whisp_plan::action_need(&tree, &settings) == BuildNeed::Compilation)
}

/// Counts the kinds of current versions and of the stable versions of canaries, each once per action. A held version
/// adds its kind if nothing else has it.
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
    for hold in holds::list(meta, "")? {
        if let Ok(Some((version, _))) = holds::read(meta, &hold)
            && let Some(kind) = managed_kind(version)
        {
            let example = format!("{} (in the version of the map {})", hold.action, hold.map);
            kinds.entry(kind).or_insert(KindUsage { actions: 1, example });
        }
    }
    Ok(kinds)
}

fn managed_kind(action: Action) -> Option<String> {
    if let Some(label) = labels::built_label(&action) {
        return Some(label);
    }
    match action.exec {
        Exec::Managed { kind, .. } => (kind != BUILTIN).then_some(kind),
        Exec::Blackbox { .. } | Exec::Sequence { .. } => None,
    }
}
