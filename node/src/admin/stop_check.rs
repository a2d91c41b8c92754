//! `GET /nodes/can-stop[?node=]`: 200 every group keeps its quorum without the node · 400 it is needed or unknown.

use actix_web::web::{Data, Json, Query};
use protocol::NodeId;
use serde::Deserialize;
use whisp_admin_api::{WhichNode, enumerate};
use whisp_cluster::{
    health::{ClusterHealth, LinkState, MemberFault, ReplicaState},
    membership::tolerance::{self, StopAssessment},
};

use super::{AdminState, Answer, NodesError, error::AdminError, problems::node_name};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct StopQuery {
    /// A name or ID. The default is this node.
    node: Option<String>,
}

pub(super) async fn get(admin: Data<AdminState>, query: Query<StopQuery>) -> Answer<WhichNode> {
    let groups = &admin.nodes.groups;
    let node = query.node.as_deref().map_or(Ok(groups.node()), |name| admin.nodes.find(name))?;
    let StopAssessment { lost: needing, answering, health } =
        tolerance::assess_stop(groups, node).await.map_err(NodesError::from)?;
    let table = groups.node_table().map_err(NodesError::from)?.value;
    let name = node_name(&table, node);
    if needing.is_empty() {
        return Ok(Json(WhichNode { node: name }));
    }
    let is_missing = |other: &NodeId| *other != node && needing.iter().any(|it| it.unreachable.contains(other));
    let remedy = |other: NodeId| remedy(other, &node_name(&table, other), answering.contains(other), &health);
    let missing = table.0.iter().map(|entry| entry.node).filter(is_missing);
    let fix = match enumerate(missing.map(remedy)).as_str() {
        "" => "a group needs three voters to spare one".to_owned(),
        remedies => format!("{remedies} first"),
    };
    let lost = enumerate(needing.iter().map(|quorum| quorum.group.to_string()));
    Err(AdminError::refused(format!("{name} cannot stop safely, because {lost} would have no quorum; {fix}")))
}

/// What makes the voter `node` count for a quorum again.
pub(super) fn remedy(node: NodeId, name: &str, is_running: bool, health: &ClusterHealth) -> String {
    let has_faulty_link = health.faulty_links(LinkState::Unstable).iter().any(|link| link.0 == node || link.1 == node);
    let has_slow_disk = health.faults_of(node).any(|fault| fault == MemberFault::SlowDisk);
    match health.progress(node) {
        _ if has_slow_disk => format!("repair the slow disk of {name}"),
        _ if has_faulty_link || health.faults_of(node).next().is_some() => format!("repair the links of {name}"),
        _ if !is_running => format!("start {name}"),
        ReplicaState::Stalled => format!("repair {name}"),
        _ => format!("let {name} catch up"),
    }
}
