//! The state machine of the shards: accepted work, records of activations, and key-value stores.

mod accepted;
mod api_usage;
pub(crate) mod buckets;
mod call_stats;
mod call_windows;
mod cancel;
pub(crate) mod dead_letters;
pub(crate) mod delayed;
mod departed;
mod disputed;
pub(crate) mod feeds;
mod fires;
mod idempotency;
mod idle_series;
pub(crate) mod incidents;
mod kv;
pub(crate) mod letter_shares;
pub(crate) mod lookups;
pub(crate) mod maps;
pub(crate) mod ordering;
mod output_sizes;
mod overlaps;
mod payload_sizes;
pub(crate) mod payloads;
pub(crate) mod purge;
mod records;
mod refused_rules;

pub use disputed::apply_disputed;
pub use records::{HOUR_MS, hour_of};
pub(crate) use records::{find_summary, short_summary, summary};
mod retention;
pub(crate) mod retries;
mod run_times;
mod schedules;
mod steps;
pub(crate) mod tasks;
#[cfg(test)]
mod tests;
mod usage;
mod watches;

use std::collections::{BTreeMap, BTreeSet};

use protocol::{
    ActivationId, NodeId, SessionId,
    command::{ShardOp, ShardReply},
    feed::{FeedId, FeedOp},
    forgotten::ForgottenSessions,
    kv::Refusal,
    level::FeatureLevel,
};

use super::{ReadState, State};
use crate::{
    apply,
    error::StoreError,
    key_spaces::{Ended, Fences, Forgotten, KeySpace, Level, Records, UnfinishedSpace, UnfinishedValue},
    legacy::Rules,
    mistakes::{Mistake, makes},
};

/// Maximum difference between the timestamp of an id and that of its command: one hour.
pub const ID_RANGE_MS: u64 = 3_600_000;

/// Minimum number of ids for which one batched lookup is cheaper than individual ones.
const MANY: usize = 4;

/// A change that a command made. The node uses these changes for its own bookkeeping.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ShardChange {
    /// The work has no owner: its owner was fenced or released it, or it is a retry whose backoff began or ended.
    TakenBack(ActivationId),
    /// The activation ended, with or without a record.
    Finished(ActivationId),
    /// A snapshot was installed: everything may have changed.
    Reset,
}

/// Ordered work that an op has unblocked and assigned, or a new item of a map. The shard's leader must notify the owner.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct UnblockedWork {
    pub id: ActivationId,
    pub owner: SessionId,
    pub attempt: u32,
}

/// State shared by consecutive ops on one state machine.
#[derive(Debug, Default)]
pub struct Batch {
    /// The changes that the ops made.
    pub changes: Vec<ShardChange>,
    /// The feeds whose change logs grew.
    pub(crate) appended: Vec<FeedId>,
    pub(crate) unblocked: Vec<UnblockedWork>,
    /// Whether a map, a delayed call or an ordering key has begun to wait for a time.
    pub(crate) has_new_timer: bool,
    /// The records that were deleted before their expiry.
    pub(crate) deleted_records: Vec<ActivationId>,
    /// The accepted work that the current op has ended, and whose ordering keys it has yet to release.
    ended: Vec<(ActivationId, UnfinishedValue)>,
    /// The items that the current op has ended, and whose maps it has yet to update.
    ended_items: Vec<maps::ItemEnd>,
    /// How far the latest clock is ahead of the current command's time. It is added to new expiry times, and is zero
    /// unless the command was proposed while no majority of clocks agreed.
    clock_spread_ms: u64,
    /// A cache of [`Fences`] by node. Almost all ops come from the same few sessions.
    fences: BTreeMap<NodeId, Option<u64>>,
    /// A cache of [`Forgotten`].
    forgotten: Option<ForgottenSessions>,
    /// Activations known to be absent from the state. An id is removed once an op may have stored it.
    new: BTreeSet<ActivationId>,
}

impl Batch {
    /// Prepares to apply `ops` to `state`.
    ///
    /// An op that accepts or finishes an activation must check whether the state already has its id, and the id is
    /// almost always new. If there are many ids, this function checks them all in advance with batched lookups, which
    /// saves those ops their individual reads.
    ///
    /// # Errors
    /// [`StoreError`] if the state cannot be read.
    pub fn of<'a>(state: &impl ReadState, ops: impl Iterator<Item = &'a ShardOp>) -> Result<Self, StoreError> {
        let mut ids: Vec<ActivationId> = ops
            .filter_map(|op| match op {
                ShardOp::Accept(accept) => Some(accept.if_lost.activation_id),
                ShardOp::Finish(finish) => Some(finish.record.activation_id),
                _ => None,
            })
            .collect();
        if ids.len() < MANY {
            return Ok(Self::default());
        }
        // An id begins with its timestamp, so sorted ids give sorted keys, with or without the day prefix.
        ids.sort_unstable();
        ids.dedup();
        let keys: [fn(&ActivationId) -> Vec<u8>; 3] =
            [UnfinishedSpace::key, |id| Records::key(&(id.day(), *id)), |id| Ended::key(&(id.day(), *id))];
        for key in keys {
            let mut there = state.contains(ids.iter().map(key).collect())?.into_iter();
            ids.retain(|_| there.next() == Some(false));
        }
        Ok(Self { new: ids.into_iter().collect(), ..Self::default() })
    }

    /// Whether `id` is known to be absent from the state. If the result is false, the caller must read the state.
    ///
    /// The call consumes the answer, because the caller may go on to store the id. A later op of the same batch then
    /// reads the state and finds the duplicate.
    fn is_new(&mut self, id: &ActivationId) -> bool {
        self.new.remove(id)
    }

    /// Stops treating `id` as absent. An op that stores `id` without calling [`Self::is_new`] must call this.
    fn forget(&mut self, id: &ActivationId) {
        self.new.remove(id);
    }

    /// Whether the commands of `session` are rejected.
    fn is_fenced(&mut self, state: &impl State, session: SessionId) -> Result<bool, StoreError> {
        let highest = match self.fences.get(&session.node) {
            Some(highest) => *highest,
            None => {
                let highest = apply::get::<Fences>(state, &session.node)?;
                self.fences.insert(session.node, highest);
                highest
            }
        };
        Ok(highest.is_some_and(|highest| session.incarnation <= highest) || self.forgotten(state)?.contains(session))
    }

    fn forgotten(&mut self, state: &impl State) -> Result<&ForgottenSessions, StoreError> {
        if self.forgotten.is_none() {
            self.forgotten = apply::get::<Forgotten>(state, &())?;
        }
        Ok(self.forgotten.get_or_insert_default())
    }

    /// Rejects all further commands of `session` and of the older sessions of its node.
    fn fence(&mut self, state: &mut impl State, session: SessionId) {
        apply::put::<Fences>(state, &session.node, &session.incarnation);
        self.fences.insert(session.node, Some(session.incarnation));
    }
}

/// Applies one op of a command whose timestamp is `now_ms`.
///
/// # Errors
/// [`StoreError`] if the state cannot be read. The caller must then discard the writes.
pub fn apply(state: &mut impl State, now_ms: u64, op: &ShardOp, batch: &mut Batch) -> Result<ShardReply, StoreError> {
    if matches!(op, ShardOp::Start { .. }) && makes(Mistake::GrantsAllStarts) {
        return Ok(ShardReply::Granted);
    }
    if let Some(session) = session_of(op)
        && batch.is_fenced(state, session)?
    {
        return Ok(ShardReply::SessionFenced);
    }
    let required = op.required_level();
    if required > FeatureLevel::FIRST && required > level(state)? {
        if !matches!(op, ShardOp::RaiseLevel(_)) {
            return Ok(ShardReply::LevelTooLow);
        }
        call_stats::begin(state, now_ms, required)?;
        lookups::begin(state, required)?;
        apply::put::<Level>(state, &(), &required);
    }
    let reply = apply_checked(state, now_ms, op, batch)?;
    maps::settle_ended(state, now_ms, batch)?;
    ordering::release_ended(state, now_ms, op, batch)?;
    Ok(reply)
}

/// Applies an op whose session and level are valid.
fn apply_checked(
    state: &mut impl State,
    now_ms: u64,
    op: &ShardOp,
    batch: &mut Batch,
) -> Result<ShardReply, StoreError> {
    match op {
        ShardOp::Accept(accept) => accepted::accept(state, now_ms, accept, batch),
        ShardOp::Start { id, session, attempt } => accepted::start(state, now_ms, id, *session, *attempt, batch),
        ShardOp::Finish(finish) => retries::finish(state, now_ms, finish, batch),
        ShardOp::Fence { session, node_name } => accepted::fence(state, now_ms, *session, node_name, batch),
        ShardOp::Assign { id, session, attempt } => accepted::assign(state, id, *session, *attempt),
        ShardOp::Release { id, session, attempt } => accepted::release(state, id, *session, *attempt, batch),
        ShardOp::DropBefore { day } => {
            let day = disputed::first_kept_day(state, now_ms, *day, batch)?;
            call_stats::expire(state, now_ms)?;
            call_windows::expire(state, now_ms)?;
            retention::drop_before(state, day)
        }
        ShardOp::LogPart { session, namespace: _, id, part, lines } => {
            records::log_part(state, *session, id, *part, lines)
        }
        // `checksum.rs` computes the checksum; the state does not change.
        ShardOp::Checksum => Ok(ShardReply::ChecksumBegun),
        ShardOp::RaiseLevel(_) => Ok(ShardReply::LevelRaised),
        ShardOp::Fire(fire) => fires::fire(state, now_ms, fire, batch),
        ShardOp::AcceptStep(accept) => steps::accept(state, now_ms, accept, batch),
        ShardOp::Feed(op) => feeds::apply(state, now_ms, op, batch),
        ShardOp::AddUsage(add) => usage::add(state, add),
        ShardOp::AddCalls(add) => call_stats::add(state, now_ms, add),
        ShardOp::RetireSeries(op) => idle_series::retire(state, now_ms, op),
        ShardOp::Advance(advance) => steps::advance(state, now_ms, advance, batch),
        ShardOp::Retry(op) => retries::apply(state, now_ms, op, batch),
        ShardOp::Delay(op) => delayed::apply(state, now_ms, op, batch),
        ShardOp::SetStartInterval { id, interval_ms } => ordering::rates::set_interval(state, id, *interval_ms),
        ShardOp::AddApiCalls(calls) => api_usage::add(state, calls),
        ShardOp::Keyed(keyed) => idempotency::accept(state, now_ms, keyed, batch),
        ShardOp::Withdraw { id, .. } => idempotency::withdraw(state, id, batch),
        ShardOp::ExpireKeys => idempotency::expire(state, now_ms),
        ShardOp::Cancel(op) => cancel::cancel(state, now_ms, op, batch),
        ShardOp::Incident(op) => incidents::apply(state, now_ms, op),
        ShardOp::Map(op) => maps::apply(state, now_ms, op, batch),
        ShardOp::Purge(op) => purge::apply(state, op, batch),
        ShardOp::ForgetSessions(forgotten) => departed::forget(state, now_ms, forgotten, batch),
        // The outcomes of a forgotten session's writes are deleted, so a repeated proposal would look new.
        ShardOp::Kv(write) if batch.forgotten(state)?.contains(write.origin.session) => {
            Ok(ShardReply::Kv(Err(Refusal::Forgotten)))
        }
        ShardOp::Kv(write) => kv::apply(state, now_ms, write, batch).map(ShardReply::Kv),
    }
}

/// The cause of the failure in `record`. Replicas of an earlier release ignore it, so it is kept only from level 6.
fn error_cause(state: &impl State, record: &protocol::Activation) -> Result<Option<String>, StoreError> {
    let Some(cause) = protocol::error_cause::of(record) else { return Ok(None) };
    Ok(rules(state)?.keeps_causes.then_some(cause))
}

/// The shard's feature level.
pub(crate) fn level(state: &impl ReadState) -> Result<FeatureLevel, StoreError> {
    Ok(apply::get::<Level>(state, &())?.unwrap_or(FeatureLevel::FIRST))
}

pub(crate) fn rules(state: &impl ReadState) -> Result<Rules, StoreError> {
    level(state).map(Rules::at)
}

/// The session on whose behalf an op acts. The ops of a fenced session are rejected.
fn session_of(op: &ShardOp) -> Option<SessionId> {
    match op {
        ShardOp::Accept(accept) => Some(accept.owner),
        ShardOp::Finish(finish) => Some(finish.session),
        ShardOp::Fire(fire) => Some(fire.trigger.session),
        ShardOp::AcceptStep(accept) => Some(accept.owner),
        ShardOp::Feed(op) => match &**op {
            FeedOp::Commit(commit) | FeedOp::CommitUnlessRunning(commit) => Some(commit.session),
            FeedOp::Open { .. } | FeedOp::OpenWatch { .. } | FeedOp::Remove { .. } => None,
        },
        ShardOp::AddUsage(add) => Some(add.session),
        ShardOp::AddCalls(add) => Some(add.session),
        ShardOp::Advance(advance) => Some(advance.session),
        ShardOp::Keyed(keyed) => session_of(&keyed.op),
        ShardOp::Withdraw { session, .. } => Some(*session),
        ShardOp::SetStartInterval { .. } => None,
        ShardOp::ExpireKeys | ShardOp::Cancel(_) | ShardOp::Purge(_) | ShardOp::Kv(_) => None,
        ShardOp::ForgetSessions(_) | ShardOp::RetireSeries(_) | ShardOp::Delay(_) => None,
        ShardOp::AddApiCalls(_) | ShardOp::Incident(_) | ShardOp::Map(_) | ShardOp::Retry(_) => None,
        ShardOp::Start { session, .. }
        | ShardOp::Assign { session, .. }
        | ShardOp::Release { session, .. }
        | ShardOp::LogPart { session, .. } => Some(*session),
        ShardOp::Fence { .. } | ShardOp::DropBefore { .. } | ShardOp::Checksum | ShardOp::RaiseLevel(_) => None,
    }
}
