//! Reads what only the node of a task knows: its output, and that it still runs there.

use std::time::{Duration, Instant};

use protocol::{
    ActivationId, EntityName, NodeId,
    peer::{Lane, PeerCall},
};
use serde::{Deserialize, Serialize};
use whisp_admin_api::RunningTask;
use whisp_base::task::boxed;
use whisp_cluster::raft::ProposeError;
use whisp_transport::peers::PeerError;

use super::Invoker;
use crate::{
    FULL_PAUSE,
    tasks::{OutputPage, OutputRead, TaskSummary},
};

/// How long a read waits for output.
const LONG_POLL: Duration = Duration::from_secs(2);
const PEER_TIMEOUT: Duration = Duration::from_secs(2);

/// Answered with `None` if the node has no output of this task.
#[derive(Serialize, Deserialize)]
struct ReadTaskOutput(ActivationId, OutputRead);

impl PeerCall for ReadTaskOutput {
    const ID: u16 = 230;
    const LANE: Lane = Lane::Invocations;
    type Answer = Option<OutputPage>;
}

#[derive(Serialize, Deserialize)]
struct ListRunningTasks;

impl PeerCall for ListRunningTasks {
    const ID: u16 = 231;
    const LANE: Lane = Lane::Invocations;
    type Answer = Vec<RunningTask>;
}

impl Invoker {
    /// The task `id` and its next output. Waits for output or for the end of the task, but not for long.
    #[doc(hidden)]
    #[boxed]
    pub async fn task_output(
        &self,
        namespace: &EntityName,
        id: ActivationId,
        read: OutputRead,
    ) -> Result<Option<(TaskSummary, OutputPage)>, ProposeError> {
        let began = Instant::now();
        loop {
            let Some(task) = self.task(namespace, id).await? else { return Ok(None) };
            let page = self.next_page(namespace, &task, read).await?;
            if page.offset > read.offset || task.ends_at(page.offset) || began.elapsed() >= LONG_POLL {
                return Ok(Some((task, page)));
            }
            tokio::time::sleep(FULL_PAUSE).await;
            // The task's node takes each read as a sign that the client is still there.
            if task.node.is_some() {
                return Ok(Some((task, page)));
            }
        }
    }

    async fn next_page(
        &self,
        namespace: &EntityName,
        task: &TaskSummary,
        read: OutputRead,
    ) -> Result<OutputPage, ProposeError> {
        let (context, nothing) = (&self.0.context, OutputPage::empty(read.offset));
        let Some(node) = task.node.filter(|_| !task.ends_at(read.offset)) else { return Ok(nothing) };
        let call = ReadTaskOutput(task.id, read);
        let buffered = if node == context.groups.node() {
            self.clone().read_output_here(call).await
        } else if context.live_peers().await.contains(&node) {
            // After an error, either the next call succeeds or the peer ceases to be live.
            let answer = context.groups.peers().call(node, &call, LONG_POLL + PEER_TIMEOUT).await;
            let Ok(buffered) = answer else { return Ok(nothing) };
            buffered
        } else {
            None
        };
        match buffered {
            Some(page) => Ok(page),
            None if task.state.has_ended() => self.recorded_page(namespace, task, read.offset).await,
            None => Ok(nothing),
        }
    }

    /// The rest of an output that its node no longer has. The lines of a record have no offsets, so they serve only a
    /// follower that starts at the beginning.
    async fn recorded_page(
        &self,
        namespace: &EntityName,
        task: &TaskSummary,
        offset: u64,
    ) -> Result<OutputPage, ProposeError> {
        let record = if offset == 0 { self.activations().get(namespace, task.id).await? } else { None };
        Ok(match record {
            Some(record) => OutputPage::of_record(&record, task.output_bytes),
            None => OutputPage { has_gap: true, ..OutputPage::empty(task.output_bytes) },
        })
    }

    async fn read_output_here(self, ReadTaskOutput(id, read): ReadTaskOutput) -> Option<OutputPage> {
        let output = self.0.backlog.tasks.output(id)?;
        Some(output.read(read, LONG_POLL).await)
    }

    /// The tasks of all namespaces that run on `node`.
    #[doc(hidden)]
    #[boxed]
    pub async fn tasks_on(&self, node: NodeId) -> Result<Vec<RunningTask>, PeerError> {
        let context = &self.0.context;
        if !self.has_tasks() {
            Ok(Vec::new())
        } else if node == context.groups.node() {
            Ok(self.0.backlog.tasks.running())
        } else {
            context.groups.peers().call(node, &ListRunningTasks, PEER_TIMEOUT).await
        }
    }

    pub(super) fn serve_task_reads(&self) {
        let (peers, runtime) = (self.0.context.groups.peers(), &self.0.context.background);
        let invoker = self.clone();
        peers.serve(runtime, move |_, call: ReadTaskOutput| invoker.clone().read_output_here(call));
        let invoker = self.clone();
        peers.serve(runtime, move |_, _: ListRunningTasks| std::future::ready(invoker.0.backlog.tasks.running()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_are_frozen() {
        whisp_testkit::frozen::assert_call::<ReadTaskOutput>();
        whisp_testkit::frozen::assert_call::<ListRunningTasks>();
    }
}
