//! Tells the shard the `key-rate` of ordered work that is about to start. The shard then holds back the key's next work.
//!
//! The rate is not stored with the work, so that a change applies to the work that already waits.

use protocol::{command::ShardOp, level::FeatureLevel};
use whisp_cluster::sessions::lifecycle::Waiting;
use whisp_entities::resolved::ResolvedAction;
use whisp_public_api::settings::key_rate;

use super::{Backlog, execution::holds_key};
use crate::job::Job;

/// The least time from the start of `job` as `action` to the next start with its key. A step is a part of its flow's start.
pub(super) fn interval_ms(job: &Job, action: &ResolvedAction) -> Option<u64> {
    if !holds_key(job) || job.flow.is_some() || job.task.is_some() {
        return None;
    }
    key_rate::interval_ms(&action.action.annotations)
}

/// Commits the interval of `waiting`, if it has one. The work must not run before this returns.
pub(super) async fn commit(backlog: &Backlog, waiting: Waiting, interval_ms: Option<u64>) {
    let groups = &backlog.context.groups;
    let Some(interval_ms) = interval_ms.filter(|_| groups.has_level(FeatureLevel::V8)) else { return };
    let op = ShardOp::SetStartInterval { id: waiting.id, interval_ms };
    // Boxed, to keep the future of work without a rate small.
    if let Some(Err(error)) = Box::pin(backlog.unless_given_up(groups.insist_shard(waiting.shard, op))).await {
        tracing::warn!(activation_id = %waiting.id, %error, "failed to commit the rate of an ordering key");
    }
}
