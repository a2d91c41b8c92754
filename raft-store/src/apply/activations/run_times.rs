//! How long accepted work has run when the shard ends it, because its node was lost or did not confirm a cancellation.

use protocol::{Activation, ActivationId, SessionId, codec};
use serde::Deserialize;

use super::rules;
use crate::{
    apply::{self, State},
    error::StoreError,
    key_spaces::{Holders, KeySpace},
};

/// Records that the start of `id` was granted to `holder` at `now_ms`.
pub fn start(state: &mut impl State, holder: SessionId, id: ActivationId, now_ms: u64) -> Result<(), StoreError> {
    if rules(state)?.keeps_start_times {
        apply::put_as::<Holders>(state, &(holder, id), &now_ms);
    }
    Ok(())
}

/// The record `if_lost` of work that `holder` has started, with the times of a run that is found to have ended at `now_ms`.
///
/// From level 3 the run counts from its start and for at most its timeout. Below, it counts from its acceptance.
pub fn until(
    state: &impl State,
    holder: SessionId,
    mut if_lost: Activation,
    now_ms: u64,
) -> Result<Activation, StoreError> {
    #[derive(Deserialize)]
    struct Limits {
        timeout: u64,
    }

    if !rules(state)?.keeps_start_times {
        let duration_ms = Some(now_ms.saturating_sub(if_lost.start_ms));
        return Ok(Activation { end_ms: Some(now_ms), duration_ms, ..if_lost });
    }
    let start_ms = match state.get(&Holders::key(&(holder, if_lost.activation_id)))? {
        Some(time) if time != [codec::VERSION] => {
            codec::decode(&time).map_err(|error| StoreError::unreadable("the start time of accepted work", &error))?
        }
        // The work started with its acceptance, or below level 3.
        _ => if_lost.start_ms,
    };
    if let Some(wait_ms) = if_lost.annotations.get("waitTime").and_then(|wait| wait.read::<u64>().ok()) {
        if_lost.annotations.set("waitTime", wait_ms.saturating_add(start_ms.saturating_sub(if_lost.start_ms)));
    }
    let limits: Option<Limits> = if_lost.annotations.get("limits").and_then(|limits| limits.read().ok());
    let duration_ms = now_ms.saturating_sub(start_ms).min(limits.map_or(u64::MAX, |limits| limits.timeout));
    Ok(Activation { start_ms, end_ms: Some(start_ms + duration_ms), duration_ms: Some(duration_ms), ..if_lost })
}
