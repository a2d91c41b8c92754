//! The alarms that skip a tick while their last run lasts. A run consists of the activations of one fire, with their
//! retries and steps. `schedules.rs` does the same for apps, whose tasks have an index of their own.

use std::sync::Arc;

use protocol::{
    Activation, ActivationId,
    feed::{FeedCommit, FeedId},
    rule_log::REFUSED_RULES,
    task,
    work::Fire,
};

use super::{lookups, retries};
use crate::{
    apply::{self, ReadState, State},
    error::StoreError,
    key_spaces::{FeedStates, LastRuns, UnfinishedSpace},
};

/// `commit`, with a skipped record in place of each fire that would overlap with the last run or with an earlier fire.
pub fn without_overlaps(state: &impl ReadState, commit: &FeedCommit) -> Result<FeedCommit, StoreError> {
    let last_run = apply::get::<LastRuns>(state, &commit.change.feed)?.unwrap_or_default();
    let (mut running, mut commit) = (first_unfinished(state, &last_run)?, commit.clone());
    for fire in &mut commit.fires {
        match running {
            Some(id) => skip(fire, id),
            None => running = fire.activations.first().map(|new| new.if_lost.activation_id),
        }
    }
    Ok(commit)
}

/// Makes the activations of `commit` the feed's last run, if the shard has accepted them.
pub fn remember(state: &mut impl State, commit: &FeedCommit) -> Result<(), StoreError> {
    let activations = commit.fires.iter().flat_map(|fire| &fire.activations);
    let run: Vec<ActivationId> = activations.map(|new| new.if_lost.activation_id).collect();
    // A commit can be repeated after its feed was removed.
    if first_unfinished(state, &run)?.is_some() && apply::get::<FeedStates>(state, &commit.change.feed)?.is_some() {
        apply::put::<LastRuns>(state, &commit.change.feed, &run);
    }
    Ok(())
}

/// Writes nothing for a feed without a last run, as every feed is below level 8.
pub fn forget(state: &mut impl State, feed: FeedId) -> Result<(), StoreError> {
    retries::take::<LastRuns>(state, &feed).map(drop)
}

fn first_unfinished(state: &impl ReadState, run: &[ActivationId]) -> Result<Option<ActivationId>, StoreError> {
    for id in run {
        let attempt = retries::current_attempt(state, id)?;
        if apply::get::<UnfinishedSpace>(state, &attempt)?.is_some() || lookups::current_step(state, *id)?.is_some() {
            return Ok(Some(*id));
        }
    }
    Ok(None)
}

/// The record loses its log, which names activations that never exist.
fn skip(fire: &mut Fire, running: ActivationId) {
    let mut record = Activation { logs: Vec::new(), ..Activation::clone(&fire.trigger.record) };
    record.annotations.remove(REFUSED_RULES);
    let reason = format!("The schedule's previous run {running} had not ended.");
    fire.trigger.record = Arc::new(task::skipped(record, &reason));
    fire.activations.clear();
}
