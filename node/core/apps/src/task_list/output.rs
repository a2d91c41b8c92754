//! Reads what only the node of a task knows: its output, and that it still runs there.

use std::time::{Duration, Instant};

use protocol::{
    ActivationId, EntityName, NodeId,
    level::FeatureLevel,
    peer::{Call, PeerCall},
};
use serde::{Deserialize, Serialize};
use whisp_admin_api::RunningTask;
use whisp_base::task::boxed;
use whisp_cluster::raft::ProposeError;
use whisp_transport::peers::PeerError;

use super::TaskList;
use crate::tasks::{OutputPage, OutputRead, Progress, TaskSummary};
use whisp_invoke::FULL_PAUSE;

/// How long a read waits for output.
const LONG_POLL: Duration = Duration::from_secs(2);
const PEER_TIMEOUT: Duration = Duration::from_secs(2);

/// Answered with `None` if the node has no output of this task.
#[derive(Serialize, Deserialize)]
struct ReadTaskOutput(ActivationId, OutputRead);

impl PeerCall for ReadTaskOutput {
    const CALL: Call = Call::READ_TASK_OUTPUT;
    type Answer = Option<OutputPage>;
}

/// Like [`ReadTaskOutput`], for the key with this UUID. The answer also says whether the page is of the exact view.
/// It needs feature level 8.
#[derive(Serialize, Deserialize)]
struct ReadTaskOutputAs(ActivationId, OutputRead, String);

impl PeerCall for ReadTaskOutputAs {
    const CALL: Call = Call::READ_TASK_OUTPUT_AS;
    type Answer = Option<(OutputPage, bool)>;
}

#[derive(Serialize, Deserialize)]
struct ListRunningTasks;

impl PeerCall for ListRunningTasks {
    const CALL: Call = Call::LIST_RUNNING_TASKS;
    type Answer = Vec<RunningTask>;
}

impl TaskList {
    /// The task `id` and its next output. Waits for output or for the end of the task, but not for long.
    /// Its stdout is exact if `key` is the UUID of the key that started it, and if its node still has that.
    #[boxed]
    pub async fn task_output(
        &self,
        namespace: &EntityName,
        id: ActivationId,
        read: OutputRead,
        key: Option<&str>,
    ) -> Result<Option<(TaskSummary, OutputPage, Progress)>, ProposeError> {
        let (began, key) = (Instant::now(), key.filter(|_| self.context().groups.has_level(FeatureLevel::V8)));
        loop {
            let Some(task) = self.task(namespace, id).await? else { return Ok(None) };
            let (page, progress) = self.next_page(namespace, &task, read, key).await?;
            if page.offset > read.offset || progress != Progress::More || began.elapsed() >= LONG_POLL {
                return Ok(Some((task, page, progress)));
            }
            tokio::time::sleep(FULL_PAUSE).await;
            // The task's node takes each read as a sign that the client is still there.
            if task.node.is_some() {
                return Ok(Some((task, page, progress)));
            }
        }
    }

    async fn next_page(
        &self,
        namespace: &EntityName,
        task: &TaskSummary,
        read: OutputRead,
        key: Option<&str>,
    ) -> Result<(OutputPage, Progress), ProposeError> {
        let (context, nothing) = (self.context(), OutputPage::empty(read.offset));
        let with_progress = |page: OutputPage| {
            let has_ended = task.ends_at(page.offset);
            (page, if has_ended { Progress::Done { is_masked: task.is_stdout_masked } } else { Progress::More })
        };
        // The record has only the length of the masked view, so that it does not reveal that of a secret.
        let is_end_unknown = key.is_some() && task.is_stdout_masked == Some(true);
        let Some(node) = task.node.filter(|_| is_end_unknown || !task.ends_at(read.offset)) else {
            return Ok(with_progress(nothing));
        };
        let buffered = if node == context.groups.node() {
            self.clone().read_output_here(task.id, read, key.map(str::to_owned)).await
        } else if context.live_peers().await.contains(&node) {
            // After an error, either the next call succeeds or the peer ceases to be live.
            let Ok(buffered) = self.read_output_on(node, task.id, read, key).await else {
                return Ok((nothing, Progress::More));
            };
            buffered
        } else {
            None
        };
        Ok(match buffered {
            Some((page, true)) if is_end_unknown => {
                let progress =
                    if page.chunks.is_empty() { Progress::Done { is_masked: Some(false) } } else { Progress::More };
                (page, progress)
            }
            Some((page, _)) => with_progress(page),
            None if task.state.has_ended() => with_progress(self.recorded_page(namespace, task, read.offset).await?),
            None => (nothing, Progress::More),
        })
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
            Some(record) => OutputPage::of_log(task.id, &record.logs, task.output_bytes),
            None => OutputPage { has_gap: true, ..OutputPage::empty(task.output_bytes) },
        })
    }

    async fn read_output_on(
        &self,
        node: NodeId,
        id: ActivationId,
        read: OutputRead,
        key: Option<&str>,
    ) -> Result<Option<(OutputPage, bool)>, PeerError> {
        let (peers, timeout) = (self.context().groups.peers(), LONG_POLL + PEER_TIMEOUT);
        match key {
            Some(key) => peers.call(node, &ReadTaskOutputAs(id, read, key.to_owned()), timeout).await,
            None => Ok(peers.call(node, &ReadTaskOutput(id, read), timeout).await?.map(|page| (page, false))),
        }
    }

    async fn read_output_here(
        self,
        id: ActivationId,
        read: OutputRead,
        key: Option<String>,
    ) -> Option<(OutputPage, bool)> {
        let output = self.0.tasks.output(id)?;
        Some(output.read(read, key.as_deref(), LONG_POLL).await)
    }

    /// The tasks of all namespaces that run on `node`.
    #[boxed]
    pub async fn tasks_on(&self, node: NodeId) -> Result<Vec<RunningTask>, PeerError> {
        let context = self.context();
        if node == context.groups.node() {
            Ok(self.0.tasks.running())
        } else {
            context.groups.peers().call(node, &ListRunningTasks, PEER_TIMEOUT).await
        }
    }

    pub(super) fn serve_task_reads(&self) {
        let (peers, runtime) = (self.context().groups.peers(), &self.context().background);
        let list = self.clone();
        peers.serve(runtime, move |_, ReadTaskOutput(id, read): ReadTaskOutput| {
            let found = list.clone().read_output_here(id, read, None);
            async move { found.await.map(|(page, _)| page) }
        });
        let list = self.clone();
        peers.serve(runtime, move |_, ReadTaskOutputAs(id, read, key): ReadTaskOutputAs| {
            list.clone().read_output_here(id, read, Some(key))
        });
        let list = self.clone();
        peers.serve(runtime, move |_, _: ListRunningTasks| std::future::ready(list.0.tasks.running()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_are_frozen() {
        whisp_testkit::frozen::assert_call::<ReadTaskOutput>();
        whisp_testkit::frozen::assert_call::<ReadTaskOutputAs>();
        whisp_testkit::frozen::assert_call::<ListRunningTasks>();
    }
}
