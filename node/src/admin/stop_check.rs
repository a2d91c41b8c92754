//! `GET /nodes/can-stop[?node=]`: 200 every group keeps its quorum without the node · 400 it is needed or unknown.

use actix_web::web::{Data, Json, Query};
use protocol::NodeId;
use serde::Deserialize;
use whisp_admin_api::{WhichNode, enumerate};
use whisp_cluster::{
    health::{LinkState, ReplicaState},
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
    let links = health.faulty_links(LinkState::Unstable);
    let remedy = |other: NodeId| {
        let name = node_name(&table, other);
        match health.progress(other) {
            _ if links.iter().any(|link| link.0 == other || link.1 == other) => format!("repair the links of {name}"),
            _ if !answering.contains(other) => format!("start {name}"),
            ReplicaState::Stalled => format!("repair {name}"),
            _ => format!("let {name} catch up"),
        }
    };
    let missing = table.0.iter().map(|entry| entry.node).filter(is_missing);
    let fix = match enumerate(missing.map(remedy)).as_str() {
        "" => "a group needs three voters to spare one".to_owned(),
        remedies => format!("{remedies} first"),
    };
    let lost = enumerate(needing.iter().map(|quorum| quorum.group.to_string()));
    Err(AdminError::refused(format!("{name} cannot stop safely, because {lost} would have no quorum; {fix}")))
}
