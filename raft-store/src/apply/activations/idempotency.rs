//! Idempotency keys: bound together with an acceptance, and deleted after they expire.

use std::{ops::ControlFlow, sync::Arc};

use protocol::{
    Activation, ActivationId, EntityName,
    command::ShardReply,
    idempotency::{Binding, KeyClaim, KeyDigest, KeyRefusal, Keyed},
};
use protocol::{dropped_output, entity::Parameters, retry::annotation::NEXT_ATTEMPT};

use super::{Batch, accepted};
use crate::{
    apply::{self, State, scan_prefix},
    error::StoreError,
    key_spaces::{Ended, IdempotencyKeys, KeyCounts, KeyExpiries, KeySpace, KeyedResults},
};

/// Maximum number of keys that one op deletes, which bounds the time to apply it.
const EXPIRY_BATCH: usize = 1024;

/// Applies the op of `keyed` unless its key is taken, and binds the key if the op accepts its work.
pub fn accept(state: &mut impl State, now_ms: u64, keyed: &Keyed, batch: &mut Batch) -> Result<ShardReply, StoreError> {
    let claim = &keyed.claim;
    if let Some(binding) = apply::get::<IdempotencyKeys>(state, &(claim.namespace.clone(), claim.digest))? {
        if binding.id == keyed.id {
            // The proposal was repeated. Every op detects that by itself.
            return super::apply(state, now_ms, &keyed.op, batch);
        }
        match binding.refusal(claim, now_ms) {
            Some(refusal) => return Ok(ShardReply::KeyRefused(refusal)),
            None => unbind(state, &claim.namespace, claim.digest, binding.expires_ms, binding.id)?,
        }
    }
    // Expired keys do not count, whether or not `expire` has run since.
    if count(state, &claim.namespace)? >= claim.max_keys {
        expire_in(state, now_ms, &claim.namespace, EXPIRY_BATCH)?;
        if count(state, &claim.namespace)? >= claim.max_keys {
            return Ok(ShardReply::KeyRefused(KeyRefusal::TooManyKeys { allowed: claim.max_keys }));
        }
    }
    // Bind first: an op that also ends the activation keeps its result only if it has a key.
    let expires_ms = now_ms.saturating_add(batch.clock_spread_ms).saturating_add(claim.ttl_ms);
    bind(state, claim, keyed.id, expires_ms)?;
    let reply = super::apply(state, now_ms, &keyed.op, batch)?;
    if !matches!(reply, ShardReply::Accepted | ShardReply::Advanced) {
        unbind(state, &claim.namespace, claim.digest, expires_ms, keyed.id)?;
    }
    Ok(reply)
}

/// Ensures that `id` is never accepted, unless it already has been.
pub fn withdraw(state: &mut impl State, id: &ActivationId, batch: &mut Batch) -> Result<ShardReply, StoreError> {
    batch.forget(id);
    if accepted::is_known(state, id)? {
        return Ok(ShardReply::Duplicate);
    }
    apply::put::<Ended>(state, &(id.day(), *id), &());
    Ok(ShardReply::Finished)
}

/// Keeps `record`, which is not stored, for the repeated requests of its key, if it has one.
pub fn keep_result(state: &mut impl State, record: &Arc<Activation>) -> Result<(), StoreError> {
    let id = record.activation_id;
    if state.get(&KeyedResults::key(&id))?.is_some() {
        let record = Activation { logs: Vec::new(), ..Activation::clone(record) };
        apply::put::<KeyedResults>(state, &id, &Some(record));
    }
    Ok(())
}

/// Keeps the outcome of a record that is being deleted, so that a repeat with its key does not wait for a result.
pub fn keep_deleted(state: &mut impl State, summary: &Activation) -> Result<(), StoreError> {
    let id = summary.activation_id;
    if super::rules(state)?.keeps_keyed_results && state.get(&KeyedResults::key(&id))?.is_some() {
        let mut record = Activation { annotations: Parameters::default(), ..summary.clone() };
        if let Some(next) = summary.annotations.get(NEXT_ATTEMPT) {
            record.annotations.set(NEXT_ATTEMPT, next.clone());
        }
        record.annotations.set(dropped_output::ANNOTATION, true);
        dropped_output::replace_result(&mut record, "The action has run, but its record was deleted.");
        apply::put::<KeyedResults>(state, &id, &Some(record));
    }
    Ok(())
}

/// Deletes one batch of the keys that have expired at `now_ms`.
pub fn expire(state: &mut impl State, now_ms: u64) -> Result<ShardReply, StoreError> {
    let mut namespaces = Vec::new();
    scan_prefix(state, &[KeyCounts::NUMBER], &mut |key, _| {
        namespaces.push(apply::key::<KeyCounts>(key)?);
        Ok(ControlFlow::Continue(()))
    })?;
    let mut budget = EXPIRY_BATCH;
    for namespace in namespaces {
        budget -= expire_in(state, now_ms, &namespace, budget)?;
        if budget == 0 {
            break;
        }
    }
    Ok(ShardReply::KeysExpired { more: budget == 0 })
}

/// Deletes one batch of the keys of `namespace`, expired or not. Returns whether the batch was full.
pub fn purge(state: &mut impl State, namespace: &EntityName) -> Result<bool, StoreError> {
    Ok(expire_in(state, u64::MAX, namespace, EXPIRY_BATCH)? == EXPIRY_BATCH)
}

/// Deletes up to `limit` expired keys of `namespace`, and returns their number. `limit` is at least 1.
fn expire_in(state: &mut impl State, now_ms: u64, namespace: &EntityName, limit: usize) -> Result<usize, StoreError> {
    let first_at = |expires_ms| KeyExpiries::key(&(namespace.clone(), expires_ms, KeyDigest(0)));
    let mut expired = Vec::new();
    state.scan(&first_at(0), &first_at(now_ms.saturating_add(1)), &mut |key, value| {
        expired.push((apply::key::<KeyExpiries>(key)?, apply::value::<KeyExpiries>(value)?));
        Ok(if expired.len() < limit { ControlFlow::Continue(()) } else { ControlFlow::Break(()) })
    })?;
    for ((_, expires_ms, digest), id) in &expired {
        unbind(state, namespace, *digest, *expires_ms, *id)?;
    }
    Ok(expired.len())
}

fn bind(state: &mut impl State, claim: &KeyClaim, id: ActivationId, expires_ms: u64) -> Result<(), StoreError> {
    let KeyClaim { namespace, digest, fingerprint, .. } = claim;
    let binding = Binding { id, fingerprint: *fingerprint, expires_ms };
    apply::put::<IdempotencyKeys>(state, &(namespace.clone(), *digest), &binding);
    apply::put::<KeyExpiries>(state, &(namespace.clone(), expires_ms, *digest), &id);
    apply::put::<KeyedResults>(state, &id, &None);
    let count = count(state, namespace)?;
    apply::put::<KeyCounts>(state, namespace, &count.saturating_add(1));
    Ok(())
}

fn unbind(
    state: &mut impl State,
    namespace: &EntityName,
    digest: KeyDigest,
    expires_ms: u64,
    id: ActivationId,
) -> Result<(), StoreError> {
    apply::delete::<IdempotencyKeys>(state, &(namespace.clone(), digest));
    apply::delete::<KeyExpiries>(state, &(namespace.clone(), expires_ms, digest));
    apply::delete::<KeyedResults>(state, &id);
    match count(state, namespace)? {
        0 | 1 => apply::delete::<KeyCounts>(state, namespace),
        count => apply::put::<KeyCounts>(state, namespace, &(count - 1)),
    }
    Ok(())
}

fn count(state: &impl State, namespace: &EntityName) -> Result<u32, StoreError> {
    Ok(apply::get::<KeyCounts>(state, namespace)?.unwrap_or(0))
}
