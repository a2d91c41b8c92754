//! `GET /overview`: the whole cluster in one document, for the dashboard.
//!
//! - `report`: what each node says about itself, and the peer call that asks for it.
//! - `groups`: merges the nodes' views of the Raft groups.

mod groups;
pub(crate) mod report;

use actix_web::web::{Data, Json};
use futures_util::future::{join_all, join3};
use protocol::NodeId;
use raft_store::GroupId;
use serde::Serialize;
use whisp_admin_api::{FaultTolerance, ListedNode, NodeLabels, Problem, UpgradeProgress};

use self::{
    groups::Group,
    report::{NodeReport, Reporter},
};
use super::{AdminState, Answer, NodeInfo, NodeState, upgrade::progress};

#[derive(Serialize)]
pub(super) struct Overview {
    cluster_id: String,
    /// The ID of the node that served the request.
    node: u64,
    problems: Vec<Problem>,
    #[serde(flatten)]
    tolerance: FaultTolerance,
    nodes: Vec<Member>,
    groups: Vec<Group>,
    upgrade: UpgradeProgress,
}

#[derive(Serialize)]
struct Member {
    #[serde(flatten)]
    info: NodeInfo,
    #[serde(flatten)]
    labels: NodeLabels,
    report: Option<NodeReport>,
    /// Why there is no report.
    error: Option<String>,
}

/// Asks all live members concurrently. One that does not answer is listed without its report.
pub(super) async fn get(admin: Data<AdminState>) -> Answer<Overview> {
    let (cluster, reporter) = (&admin.nodes.groups, Reporter::new(&admin));
    let members = admin.nodes.list_with_labels()?.into_iter().map(|info| member(info, cluster.node(), &reporter));
    let (nodes, upgrade, examined) =
        join3(join_all(members), progress::collect(&admin.nodes), admin.diagnosis.examine()).await;
    let (problems, tolerance) = examined?;
    let views: Vec<_> =
        nodes.iter().filter_map(|node| Some((node.info.id, node.report.as_ref()?.groups.as_slice()))).collect();
    let ids = [GroupId::Meta].into_iter().chain(cluster.shards().map(GroupId::Shard));
    let groups = ids.map(|id| Group::merge(id.to_string(), &views)).collect();
    let cluster_id = cluster.settings().cluster_id.clone();
    Ok(Json(Overview { cluster_id, node: cluster.node().0, problems, tolerance, nodes, groups, upgrade: upgrade? }))
}

async fn member(ListedNode { mut info, labels, .. }: ListedNode, local: NodeId, reporter: &Reporter) -> Member {
    let is_local = info.id == local.0;
    let report = match info.state {
        NodeState::Silent => Err("gossip does not report it as live".to_owned()),
        _ if is_local => reporter.local().await,
        _ => reporter.of_peer(NodeId(info.id)).await,
    };
    // Gossip lags behind a drain that has just been confirmed.
    if let Ok(report) = &report {
        info.state = match (report.containers.draining, is_local) {
            (true, _) => NodeState::Draining,
            (false, true) => NodeState::Here,
            (false, false) => NodeState::Live,
        };
    }
    Member { info, labels, error: report.as_ref().err().cloned(), report: report.ok() }
}
