//! Asks all nodes what they run and have observed of some apps, and merges their answers.

use std::{collections::BTreeMap, future::ready};

use protocol::{
    EntityName, FullyQualifiedName, Revision,
    entity::SemVer,
    peer::{Call, PeerCall},
};
use serde::{Deserialize, Serialize};
use whisp_base::clock;
use whisp_entities::resolved::ResolvedAction;

use super::health::Observations;
use crate::{
    serving::{Apps, stats::PEER_TIMEOUT},
    workers::WorkerReport,
};
use whisp_invoke::MemberAnswer;

/// The asking node names the version, so that all nodes report on the same one.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(super) struct ServingVersion {
    pub revision: Revision,
    number: SemVer,
}

impl ServingVersion {
    pub fn of(action: &ResolvedAction) -> Self {
        Self { revision: action.revision, number: action.action.version }
    }
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct GetAppReports {
    pub namespace: EntityName,
    pub apps: BTreeMap<FullyQualifiedName, Option<ServingVersion>>,
    /// Whether errors include their output.
    pub with_output: bool,
}

impl PeerCall for GetAppReports {
    const CALL: Call = Call::GET_APP_REPORTS;
    type Answer = NodeReports;
}

#[derive(Serialize, Deserialize)]
pub(super) struct NodeReports {
    apps: BTreeMap<FullyQualifiedName, AppReport>,
    workers: Vec<WorkerReport>,
}

#[derive(Default, Serialize, Deserialize)]
pub(super) struct AppReport {
    pub observed: Observations,
    /// Those of all versions and processes.
    pub containers: usize,
    pub memory_mb: u64,
}

#[derive(Default)]
pub(super) struct ClusterReports {
    pub apps: BTreeMap<FullyQualifiedName, AppReport>,
    /// Each with the name of its node.
    pub workers: Vec<(String, WorkerReport)>,
    pub missing_nodes: Vec<String>,
}

impl ClusterReports {
    fn add(&mut self, node: &str, reports: NodeReports) {
        for (name, mut report) in reports.apps {
            if let Some(error) = &mut report.observed.events.last_error {
                node.clone_into(&mut error.node);
            }
            let sum = self.apps.entry(name).or_default();
            sum.observed.merge(report.observed);
            sum.containers += report.containers;
            sum.memory_mb += report.memory_mb;
        }
        self.workers.extend(reports.workers.into_iter().map(|worker| (node.to_owned(), worker)));
    }
}

impl Apps {
    pub(super) fn serve_reports(&self) {
        let (context, apps) = (&self.0.context, self.clone());
        context.groups.peers().serve(&context.background, move |_, call: GetAppReports| ready(apps.own_reports(&call)));
    }

    /// # Errors
    /// If the list of nodes cannot be read.
    pub(super) async fn gather_reports(&self, call: &GetAppReports) -> Result<ClusterReports, String> {
        let here = |call: GetAppReports| ready(self.own_reports(&call));
        let answers = self.0.context.ask_members(PEER_TIMEOUT, |_| call.clone(), here).await?;
        let mut all = ClusterReports::default();
        for MemberAnswer { name, answer, .. } in answers {
            match answer {
                Ok(reports) => all.add(&name, reports),
                Err(_) => all.missing_nodes.push(name),
            }
        }
        Ok(all)
    }

    /// This node's observations, without its servers.
    pub(super) fn own_observations(&self, name: &FullyQualifiedName, serving: ServingVersion) -> Observations {
        Observations {
            events: self.0.launcher.events.of(name, serving.revision),
            requests: self.0.stats.recent(&format!("/{name}"), serving.number, clock::unix_ms()),
            ..Observations::default()
        }
    }

    fn own_reports(&self, call: &GetAppReports) -> NodeReports {
        let mut apps = BTreeMap::new();
        for (name, serving) in &call.apps {
            let mut observed = serving.map(|serving| self.own_observations(name, serving)).unwrap_or_default();
            if let Some(error) = observed.events.last_error.as_mut().filter(|_| !call.with_output) {
                error.output.clear();
            }
            apps.insert(name.clone(), AppReport { observed, ..AppReport::default() });
        }
        for (key, pool) in self.0.context.pools.app_containers() {
            let Some(report) = apps.get_mut(&key.action) else { continue };
            let containers = pool.starting + pool.busy + pool.idle + pool.paused;
            report.containers += containers;
            report.memory_mb += containers as u64 * pool.memory_mb;
            let is_serving = call.apps[&key.action].is_some_and(|serving| serving.revision == key.revision);
            if is_serving && !key.workload.is_command() {
                report.observed.servers += containers;
                report.observed.idle_servers += pool.idle + pool.paused;
            }
        }
        let mut workers = self.0.workers.reports(&call.namespace);
        workers.retain(|worker| apps.contains_key(&worker.app));
        NodeReports { apps, workers }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_are_frozen() {
        whisp_testkit::frozen::assert_call::<GetAppReports>();
        whisp_testkit::frozen::assert_sample::<ServingVersion>("serving-version");
        whisp_testkit::frozen::assert_sample::<AppReport>("app-report");
        whisp_testkit::frozen::assert_sample::<Vec<crate::workers::WorkerState>>("worker-states");
    }
}
