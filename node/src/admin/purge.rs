//! What a namespace leaves behind when it loses its last user: its removal, and the check before its next user.
//!
//! | request | response |
//! | --- | --- |
//! | `GET /users/leftovers?namespace=NAME` | [`Leftovers`] |
//! | `POST /users/purge` [`OfNamespace`] | the [`Leftovers`] after about 10 s of work; repeat while some are removable |

mod containers;
mod foreign_feeds;
mod markers;
pub(super) mod next_user;
mod nodes;
mod removal;
mod survey;

use actix_web::web::{Data, Json, Query, ReqData, ServiceConfig, get, post};
use protocol::{EntityName, names::NameError};
use tokio::runtime::Handle;
use whisp_admin_api::Leftovers;
use whisp_cluster::raft::ProposeError;
use whisp_entities::auth::UserError;

use super::{AdminState, Answer, OfNamespace, audit::Caller, error::AdminError};

const SYSTEM_NAMESPACE: &str = "whisk.system";

pub(super) fn routes(config: &mut ServiceConfig) {
    config.route("/users/leftovers", get().to(show)).route("/users/purge", post().to(purge));
}

/// Lets this node take part in purges, including those that it has missed.
pub(crate) fn start(admin: &AdminState, runtime: &Handle) {
    nodes::serve_peers(admin, runtime);
    containers::serve_peers(admin, runtime);
    markers::follow(admin, runtime);
}

async fn show(admin: Data<AdminState>, request: Query<OfNamespace>) -> Answer<Leftovers> {
    let namespace = purgeable(&admin, &request.namespace).await?;
    Ok(Json(survey::everything(&admin, &namespace).await?))
}

async fn purge(admin: Data<AdminState>, caller: ReqData<Caller>, request: Json<OfNamespace>) -> Answer<Leftovers> {
    let namespace = purgeable(&admin, &request.namespace).await?;
    Box::pin(removal::run(&admin, &namespace, &caller.who)).await?;
    Ok(Json(survey::everything(&admin, &namespace).await?))
}

async fn purgeable(admin: &AdminState, name: &str) -> Result<EntityName, AdminError> {
    let namespace = parse_namespace(name)?;
    if namespace.as_str() == SYSTEM_NAMESPACE {
        return Err(AdminError::refused(format!(
            "{SYSTEM_NAMESPACE} holds the built-in packages and cannot be purged"
        )));
    }
    require_no_user(admin, &namespace).await?;
    Ok(namespace)
}

pub(super) fn parse_namespace(name: &str) -> Result<EntityName, UserError> {
    let parsed = EntityName::new(name.trim());
    parsed
        .and_then(|name| if name.is_placeholder() { Err(NameError::Illegal) } else { Ok(name) })
        .map_err(|error| UserError::NamespaceIllegal(name.to_owned(), error))
}

/// Also brings this node up to date.
async fn require_no_user(admin: &AdminState, namespace: &EntityName) -> Result<(), AdminError> {
    match admin.users.has_user(namespace, None).await? {
        None => Ok(()),
        Some(_) => Err(AdminError::refused(format!(
            "the namespace {namespace} still has a user; find it with `whisp user list {namespace} --all`, which omits \
             blocked users, and remove it with `whisp user delete SUBJECT --namespace {namespace}`"
        ))),
    }
}

fn unexpected(reply: &dyn std::fmt::Debug) -> ProposeError {
    ProposeError::Fatal(format!("unexpected reply of the namespace's shard: {reply:?}"))
}
