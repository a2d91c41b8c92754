//! `GET /nodes/can-stop[?node=]`: 200 every group keeps its quorum without the node · 400 it is needed or unknown.

use actix_web::web::{Data, Json, Query};
use protocol::NodeId;
use serde::Deserialize;
use whisp_admin_api::{WhichNode, enumerate};
use whisp_cluster::membership::tolerance;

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
    let needing = tolerance::groups_that_need(groups, node).await.map_err(NodesError::from)?;
    let table = groups.node_table().map_err(NodesError::from)?.value;
    let name = node_name(&table, node);
    if needing.is_empty() {
        return Ok(Json(WhichNode { node: name }));
    }
    let is_down = |other: &NodeId| *other != node && needing.iter().any(|quorum| quorum.unreachable.contains(other));
    let down = table.0.iter().map(|entry| entry.node).filter(is_down);
    let fix = match enumerate(down.map(|other| node_name(&table, other))).as_str() {
        "" => "a group needs three voters to spare one".to_owned(),
        down => format!("start {down} first"),
    };
    let lost = enumerate(needing.iter().map(|quorum| quorum.group.to_string()));
    Err(AdminError::refused(format!("{name} cannot stop safely, because {lost} would have no quorum; {fix}")))
}
