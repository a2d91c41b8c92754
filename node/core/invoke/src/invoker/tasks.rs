//! Accepts tasks.

use std::sync::Arc;

use protocol::{
    ActivationId, EntityName, FullyQualifiedName,
    app::processes::RELEASE,
    call::{ActionCall, Caller, Lineage, TaskStart, Version},
    cancel::ActiveQuery,
    idempotency::{KeyClaim, Outcome},
    retry::RetryTerms,
    task::Task,
    work::NewWork,
};
use whisp_base::{clock, task::boxed};
use whisp_cluster::raft::ProposeError;
use whisp_entities::resolved::ResolvedAction;

use super::Invoker;
use crate::{InvocationError, context::DetachOnDrop, flow::OnFailure, job::Job, task_spec::TaskSpec};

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
        let is_known = self.is_task(&caller.namespace, id).await;
        if is_known.map_err(|error| InvocationError::NotRecorded(error.to_string()))? {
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
        // The user of an interactive task sees its failure, and that of a release fails its rollout.
        let keeps_input = !is_interactive && !task.is_release() && self.0.backlog.keeps_inputs(&caller.namespace);
        NewTask {
            app: app.for_task(&task),
            job: Job { task: Some(task), ..Job::new(work, None) },
            terms: self.0.backlog.terms(OnFailure { policy: retries, keeps_input }, false),
        }
    }

    /// Whether `id` is an unfinished or recorded task of `namespace`.
    pub(super) async fn is_task(&self, namespace: &EntityName, id: ActivationId) -> Result<bool, ProposeError> {
        // In this order, a task that ends between the two reads is found.
        let query = ActiveQuery { namespace: namespace.clone(), id: Some(id), name: None, limit: 1 };
        if !self.activations().unfinished_tasks(query).await?.is_empty() {
            return Ok(true);
        }
        let outcome = self.activations().outcome(namespace, id).await?;
        Ok(matches!(outcome, Outcome::Ended(record) if Task::of(&record).is_some()))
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
}
