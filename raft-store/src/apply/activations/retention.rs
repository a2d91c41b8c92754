//! Deletion of old records.

use protocol::command::ShardReply;

use crate::{apply::State, error::StoreError, key_spaces::day_prefix};

/// Deletes the data of all days before `day`. Unfinished work is stored outside the day ranges and is kept.
pub fn drop_before(state: &mut impl State, day: u32) -> Result<ShardReply, StoreError> {
    state.delete_range(day_prefix(0), day_prefix(day));
    super::usage::expire(state, day)?;
    Ok(ShardReply::DroppedBefore)
}
