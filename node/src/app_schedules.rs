//! On the `meta` leader, gives each app the schedules of its version in service, and cancels the retries of commands
//! that its schedules no longer have.

use protocol::{FullyQualifiedName, command::MetaKey, document::Table};
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use whisp_apps::{schedule_runs::ScheduleRuns, task_list::TaskList};
use whisp_base::background::{Controller, PassError, WorkQueue, loops::APP_SCHEDULES};
use whisp_cluster::raft::{Groups, leadership::on_meta_leader};
use whisp_entities::EntityError;
use whisp_feeds::{
    Feeds,
    app_schedules::{VersionedSchedules, app_of},
};
use whisp_invoke::Invoker;

/// How many apps are read and written at once.
const CONCURRENCY: usize = 16;

struct ScheduleController {
    schedules: VersionedSchedules,
    invoker: Invoker,
    tasks: TaskList,
    changed: WorkQueue<FullyQualifiedName>,
    permits: Semaphore,
}

pub(crate) async fn run(groups: Groups, feeds: Feeds, invoker: Invoker, tasks: TaskList, stopped: CancellationToken) {
    let changed = groups.changed_keys(|key| match key {
        // An app's rollouts are written with every change of its history, and a function has none.
        MetaKey::Document(Table::APP_ROLLOUTS, app) => FullyQualifiedName::parse(app).ok(),
        MetaKey::Document(Table::FEEDS, feed) => FullyQualifiedName::parse(app_of(feed)?).ok(),
        _ => None,
    });
    let schedules = VersionedSchedules::new(&feeds);
    let controller = ScheduleController { schedules, invoker, tasks, changed, permits: Semaphore::new(CONCURRENCY) };
    let control = || APP_SCHEDULES.control(&controller, &controller.changed);
    stopped.run_until_cancelled(on_meta_leader(&groups, &APP_SCHEDULES, control)).await;
}

impl Controller for ScheduleController {
    type Key = FullyQualifiedName;

    const MAX_BATCH: usize = 1;
    /// An old command may run for a day, and must not delay another app.
    const MAX_IN_FLIGHT: usize = usize::MAX;

    async fn full_pass(&self) -> Result<Vec<FullyQualifiedName>, PassError> {
        Ok(self.schedules.apps().await?)
    }

    async fn reconcile(&self, apps: &[FullyQualifiedName]) -> Result<(), PassError> {
        for app in apps {
            self.reconcile_app(app).await?;
        }
        Ok(())
    }
}

impl ScheduleController {
    async fn reconcile_app(&self, app: &FullyQualifiedName) -> Result<(), EntityError> {
        let runs = ScheduleRuns {
            invoker: self.invoker.clone(),
            tasks: self.tasks.clone(),
            namespace: app.path.namespace.clone(),
        };
        let permit = self.permits.acquire().await;
        let schedules = self.schedules.reconcile(app).await?;
        let outdated = runs.outdated(app, &schedules).await?;
        drop(permit);
        tokio::select! {
            biased;
            () = self.changed.changed_if(|changed| changed == app) => Ok(()),
            dropped = runs.drop_retries(outdated) => Ok(dropped?),
        }
    }
}
