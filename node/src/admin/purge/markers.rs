//! The markers in `meta` through which a purge reaches the nodes that were away.
//!
//! Pools and logs are keyed by generation, so a later user is safe before a node acts on a marker. Acting on it stops the
//! code that still runs, and deletes the data.

use std::collections::HashMap;

use parking_lot::Mutex;
use protocol::{
    EntityName, Revision,
    command::MetaKey,
    document::{Document, Table},
    identity::UserDeletion,
    purge::PurgeMarker,
};
use raft_store::MetaReader;
use tokio::runtime::Handle;
use whisp_base::{
    background::{Controller, PassError, loops::PURGES},
    task,
};
use whisp_entities::{EntityError, auth::Generation};
use whisp_invoke::NodePurges;

use super::{foreign_feeds, nodes, require_no_user, survey};
use crate::admin::{AdminState, error::AdminError};

/// Marks the generations before the current one as purged, which also ends other namespaces' references to the name.
pub(super) async fn write(admin: &AdminState, namespace: &EntityName) -> Result<(), AdminError> {
    let (groups, purges) = (&admin.nodes.groups, NodePurges(&admin.nodes.invoker));
    require_no_user(admin, namespace).await?;
    foreign_feeds::detach(admin, namespace).await?;
    let generation = purges.generations().current(namespace).number;
    let written_at = survey::read(admin, namespace, revision).await?;
    if !is_current(written_at, generation) {
        // A user that is created meanwhile belongs to this generation, and so loses nothing.
        let deleted_at = (generation > 0).then_some(Revision(generation));
        let conditions = vec![
            UserDeletion::unchanged(&UserDeletion::last_user_key(namespace), deleted_at),
            PurgeMarker::unchanged(namespace.as_str(), written_at),
        ];
        groups.write_if(conditions, vec![PurgeMarker { generation }.put(namespace.as_str())]).await?;
    }
    Ok(())
}

/// The revision of the namespace's marker, if it has one.
pub(super) fn revision(meta: &MetaReader, namespace: &EntityName) -> Result<Option<Revision>, EntityError> {
    Ok(meta.get(&PurgeMarker::meta_key(namespace.as_str()))?.map(|marker| marker.revision))
}

/// Whether the marker with the revision `written_at` is newer than the deletion that began `generation`.
pub(super) fn is_current(written_at: Option<Revision>, generation: u64) -> bool {
    written_at.is_some_and(|written_at| written_at.0 > generation)
}

/// Acts on the markers until the node stops.
pub(super) fn follow(admin: &AdminState, runtime: &Handle) {
    let groups = admin.nodes.groups.clone();
    let queue = groups.changed_keys(|key| match key {
        MetaKey::Document(Table::PURGES, namespace) => EntityName::new(namespace).ok(),
        _ => None,
    });
    let seen = Mutex::new(NodePurges(&admin.nodes.invoker).generations().purged());
    let follower = MarkerFollower { admin: admin.clone(), seen };
    task::spawn_on(runtime, async move {
        groups.stopped().run_until_cancelled(PURGES.supervise(|| PURGES.control(&follower, &queue))).await;
    });
}

struct MarkerFollower {
    admin: AdminState,
    /// Statistics have no generation, so each marker deletes them only once.
    seen: Mutex<HashMap<EntityName, Generation>>,
}

impl Controller for MarkerFollower {
    type Key = EntityName;

    async fn full_pass(&self) -> Result<Vec<EntityName>, PassError> {
        Ok(NodePurges(&self.admin.nodes.invoker).generations().purged().into_keys().collect())
    }

    async fn reconcile(&self, namespaces: &[EntityName]) -> Result<(), PassError> {
        let purges = NodePurges(&self.admin.nodes.invoker);
        let mut oldest = HashMap::new();
        for namespace in namespaces {
            let generation = purges.generations().oldest(namespace);
            let previous = self.seen.lock().insert(namespace.clone(), generation).unwrap_or_default();
            if previous.number < generation.number {
                nodes::delete_statistics(&self.admin, namespace);
            }
            oldest.insert(namespace.clone(), generation);
        }
        Ok(purges.discard_before(oldest).await?)
    }
}
