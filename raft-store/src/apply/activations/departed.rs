//! Deletes what a shard keeps for each node, once `meta` has forgotten the node's sessions.

use std::ops::ControlFlow;

use protocol::{NodeId, command::ShardReply, forgotten::ForgottenSessions};

use super::{Batch, usage};
use crate::{
    apply::{self, State},
    error::StoreError,
    key_spaces::{Fences, Forgotten, KeySpace, KvOutcomes},
};

/// Every forgotten session was fenced before, so it holds no work, and the fences list the nodes to clean up.
pub fn forget(
    state: &mut impl State,
    now_ms: u64,
    forgotten: &ForgottenSessions,
    batch: &mut Batch,
) -> Result<ShardReply, StoreError> {
    if !forgotten.is_newer_than(batch.forgotten(state)?) {
        return Ok(ShardReply::Finished);
    }
    apply::put::<Forgotten>(state, &(), forgotten);
    batch.forgotten = None;
    batch.fences.clear();
    for (node, fenced) in apply::entries::<Fences>(state)? {
        if !forgotten.keeps(node) && fenced <= forgotten.highest(node) {
            apply::delete::<Fences>(state, &node);
            delete_outcomes(state, node, forgotten)?;
            usage::depart(state, now_ms, node)?;
        }
    }
    Ok(ShardReply::Finished)
}

/// The node may have returned already, so the outcomes of a newer session stay.
fn delete_outcomes(state: &mut impl State, node: NodeId, forgotten: &ForgottenSessions) -> Result<(), StoreError> {
    let mut keys = Vec::new();
    state.scan(&KvOutcomes::key(&(node, 0)), &KvOutcomes::key(&(node, u32::MAX)), &mut |key, value| {
        let (origin, _) = apply::value::<KvOutcomes>(value)?;
        if forgotten.contains(origin.session) {
            keys.push(key.to_vec());
        }
        Ok(ControlFlow::Continue(()))
    })?;
    keys.into_iter().for_each(|key| state.delete(key));
    Ok(())
}
