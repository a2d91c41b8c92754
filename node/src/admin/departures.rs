//! Deletes and blocks users, and reports the work, feeds and keys that stop with them.

use actix_web::web::{Data, Json, Query};
use whisp_admin_api::Departed;
use whisp_feeds::Departure;
use whisp_public_api::bodies::dependents::{Dependent, Dependents, Kind, Reason};

use super::{AdminState, Answer, BlockUser, DeleteUser};
use crate::dependents::DepartureCheck;

/// What [`delete`] would lose, and the warnings that it would return.
pub(super) async fn dependents(admin: Data<AdminState>, request: Query<DeleteUser>) -> Answer<Dependents> {
    let (subject, namespace) = (request.subject.trim(), request.namespace.as_deref());
    let mut found = check(&admin, subject, Departure::Delete).run(namespace).await?;
    let warnings = admin.users.departure_warnings(subject, namespace, Departure::Delete).await?;
    found.extend(warnings.into_iter().map(|text| Dependent::note(Kind::User, subject, Reason::References, text)));
    Ok(Json(Dependents::new(found)))
}

pub(super) async fn delete(admin: Data<AdminState>, request: Json<DeleteUser>) -> Answer<Departed> {
    let (subject, namespace) = (&request.subject, request.namespace.as_deref());
    let warnings = admin.users.departure_warnings(subject, namespace, Departure::Delete).await?;
    admin.users.delete(subject, namespace).await?;
    Ok(report(subject, warnings))
}

pub(super) async fn block(admin: Data<AdminState>, request: Json<BlockUser>) -> Answer<Departed> {
    let subject = &request.subject;
    let mut warnings = if request.blocked {
        admin.users.departure_warnings(subject, None, Departure::Block).await?
    } else {
        Vec::new()
    };
    admin.users.set_blocked(subject, request.blocked).await?;
    // The check comes last, so that it can neither delay nor prevent the block.
    if request.blocked {
        let found = check(&admin, subject.trim(), Departure::Block).run(None).await.unwrap_or_default();
        warnings.extend(found.iter().map(|work| format!("while {subject} is blocked, {}", work.text)));
    }
    Ok(report(subject, warnings))
}

fn check<'a>(admin: &'a AdminState, subject: &'a str, departure: Departure) -> DepartureCheck<'a> {
    let (groups, invoker) = (&admin.nodes.groups, &admin.nodes.invoker);
    DepartureCheck { subject, departure, users: &admin.users, groups, invoker, feeds: &admin.feeds }
}

fn report(subject: &str, warnings: Vec<String>) -> Json<Departed> {
    for warning in &warnings {
        tracing::warn!(subject, warning, "feeds or keys stop with their user");
    }
    Json(Departed { warnings })
}
