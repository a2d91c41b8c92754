//! Retains the version that serves a map, or that waiting calls name (`calls`). [`protocol::hold`] describes how a hold is
//! stored.
//!
//! `meta` and the map's shard have no common transaction, so a hold is taken before its map starts, and released after
//! the shard has reported the end. Meanwhile the version counts as in service.
//!
//! Only an action's own namespace holds a version, because the owner of a shared action must be able to withdraw one.
//! Another namespace's map lasts as long as its version stays in service.

mod calls;
#[cfg(test)]
mod tests;

use std::{ops::ControlFlow, sync::Arc};

use bytes::Bytes;
use protocol::{
    ActivationId, EntityName, ErrorCode, FullyQualifiedName, Revision,
    command::{Condition, MetaKey, MetaOp, MetaTxn},
    document::Table,
    entity::{Action, history::archive_keys},
    hold::{HeldVersion, HoldKey},
    messages,
};
use raft_store::{
    MetaReader,
    mistakes::{self, Mistake},
};
use whisp_base::task::boxed;

pub use self::calls::is_for_calls;
pub(crate) use self::calls::{RecentHolds, plan_for_compositions, plan_withdrawal};
use crate::{
    DiskUse, Entities, EntityError, Source, resolved::ResolvedAction, transactions::unchanged, versions::read_copy,
};

/// An attempt to take a hold fails if an update of the action overtakes it.
const ATTEMPTS: usize = 16;
/// Per namespace. It bounds the copies that refused requests leave until they are released.
const MAX_HOLDS: usize = 500;

/// Cheap to clone.
#[derive(Clone)]
pub struct VersionHolds {
    entities: Entities,
}

impl VersionHolds {
    pub fn new(entities: Entities) -> Self {
        Self { entities }
    }

    /// Holds for `map` the version that an invocation of `name` would run now. A canary is drawn once for the whole map.
    ///
    /// # Errors
    /// As [`Entities::resolve`], or if the hold cannot be committed.
    #[boxed]
    pub async fn take(
        &self,
        caller: &EntityName,
        name: &FullyQualifiedName,
        map: ActivationId,
    ) -> Result<(HeldVersion, Arc<ResolvedAction>), EntityError> {
        if self.list_of_maps(format!("{caller}/")).await?.len() >= MAX_HOLDS {
            let text =
                format!("The namespace has {MAX_HOLDS} unfinished or recently requested maps. Try again in a minute.");
            return Err(EntityError::refused(ErrorCode::TooManyRequests, text));
        }
        for _ in 0..ATTEMPTS {
            self.entities.up_to_date().await?;
            let newest = self.entities.resolve(caller, name).await?;
            let chosen = Arc::clone(&newest).routed();
            if !chosen.is_own_code_of(caller) {
                return Ok((held_version(&chosen, chosen.revision), chosen));
            }
            let hold = HoldKey { action: chosen.action.fqn(), revision: chosen.revision, map };
            if let Ok(taken_at) = self.entities.write(plan_hold(&hold, newest.revision), DiskUse::Grows).await? {
                return Ok((held_version(&chosen, taken_at), chosen));
            }
        }
        Err(EntityError::conflict(messages::CONCURRENT_MODIFICATION))
    }

    /// The version that the items of a map run. `None` if it is gone or `caller` has lost access, which the leader has
    /// confirmed.
    #[boxed]
    pub async fn resolve(
        &self,
        caller: &EntityName,
        held: &HeldVersion,
    ) -> Result<Option<Arc<ResolvedAction>>, EntityError> {
        if let Some(action) = self.resolve_locally(caller, held).await? {
            return Ok(Some(action));
        }
        self.entities.up_to_date().await?;
        self.resolve_locally(caller, held).await
    }

    async fn resolve_locally(
        &self,
        caller: &EntityName,
        held: &HeldVersion,
    ) -> Result<Option<Arc<ResolvedAction>>, EntityError> {
        match self.entities.pinned_action(caller, &held.action, held.binding.as_ref(), held.revision).await {
            // An entity of another kind has taken the name.
            Err(EntityError::Refused(ErrorCode::Conflict, _)) => Ok(None),
            outcome => outcome,
        }
    }

    /// The index at which `hold` was last taken, if this node's replica has it.
    #[boxed]
    pub async fn taken_at(&self, hold: &HoldKey) -> Result<Option<Revision>, EntityError> {
        let [entry, ..] = hold.meta_keys();
        self.entities.reading(move |entities| Ok(entities.0.meta.stored(&entry)?.map(|stored| stored.revision))).await
    }

    /// Does nothing if a rerun of the map has taken the hold again since `taken_at`.
    #[boxed]
    pub async fn release(&self, hold: &HoldKey, taken_at: Revision) -> Result<(), EntityError> {
        let [entry, ..] = hold.meta_keys();
        let ops = hold.meta_keys().map(MetaOp::Delete).into();
        let txn = MetaTxn { conditions: vec![Condition::At(entry, taken_at)], ops };
        self.entities.write(txn, DiskUse::Shrinks).await.map(drop)
    }

    /// The holds on this node's replica whose keys begin with `prefix`.
    #[boxed]
    pub async fn list(&self, prefix: String) -> Result<Vec<HoldKey>, EntityError> {
        self.entities.reading(move |entities| list(&entities.0.meta, &prefix)).await
    }

    /// Those of [`Self::list`] that maps have taken.
    #[boxed]
    pub async fn list_of_maps(&self, prefix: String) -> Result<Vec<HoldKey>, EntityError> {
        Ok(self.list(prefix).await?.into_iter().filter(|hold| !is_for_calls(hold)).collect())
    }
}

fn held_version(chosen: &ResolvedAction, taken_at: Revision) -> HeldVersion {
    HeldVersion {
        action: chosen.action.fqn(),
        binding: chosen.binding.clone(),
        revision: chosen.revision,
        version: chosen.action.version,
        taken_at,
    }
}

/// Copies the version of `hold`, which is the `newest` one or the stable one of its canary.
fn plan_hold(hold: &HoldKey, newest: Revision) -> MetaTxn {
    let name = &hold.action;
    let source = if hold.revision == newest {
        [MetaKey::Entity(name.clone()), MetaKey::Code(name.clone())]
    } else {
        archive_keys(name, hold.revision)
    };
    let conditions = vec![unchanged(name, Some(newest)), Condition::Exists(source[0].clone())];
    plan_copy(hold, source, conditions)
}

/// Stores `hold` with copies of an entity and its inline code.
fn plan_copy(hold: &HoldKey, [action, code]: [MetaKey; 2], conditions: Vec<Condition>) -> MetaTxn {
    let [entry, action_copy, code_copy] = hold.meta_keys();
    MetaTxn {
        conditions,
        ops: vec![
            MetaOp::Put { key: entry, value: Vec::new(), list: None },
            MetaOp::Copy { from: action, to: action_copy },
            MetaOp::Copy { from: code, to: code_copy },
        ],
    }
}

/// Blocks on the store, as the functions below do.
pub(crate) fn list(meta: &MetaReader, prefix: &str) -> Result<Vec<HoldKey>, EntityError> {
    let mut holds = Vec::new();
    meta.visit_documents(Table::VERSION_HOLDS, prefix, &mut |key, _| {
        holds.extend(HoldKey::parse(&key));
        ControlFlow::Continue(())
    })?;
    Ok(holds)
}

/// The version of `hold` with its inline code, unless the hold has been released.
pub(crate) fn read(meta: &MetaReader, hold: &HoldKey) -> Result<Option<(Action, Option<Bytes>)>, EntityError> {
    let [entry, action, code] = hold.meta_keys();
    match read_copy(meta, &hold.action, format_args!("r{}", hold.revision.0), [action, code]) {
        Err(_) if meta.stored(&entry)?.is_none() => Ok(None),
        copy => copy.map(Some),
    }
}

/// The `revision` of the action `name` with its inline code, if it has any hold.
pub(crate) fn find(
    meta: &MetaReader,
    name: &FullyQualifiedName,
    revision: Revision,
) -> Result<Option<(Action, Option<Bytes>)>, EntityError> {
    if mistakes::makes(Mistake::IgnoresHolds) {
        return Ok(None);
    }
    let holds = list(meta, &HoldKey::prefix(name, revision))?;
    holds.iter().find_map(|hold| read(meta, hold).transpose()).transpose()
}
