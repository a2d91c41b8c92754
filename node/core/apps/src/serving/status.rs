//! The status of apps across the cluster. Nothing is stored: the nodes are asked for each request.
//!
//! | module | job |
//! | --- | --- |
//! | `nodes` | asks all nodes and merges their reports |
//! | `health` | decides from them whether an app is down |
//! | `workers` | finds the workers that are missing |
//! | `outages` | the findings for incidents |
//! | `monitor` | keeps the metric of apps that are down |

mod health;
mod monitor;
mod nodes;
mod outages;
mod workers;

use std::collections::BTreeMap;

use prometheus_client::registry::Registry;
use protocol::{EntityName, ErrorCode, FullyQualifiedName, app::Form};
use whisp_base::clock;
use whisp_entities::{EntityError, resolved::ResolvedAction};
use whisp_public_api::bodies::apps::{AppHealth, AppStatus, LastAppError, WorkerPhase, WorkerStatus};

use self::{
    health::Expectations,
    nodes::{AppReport, ClusterReports, GetAppReports, ServingVersion},
};
use super::Apps;
use crate::launch::events::AppError;

impl Apps {
    /// Begins to answer peers and to keep the metrics.
    pub(super) fn serve_status(&self, registry: &mut Registry) {
        self.serve_reports();
        self.start_monitor(registry);
    }

    /// The status of each of `names`, in their order. An error has its output only if there is one name.
    ///
    /// # Errors
    /// If this node's store cannot be read.
    pub async fn statuses(
        &self,
        namespace: &EntityName,
        names: &[FullyQualifiedName],
    ) -> Result<Vec<AppStatus>, EntityError> {
        let (mut apps, mut versions) = (BTreeMap::new(), Vec::new());
        for name in names {
            let serving = self.0.context.entities.serving_app(name).await?;
            apps.insert(name.clone(), serving.as_deref().map(ServingVersion::of));
            versions.push(serving);
        }
        let call = GetAppReports { namespace: namespace.clone(), apps, with_output: names.len() == 1 };
        let unavailable =
            |error| EntityError::Refused(ErrorCode::Unavailable, format!("The list of nodes cannot be read: {error}."));
        let mut reports = self.gather_reports(&call).await.map_err(unavailable)?;
        let mut statuses = Vec::new();
        for (name, serving) in names.iter().zip(versions) {
            let workers = self.worker_statuses(name, &reports).await?;
            let report = reports.apps.remove(name).unwrap_or_default();
            statuses.push(summarize(serving.as_deref(), report, workers, reports.missing_nodes.clone()));
        }
        Ok(statuses)
    }

    async fn worker_statuses(
        &self,
        name: &FullyQualifiedName,
        reports: &ClusterReports,
    ) -> Result<Vec<WorkerStatus>, EntityError> {
        let scale = match self.0.context.entities.scale(name.clone()).await {
            // The app has just been deleted, or no version serves yet.
            Err(EntityError::Refused(ErrorCode::NotFound | ErrorCode::Conflict, _)) => return Ok(Vec::new()),
            scale => scale?,
        };
        let own: Vec<_> = reports.workers.iter().filter(|(_, worker)| worker.app == *name).collect();
        Ok(workers::statuses(scale, &own))
    }
}

fn summarize(
    serving: Option<&ResolvedAction>,
    report: AppReport,
    workers: Vec<WorkerStatus>,
    missing_nodes: Vec<String>,
) -> AppStatus {
    let AppReport { observed, containers, memory_mb } = report;
    let expected = serving.and_then(|action| action.app.as_ref()).map(|app| Expectations {
        is_static: app.form == Form::Static,
        has_only_workers: app.no_web,
        workers: workers.len(),
        missing_workers: workers.iter().filter(|worker| worker.state != WorkerPhase::Running).count(),
    });
    let (health, reason) = match expected {
        Some(expected) => observed.health(expected, clock::unix_ms()),
        None => (AppHealth::Deploying, None),
    };
    let shown = |AppError { time, version, process, node, message, output }| LastAppError {
        time,
        version,
        process,
        node,
        message,
        output,
    };
    AppStatus {
        health,
        reason: reason.map(str::to_owned),
        containers,
        memory_mb,
        restarts: observed.events.restarts,
        last_error: observed.events.last_error.map(shown),
        workers,
        missing_nodes,
        unfinished_tasks: None,
    }
}
