//! What the work on this node asks of the cluster, for operators and autoscalers.

use std::collections::BTreeSet;

use protocol::ByteSize;
use whisp_admin_api::PoolReport;

use super::Invoker;

const MAX_OBSTACLES: usize = 5;

pub struct NodeDemand<'a>(pub &'a Invoker);

impl NodeDemand<'_> {
    /// The container memory with which the work in `pools` and this node's backlog could all run at once.
    pub fn memory(&self, pools: &PoolReport) -> ByteSize {
        let inner = &self.0.0;
        // A container that is starting has a waiter.
        let pooled =
            pools.actions.iter().map(|pool| (pool.busy + pool.starting.max(pool.waiters)) as u64 * pool.memory_mb);
        let queued = inner.context.pools.stored_backlogs().into_iter().map(|backlog| {
            let containers = backlog.unrequested.div_ceil(backlog.spec.slots);
            containers.min(backlog.max_containers.unwrap_or(usize::MAX)) as u64 * backlog.spec.memory.as_mib()
        });
        ByteSize::mib(pooled.chain(queued).sum())
    }

    /// Why some of the backlog can run on no live node.
    pub fn obstacle(&self) -> Option<String> {
        let texts: BTreeSet<String> =
            self.0.0.context.pools.stored_backlogs().into_iter().filter_map(|it| it.obstacle).collect();
        let more = (texts.len() > MAX_OBSTACLES).then(|| format!("{} more actions wait.", texts.len() - MAX_OBSTACLES));
        texts.into_iter().take(MAX_OBSTACLES).chain(more).reduce(|text, next| format!("{text} {next}"))
    }
}
