//! A node's report on itself.

use std::{cmp::Reverse, sync::Arc, time::Duration};

use protocol::{
    NodeId,
    peer::{Call, PeerCall},
};
use serde::{Deserialize, Serialize};
use tokio::runtime::Handle;
use whisp_admin_api::{ActionReport, PoolReport};
use whisp_base::task;
use whisp_cluster::raft::GroupReport;
use whisp_invoke::Invoker;
use whisp_transport::peers::PeerError;

use crate::admin::{AdminState, BackendStatus, DiskStatus, Status, StatusCollector};

const PEER_TIMEOUT: Duration = Duration::from_secs(2);
/// A report lists at most this many actions, the busiest first.
const MAX_ACTIONS: usize = 200;

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct NodeReport {
    uptime_ms: u64,
    cores: u16,
    resident_bytes: Option<u64>,
    dashboard_url: Option<String>,
    disk: DiskStatus,
    backend: BackendStatus,
    /// Why the node cannot create containers.
    creation_error: Option<String>,
    pub containers: PoolReport,
    /// Includes prewarmed containers and those of omitted actions.
    container_count: usize,
    omitted_actions: usize,
    pub groups: Vec<GroupReport>,
}

#[derive(Debug, Serialize, Deserialize)]
struct GetReport;

impl PeerCall for GetReport {
    const CALL: Call = Call::GET_REPORT;
    /// A [`NodeReport`] as JSON, so that later versions can add fields, or the reason why there is none.
    type Answer = Result<String, String>;
}

/// Produces this node's report and fetches those of its peers.
#[derive(Clone)]
pub(crate) struct Reporter {
    status: Arc<StatusCollector>,
    invoker: Invoker,
    dashboard_url: Option<String>,
}

impl Reporter {
    pub fn new(admin: &AdminState) -> Self {
        let (status, invoker) = (Arc::clone(&admin.status), admin.nodes.invoker.clone());
        Self { status, invoker, dashboard_url: admin.dashboard_url.clone() }
    }

    /// Answers the peers' calls on `runtime`, whether or not this node serves the dashboard.
    pub fn serve_peers(&self, runtime: &Handle) {
        let reporter = self.clone();
        self.status.groups.peers().serve(runtime, move |_, _: GetReport| {
            let reporter = reporter.clone();
            async move { serde_json::to_string(&reporter.local().await?).map_err(|error| error.to_string()) }
        });
    }

    pub(super) async fn local(&self) -> Result<NodeReport, String> {
        let source = Arc::clone(&self.status);
        let status = task::blocking(move || source.collect()).await.map_err(|error| error.to_string())?;
        let Status { uptime_ms, resident_bytes, disk, backend, mut containers, groups, .. } =
            status.map_err(|error| error.to_string())?;
        let count = |action: &ActionReport| action.busy + action.starting + action.idle + action.paused;
        let prewarmed = containers.prewarmed.iter().map(|cells| cells.ready + cells.creating);
        let container_count = containers.actions.iter().map(count).chain(prewarmed).sum();
        let omitted_actions = containers.actions.len().saturating_sub(MAX_ACTIONS);
        containers.actions.sort_by_key(|action| Reverse((action.busy + action.waiters, count(action))));
        containers.actions.truncate(MAX_ACTIONS);
        Ok(NodeReport {
            uptime_ms,
            cores: self.invoker.load().cores,
            resident_bytes,
            dashboard_url: self.dashboard_url.clone(),
            disk,
            backend,
            creation_error: self.status.pools.creation_error(),
            containers,
            container_count,
            omitted_actions,
            groups,
        })
    }

    pub(super) async fn of_peer(&self, node: NodeId) -> Result<NodeReport, String> {
        let json = match self.status.groups.peers().call(node, &GetReport, PEER_TIMEOUT).await {
            Ok(answer) => answer?,
            Err(PeerError::Unserved(_)) => return Err("it is starting, or runs an older version".to_owned()),
            Err(error) => return Err(error.to_string()),
        };
        serde_json::from_str(&json).map_err(|error| format!("its report is unreadable: {error}"))
    }
}

#[cfg(test)]
mod tests {
    use protocol::codec;

    use super::*;

    #[test]
    fn the_wire_bytes_are_frozen() {
        let answer: <GetReport as PeerCall>::Answer = Ok("{}".to_owned());
        assert_eq!(hex::encode(codec::encode(&GetReport)), "01");
        assert_eq!(hex::encode(codec::encode(&answer)), "010000000002000000000000007b7d");
    }
}
