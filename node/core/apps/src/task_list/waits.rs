//! Tells the owner of a queued task which shortage it waits for, on any node.

use std::time::Duration;

use futures_util::future::join_all;
use protocol::{
    EntityName, FullyQualifiedName, NodeId,
    peer::{Call, PeerCall},
};
use serde::{Deserialize, Serialize};
use whisp_admin_api::Audience;
use whisp_containers::Workload;

use super::TaskList;
use crate::tasks::{TaskState, TaskSummary};

/// A task may wait this long for other containers to pause before its follower is told.
const BRIEF_WAIT: Duration = Duration::from_secs(1);
const PEER_TIMEOUT: Duration = Duration::from_secs(1);

/// Asks why the tasks of an app wait. Only nodes that gossip a shortage are asked.
#[derive(Serialize, Deserialize)]
struct ExplainWait(FullyQualifiedName);

impl PeerCall for ExplainWait {
    const CALL: Call = Call::EXPLAIN_WAIT;
    type Answer = Option<String>;
}

impl TaskList {
    /// Gives the queued ones among the `tasks` of one app their reason.
    pub(super) async fn explain_task_waits(&self, namespace: &EntityName, tasks: &mut [TaskSummary]) {
        let queued: Vec<&mut TaskSummary> = tasks.iter_mut().filter(|task| task.state == TaskState::Queued).collect();
        let Some(first) = queued.first() else { return };
        let Ok(app) = FullyQualifiedName::parse(&format!("{namespace}/{}", first.app)) else { return };
        let reason = self.explain_task_wait(app).await;
        queued.into_iter().for_each(|task| task.wait_reason.clone_from(&reason));
    }

    /// Sentences for the owner of `app`, if its tasks wait for memory on any node.
    async fn explain_task_wait(&self, app: FullyQualifiedName) -> Option<String> {
        let call = ExplainWait(app);
        if let Some(text) = self.explain_wait_here(&call) {
            return Some(text);
        }
        let (members, peers) = (&self.context().members, self.context().groups.peers());
        let mut nodes: Vec<NodeId> = members.live().iter().map(|member| member.node).collect();
        nodes
            .retain(|node| members.conditions(*node).is_memory_short || members.conditions(*node).has_unplaceable_work);
        let answers = join_all(nodes.into_iter().map(|node| peers.call(node, &call, PEER_TIMEOUT))).await;
        // Without an answer, the task is shown as queued with no reason.
        answers.into_iter().find_map(|answer| answer.ok().flatten())
    }

    fn explain_wait_here(&self, ExplainWait(app): &ExplainWait) -> Option<String> {
        let backlogs = self.context().pools.stored_backlogs().into_iter();
        if let Some(obstacle) = backlogs.filter(|it| it.spec.id.action == *app).find_map(|it| it.obstacle) {
            return Some(obstacle);
        }
        let shortage = self
            .0
            .scheduler
            .shortages
            .memory_wait(BRIEF_WAIT, |spec| spec.id.workload == Workload::Task && spec.id.action == *app)?;
        Some(shortage.explain("The task", Audience::Tenant(&app.path.namespace)))
    }

    pub(super) fn serve_wait_explanations(&self) {
        let (peers, runtime) = (self.context().groups.peers(), &self.context().background);
        let list = self.clone();
        peers.serve(runtime, move |_, call: ExplainWait| std::future::ready(list.explain_wait_here(&call)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_are_frozen() {
        whisp_testkit::frozen::assert_call::<ExplainWait>();
    }
}
