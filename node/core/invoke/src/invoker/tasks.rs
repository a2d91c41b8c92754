//! Submits tasks, and reads them from their shard.

use std::{cmp::Reverse, sync::Arc, time::Duration};

use protocol::{
    ActivationId, EntityName, FullyQualifiedName,
    app::processes::RELEASE,
    call::{ActionCall, Caller, Lineage, TaskStart, Version},
    cancel::ActiveQuery,
    idempotency::{KeyClaim, Outcome},
    peer::leader::Which,
    retry::{RetryTerms, WhenFull},
    task::{self, Task},
    work::NewWork,
};
use whisp_base::{clock, task::boxed};
use whisp_cluster::raft::ProposeError;
use whisp_entities::resolved::ResolvedAction;

use super::Invoker;
use crate::{
    InvocationError,
    context::DetachOnDrop,
    job::Job,
    tasks::{TaskSpec, TaskSummary, summary},
};

/// The most unfinished tasks that a list considers.
const MAX_UNFINISHED: u32 = 1000;
/// How long [`Invoker::await_task`] waits for a record before it checks that the task still exists.
const AWAIT_ROUND: Duration = Duration::from_secs(30);
/// The end of a shutdown that is left for killing the last commands and committing their records.
const RECORD_TIME: Duration = Duration::from_secs(5);

/// A task that has not been proposed.
struct NewTask {
    job: Job,
    app: ResolvedAction,
    terms: Option<RetryTerms>,
}

impl Invoker {
    /// Accepts a task with the new `id`, and binds `key` to it. The work continues if this future is dropped.
    #[boxed]
    pub async fn submit_task(
        &self,
        caller: &Caller,
        app: &ResolvedAction,
        id: ActivationId,
        spec: TaskSpec,
        key: Option<KeyClaim>,
    ) -> Result<(), InvocationError> {
        let _under_way = self.0.context.enter()?;
        let NewTask { job, app, terms } = self.new_task(caller, app, id, spec);
        let accept = Arc::clone(&self.0.backlog).accept_on_terms(job, Some(Arc::new(app)), terms, key);
        DetachOnDrop::new(accept, &self.0.context.tasks).await.map(drop)
    }

    /// Accepts the release task `id` in the version `app`. It runs at most once, however often and on whichever nodes
    /// this is called. The work continues if this future is dropped.
    #[boxed]
    pub async fn submit_release(
        &self,
        caller: &Caller,
        app: &ResolvedAction,
        id: ActivationId,
        command: &str,
    ) -> Result<(), InvocationError> {
        let _under_way = self.0.context.enter()?;
        // The shard would refuse an old id even if it knows it.
        let known = self.task(&caller.namespace, id).await;
        if known.map_err(|error| InvocationError::NotRecorded(error.to_string()))?.is_some() {
            return Ok(());
        }
        let spec = TaskSpec {
            process: RELEASE.to_owned(),
            command: command.to_owned(),
            timeout: None,
            retries: None,
            is_interactive: false,
        };
        let NewTask { job, app, .. } = self.new_task(caller, app, id, spec);
        DetachOnDrop::new(Arc::clone(&self.0.backlog).accept_repeatable(job, app), &self.0.context.tasks).await
    }

    /// A task for an op that the caller proposes.
    pub(super) fn draft_task(
        &self,
        caller: &Caller,
        app: &ResolvedAction,
        id: ActivationId,
        spec: TaskSpec,
        start: &TaskStart,
    ) -> (ActionCall, NewWork) {
        let NewTask { mut job, app, terms } = self.new_task(caller, app, id, spec);
        job.work.lineage = Lineage::of_task(id, start);
        let stored = self.0.backlog.new_work(&job, Some(&app), terms, false);
        (job.work, stored)
    }

    fn new_task(&self, caller: &Caller, app: &ResolvedAction, id: ActivationId, spec: TaskSpec) -> NewTask {
        let TaskSpec { process, command, timeout, retries, is_interactive } = spec;
        let timeout_ms = timeout.unwrap_or_else(|| app.processes.task_timeout()).as_millis() as u64;
        let task = Arc::new(Task { process, command, timeout_ms });
        let version = if task.is_release() { Version::Pinned(app.revision) } else { app.call_version() };
        let lineage = Lineage::of_task(id, &if is_interactive { TaskStart::Interactive } else { TaskStart::Other });
        let call = ActionCall::new(id, app.action.fqn(), version, caller.clone(), lineage);
        let work = ActionCall { received_ms: clock::unix_ms(), ..call };
        let limit = self.0.backlog.dead_letters.limit();
        NewTask {
            app: app.for_task(&task),
            job: Job { task: Some(task), ..Job::new(work, None) },
            terms: retries.map(|policy| RetryTerms { policy: Some(policy), limit, when_full: WhenFull::Refuse }),
        }
    }

    /// Adds the task `id` to the audit trail. The entry names only the program, because arguments may be secrets.
    pub async fn audit_task(
        &self,
        id: ActivationId,
        app: &FullyQualifiedName,
        command: &str,
    ) -> Result<(), ProposeError> {
        let program = command.trim_start().split(|c: char| c.is_whitespace() || c == '=').next().unwrap_or_default();
        self.0.context.groups.audit(format!("run task {id} in {app}: {program}")).await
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

    pub(super) async fn unfinished_tasks(&self, query: ActiveQuery) -> Result<Vec<TaskSummary>, ProposeError> {
        let found = self.activations().unfinished_tasks(query).await?;
        Ok(found.iter().filter_map(|(record, state)| summary::unfinished(record, *state)).collect())
    }

    /// Makes this node's tasks end with a record within `timeout`, because the node shuts down.
    pub fn stop_tasks_within(&self, timeout: Duration) {
        let tasks = &self.0.backlog.tasks;
        for task in tasks.running() {
            tracing::info!(id = %task.id, app = task.app, process = task.process, "waiting for a task");
        }
        tasks.shut_down_by(tokio::time::Instant::now() + (timeout - RECORD_TIME.min(timeout / 4)));
    }
}
