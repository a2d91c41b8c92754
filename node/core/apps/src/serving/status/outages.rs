//! Decides whether an app or its workers are down, for the namespace's incidents.

use protocol::{FullyQualifiedName, app::Form, incident::Finding};
use whisp_base::{clock, task::boxed};
use whisp_entities::EntityError;

use super::nodes::{ClusterReports, GetAppReports, ServingVersion};
use crate::{
    serving::Apps,
    workers::{WorkerReport, WorkerState},
};

/// A worker that was restarted counts as down for this long, so that a crash loop is one outage.
const STABLE_AFTER_MS: u64 = 15_000;

impl Apps {
    /// The apps that this node's monitor has last found down.
    pub fn down_here(&self) -> Vec<FullyQualifiedName> {
        let events = &self.0.launcher.events;
        let down = events.down.lock().clone();
        if !down.is_empty() {
            // An app can recover without an event on this node.
            events.wake.notify_one();
        }
        down
    }

    /// The apps with a worker that is down on this node.
    pub fn with_workers_down_here(&self) -> Vec<FullyQualifiedName> {
        let reports = self.0.workers.all().into_iter().map(|worker| worker.report());
        reports.filter(|report| !is_stable(report)).map(|report| report.app).collect()
    }

    /// `None` if nothing has failed recently, but nothing has succeeded since the last failure either.
    #[boxed]
    pub async fn assess_server(&self, name: &FullyQualifiedName) -> Result<Option<Finding>, EntityError> {
        let Some(serving) = self.0.context.entities.serving_app(name).await? else {
            return Ok(Some(Finding::Dismissed));
        };
        if serving.app.as_ref().is_some_and(|app| app.no_web || app.form == Form::Static) {
            return Ok(Some(Finding::Healthy));
        }
        let mut reports = self.reports_of(name, Some(ServingVersion::of(&serving))).await?;
        let observed = reports.apps.remove(name).unwrap_or_default().observed;
        if let Some(reason) = observed.why_down(clock::unix_ms()) {
            let cause = observed.events.last_error.map(|error| format!(": {}", error.message)).unwrap_or_default();
            return Ok(Some(Finding::Down { message: format!("{reason}{cause}"), count: 1 }));
        }
        let has_succeeded = match observed.events.requests_failed_ms.last() {
            Some(failed_ms) => observed.requests.last_success_ms > *failed_ms,
            None => observed.last_success_ms() > 0,
        };
        Ok(has_succeeded.then_some(Finding::Healthy))
    }

    #[boxed]
    pub async fn assess_workers(&self, name: &FullyQualifiedName) -> Result<Finding, EntityError> {
        let reports = self.reports_of(name, None).await?;
        let workers = self.worker_statuses(name, &reports).await?;
        if workers.is_empty() {
            return Ok(Finding::Dismissed);
        }
        let runs = |process: &str| reports.workers.iter().any(|(_, it)| it.process == process && is_stable(it));
        let down: Vec<_> = workers.iter().filter(|worker| !runs(&worker.process)).collect();
        let Some(first) = down.first() else { return Ok(Finding::Healthy) };
        let cause = first.error.as_deref().unwrap_or("It is not running.");
        let message = format!("{} of {} down. {}: {cause}", down.len(), workers.len(), first.process);
        Ok(Finding::Down { message, count: down.len() as u64 })
    }

    async fn reports_of(
        &self,
        name: &FullyQualifiedName,
        serving: Option<ServingVersion>,
    ) -> Result<ClusterReports, EntityError> {
        let apps = [(name.clone(), serving)].into();
        let call = GetAppReports { namespace: name.path.namespace.clone(), apps, with_output: false };
        self.gather_reports(&call).await.map_err(EntityError::Unavailable)
    }
}

/// A worker that was told to stop still works during its grace period.
fn is_stable(report: &WorkerReport) -> bool {
    match report.state {
        WorkerState::Running => report.restarts == 0 || clock::unix_ms().abs_diff(report.since_ms) >= STABLE_AFTER_MS,
        WorkerState::Stopping => true,
        WorkerState::Starting | WorkerState::Backoff | WorkerState::NoMemory => false,
    }
}
