//! Why a running map waits. Its shard knows the limits that hold it back, and the nodes know which of its items run.

use std::{collections::BTreeMap, time::Duration};

use futures_util::future::{join, join_all};
use protocol::{
    ActivationId,
    cancel::{ActiveQuery, ActiveState},
    map::{
        Map, has_accepted,
        run::{MAX_WINDOW_BYTES, MapWait, RunState},
    },
};

use super::request::MAX_PARALLEL;
use crate::{
    context::{Context, ListActive},
    shortage::{Shortages, WaitReasons},
};

/// The items of a node that takes longer count as queued.
const PEER_TIMEOUT: Duration = Duration::from_secs(1);

/// What the nodes report about the items of one map.
pub(super) struct NodeView {
    /// The running items, with their start.
    running: BTreeMap<ActivationId, Option<u64>>,
    reasons: WaitReasons,
    has_disk_shortage: bool,
    has_taker: bool,
}

impl NodeView {
    pub async fn collect(context: &Context, shortages: &Shortages, map: &Map) -> Self {
        let (namespace, live) = (&map.namespace, context.members.live());
        let call = ListActive(ActiveQuery { namespace: namespace.clone(), id: None, name: None, limit: MAX_PARALLEL });
        let lists = join_all(live.iter().map(|peer| context.groups.peers().call(peer.node, &call, PEER_TIMEOUT)));
        let (lists, reasons) = join(lists, WaitReasons::collect(context, shortages, namespace)).await;
        let own = context.active.list(namespace, context.groups.node());
        let all = lists.into_iter().flatten().flatten().chain(own);
        let running =
            all.filter(|active| has_accepted(map.id, active.root.id)).filter_map(|active| match active.state {
                ActiveState::Running { start_ms, .. } => Some((active.root.id, start_ms)),
                ActiveState::Queued | ActiveState::Backoff { .. } | ActiveState::RateLimited => None,
            });
        let is_short = context.space().was_short();
        Self {
            running: running.collect(),
            reasons,
            has_disk_shortage: is_short || live.iter().any(|peer| context.members.conditions(peer.node).is_disk_short),
            has_taker: !is_short && !context.is_draining() || live.iter().any(|peer| peer.load.takes_work()),
        }
    }

    /// `None` if `item` does not run, and else its start.
    pub fn start_of(&self, item: ActivationId) -> Option<Option<u64>> {
        self.running.get(&item).copied()
    }

    /// Why an item of `action` does not start, if no item of its map runs.
    pub fn obstacle(&self, action: &str) -> Option<&str> {
        match self.reasons.of_activation(action) {
            _ if !self.running.is_empty() => None,
            _ if !self.has_taker && self.has_disk_shortage => Some("No node takes work, for lack of disk space."),
            _ if !self.has_taker => Some("No node takes work, because all are drained or unhealthy."),
            reason => reason,
        }
    }
}

/// Why the shard starts no further item of the running `map`.
pub(super) fn of_shard(map: &Map, run: &RunState) -> Option<String> {
    let limit = |name: &str, allowed: u32| format!("The namespace's limit {name} is {allowed}.");
    Some(match run.wait {
        Some(MapWait::Rate(allowed)) => limit("invocationsPerMinute", allowed),
        Some(MapWait::Concurrency(allowed @ 0..=1)) => limit("concurrentInvocations", allowed),
        Some(MapWait::Concurrency(allowed)) => {
            format!("{} Maps share half of it.", limit("concurrentInvocations", allowed))
        }
        Some(MapWait::Backlog(allowed)) => {
            format!("The setting activations.backlog is {allowed}. Maps share half of it.")
        }
        Some(MapWait::WindowBytes) => format!("The unfinished items have reached {} MB.", MAX_WINDOW_BYTES >> 20),
        Some(MapWait::Quota) => {
            "The namespace's maps have reached maps.max_size, so items run one at a time.".to_owned()
        }
        _ if run.start_failures.exist() => format!("The action has failed to start: {}", run.start_failures.last_cause),
        Some(MapWait::Backoff) => "So many inputs wait for a retry that the map starts no new ones.".to_owned(),
        None if map.progress.active == 0 && run.backoff_inputs > 0 => {
            "All unfinished inputs wait for a retry.".to_owned()
        }
        Some(MapWait::StartFailures) | None => return None,
    })
}
