//! Performs the effects of [rollouts](whisp_entities::rollouts) on the `meta` leader.
//!
//! Every node has one task for each unfinished rollout, which waits until the node leads. Each change of the stored state
//! replaces that task. A deposed leader can do no harm, because effects may be repeated and transitions are conditional.

use std::{
    collections::{HashMap, HashSet},
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;
use protocol::{
    ActivationId, FullyQualifiedName, Revision, app::processes::RELEASE, command::MetaKey, document::Table,
};
use raft_store::{
    MetaChange,
    mistakes::{self, Regression},
};
use tokio::{sync::Notify, task::JoinHandle, time::sleep};
use tokio_util::sync::CancellationToken;
use whisp_base::{clock, task};
use whisp_cluster::raft::Groups;
use whisp_entities::{
    Entities, EntityError,
    rollouts::{
        Rollout,
        machine::{Effect, Event, RELEASE_QUEUE_TIMEOUT},
    },
    versions::Selector,
};
use whisp_invoke::{
    InvocationError, Invoker,
    apps::{Apps, Failure, FailureKind},
    sites::Sites,
    tasks::{TaskState, TaskSummary},
};

/// How often a node checks during a rollout whether it has become the leader.
const LEADER_INTERVAL: Duration = Duration::from_millis(100);
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// A driver that takes over after a deadline gets this long to read the outcome.
const MIN_WAIT: Duration = Duration::from_secs(10);

const NO_USER: &str = "The namespace has no user who may run the app.";
const RESTORED: &str = "The cluster was restored from a backup, so it is unknown whether the release command ran.";

pub(crate) struct RolloutDriver {
    pub groups: Groups,
    pub entities: Entities,
    pub invoker: Invoker,
    pub apps: Apps,
    pub sites: Sites,
}

/// Passes changes from `apply` to [`RolloutDriver::run`].
#[derive(Default)]
struct Inbox {
    changes: Mutex<Changes>,
    changed: Notify,
}

#[derive(Default)]
struct Changes {
    needs_scan: bool,
    apps: HashSet<FullyQualifiedName>,
}

impl Inbox {
    fn push(&self, change: &MetaChange) {
        match change {
            MetaChange::Put { key: MetaKey::Document(Table::APP_ROLLOUTS, key), .. }
            | MetaChange::Deleted(MetaKey::Document(Table::APP_ROLLOUTS, key)) => {
                self.changes.lock().apps.extend(FullyQualifiedName::parse(key).ok());
            }
            MetaChange::Reset => self.changes.lock().needs_scan = true,
            _ => return,
        }
        self.changed.notify_one();
    }
}

impl RolloutDriver {
    pub async fn run(self, stopped: CancellationToken) {
        let (driver, inbox) = (Arc::new(self), Arc::<Inbox>::default());
        let observer = Arc::clone(&inbox);
        driver.groups.observe_meta(move |changes| changes.iter().for_each(|change| observer.push(change)));
        let mut tasks: HashMap<FullyQualifiedName, JoinHandle<()>> = HashMap::new();
        while stopped.run_until_cancelled(inbox.changed.notified()).await.is_some() {
            tasks.retain(|_, task| !task.is_finished());
            let Changes { needs_scan, mut apps } = std::mem::take(&mut *inbox.changes.lock());
            if needs_scan {
                match driver.entities.apps_in_rollout().await {
                    Ok(found) => apps.extend(found.into_iter().chain(tasks.keys().cloned())),
                    Err(error) => {
                        tracing::error!(%error, "failed to read the rollouts; retrying");
                        sleep(RETRY_DELAY).await;
                        inbox.push(&MetaChange::Reset);
                    }
                }
            }
            for app in apps {
                tasks.remove(&app).iter().for_each(JoinHandle::abort);
                tasks.insert(app.clone(), task::spawn(Arc::clone(&driver).drive(app)));
            }
        }
        tasks.values().for_each(JoinHandle::abort);
    }

    async fn drive(self: Arc<Self>, app: FullyQualifiedName) {
        loop {
            let stepped = match self.entities.unfinished_rollout(&app).await {
                Ok(None) => return,
                Ok(Some((rollout, revision))) => self.step(&app, rollout, revision).await,
                Err(error) => Err(error),
            };
            if let Err(error) = stepped {
                tracing::warn!(%app, %error, "failed to advance a rollout; retrying");
            }
            // A transition replaces this task, so only a repetition is delayed.
            sleep(RETRY_DELAY).await;
        }
    }

    async fn step(&self, app: &FullyQualifiedName, rollout: Rollout, revision: Revision) -> Result<(), EntityError> {
        while !self.groups.leads_meta() {
            sleep(LEADER_INTERVAL).await;
        }
        tracing::info!(%app, version = %rollout.version, state = rollout.state.name(), "driving rollout");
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
        if let Some(ended) = self.invoker.await_task(namespace, task).await? {
            return Ok(release_outcome(ended));
        }
        let target = match self.apps.target(app, Some(Selector::Revision(revision))).await {
            Ok(target) => target,
            Err(Failure { kind: FailureKind::NotFound, .. }) => return Ok(Event::Cancelled(NO_USER.to_owned())),
            Err(failure) => return Err(EntityError::Unavailable(failure.cause)),
        };
        let command = target.action.processes.release.as_deref();
        let command = command.ok_or_else(|| EntityError::Corrupted(format!("{app} has no release command")))?;
        // That of a deleted app with the same name may still be in its grace period.
        let releases =
            self.invoker.tasks(namespace, Some(&*target.action.recorded.filter_name), Some(RELEASE), 1).await?;
        if let Some(earlier) = releases.first().filter(|release| !release.state.has_ended()) {
            self.invoker.await_task(namespace, earlier.id).await?;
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
        let ended = self.invoker.await_task(namespace, task).await?;
        ended
            .map(release_outcome)
            .ok_or_else(|| EntityError::Unavailable("the release task was not accepted".to_owned()))
    }

    /// Gives the reason if the release command still waits for memory.
    async fn overdue_release(&self, app: &FullyQualifiedName, task: ActivationId) -> Event {
        match self.invoker.task(&app.path.namespace, task).await {
            Ok(Some(TaskSummary { wait_reason: Some(reason), .. })) => {
                Event::Cancelled(format!("The release command did not start in time. {reason}"))
            }
            _ => Event::DeadlinePassed,
        }
    }

    async fn stop_release(&self, app: &FullyQualifiedName, task: ActivationId) -> Result<Event, EntityError> {
        self.invoker.cancel(&app.path.namespace, task).await?;
        let ended = self.invoker.await_task(&app.path.namespace, task).await?;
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
        _ if mistakes::has(Regression::IgnoresFailedRelease) => return Event::ReleaseSucceeded,
        TaskState::Lost => "The outcome of the release command is unknown.",
        _ => "The release command failed.",
    };
    Event::ReleaseFailed(task.error.map_or_else(|| summary.to_owned(), |error| format!("{summary} {error}")))
}
