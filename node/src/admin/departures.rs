//! Deletes and blocks users, and reports the feeds and keys that stop with them.

use actix_web::web::{Data, Json};
use whisp_admin_api::Departed;
use whisp_feeds::Departure;

use super::{AdminState, Answer, BlockUser, DeleteUser};

const LOG_TARGET: &str = "node::admin";

pub(super) async fn delete(admin: Data<AdminState>, request: Json<DeleteUser>) -> Answer<Departed> {
    let (subject, namespace) = (&request.subject, request.namespace.as_deref());
    let warnings = admin.users.departure_warnings(subject, namespace, Departure::Delete).await?;
    admin.users.delete(subject, namespace).await?;
    Ok(report(subject, warnings))
}

pub(super) async fn block(admin: Data<AdminState>, request: Json<BlockUser>) -> Answer<Departed> {
    let subject = &request.subject;
    let warnings = if request.blocked {
        admin.users.departure_warnings(subject, None, Departure::Block).await?
    } else {
        Vec::new()
    };
    admin.users.set_blocked(subject, request.blocked).await?;
    Ok(report(subject, warnings))
}

fn report(subject: &str, warnings: Vec<String>) -> Json<Departed> {
    for warning in &warnings {
        tracing::warn!(target: LOG_TARGET, subject, warning, "feeds or keys stop with their user");
    }
    Json(Departed { warnings })
}
