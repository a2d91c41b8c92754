//! Feeds: positions and delivery ids that are committed together with their fires.

use std::ops::ControlFlow;

use protocol::{
    EntityName, Revision,
    command::ShardReply,
    feed::{DELIVERY_WINDOW, DeliveryId, FeedCommit, FeedId, FeedOp, FeedReply, FeedState, Guard, Progress},
    kv::watch::Watch,
};

use super::{Batch, ID_RANGE_MS, accepted, dead_letters, fires, ordering, overlaps, records, refused_rules, watches};
use crate::{
    apply::{self, State, after_prefix, scan_prefix},
    error::StoreError,
    key_spaces::{
        Backlog, DeferredEvents, Deliveries, DeliveryRing, FeedRemovals, FeedStates, KeySpace, KvWatch, KvWatches,
        WorkValue, feed_prefix,
    },
    mistakes::{Mistake, makes},
};

pub fn apply(state: &mut impl State, now_ms: u64, op: &FeedOp, batch: &mut Batch) -> Result<ShardReply, StoreError> {
    match op {
        FeedOp::Open { feed, namespace, seen, progress } => {
            open(state, *feed, namespace, *seen, progress, None).map(ShardReply::Feed)
        }
        FeedOp::OpenWatch { feed, namespace, seen, progress, watch } => {
            open(state, *feed, namespace, *seen, progress, Some(watch)).map(ShardReply::Feed)
        }
        FeedOp::Commit(proposed) => commit(state, now_ms, proposed, batch),
        FeedOp::CommitUnlessRunning(proposed) => {
            let adjusted = overlaps::without_overlaps(state, proposed)?;
            let reply = commit(state, now_ms, &adjusted, batch)?;
            overlaps::remember(state, &adjusted)?;
            Ok(reply)
        }
        FeedOp::Remove { feed, namespace, deleted } => remove(state, *feed, namespace, *deleted).map(ShardReply::Feed),
    }
}

fn open(
    state: &mut impl State,
    feed: FeedId,
    namespace: &EntityName,
    seen: Revision,
    progress: &Progress,
    watch: Option<&Watch>,
) -> Result<FeedReply, StoreError> {
    if apply::get::<FeedStates>(state, &feed)?.is_some() {
        return Ok(FeedReply::Opened);
    }
    if apply::get::<FeedRemovals>(state, namespace)?.is_some_and(|deleted| seen < deleted) {
        return Ok(FeedReply::Stale);
    }
    let mut stored = FeedState::default();
    advance(state, feed, &mut stored, progress);
    apply::put::<FeedStates>(state, &feed, &stored);
    if let Some(watch) = watch {
        watches::add(state, namespace, KvWatch { feed, seen, watch: watch.clone() })?;
    }
    Ok(FeedReply::Opened)
}

/// For a restore: removes the watching feeds that `meta` at `index` may not know. Nothing would read their change logs,
/// which would fill up and refuse writes for good.
pub fn remove_watches_after(state: &mut impl State, index: Revision) -> Result<(), StoreError> {
    let mut newer = Vec::new();
    scan_prefix(state, &[KvWatches::NUMBER], &mut |key, value| {
        let (namespace, watches) = (apply::key::<KvWatches>(key)?, apply::value::<KvWatches>(value)?);
        newer.extend(watches.iter().filter(|watch| watch.seen > index).map(|watch| (watch.feed, namespace.clone())));
        Ok(ControlFlow::Continue(()))
    })?;
    newer.iter().try_for_each(|(feed, namespace)| remove(state, *feed, namespace, index).map(drop))
}

fn remove(
    state: &mut impl State,
    feed: FeedId,
    namespace: &EntityName,
    deleted: Revision,
) -> Result<FeedReply, StoreError> {
    let latest = apply::get::<FeedRemovals>(state, namespace)?.unwrap_or_default().max(deleted);
    apply::put::<FeedRemovals>(state, namespace, &latest);
    let Some(stored) = apply::get::<FeedStates>(state, &feed)? else { return Ok(FeedReply::Removed) };
    apply::delete::<FeedStates>(state, &feed);
    watches::remove(state, namespace, feed)?;
    overlaps::forget(state, feed)?;
    if stored.remaining > 0 {
        apply::delete::<DeferredEvents>(state, &feed);
    }
    if stored.deliveries > 0 {
        for prefix in [Deliveries::NUMBER, DeliveryRing::NUMBER].map(|space| feed_prefix(space, feed)) {
            let end = after_prefix(&prefix);
            state.delete_range(prefix, end);
        }
    }
    Ok(FeedReply::Removed)
}

fn commit(
    state: &mut impl State,
    now_ms: u64,
    commit: &FeedCommit,
    batch: &mut Batch,
) -> Result<ShardReply, StoreError> {
    let (change, feed) = (&commit.change, commit.change.feed);
    let triggers = || commit.fires.iter().map(|fire| &fire.trigger).chain(&commit.failures);
    let ids = || triggers().map(|finish| finish.record.activation_id);
    // Checked first: the proposer of a repeated commit must learn that it has activations to run, even if the feed has
    // moved on or was removed since.
    if let Some(first) = ids().next()
        && accepted::is_known(state, &first)?
    {
        return committed(state, &commit.namespace);
    }
    let Some(mut stored) = apply::get::<FeedStates>(state, &feed)? else {
        return Ok(ShardReply::Feed(FeedReply::Gone));
    };
    match &change.guard {
        Guard::Position { sequence, progress } if *sequence != stored.sequence => {
            // A commit without records has no id by which to recognize it.
            let is_repeated = ids().next().is_none()
                && sequence.checked_add(1) == Some(stored.sequence)
                && (&progress.position, progress.remaining) == (&stored.position, stored.remaining);
            return if is_repeated {
                committed(state, &commit.namespace)
            } else {
                Ok(ShardReply::Feed(FeedReply::Conflict))
            };
        }
        Guard::Delivery(Some(id)) if apply::get::<Deliveries>(state, &(feed, *id))?.is_some() => {
            return Ok(ShardReply::Feed(FeedReply::Redelivered));
        }
        Guard::Position { .. } | Guard::Delivery(_) => {}
    }
    if ids().any(|id| id.unix_ms().abs_diff(now_ms) > ID_RANGE_MS) {
        return Ok(ShardReply::IdOutOfRange);
    }
    // Each fire must find the backlog below its limit, as it would on its own.
    if let Some((last, earlier)) = commit.fires.split_last() {
        let count = backlog(state, &commit.namespace)?;
        let added: u64 = earlier.iter().map(|fire| fire.activations.len() as u64).sum();
        if u64::from(count) + added >= u64::from(last.backlog_limit) {
            return Ok(ShardReply::BacklogFull { count });
        }
    }
    for fire in &commit.fires {
        if let Some(refusal) = dead_letters::refusal_of_fire(state, fire)? {
            return Ok(refusal);
        }
    }
    if let Some(refusal) = ordering::refusal_of_fires(state, &commit.namespace, &commit.fires)? {
        return Ok(refusal);
    }

    for fire in &commit.fires {
        fires::accept(state, fire, batch)?;
    }
    for failure in &commit.failures {
        records::finish(state, failure, batch)?;
    }
    // The IDs have the order of the events, so a rule's incident stays open only if it has dropped the last one.
    let mut in_order: Vec<_> = triggers().collect();
    in_order.sort_by_key(|trigger| trigger.record.activation_id);
    for trigger in in_order {
        refused_rules::report(state, now_ms, trigger)?;
    }
    match &change.guard {
        Guard::Position { progress, .. } => {
            stored.sequence += 1;
            let late = makes(Mistake::StoresFeedPositionsLate) && !stored.sequence.is_multiple_of(16);
            let before = late.then(|| stored.position.clone());
            advance(state, feed, &mut stored, progress);
            stored.position = before.unwrap_or(stored.position);
            watches::trim(state, feed, &stored.position)?;
        }
        Guard::Delivery(Some(id)) => remember(state, feed, &mut stored, *id)?,
        Guard::Delivery(None) => {}
    }
    stored.events += u64::from(change.events);
    stored.gaps += u64::from(change.gaps);
    stored.failures += (commit.failures.len() as u64).saturating_sub(change.gaps.into());
    if let Some(text) = &change.last_gap {
        stored.last_gap = Some((now_ms, text.clone()));
    }
    apply::put::<FeedStates>(state, &feed, &stored);
    committed(state, &commit.namespace)
}

fn advance(state: &mut impl State, feed: FeedId, stored: &mut FeedState, progress: &Progress) {
    if progress.remaining > 0 && !progress.deferred.is_empty() {
        apply::put::<DeferredEvents>(state, &feed, &WorkValue { work: progress.deferred.clone() });
    } else if progress.remaining == 0 && stored.remaining > 0 {
        apply::delete::<DeferredEvents>(state, &feed);
    }
    stored.position.clone_from(&progress.position);
    stored.remaining = progress.remaining;
}

/// Adds `id` to the window, replacing the oldest id once it is full.
fn remember(state: &mut impl State, feed: FeedId, stored: &mut FeedState, id: DeliveryId) -> Result<(), StoreError> {
    let slot = (feed, stored.deliveries % DELIVERY_WINDOW);
    if let Some(oldest) = apply::get::<DeliveryRing>(state, &slot)? {
        apply::delete::<Deliveries>(state, &(feed, oldest));
    }
    apply::put::<DeliveryRing>(state, &slot, &id);
    apply::put::<Deliveries>(state, &(feed, id), &());
    stored.deliveries += 1;
    Ok(())
}

fn committed(state: &impl State, namespace: &EntityName) -> Result<ShardReply, StoreError> {
    Ok(ShardReply::Feed(FeedReply::Committed { backlog: backlog(state, namespace)? }))
}

fn backlog(state: &impl State, namespace: &EntityName) -> Result<u32, StoreError> {
    Ok(apply::get::<Backlog>(state, namespace)?.unwrap_or(0))
}
