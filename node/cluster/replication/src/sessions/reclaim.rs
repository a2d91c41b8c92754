//! Takes unstarted work from an owner that keeps its session but may be unable to commit a start. The work moves only
//! if a healthy node can take it.
//!
//! The leader releases the work in the owner's name. That increments the attempt, so the shard denies a start that the
//! owner still sends, and it changes nothing if the start came first. Started work stays where it is.

use std::time::Duration;

use futures_util::{StreamExt, TryStreamExt, stream};
use protocol::{ActivationId, SessionId, ShardId, command::ShardOp};
use whisp_base::background::{self, PassError, loops};

use super::takers::WorkTakers;
use crate::{
    health::{ClusterHealth, MemberFault},
    raft::{Groups, ProposeError},
};

/// The interval between passes while a node loses packets. One pass is not enough, because such a node still accepts
/// new work from its own clients.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The most work that is read at once.
const BATCH: usize = 4096;
/// The number of concurrent releases. It is high enough to fill log entries, and low enough to avoid timeouts.
const CONCURRENT_RELEASES: usize = 1024;

/// Takes work from the nodes that lose packets. Runs on the leader of `shard`, and never returns.
pub(super) async fn run(groups: &Groups, shard: ShardId, takers: &WorkTakers) {
    let mut health = groups.shared_health().watch();
    let has_loss = |now: &ClusterHealth| now.faults.iter().any(|(_, fault)| *fault == MemberFault::LosesPackets);
    loop {
        // The sender lives as long as the groups.
        let _ = health.wait_for(|now| has_loss(now)).await;
        let has_more: bool = loops::RECOVERY.retry(|| take_from_lossy_nodes(groups, shard, takers)).await;
        if !has_more {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

/// Releases one batch of work from each node that loses packets. Returns whether a batch was full, so more may remain.
async fn take_from_lossy_nodes(groups: &Groups, shard: ShardId, takers: &WorkTakers) -> Result<bool, PassError> {
    let (sessions, health) = (groups.store().meta().sessions()?, groups.health());
    let open = sessions.iter().filter(|newest| newest.open).map(|newest| newest.session);
    let lossy: Vec<SessionId> =
        open.filter(|it| health.faults.contains(&(it.node, MemberFault::LosesPackets))).collect();
    let mut has_more = false;
    for owner in lossy {
        let reader = groups.store().shard(shard);
        let work = background::blocking(move || reader.unstarted_work_of(owner, BATCH)).await?;
        if !work.is_empty() && takers.has_healthy()? {
            has_more |= work.len() == BATCH;
            release(groups, shard, owner, work, "loses packets").await?;
        }
    }
    Ok(has_more)
}

/// Leaves `work` without an owner, unless it has started. `cause` describes the owner's fault in the log.
pub(super) async fn release(
    groups: &Groups,
    shard: ShardId,
    owner: SessionId,
    work: Vec<(ActivationId, u32)>,
    cause: &str,
) -> Result<(), ProposeError> {
    tracing::warn!(%shard, %owner, count = work.len(), "taking unstarted work from a node that {cause}");
    let release = |(id, attempt)| groups.insist_shard(shard, ShardOp::Release { id, session: owner, attempt });
    let replies = stream::iter(work).map(release).buffer_unordered(CONCURRENT_RELEASES);
    replies.try_for_each(|_| async { Ok(()) }).await
}
