//! The processes of apps on this node.

use std::{sync::Arc, time::Duration};

use protocol::{Activation, EntityName, call::ActionCall, task::Task};
use whisp_base::task::boxed;
use whisp_containers::{Lease, PoolId};
use whisp_entities::resolved::ResolvedAction;
use whisp_invoke::{FULL_PAUSE, app_host::AppHost, job::Job, scheduler::Scheduler};

use crate::{
    launch::{Launcher, WarmingCandidates, replaced::is_replaced},
    tasks::{self, LocalTasks},
    workers::Workers,
};

/// The end of a shutdown that is left for killing the last commands and committing their records.
const RECORD_TIME: Duration = Duration::from_secs(5);

/// Starts servers, tasks and workers, and knows those that run.
pub struct AppRunner {
    pub(crate) scheduler: Arc<Scheduler>,
    pub(crate) launcher: Arc<Launcher>,
    pub(crate) tasks: LocalTasks,
    pub(crate) workers: Arc<Workers>,
    pub(crate) warming_candidates: Arc<WarmingCandidates>,
}

impl AppRunner {
    pub fn new(scheduler: &Arc<Scheduler>) -> Self {
        let launcher = Arc::new(Launcher::new(Arc::clone(&scheduler.context)));
        Self {
            scheduler: Arc::clone(scheduler),
            tasks: LocalTasks::observing(&scheduler.context.groups),
            workers: Arc::new(Workers::new(Arc::clone(scheduler), Arc::clone(&launcher))),
            launcher,
            warming_candidates: Arc::default(),
        }
    }

    /// Makes this node's tasks end with a record within `timeout`, because the node shuts down.
    pub fn stop_tasks_within(&self, timeout: Duration) {
        for task in self.tasks.running() {
            tracing::info!(id = %task.id, app = task.app, process = task.process, "waiting for a task");
        }
        self.tasks.shut_down_by(tokio::time::Instant::now() + (timeout - RECORD_TIME.min(timeout / 4)));
    }

    /// Waits until no task or worker runs here.
    pub async fn commands_ended(&self) {
        while self.runs_commands() {
            tokio::time::sleep(FULL_PAUSE).await;
        }
    }
}

#[boxed]
impl AppHost for AppRunner {
    async fn run_task(&self, job: &Job, task: &Task, app: &ResolvedAction, lease: Lease) -> Activation {
        tasks::run(&self.launcher, &self.tasks, job, task, app, lease).await
    }

    async fn start_server(&self, work: &ActionCall, app: &ResolvedAction, lease: &mut Lease) -> Result<(), String> {
        self.launcher.start_server(work, app, lease).await.map_err(|failure| failure.cause)
    }

    async fn is_replaced(&self, pool: &PoolId) -> bool {
        is_replaced(&self.launcher.context, pool).await
    }

    fn is_warming(&self, pool: &PoolId) -> bool {
        self.warming_candidates.contains(pool)
    }

    fn runs_commands(&self) -> bool {
        self.workers.leases() > 0 || !self.tasks.running().is_empty()
    }

    async fn workers_ended(&self, namespace: Option<&EntityName>) {
        self.workers.ended(|worker| namespace.is_none_or(|namespace| worker.namespace() == namespace)).await;
    }

    fn interrupt_workers(&self) {
        self.workers.all().iter().for_each(|worker| worker.shorten_grace());
    }
}
