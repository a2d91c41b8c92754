//! Runs one trial on this node. Dropping its lease stops the process with the app's grace period.

use std::time::{Duration, Instant};

use protocol::{call::ActionCall, messages};
use tokio::time::timeout;
use whisp_admin_api::Audience;
use whisp_base::{task::boxed, test_hooks};
use whisp_containers::{AcquireError, Lease, Workload, app::ProcessExit};
use whisp_entities::{EntityError, check_action_limits, resolved::ResolvedAction};

use super::{Process, Trial, Trials};
use crate::{
    launch::{AppCommand, probe, replaced::abandoned, server_of, start_timeout},
    serving::{
        Failure, FailureKind, Inner,
        probe::{FirstVisit, Server},
    },
};

/// A worker has started if it runs for this long.
const WORKER_UPTIME: Duration = Duration::from_secs(5);

pub(super) fn worker_uptime() -> Duration {
    test_hooks::value("WORKER_TRIAL_MS").and_then(|ms| ms.parse().ok()).map_or(WORKER_UPTIME, Duration::from_millis)
}

/// How long a trial waits for a container. A worker may have to stop first.
pub(super) fn memory_timeout(action: &ResolvedAction) -> Duration {
    start_timeout(action) + action.processes.stop_grace()
}

struct TrialRun<'a> {
    apps: &'a Inner,
    work: ActionCall,
    action: ResolvedAction,
}

impl Trials {
    #[boxed]
    pub(super) async fn run_here(&self, trial: Trial) -> Result<(), Failure> {
        let context = self.context();
        let Trial { version, process, variables } = trial;
        let target = self.target(&version).await?;
        let action = match process {
            Process::Server => ResolvedAction::clone(&target.action),
            Process::Worker(_) => target.action.for_worker(),
        };
        if !context.hosts(&action).include_this_node() {
            return Err(self.no_node(&action));
        }
        check_action_limits(&action.action, &context.entities.limits_in_effect(&target.owner.namespace))
            .map_err(|cause| Failure::new(FailureKind::DidNotStart, cause))?;
        let mut action = variables.bind(&context.entities, action).await.map_err(|error| match error {
            EntityError::Refused(_, cause) => Failure::new(FailureKind::DidNotStart, cause),
            error => Failure::unavailable(error),
        })?;
        // This selects a pool that nothing else uses.
        action.environment = rand::random();
        let run = TrialRun { apps: &self.0.0, work: target.work(), action };
        let outcome = async {
            match &process {
                Process::Server => run.server().await,
                Process::Worker(worker_type) => run.worker(worker_type).await,
            }
        };
        let key = target.pool_id();
        tokio::select! {
            biased;
            () = context.stopping.cancelled() => Err(Failure::unavailable(messages::NODE_STOPS)),
            () = abandoned(context, &key) => Err(Failure::unavailable("The version was removed during its trial.")),
            outcome = outcome => outcome,
        }
    }
}

impl TrialRun<'_> {
    async fn server(&self) -> Result<(), Failure> {
        let Self { apps, work, action } = self;
        let mut lease = self.acquire("The trial of the server").await?;
        let server = server_of(&lease)?;
        let started = async {
            apps.launcher.launch_server(work, action, &mut lease, &server).await?;
            server.note("whisp: this server only tries new variables, and gets no visitors");
            probe::await_response(&apps.launcher, action, &server).await
        };
        let checked = async {
            let failure = |error| Failure { output: server.last_output(), ..Failure::of_start(action, error) };
            let response = started.await.map_err(failure)?;
            let visit = FirstVisit::new(&apps.launcher, action, Server::OfTrial(&server));
            match response {
                Some(response) => visit.check_first_page(response).await.map(drop),
                None => visit.check_host_names().await,
            }
        };
        apps.context.meter.bill_while(&action.action, checked).await
    }

    async fn worker(&self, worker_type: &str) -> Result<(), Failure> {
        let Self { apps, work, action } = self;
        let subject = format!("The worker `{worker_type}`");
        let unknown = || Failure::new(FailureKind::NotFound, format!("{subject} is not in this version."));
        let command = action.processes.workers.get(worker_type).ok_or_else(unknown)?;
        let mut lease = self.acquire(&subject).await?;

        let process = format!("{worker_type}.0");
        let command = AppCommand { process: &process, command, task: None, tee: None };
        let worker = apps.launcher.start_command(work, action, &mut lease, command).await?;
        let exit = apps.context.meter.bill_while(&action.action, timeout(worker_uptime(), worker.ended())).await;
        match exit {
            Err(_) => {
                worker.note("whisp: the worker has passed its trial, and stops");
                Ok(())
            }
            // A worker may end when its queue is empty, and rely on its restart.
            Ok(ProcessExit::Code(0)) => Ok(()),
            Ok(exit @ ProcessExit::Lost(_)) => Err(Failure::unavailable(format!("{subject} {exit}."))),
            Ok(exit) => Err(Failure {
                kind: FailureKind::Crashed,
                cause: format!("{subject} {exit}."),
                output: worker.last_output(),
            }),
        }
    }

    /// A trial is admitted as a task. It thus leaves room for the servers that have visitors, and the namespace's workers stop
    /// for it if necessary.
    async fn acquire(&self, subject: &str) -> Result<Lease, Failure> {
        let Self { apps, work, action } = self;
        let context = &apps.context;
        let mut spec = context.pool_spec(work, action);
        (spec.id.workload, spec.slots) = (Workload::Task, 1);
        let _announcement = apps.workers.announce_trial(&work.namespace);
        let deadline = Instant::now() + memory_timeout(action);
        let acquired = context.pools.lease_here(spec.clone(), context.hosts(action).terms(), Some(deadline)).await;
        acquired.map_err(|error| match (apps.scheduler.shortages.memory_refusal(&spec, &error), error) {
            (_, AcquireError::Create(error)) => Failure::of_start(action, error),
            (Some(shortage), _) => Failure::unavailable(shortage.explain(subject, Audience::Tenant(&work.namespace))),
            (None, error) => Failure::unavailable(format!("{subject} got no container: {error}.")),
        })
    }
}
