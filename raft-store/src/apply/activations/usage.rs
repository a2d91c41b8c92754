//! Usage totals.

use protocol::{
    Activation, NodeId,
    command::ShardReply,
    usage::{AddUsage, BatchId, DAY_MS, EXTRA_RETENTION_DAYS, Totals, UsageKey, billed_usage, usage_of},
};

use crate::{
    apply::{self, State},
    error::StoreError,
    key_spaces::{DepartedBatches, Usage, UsageBatches, usage_prefix},
    legacy::Rules,
};

/// Counts a record that is being stored.
pub(crate) fn count(state: &mut impl State, rules: Rules, record: &Activation) -> Result<(), StoreError> {
    if !rules.counts_usage {
        return Ok(());
    }
    let usage = if rules.bills_only_runs { billed_usage(record) } else { usage_of(record) };
    usage.map_or(Ok(()), |(key, totals)| increase(state, &key, &totals))
}

pub fn add(state: &mut impl State, add: &AddUsage) -> Result<ShardReply, StoreError> {
    if !admit_batch(state, add.session.node, add.batch)? {
        return Ok(ShardReply::Duplicate);
    }
    add.rows.iter().try_for_each(|(key, totals)| increase(state, key, totals))?;
    Ok(ShardReply::Accepted)
}

/// Notes `batch` as added. Returns false if it or a later one of its process has been added before.
pub fn admit_batch(state: &mut impl State, node: NodeId, batch: BatchId) -> Result<bool, StoreError> {
    let last = match apply::get::<UsageBatches>(state, &node)? {
        None => apply::get::<DepartedBatches>(state, &node)?.map(|(_, last)| last),
        last => last,
    };
    let is_new = last.is_none_or(|last| last.process != batch.process || last.sequence < batch.sequence);
    if is_new {
        apply::put::<UsageBatches>(state, &node, &batch);
    }
    Ok(is_new)
}

/// Lets the last batch of a departed node expire. A node that was only cut off repeats that batch in its next session.
pub fn depart(state: &mut impl State, now_ms: u64, node: NodeId) -> Result<(), StoreError> {
    if let Some(last) = apply::get::<UsageBatches>(state, &node)? {
        apply::delete::<UsageBatches>(state, &node);
        apply::put::<DepartedBatches>(state, &node, &((now_ms / DAY_MS) as u32, last));
    }
    Ok(())
}

/// Deletes the totals and batches that expire when records before `day` do.
pub fn expire(state: &mut impl State, day: u32) -> Result<(), StoreError> {
    state.delete_range(usage_prefix(0, None), usage_prefix(day.saturating_sub(EXTRA_RETENTION_DAYS), None));
    for (node, (departed, _)) in apply::entries::<DepartedBatches>(state)? {
        if departed < day {
            apply::delete::<DepartedBatches>(state, &node);
        }
    }
    Ok(())
}

fn increase(state: &mut impl State, key: &UsageKey, amount: &Totals) -> Result<(), StoreError> {
    let mut totals = apply::get::<Usage>(state, key)?.unwrap_or_default();
    totals.add(amount);
    apply::put::<Usage>(state, key, &totals);
    Ok(())
}
