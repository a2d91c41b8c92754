//! Performs the effects of [rollouts](whisp_entities::rollouts) on the `meta` leader.
//!
//! Each change of a rollout's stored state ends the effect in progress and begins the next. A deposed leader can do no
//! harm, because effects may be repeated and transitions are conditional.

use std::time::Duration;

use protocol::{
    ActivationId, FullyQualifiedName, Revision, app::processes::RELEASE, command::MetaKey, document::Table,
};
use raft_store::mistakes::{self, Mistake};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use whisp_apps::{
    serving::{Apps, Failure, FailureKind},
    sites::Sites,
    task_list::TaskList,
    tasks::{TaskState, TaskSummary},
};
use whisp_base::{
    background::{Controller, PassError, WorkQueue, loops::ROLLOUTS},
    clock,
};
use whisp_cluster::raft::{Groups, leadership::on_meta_leader};
use whisp_entities::{
    Entities, EntityError,
    rollouts::{
        Rollout,
        machine::{Effect, Event, RELEASE_QUEUE_TIMEOUT},
    },
    versions::Selector,
};
use whisp_invoke::{InvocationError, Invoker};

const REPEAT_DELAY: Duration = Duration::from_secs(1);
/// A driver that takes over after a deadline gets this long to read the outcome.
const MIN_WAIT: Duration = Duration::from_secs(10);

const NO_USER: &str = "The namespace has no user who may run the app.";
const RESTORED: &str = "The cluster was restored from a backup, so it is unknown whether the release command ran.";

pub(crate) struct RolloutDriver {
    pub groups: Groups,
    pub entities: Entities,
    pub invoker: Invoker,
    pub tasks: TaskList,
    pub apps: Apps,
    pub sites: Sites,
}

struct RolloutController {
    driver: RolloutDriver,
    changed: WorkQueue<FullyQualifiedName>,
}

impl Controller for RolloutController {
    type Key = FullyQualifiedName;

    const MAX_BATCH: usize = 1;
    /// A release command may run for an hour, and must not delay another app.
    const MAX_IN_FLIGHT: usize = usize::MAX;

    async fn full_pass(&self) -> Result<Vec<FullyQualifiedName>, PassError> {
        Ok(self.driver.entities.apps_in_rollout().await?)
    }

    async fn reconcile(&self, apps: &[FullyQualifiedName]) -> Result<(), PassError> {
        for app in apps {
            tokio::select! {
                () = self.changed.changed_if(|changed| changed == app) => {}
                driven = self.driver.drive(app) => driven?,
            }
        }
        Ok(())
    }
}

impl RolloutDriver {
    pub async fn run(self, stopped: CancellationToken) {
        let changed = self.groups.changed_keys(|key| match key {
            MetaKey::Document(Table::APP_ROLLOUTS, app) => FullyQualifiedName::parse(app).ok(),
            _ => None,
        });
        let controller = RolloutController { driver: self, changed };
        let control = || ROLLOUTS.control(&controller, &controller.changed);
        stopped.run_until_cancelled(on_meta_leader(&controller.driver.groups, &ROLLOUTS, control)).await;
    }

    async fn drive(&self, app: &FullyQualifiedName) -> Result<(), EntityError> {
        while let Some((rollout, revision)) = self.entities.unfinished_rollout(app).await? {
            self.step(app, rollout, revision).await?;
            // A transition drops this future, so only a repetition is delayed.
            sleep(REPEAT_DELAY).await;
        }
        Ok(())
    }

    async fn step(&self, app: &FullyQualifiedName, rollout: Rollout, revision: Revision) -> Result<(), EntityError> {
        tracing::info!(%app, version = %rollout.version, state = ?rollout.state.phase(), "driving rollout");
        let is_restored = rollout.release.as_ref().is_some_and(|it| it.cluster_id != self.groups.settings().cluster_id);
        let event = match rollout.state.effect() {
            Effect::RunRelease { .. } if is_restored => Event::Cancelled(RESTORED.to_owned()),
            Effect::RunRelease { task, deadline_ms } => {
                match until(deadline_ms, self.run_release(app, revision, task)).await? {
                    Event::DeadlinePassed => self.overdue_release(app, task).await,
                    event => event,
                }
            }
            Effect::StopRelease { task, deadline_ms } => until(deadline_ms, self.stop_release(app, task)).await?,
            Effect::StartAndProbe => self.start_and_probe(app, revision).await,
            Effect::Promote | Effect::Undo => return Ok(()),
        };
        self.entities.advance_rollout(app, rollout, event).await
    }

    async fn run_release(
        &self,
        app: &FullyQualifiedName,
        revision: Revision,
        task: ActivationId,
    ) -> Result<Event, EntityError> {
        let namespace = &app.path.namespace;
        if let Some(ended) = self.tasks.await_task(namespace, task).await? {
            return Ok(release_outcome(ended));
        }
        let target = match self.apps.target(app, Some(Selector::Revision(revision))).await {
            Ok(target) => target,
            Err(Failure { kind: FailureKind::NotFound, .. }) => return Ok(Event::Cancelled(NO_USER.to_owned())),
            Err(failure) => return Err(EntityError::Unavailable(failure.cause)),
        };
        // A version that cannot be promoted must not migrate the database. The state `starting` repeats an inconclusive check.
        if let Err(Failure { kind: FailureKind::DidNotStart, cause, .. }) = self.apps.trials().check_fit(&target).await
        {
            return Ok(Event::Cancelled(cause));
        }
        let command = target.action.processes.release.as_deref();
        let command = command.ok_or_else(|| EntityError::Corrupted(format!("{app} has no release command")))?;
        // That of a deleted app with the same name may still be in its grace period.
        let releases =
            self.tasks.tasks(namespace, Some(&*target.action.recorded.filter_name), Some(RELEASE), 1).await?;
        if let Some(earlier) = releases.first().filter(|release| !release.state.has_ended()) {
            self.tasks.await_task(namespace, earlier.id).await?;
        }
        let may_retry = Duration::from_millis(clock::unix_ms().saturating_sub(task.unix_ms())) < RELEASE_QUEUE_TIMEOUT;
        let caller = self.invoker.namespace_caller(&target.owner);
        match self.invoker.submit_release(&caller, &target.action, task, command).await {
            Ok(()) => {}
            Err(error @ (InvocationError::NotRecorded(_) | InvocationError::Stopping | InvocationError::NoSpace))
                if may_retry =>
            {
                return Err(EntityError::Unavailable(error.to_string()));
            }
            Err(error) => return Ok(Event::Cancelled(format!("The release command was refused. {error}"))),
        }
        let ended = self.tasks.await_task(namespace, task).await?;
        ended
            .map(release_outcome)
            .ok_or_else(|| EntityError::Unavailable("the release task was not accepted".to_owned()))
    }

    /// Gives the reason if the release command still waits for memory.
    async fn overdue_release(&self, app: &FullyQualifiedName, task: ActivationId) -> Event {
        match self.tasks.task(&app.path.namespace, task).await {
            Ok(Some(TaskSummary { wait_reason: Some(reason), .. })) => {
                Event::Cancelled(format!("The release command did not start in time. {reason}"))
            }
            _ => Event::DeadlinePassed,
        }
    }

    async fn stop_release(&self, app: &FullyQualifiedName, task: ActivationId) -> Result<Event, EntityError> {
        self.invoker.cancel(&app.path.namespace, task).await?;
        let ended = self.tasks.await_task(&app.path.namespace, task).await?;
        // A task that is accepted only now does not start, because its rollout no longer awaits it.
        Ok(ended.map_or_else(|| Event::ReleaseFailed("The release command did not run.".to_owned()), release_outcome))
    }

    async fn start_and_probe(&self, app: &FullyQualifiedName, revision: Revision) -> Event {
        match self.apps.start_and_probe(&self.sites, app, revision).await {
            Ok(probed) => Event::ProbePassed { start_ms: probed.start_time.as_millis() as u64, status: probed.status },
            Err(Failure { kind: FailureKind::NotFound, .. }) => Event::Cancelled(NO_USER.to_owned()),
            Err(Failure { kind: FailureKind::Unavailable, cause, .. }) => Event::StartUnavailable(cause),
            Err(Failure { cause, output, .. }) => Event::StartFailed { cause, output },
        }
    }
}

/// The result of `effect`. After the deadline, its errors are not retried either.
async fn until(
    deadline_ms: u64,
    effect: impl Future<Output = Result<Event, EntityError>>,
) -> Result<Event, EntityError> {
    let remaining = Duration::from_millis(deadline_ms.saturating_sub(clock::unix_ms()));
    match tokio::time::timeout(remaining.max(MIN_WAIT), effect).await {
        Ok(Err(_)) if remaining.is_zero() => Ok(Event::DeadlinePassed),
        Ok(result) => result,
        Err(_) => Ok(Event::DeadlinePassed),
    }
}

fn release_outcome(task: TaskSummary) -> Event {
    let summary = match task.state {
        TaskState::Succeeded => return Event::ReleaseSucceeded,
        _ if mistakes::makes(Mistake::IgnoresFailedRelease) => return Event::ReleaseSucceeded,
        TaskState::Lost => "The outcome of the release command is unknown.",
        _ => "The release command failed.",
    };
    Event::ReleaseFailed(task.error.map_or_else(|| summary.to_owned(), |error| format!("{summary} {error}")))
}
