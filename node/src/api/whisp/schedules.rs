//! `…/schedules`: the commands that an app runs periodically, and all schedules of a namespace. Not in OpenWhisk.

pub mod namespace;

use actix_web::HttpResponse;
use futures_util::future::try_join_all;
use protocol::{ByteSize, FullyQualifiedName};
use whisp_apps::schedule_runs::ScheduleRuns;
use whisp_cluster::audit::{Actor, acting};
use whisp_feeds::app_schedules::AppSchedule;
use whisp_public_api::bodies::schedules::{AppScheduleStatus, ListedAppSchedule};

use super::{audit, hosts::short_name};
use crate::api::request::{body::Body, error::ApiError, extract::Call, respond};

const MAX_BODY: ByteSize = ByteSize(64 << 10);

/// `GET`: 200. Every route of an app answers 403 for another namespace, and 404 without the app.
pub async fn list(call: &Call, app: FullyQualifiedName) -> Result<HttpResponse, ApiError> {
    call.must_own(&app.path.namespace, &app)?;
    let schedules = call.state.services.feeds.app_schedules(&app).await?;
    let listed = try_join_all(schedules.into_iter().map(|status| with_last_run(call, &app, status))).await?;
    Ok(respond::ok(&listed))
}

/// `PUT ?name= {"command", "cron", …}`: 200 · 400 invalid or too many · 413.
pub async fn put(call: &Call, app: FullyQualifiedName, body: &mut Body) -> Result<HttpResponse, ApiError> {
    call.must_own(&app.path.namespace, &app)?;
    let body = body.json(&app.path.namespace, MAX_BODY).await?;
    let settings = serde_json::from_str(body.text()?).map_err(ApiError::malformed)?;
    let schedule = AppSchedule { name: name(call)?.to_owned(), settings };
    let put = call.state.services.feeds.put_app_schedule(&app, schedule, &call.caller.subject);
    Ok(respond::ok(&acting(Some(actor(call, &app)?), put).await?))
}

/// `DELETE ?name=`: 200 · 404.
pub async fn delete(call: &Call, app: FullyQualifiedName) -> Result<HttpResponse, ApiError> {
    call.must_own(&app.path.namespace, &app)?;
    let delete = call.state.services.feeds.delete_app_schedule(&app, name(call)?);
    Ok(respond::ok(&acting(Some(actor(call, &app)?), delete).await?))
}

fn name(call: &Call) -> Result<&str, ApiError> {
    call.query.get("name").ok_or_else(|| ApiError::query("name", "it must name the schedule"))
}

/// The audit trail omits queries, and names a feed only by its id.
fn actor(call: &Call, app: &FullyQualifiedName) -> Result<Actor, ApiError> {
    Ok(audit::actor(call, &["schedules", &format!("{}?name={}", short_name(app), name(call)?)]))
}

async fn with_last_run(
    call: &Call,
    app: &FullyQualifiedName,
    status: AppScheduleStatus,
) -> Result<ListedAppSchedule, ApiError> {
    let runs = ScheduleRuns {
        invoker: call.state.invoker.clone(),
        tasks: call.state.services.apps.tasks.clone(),
        namespace: app.path.namespace.clone(),
    };
    let last_run = runs.last_task(&short_name(app), &status.schedule.process()).await?;
    Ok(ListedAppSchedule { schedule: status, last_run })
}
