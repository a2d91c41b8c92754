//! The runs of schedules. That of an app is a task, and that of an alarm is a fire with the activations of its rules.

use futures_util::future::try_join_all;
use protocol::{
    Activation, ActivationId, ActivationStatus, EntityName, FullyQualifiedName,
    cancel::{ActiveQuery, ActiveState},
    idempotency::Outcome,
    incident::error_text,
    peer::leader::Which,
    retry::annotation::{ATTEMPT, NEXT_ATTEMPT, REDRIVE_OF, RETRY_OF},
    rule_log,
    task::Task,
};
use whisp_base::task::boxed;
use whisp_cluster::raft::ProposeError;
use whisp_feeds::app_schedules::AppSchedule;
use whisp_public_api::bodies::schedules::{RunState, ScheduleKind, ScheduleRun, ScheduleSummary};

use crate::tasks::summary::state_of;
use crate::{
    task_list::TaskList,
    tasks::{TaskState, TaskSummary},
};
use whisp_invoke::Invoker;
use whisp_records::activations::record::annotated;

/// How many of a schedule's newest tasks or fires are searched for its last run.
const RECENT_TASKS: usize = 50;
/// How many of an app's unfinished tasks are searched for outdated runs.
const MAX_UNFINISHED: u32 = 1000;
const MAX_ERROR_CHARACTERS: usize = 500;

/// An unfinished run whose schedule has another command by now.
pub struct OutdatedRun {
    id: ActivationId,
    is_waiting_retry: bool,
}

pub struct ScheduleRuns {
    pub invoker: Invoker,
    pub tasks: TaskList,
    pub namespace: EntityName,
}

impl ScheduleRuns {
    #[boxed]
    pub async fn last(&self, schedule: &ScheduleSummary) -> Result<Option<ScheduleRun>, ProposeError> {
        let id = match &schedule.kind {
            ScheduleKind::App { app, process } => self.last_task(app, process).await?.map(|task| task.id),
            ScheduleKind::Function => self.last_fire(&schedule.name).await?,
        };
        let Some(id) = id else { return Ok(None) };
        self.get(schedule, id).await.map(Some)
    }

    /// `id` is that of the task or of the fire.
    #[boxed]
    pub async fn get(&self, schedule: &ScheduleSummary, id: ActivationId) -> Result<ScheduleRun, ProposeError> {
        match schedule.kind {
            ScheduleKind::App { .. } => self.of_activation(id).await,
            ScheduleKind::Function => self.of_fire(id).await,
        }
    }

    #[boxed]
    pub async fn last_task(&self, app: &str, process: &str) -> Result<Option<TaskSummary>, ProposeError> {
        let tasks = self.tasks.tasks(&self.namespace, Some(app), Some(process), RECENT_TASKS).await?;
        // The ticks that were skipped during a task are newer than it, but must not hide its outcome.
        Ok(tasks.into_iter().max_by_key(|task| task.end.unwrap_or(u64::MAX)))
    }

    /// The ticks that were skipped during a run are newer than it, but must not hide its outcome.
    async fn last_fire(&self, trigger: &str) -> Result<Option<ActivationId>, ProposeError> {
        let which = Which { name: Some(trigger.to_owned()), ..Which::default() };
        let mut fires = self.tasks.activations().summaries(&self.namespace, which.clone(), 0, 1).await?;
        if fires.first().is_some_and(is_skipped) {
            fires = self.tasks.activations().summaries(&self.namespace, which, 0, RECENT_TASKS).await?;
        }
        Ok(fires.iter().find(|fire| !is_skipped(fire)).or(fires.first()).map(|fire| fire.activation_id))
    }

    /// The worst outcome among the fire's rules.
    async fn of_fire(&self, id: ActivationId) -> Result<ScheduleRun, ProposeError> {
        let Some(fire) = self.tasks.activations().get(&self.namespace, id).await? else {
            return Ok(without_record(id, RunState::Unknown));
        };
        let mut runs = Vec::new();
        for line in rule_log::read(&fire.logs) {
            if let Some(id) = line.activation_id {
                runs.push(self.of_activation(id).await?);
            } else if line.is_refusal() {
                let error =
                    Some(format!("The action /{} was not invoked. {}", line.action, line.error.unwrap_or_default()));
                let state = RunState::Attempt(TaskState::Failed);
                runs.push(ScheduleRun { state, masked_error: error.clone(), error, ..ended(&fire) });
            }
        }
        let worst = runs.into_iter().max_by_key(|run| severity(run.state));
        Ok(worst.unwrap_or_else(|| ScheduleRun { state: RunState::Attempt(TaskState::Skipped), ..ended(&fire) }))
    }

    /// Follows the attempts of the work that `id` belongs to.
    async fn of_activation(&self, id: ActivationId) -> Result<ScheduleRun, ProposeError> {
        let activations = self.tasks.activations();
        // In this order, work that ends between the reads is found.
        let query = ActiveQuery { namespace: self.namespace.clone(), id: Some(id), name: None, limit: 1 };
        let active = activations.unfinished(query).await?.pop();
        let mut id = active.as_ref().map_or(id, |active| active.root.id);
        let mut failed = None;
        while let Outcome::Ended(record) = activations.outcome(&self.namespace, id).await? {
            let Some(next) = annotated(&record, NEXT_ATTEMPT) else { return Ok(ended(&record)) };
            failed = Some(ended(&record));
            id = next;
        }
        Ok(match (active.map(|active| active.state), failed) {
            (None, _) => without_record(id, RunState::Unknown),
            (Some(_), Some(failed)) => ScheduleRun { state: RunState::Retrying, ..failed },
            (Some(ActiveState::Running { .. }), None) => without_record(id, RunState::Attempt(TaskState::Running)),
            (Some(ActiveState::Queued | ActiveState::RateLimited), None) => {
                without_record(id, RunState::Attempt(TaskState::Queued))
            }
            (Some(ActiveState::Backoff { .. }), None) => without_record(id, RunState::Retrying),
        })
    }

    /// Leaves out redrives, whose old command a user has asked for.
    #[boxed]
    pub async fn outdated(
        &self,
        app: &FullyQualifiedName,
        schedules: &[AppSchedule],
    ) -> Result<Vec<OutdatedRun>, ProposeError> {
        if schedules.is_empty() {
            return Ok(Vec::new());
        }
        let name = app.to_string().split_once('/').map(|(_, name)| name.to_owned());
        let query = ActiveQuery { namespace: self.namespace.clone(), id: None, name, limit: MAX_UNFINISHED };
        let mut outdated = Vec::new();
        for (record, state) in self.tasks.activations().unfinished_tasks(query).await? {
            let Some(task) = Task::of(&record) else { continue };
            let is_replaced =
                schedules.iter().any(|it| it.process() == task.process && it.settings.command != task.command);
            if is_replaced && record.annotations.get(REDRIVE_OF).is_none() {
                let is_waiting = !matches!(state, ActiveState::Running { .. });
                let is_waiting_retry = is_waiting && record.annotations.get(RETRY_OF).is_some();
                outdated.push(OutdatedRun { id: record.activation_id, is_waiting_retry });
            }
        }
        Ok(outdated)
    }

    /// Cancels the retries of `runs`. A first attempt, or one that has started, is awaited. Cancel safe.
    #[boxed]
    pub async fn drop_retries(&self, runs: Vec<OutdatedRun>) -> Result<(), ProposeError> {
        let cancellations = runs.into_iter().map(|run| async move {
            if !run.is_waiting_retry {
                self.tasks.await_task(&self.namespace, run.id).await?;
            }
            self.invoker.cancel(&self.namespace, run.id).await
        });
        try_join_all(cancellations).await.map(drop)
    }
}

fn is_skipped(record: &Activation) -> bool {
    matches!(state_of(record), TaskState::Skipped)
}

fn without_record(id: ActivationId, state: RunState) -> ScheduleRun {
    ScheduleRun { id: id.to_string(), state, start: id.unix_ms(), ..ScheduleRun::default() }
}

fn ended(record: &Activation) -> ScheduleRun {
    ScheduleRun {
        id: record.activation_id.to_string(),
        state: RunState::Attempt(state_of(record)),
        start: record.start_ms,
        end: record.end_ms,
        attempt: annotated(record, ATTEMPT),
        error: error_of(record, error_text::unmasked),
        masked_error: error_of(record, error_text::masked),
    }
}

fn severity(state: RunState) -> u8 {
    match state {
        RunState::Attempt(TaskState::Succeeded) => 0,
        RunState::Unknown => 1,
        RunState::Attempt(TaskState::Queued | TaskState::Running) => 2,
        RunState::Retrying => 3,
        RunState::Attempt(_) => 4,
    }
}

fn error_of(record: &Activation, text_of: fn(&Activation) -> Option<String>) -> Option<String> {
    let text = Some(record).filter(|_| record.response.status != ActivationStatus::Success).and_then(text_of)?;
    Some(text.chars().take(MAX_ERROR_CHARACTERS).collect())
}
