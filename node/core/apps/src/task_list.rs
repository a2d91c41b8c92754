//! Finds tasks in their shard.
//!
//! | module | job |
//! | --- | --- |
//! | `output` | asks a task's node for its output |
//! | `waits` | asks all nodes why a task is queued |

mod output;
mod waits;

use std::{cmp::Reverse, sync::Arc, time::Duration};

use protocol::{ActivationId, EntityName, cancel::ActiveQuery, idempotency::Outcome, peer::leader::Which, task};
use whisp_base::{task::boxed, thread_safe::ThreadSafe};
use whisp_cluster::raft::ProposeError;
use whisp_invoke::context::Context;
use whisp_records::activations::query::Activations;

use crate::{
    runner::AppRunner,
    tasks::{TaskSummary, summary},
};

/// The most unfinished tasks that a list considers.
const MAX_UNFINISHED: u32 = 1000;
/// How long [`TaskList::await_task`] waits for a record before it checks that the task still exists.
const AWAIT_ROUND: Duration = Duration::from_secs(30);

/// The tasks of all nodes. Cheap to clone.
#[derive(Clone)]
pub struct TaskList(Arc<ThreadSafe<Arc<AppRunner>>>);

impl TaskList {
    /// Begins to answer peers.
    pub fn start(runner: &Arc<AppRunner>) -> Self {
        let list = Self(Arc::new(ThreadSafe::new(Arc::clone(runner))));
        list.serve_task_reads();
        list.serve_wait_explanations();
        list
    }

    fn context(&self) -> &Context {
        &self.0.launcher.context
    }

    pub(crate) fn activations(&self) -> Activations {
        Activations::new(self.context().groups.clone())
    }

    /// `None` if `id` is no task of `namespace`, or if it was withdrawn or its user was removed before it started.
    #[boxed]
    pub async fn task(&self, namespace: &EntityName, id: ActivationId) -> Result<Option<TaskSummary>, ProposeError> {
        // In this order, a task that ends between the two reads is found.
        let query = ActiveQuery { namespace: namespace.clone(), id: Some(id), name: None, limit: 1 };
        if let Some(mut task) = self.unfinished_tasks(query).await?.pop() {
            self.explain_task_waits(namespace, std::slice::from_mut(&mut task)).await;
            return Ok(Some(task));
        }
        Ok(match self.activations().outcome(namespace, id).await? {
            Outcome::Ended(record) => summary::ended(&record),
            Outcome::Pending | Outcome::Unrecorded => None,
        })
    }

    /// Like [`Self::task`], and waits until the task has ended. Cancel safe.
    #[boxed]
    pub async fn await_task(
        &self,
        namespace: &EntityName,
        id: ActivationId,
    ) -> Result<Option<TaskSummary>, ProposeError> {
        loop {
            let task = self.task(namespace, id).await?;
            if task.as_ref().is_none_or(|task| task.state.has_ended()) {
                return Ok(task);
            }
            self.activations().await_outcome(namespace, id, AWAIT_ROUND).await?;
        }
    }

    /// The unfinished tasks and then those that have ended, each the newest first. Without an `app`, which is
    /// `[package/]name`, only the unfinished ones.
    #[boxed]
    pub async fn tasks(
        &self,
        namespace: &EntityName,
        app: Option<&str>,
        process: Option<&str>,
        limit: usize,
    ) -> Result<Vec<TaskSummary>, ProposeError> {
        let name = app.map(str::to_owned);
        let query = ActiveQuery { namespace: namespace.clone(), id: None, name, limit: MAX_UNFINISHED };
        let mut tasks = self.unfinished_tasks(query).await?;
        tasks.retain(|task| process.is_none_or(|process| task.process == process));
        tasks.sort_by_key(|task| Reverse(task.id));
        if let Some(app) = app {
            self.explain_task_waits(namespace, &mut tasks).await;
            let which = Which { name: Some(task::filter_name(app, process).to_string()), ..Which::default() };
            let records = self.activations().summaries(namespace, which, 0, limit).await?;
            tasks.retain(|task| records.iter().all(|record| record.activation_id != task.id));
            tasks.extend(records.iter().filter_map(summary::ended));
        }
        tasks.truncate(limit);
        Ok(tasks)
    }

    async fn unfinished_tasks(&self, query: ActiveQuery) -> Result<Vec<TaskSummary>, ProposeError> {
        let found = self.activations().unfinished_tasks(query).await?;
        Ok(found.iter().filter_map(|(record, state)| summary::unfinished(record, *state)).collect())
    }
}
