//! Deletion of old records.

use protocol::{command::ShardReply, retry::RetryReply, usage::DAY_MS};

use super::{dead_letters, letter_shares};
use crate::{apply::State, error::StoreError, key_spaces::day_prefix};

/// One op deletes at most this many dead letters. Replicas must agree on it.
const LETTER_BATCH: usize = 1024;

/// Deletes the data of all days before `day`, and their dead letters without retries. Unfinished work is stored outside
/// the day ranges and is kept.
pub fn drop_before(state: &mut impl State, day: u32) -> Result<ShardReply, StoreError> {
    state.delete_range(day_prefix(0), day_prefix(day));
    super::usage::expire(state, day)?;
    let expired = letter_shares::expired(state, u64::from(day) * DAY_MS, LETTER_BATCH)?;
    for (namespace, id) in &expired {
        dead_letters::purge(state, namespace, &[*id])?;
    }
    Ok(if expired.len() < LETTER_BATCH {
        ShardReply::DroppedBefore
    } else {
        ShardReply::Retry(RetryReply::MoreExpired)
    })
}
