//! What the work on this node asks of the cluster, for operators and autoscalers.

use std::collections::BTreeSet;

use protocol::ByteSize;
use whisp_admin_api::PoolReport;

use super::Invoker;

const MAX_OBSTACLES: usize = 5;

#[doc(hidden)]
pub struct NodeDemand<'a>(pub &'a Invoker);

impl NodeDemand<'_> {
    /// The container memory with which the work in `pools` and this node's backlog could all run at once.
    pub fn memory(&self, pools: &PoolReport) -> ByteSize {
        let inner = &self.0.0;
        // A container that is starting has a waiter.
        let pooled =
            pools.actions.iter().map(|pool| (pool.busy + pool.starting.max(pool.waiters)) as u64 * pool.memory_mb);
        let queued = inner.context.placing.actions().into_iter().map(|(key, action)| {
            // Without an obstacle, they wait in some node's pool.
            let unpooled = if action.obstacle.is_some() { action.searching } else { 0 };
            let containers = (inner.backlog.queued_for(&key) + unpooled).div_ceil(action.concurrency);
            containers.min(action.max_containers.unwrap_or(usize::MAX)) as u64 * action.memory_mb
        });
        ByteSize::mib(pooled.chain(queued).sum())
    }

    /// Why some of the backlog can run on no live node.
    pub fn obstacle(&self) -> Option<String> {
        let texts: BTreeSet<String> = self.0.0.context.placing.obstacles().into_iter().map(|(_, text)| text).collect();
        let more = (texts.len() > MAX_OBSTACLES).then(|| format!("{} more actions wait.", texts.len() - MAX_OBSTACLES));
        texts.into_iter().take(MAX_OBSTACLES).chain(more).reduce(|text, next| format!("{text} {next}"))
    }
}
