//! Collects from all nodes what the queued work of one namespace waits for.

use std::{sync::Arc, time::Duration};

use futures_util::future::join_all;
use protocol::{
    EntityName, FullyQualifiedName,
    peer::{Call, PeerCall},
};
use serde::{Deserialize, Serialize};
use whisp_admin_api::Audience;
use whisp_containers::Workload;

use super::Shortages;
use crate::context::Context;

/// A shorter wait, as for a container that is being paused, needs no explanation.
const BRIEF_WAIT: Duration = Duration::from_millis(500);
const PEER_TIMEOUT: Duration = Duration::from_secs(1);
const MAX_REASONS_PER_NODE: usize = 200;

#[derive(Serialize, Deserialize)]
struct ListWaits(EntityName);

impl PeerCall for ListWaits {
    const CALL: Call = Call::LIST_WAITS;
    type Answer = Vec<WaitReason>;
}

#[derive(Serialize, Deserialize)]
struct WaitReason {
    action: FullyQualifiedName,
    /// Whether a server waits, instead of an activation or a task.
    is_server: bool,
    text: String,
}

/// Sentences for the users of a namespace.
#[derive(Default)]
pub struct WaitReasons(Vec<WaitReason>);

impl WaitReasons {
    /// Work on a node that does not answer has no reason.
    pub(crate) async fn collect(context: &Context, shortages: &Shortages, namespace: &EntityName) -> Self {
        let call = ListWaits(namespace.clone());
        let mut reasons = local(shortages, namespace);
        let live = context.members.live();
        let mut calls = Vec::new();
        for peer in live
            .iter()
            .filter(|peer| peer.load.queued > 0 || context.members.conditions(peer.node).has_unplaceable_work)
        {
            calls.push(context.groups.peers().call(peer.node, &call, PEER_TIMEOUT));
        }
        reasons.extend(join_all(calls).await.into_iter().flatten().flatten());
        Self(reasons)
    }

    pub(crate) fn serve(context: &Context, shortages: &Arc<Shortages>) {
        let served = Arc::clone(shortages);
        let peers = context.groups.peers();
        peers.serve(&context.background, move |_, call: ListWaits| std::future::ready(local(&served, &call.0)));
    }

    /// `name` is `[package/]action`. A binding has another name than its package, so the action's own name may have to do.
    pub fn of_activation(&self, name: &str) -> Option<&str> {
        let (package, action) = name.split_once('/').map_or((None, name), |(package, action)| (Some(package), action));
        let named = self.0.iter().filter(|reason| !reason.is_server && reason.action.name.as_str() == action);
        let closest = named.min_by_key(|reason| reason.action.path.package.as_ref().map(EntityName::as_str) != package);
        closest.map(|reason| reason.text.as_str())
    }

    pub fn of_server(&self, app: &FullyQualifiedName) -> Option<&str> {
        self.0.iter().find(|reason| reason.is_server && reason.action == *app).map(|reason| reason.text.as_str())
    }
}

fn local(shortages: &Shortages, namespace: &EntityName) -> Vec<WaitReason> {
    let own = shortages.pools.stored_backlogs().into_iter().filter(|backlog| backlog.spec.id.namespace == *namespace);
    let unplaceable = own
        .filter_map(|it| Some(WaitReason { action: it.spec.id.action.clone(), is_server: false, text: it.obstacle? }));
    unplaceable.chain(in_pools(shortages, namespace)).take(MAX_REASONS_PER_NODE).collect()
}

fn in_pools(shortages: &Shortages, namespace: &EntityName) -> Vec<WaitReason> {
    if !shortages.pools.has_queue() {
        return Vec::new();
    }
    let snapshot = shortages.memory_snapshot();
    let own = snapshot.waits(BRIEF_WAIT).filter(|(spec, _)| spec.id.namespace == *namespace);
    let reasons = own.filter_map(|(spec, shortage)| {
        let subject = match spec.id.workload {
            Workload::Function => "The action",
            Workload::Server => "The app",
            Workload::Task => "The task",
            Workload::Worker => return None,
        };
        let text = shortage.explain(subject, Audience::Tenant(namespace));
        Some(WaitReason { action: shortage.action, is_server: spec.id.workload == Workload::Server, text })
    });
    reasons.take(MAX_REASONS_PER_NODE).collect()
}

#[cfg(test)]
mod tests {
    #[test]
    fn messages_are_frozen() {
        whisp_testkit::frozen::assert_call::<super::ListWaits>();
    }
}
