//! Keeps a node from counting the calls that the statistics take from records.
//!
//! A shard notes the time at which it reaches the level of counts. The statistics read records for the calls that ended
//! before that time, and counts for the others. Nodes learn of the level earlier, because the migration raises `meta` first.
//! A node therefore holds its calls back until it knows the shard's time, and then counts only those that ended since.

use std::{sync::OnceLock, time::Duration};

use parking_lot::Mutex;
use protocol::{
    ShardId,
    call_stats::{CallAnswer, CallCounts, CallKey, CallQuery, SummaryQuery},
    command::ShardOp,
    level::FeatureLevel,
    peer::leader::{Found, Query},
};
use whisp_cluster::raft::{Groups, ProposeError};

use super::pending::PendingSum;

const RETRY_DELAY: Duration = Duration::from_millis(200);
/// Beyond this many held calls, a call is counted at once. It counts twice if it ended before the shard's time.
const MAX_HELD_CALLS: usize = 20_000;
/// What a shard below the level of counts reports as its time.
const NOT_BEGUN: u64 = u64::MAX;

/// The time from which one shard's statistics come from counts.
pub(super) struct CountStart {
    shard: ShardId,
    since_ms: OnceLock<u64>,
    held: Mutex<Vec<HeldCall>>,
}

pub(super) struct HeldCall {
    pub end_ms: u64,
    pub key: CallKey,
    pub counts: PendingSum<CallCounts>,
}

/// What a node does with a call that has ended.
pub(super) enum CountDecision {
    Count,
    /// The statistics take the call from its record.
    Skip,
    Hold,
}

impl CountStart {
    pub fn new(groups: &Groups, shard: ShardId) -> Self {
        // If the local replica has the level already, every call of this process ends after the shard's time.
        let has_begun: bool =
            groups.store().shard(shard).level().is_ok_and(|level| level >= FeatureLevel::OLDEST_SERVED);
        let since_ms = if has_begun { OnceLock::from(0) } else { OnceLock::new() };
        Self { shard, since_ms, held: Mutex::default() }
    }

    pub fn decide(&self, end_ms: u64) -> CountDecision {
        match self.since_ms.get() {
            Some(since_ms) if end_ms < *since_ms => CountDecision::Skip,
            None if self.held.lock().len() < MAX_HELD_CALLS => CountDecision::Hold,
            _ => CountDecision::Count,
        }
    }

    pub fn hold(&self, call: HeldCall) {
        self.held.lock().push(call);
    }

    /// Returns the held calls that ended since the shard's time, and forgets the others. Like a commit of counts, it
    /// waits for a shard without a leader, so that a stopping node loses no call during an election.
    pub async fn release(&self, groups: &Groups) -> Vec<HeldCall> {
        let Some(key) = self.held.lock().first().map(|call| call.key.clone()) else { return Vec::new() };
        let since_ms: u64 = loop {
            if let Some(since_ms) = self.since_ms.get() {
                break *since_ms;
            }
            match self.learn(groups, &key).await {
                Ok(since_ms) => break since_ms,
                Err(error) if error.may_pass() => tokio::time::sleep(RETRY_DELAY).await,
                Err(error) => {
                    tracing::error!(shard = %self.shard, %error, "failed to read when the counts began");
                    break 0;
                }
            }
        };
        let mut calls: Vec<HeldCall> = std::mem::take(&mut *self.held.lock());
        calls.retain(|call| call.end_ms >= since_ms);
        calls
    }

    async fn learn(&self, groups: &Groups, key: &CallKey) -> Result<u64, ProposeError> {
        let mut since_ms: u64 = self.ask(groups, key).await?;
        if since_ms == NOT_BEGUN {
            // The shard is new, or the migration has not reached it.
            groups.propose_shard(self.shard, ShardOp::RaiseLevel(FeatureLevel::OLDEST_SERVED)).await?;
            since_ms = self.ask(groups, key).await?;
        }
        Ok(*self.since_ms.get_or_init(|| since_ms))
    }

    /// Every summary states the shard's time, so this asks for the smallest one around `key`.
    async fn ask(&self, groups: &Groups, key: &CallKey) -> Result<u64, ProposeError> {
        let query = SummaryQuery { name: Some(key.callee.name.to_string()), call_type: None, step_ms: 1 };
        let query = CallQuery::Summary { first: key.period, last: key.period, query };
        match groups.query(self.shard, Query::Calls { namespace: key.namespace.clone(), query }).await? {
            Found::Calls(CallAnswer::Summary(page)) => Ok(page.counted_since_ms),
            _ => Err(ProposeError::Fatal("unexpected reply to a read of the counts of calls".to_owned())),
        }
    }
}
