//! Runs the command of a task whose start is committed, stops it if necessary, and makes its record.

use std::{pin::pin, sync::Arc, time::Duration};

use protocol::{
    Activation, ActivationStatus, ByteSize, RawJson,
    activation::Response,
    app::processes::RUN,
    call::{ActionCall, TaskStart},
    level::FeatureLevel,
    messages,
    task::{Task, annotation},
};
use serde_json::json;
use tokio::time::{Instant, sleep, sleep_until};
use tokio_util::sync::CancellationToken;
use whisp_admin_api::RunningTask;
use whisp_base::{clock, task::blocking};
use whisp_containers::{
    Lease,
    app::{AppServer, ProcessExit},
};
use whisp_entities::{auth::Standing, incarnation::Incarnation, resolved::ResolvedAction};

use super::{LocalTasks, output::TaskOutput, summary::MASKED};
use crate::launch::{AppCommand, Failure, FailureKind, Launcher};
use whisp_invoke::{
    api_key,
    context::{ActiveGuard, Context},
    job::Job,
};
use whisp_records::activations::record::{self, Times};

/// How often a running task checks that its app and its user still exist.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// How long a shutdown lets a task continue before SIGTERM. Only a release, which is never repeated, gets all the
/// time that there is.
const SHUTDOWN_WAIT: Duration = Duration::from_secs(30);
/// How long a stopping node waits for a follower to read the last output.
const DELIVERY_TIMEOUT: Duration = Duration::from_millis(500);

/// Why the node stops a command.
#[derive(Clone, Copy)]
enum StopReason {
    Cancelled,
    TimedOut,
    Shutdown,
    AppDeleted,
    UserRemoved,
}

enum Outcome {
    Exited(ProcessExit),
    /// The exit code is `None` if the command had not started. Even 0 is no success, because the work was cut short.
    Stopped(StopReason, Option<i32>),
    DidNotStart(Failure),
}

struct TaskRun<'a> {
    context: &'a Context,
    launcher: &'a Launcher,
    tasks: &'a LocalTasks,
    job: &'a Job,
    task: &'a Task,
    app: &'a ResolvedAction,
    active: ActiveGuard,
    output: TaskOutput,
    app_deleted: CancellationToken,
}

/// Returns the record of `task`, which is that of `job`. Dropping the future stops the command.
pub(crate) async fn run(
    launcher: &Launcher,
    tasks: &LocalTasks,
    job: &Job,
    task: &Task,
    app: &ResolvedAction,
    lease: Lease,
) -> Activation {
    let (context, work, start_ms) = (&*launcher.context, &job.work, clock::unix_ms());
    // Below this level, another node could not ask for the exact output.
    let has_caller = task.process == RUN && context.groups.has_level(FeatureLevel::V8);
    let running = RunningTask {
        id: work.activation_id,
        app: work.action.to_string(),
        process: task.process.clone(),
        ends_by_ms: start_ms + task.timeout_ms + app.processes.stop_grace().as_millis() as u64,
    };
    let registration =
        tasks.register(running, TaskOutput::open(work.principal.key_uuid().filter(|_| has_caller).map(str::to_owned)));
    let active = context.active.register(work, None, app);
    active.start(start_ms);
    let (output, app_deleted) = (registration.output.clone(), registration.app_deleted.clone());
    let run = TaskRun { context, launcher, tasks, job, task, app, active, output, app_deleted };
    let outcome = run.supervise(lease).await;
    let mut record = run.record(&outcome, start_ms).await;
    if run.is_attended_failure(&record.response).await {
        record.annotations.set(annotation::ATTENDED, true);
    }
    if let Some(logs) = &launcher.context.logs {
        logs.flush(context.space().was_short()).await;
    }
    if context.is_stopping() {
        let _ = tokio::time::timeout(DELIVERY_TIMEOUT, run.output.delivered()).await;
    }
    registration.end();
    record
}

impl TaskRun<'_> {
    async fn supervise(&self, mut lease: Lease) -> Outcome {
        let mut stop_reason = pin!(self.stop_reason());
        let started = tokio::select! {
            biased;
            reason = &mut stop_reason => return Outcome::Stopped(reason, None),
            started = self.start(&mut lease) => started,
        };
        let process = match started {
            Ok(process) => process,
            Err(failure) => return Outcome::DidNotStart(failure),
        };
        let reason = tokio::select! {
            biased;
            exit = process.ended() => return Outcome::Exited(exit.clone()),
            reason = &mut stop_reason => reason,
            never = self.output.pace(|is_held| process.hold_output(is_held)) => match never {},
        };
        let code = self.stop(&process).await;
        // A cancellation during the grace period still prevents a retry.
        let is_cancelled = self.active.is_cancelled() && !self.active.is_interrupted();
        Outcome::Stopped(if is_cancelled { StopReason::Cancelled } else { reason }, code)
    }

    async fn start(&self, lease: &mut Lease) -> Result<Arc<AppServer>, Failure> {
        // The command gets the same API key as the app's servers.
        let keys = &self.context.keys;
        let owner = keys.owner(&self.job.work.namespace).ok().flatten();
        let owner = owner.ok_or_else(|| Failure::new(FailureKind::DidNotStart, messages::NAMESPACE_BLACKLISTED))?;
        let mut init_env = api_key::variables(keys, &owner, self.app);
        if let TaskStart::Scheduled(time) = self.job.work.lineage.task_start() {
            init_env.push(("WHISP_SCHEDULED_TIME".to_owned(), time.to_string()));
        }
        let work = ActionCall { init_env, ..self.job.work.clone() };
        let Task { process, command, .. } = self.task;
        let command =
            AppCommand { process, command, task: self.job.granted.get().copied(), tee: Some(self.output.tee()) };
        self.launcher.start_command(&work, self.app, lease, command).await
    }

    /// Sends SIGTERM, and SIGKILL after the grace period or at the deadline of a shutdown. Returns the exit code.
    async fn stop(&self, process: &Arc<AppServer>) -> Option<i32> {
        process.hold_output(false);
        let deadline = async { sleep_until(self.tasks.shutdown_deadline().await).await };
        tokio::select! {
            biased;
            exit = process.stop(self.app.processes.stop_grace()) => exit.code(),
            () = deadline => process.stop(Duration::ZERO).await.code(),
        }
    }

    /// Completes when the command must stop.
    async fn stop_reason(&self) -> StopReason {
        tokio::select! {
            biased;
            () = self.active.cancelled() => {
                if self.active.is_interrupted() { StopReason::Shutdown } else { StopReason::Cancelled }
            }
            () = sleep(Duration::from_millis(self.task.timeout_ms)) => StopReason::TimedOut,
            () = self.shutdown() => StopReason::Shutdown,
            () = self.app_deleted.cancelled() => StopReason::AppDeleted,
            reason = self.removal() => reason,
        }
    }

    /// Completes during a shutdown, early enough for the grace period.
    async fn shutdown(&self) {
        let deadline = self.tasks.shutdown_deadline().await;
        let spare = deadline.saturating_duration_since(Instant::now()).saturating_sub(self.app.processes.stop_grace());
        sleep(if self.task.is_release() { spare } else { spare.min(SHUTDOWN_WAIT) }).await;
    }

    /// Completes when the app or the user is gone. Unlike an invocation, a task could outlive them by hours.
    async fn removal(&self) -> StopReason {
        let (context, work) = (self.context, &self.job.work);
        loop {
            sleep(CHECK_INTERVAL).await;
            // A deletion is not observed if it precedes the registration, or arrives in a snapshot.
            let incarnation = Incarnation::read(&context.entities, &work.action).await;
            if incarnation.is_ok_and(|current| !current.has(work.version)) {
                return StopReason::AppDeleted;
            }
            let standing = context.keys.standing(work, self.job.invoked_ms).await;
            if matches!(standing, Ok(Standing::Blocked | Standing::Deleted)) {
                return StopReason::UserRemoved;
            }
        }
    }

    /// Whether the task has failed, and its client is there to see that.
    async fn is_attended_failure(&self, response: &Response) -> bool {
        let has_failed = response.status != ActivationStatus::Success && !response.is_cancelled();
        if !has_failed || *self.job.work.lineage.task_start() != TaskStart::Interactive {
            return false;
        }
        tokio::select! {
            biased;
            is_followed = self.output.close_and_await_follower() => is_followed,
            _ = self.tasks.shutdown_deadline() => false,
        }
    }

    async fn record(&self, outcome: &Outcome, start_ms: u64) -> Activation {
        let (context, work) = (self.context, &self.job.work);
        let times = Times {
            start_ms,
            end_ms: clock::unix_ms().max(start_ms),
            wait_ms: start_ms.saturating_sub(work.received_ms),
            init_ms: None,
            timed_out: matches!(outcome, Outcome::Stopped(StopReason::TimedOut, _)),
        };
        let mut record = record::record(work, self.app, outcome.response(self.task), &times);
        record.annotations.set(annotation::NODE, context.groups.node().0);
        record.annotations.set(annotation::OUTPUT_BYTES, self.output.written());
        record.annotations.set(MASKED, self.output.is_stdout_masked());
        if let Some(code) = outcome.exit_code() {
            record.annotations.set(annotation::EXIT_CODE, json!(code));
        }
        if matches!(outcome, Outcome::Stopped(StopReason::Shutdown, _)) {
            record.annotations.set(annotation::INTERRUPTED, true);
        }
        if matches!(outcome, Outcome::DidNotStart(_)) {
            record.annotations.set(annotation::NOT_STARTED, true);
        }
        let limit = ByteSize::mib(self.app.action.limits.logs_mb.into()).bytes() as usize;
        if limit > 0 && context.wants_record(context.config.store_accepted, work, record.response.status) {
            let output = self.output.clone();
            record.logs = blocking(move || output.last_lines(limit)).await.unwrap_or_default();
        }
        record
    }
}

impl Outcome {
    fn exit_code(&self) -> Option<i32> {
        match self {
            Self::Exited(exit) => exit.code(),
            Self::Stopped(_, code) => *code,
            Self::DidNotStart(_) => None,
        }
    }

    fn response(&self, task: &Task) -> Response {
        use ActivationStatus::{ApplicationError, DeveloperError, Success, WhiskError};

        let stopped = |cause: &str| format!("The command was stopped because {cause}.");
        let (status, text) = match self {
            Self::Exited(ProcessExit::Code(0)) => {
                return Response { status: Success, result: Some(RawJson::empty_object()), size: None };
            }
            Self::Exited(exit @ ProcessExit::Code(_)) => (ApplicationError, format!("The command {exit}.")),
            Self::Exited(exit @ ProcessExit::OutOfMemory) => (DeveloperError, format!("The command {exit}.")),
            Self::Exited(exit @ ProcessExit::Lost(_)) => (WhiskError, format!("The command {exit}.")),
            Self::Stopped(StopReason::Cancelled, _) => return Response::cancelled(),
            Self::Stopped(StopReason::TimedOut, _) => {
                let seconds = task.timeout_ms as f64 / 1e3;
                (DeveloperError, stopped(&format!("it exceeded its time limit of {seconds} s")))
            }
            Self::Stopped(StopReason::Shutdown, _) => (WhiskError, stopped("its node shut down")),
            Self::Stopped(StopReason::AppDeleted, _) => (ApplicationError, stopped("its app was deleted")),
            Self::Stopped(StopReason::UserRemoved, _) => (ApplicationError, stopped("its user was blocked or deleted")),
            Self::DidNotStart(Failure { kind: FailureKind::Unavailable, cause, .. }) => (WhiskError, cause.clone()),
            Self::DidNotStart(failure) => (DeveloperError, failure.cause.clone()),
        };
        Response::failure(status, &text)
    }
}
