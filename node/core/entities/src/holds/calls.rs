//! Retains a version for the calls that name it, so that no update deletes it while they wait. An update holds a conductor
//! in the same way, for the compositions that have begun with it.
//!
//! All such calls share one hold. A node takes it again for a call unless it has done so within [`RENEWAL_INTERVAL`]. The
//! hold is released no earlier than a minute after it was last taken, and by then the shard has every call that relies
//! on it.

use std::time::Duration;

use protocol::{
    ActivationId, ErrorCode, FullyQualifiedName, Revision,
    command::{Condition, MetaKey, MetaOp},
    entity::{
        Action,
        history::{archive_keys, archive_prefix},
    },
    hold::HoldKey,
    level::FeatureLevel,
};
use raft_store::MetaReader;
use tokio::time::Instant;
use whisp_base::task::boxed;

use super::{VersionHolds, list, plan_copy};
use crate::{DiskUse, Entities, EntityError, cache::ReadCache, transactions::unchanged, versions::Selector};

/// A leader of an earlier release would look for a map, and release the hold.
const LEVEL: FeatureLevel = FeatureLevel::V8;
/// Stands in the stored key where a map has its ID.
const CALLS: ActivationId = ActivationId::from_bytes([0; 16]);
const RENEWAL_INTERVAL: Duration = Duration::from_secs(10);
/// How many holds a node remembers having taken.
const MAX_REMEMBERED: usize = 4096;

/// When this node last took each hold, unless the action or its history has changed since. Dependencies have no revision.
#[derive(Debug)]
pub(crate) struct RecentHolds(pub ReadCache<(FullyQualifiedName, Option<Revision>), Instant>);

impl Default for RecentHolds {
    fn default() -> Self {
        Self(ReadCache::new(MAX_REMEMBERED))
    }
}

/// Whether `hold` is that of the calls that name its version, and not that of a map.
pub fn is_for_calls(hold: &HoldKey) -> bool {
    hold.map == CALLS
}

impl VersionHolds {
    /// Call it right before accepting work that names the `revision` of the action stored as `name`.
    ///
    /// # Errors
    /// 404 if that version has left the history, so that new calls cannot prolong its hold · if the hold cannot be
    /// committed.
    #[boxed]
    pub async fn take_for_call(&self, name: &FullyQualifiedName, revision: Revision) -> Result<(), EntityError> {
        let (recent, key) = (&self.entities.0.caches.recent_holds.0, (name.clone(), Some(revision)));
        let is_recent = recent.get(&key).is_some_and(|taken| taken.elapsed() < RENEWAL_INTERVAL);
        if is_recent || !self.entities.0.groups.has_level(LEVEL) {
            return Ok(());
        }
        let (ticket, began) = (recent.begin(), Instant::now());
        let hold = HoldKey { action: name.clone(), revision, map: CALLS };
        let (current, archived) =
            ([MetaKey::Entity(name.clone()), MetaKey::Code(name.clone())], archive_keys(name, revision));
        // A version only moves from the first place to the second, so no update can make both attempts miss it.
        let places = [(unchanged(name, Some(revision)), current), (Condition::Exists(archived[0].clone()), archived)];
        for (is_there, source) in places {
            if self.entities.write(plan_copy(&hold, source, vec![is_there]), DiskUse::Grows).await?.is_ok() {
                recent.insert(ticket, key, began, vec![(name.clone(), None)], 1);
                return Ok(());
            }
        }
        let text = format!("The action has no version {}.", Selector::Revision(revision));
        Err(EntityError::refused(ErrorCode::NotFound, text))
    }
}

/// The ops with which an update holds the `replaced` version, if that is a conductor. They must precede its replacement.
pub(crate) fn plan_for_compositions(entities: &Entities, (revision, replaced): &(Revision, Action)) -> Vec<MetaOp> {
    if !replaced.is_conductor() || !entities.0.groups.has_level(LEVEL) {
        return Vec::new();
    }
    let name = replaced.fqn();
    let current = [MetaKey::Entity(name.clone()), MetaKey::Code(name.clone())];
    plan_copy(&HoldKey { action: name, revision: *revision, map: CALLS }, current, Vec::new()).ops
}

/// The ops that end the calls' holds on the versions of `name` that are `withdrawn`. Blocks on the store.
pub(crate) fn plan_withdrawal(
    meta: &MetaReader,
    name: &FullyQualifiedName,
    withdrawn: impl Fn(Revision) -> bool,
) -> Result<Vec<MetaOp>, EntityError> {
    let mut holds = list(meta, &archive_prefix(name))?;
    holds.retain(|hold| is_for_calls(hold) && withdrawn(hold.revision));
    Ok(holds.iter().flat_map(HoldKey::meta_keys).map(MetaOp::Delete).collect())
}
