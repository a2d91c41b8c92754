//! Counts dead letters towards their [shares](protocol::letter_share), and finds those that have expired.

use std::ops::ControlFlow;

use protocol::{
    ActivationId, EntityName,
    letter_share::{KindTotals, LetterKind, Share, ShareUsage, ShareUse},
    retry::{DeadLetter, DeadLetterSize},
};

use super::retries::take;
use crate::{
    apply::{self, ReadState, State, scan_prefix},
    error::StoreError,
    key_spaces::{DeadLetterSizes, ExpiringLetters, KeySpace, LetterShares, ShareUses, UnretriedSizes},
    keys::KeyWriter,
};

/// The size that leaves `share` no room, if it has none.
pub fn exceeded(
    state: &impl ReadState,
    namespace: &EntityName,
    share: &Share,
    limit: DeadLetterSize,
) -> Result<Option<DeadLetterSize>, StoreError> {
    let Some(used) = apply::get::<ShareUses>(state, &(namespace.clone(), share.clone()))? else { return Ok(None) };
    Ok(totals(state, namespace)?.exceeded(share.kind, used.size, limit))
}

pub fn totals(state: &impl ReadState, namespace: &EntityName) -> Result<KindTotals, StoreError> {
    let all = apply::get::<DeadLetterSizes>(state, namespace)?.unwrap_or_default();
    let unretried = apply::get::<UnretriedSizes>(state, namespace)?.unwrap_or_default();
    Ok(KindTotals { retried: all.minus(unretried), unretried })
}

pub fn usage(state: &impl ReadState, namespace: &EntityName) -> Result<ShareUsage, StoreError> {
    let (mut shares, mut prefix) = (Vec::new(), KeyWriter::new(ShareUses::NUMBER));
    prefix.text(namespace.as_str());
    scan_prefix(state, &prefix.finish(), &mut |key, value| {
        shares.push((apply::key::<ShareUses>(key)?.1, apply::value::<ShareUses>(value)?));
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(ShareUsage { shares, totals: totals(state, namespace)? })
}

/// Counts a letter that the full `share` has no room for, and returns how many it has dropped.
pub fn count_dropped(state: &mut impl State, namespace: &EntityName, share: Share) -> Result<u64, StoreError> {
    let key = (namespace.clone(), share);
    let used = apply::get::<ShareUses>(state, &key)?.unwrap_or_default();
    apply::put::<ShareUses>(state, &key, &ShareUse { dropped: used.dropped + 1, ..used });
    Ok(used.dropped + 1)
}

/// Counts the new `letter` towards its namespace and its `share`.
pub fn add(
    state: &mut impl State,
    namespace: &EntityName,
    letter: &DeadLetter,
    share: Option<Share>,
) -> Result<(), StoreError> {
    if let Some(share) = &share {
        apply::put::<LetterShares>(state, &(namespace.clone(), letter.id), share);
        if share.kind == LetterKind::Unretried {
            apply::put::<ExpiringLetters>(state, &(letter.failed_ms, namespace.clone(), letter.id), &());
        }
    }
    resize(state, namespace, share, |size| size.plus(letter.size()))
}

/// Undoes [`add`].
pub fn remove(state: &mut impl State, namespace: &EntityName, letter: &DeadLetter) -> Result<(), StoreError> {
    let share = take::<LetterShares>(state, &(namespace.clone(), letter.id))?;
    if share.as_ref().is_some_and(|share| share.kind == LetterKind::Unretried) {
        apply::delete::<ExpiringLetters>(state, &(letter.failed_ms, namespace.clone(), letter.id));
    }
    resize(state, namespace, share, |size| size.minus(letter.size()))
}

fn resize(
    state: &mut impl State,
    namespace: &EntityName,
    share: Option<Share>,
    change: impl Fn(DeadLetterSize) -> DeadLetterSize,
) -> Result<(), StoreError> {
    resize_total::<DeadLetterSizes>(state, namespace, &change)?;
    let Some(share) = share else { return Ok(()) };
    if share.kind == LetterKind::Unretried {
        resize_total::<UnretriedSizes>(state, namespace, &change)?;
    }
    let key = (namespace.clone(), share);
    let used = apply::get::<ShareUses>(state, &key)?.unwrap_or_default();
    match change(used.size) {
        DeadLetterSize { count: 0, .. } => apply::delete::<ShareUses>(state, &key),
        size => apply::put::<ShareUses>(state, &key, &ShareUse { size, ..used }),
    }
    Ok(())
}

fn resize_total<S: KeySpace<Key = EntityName, Value = DeadLetterSize>>(
    state: &mut impl State,
    namespace: &EntityName,
    change: impl Fn(DeadLetterSize) -> DeadLetterSize,
) -> Result<(), StoreError> {
    match change(apply::get::<S>(state, namespace)?.unwrap_or_default()) {
        DeadLetterSize { count: 0, .. } => apply::delete::<S>(state, namespace),
        size => apply::put::<S>(state, namespace, &size),
    }
    Ok(())
}

/// Up to `limit` letters without retries that were made before `before_ms`.
pub fn expired(
    state: &impl ReadState,
    before_ms: u64,
    limit: usize,
) -> Result<Vec<(EntityName, ActivationId)>, StoreError> {
    let mut expired = Vec::new();
    scan_prefix(state, &[ExpiringLetters::NUMBER], &mut |key, _| {
        let (failed_ms, namespace, id) = apply::key::<ExpiringLetters>(key)?;
        if failed_ms >= before_ms || expired.len() == limit {
            return Ok(ControlFlow::Break(()));
        }
        expired.push((namespace, id));
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(expired)
}
