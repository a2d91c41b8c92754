//! `…/schedules`: the commands that an app runs periodically, and all schedules of a namespace. Not in OpenWhisk.

mod namespace;

use actix_web::{HttpResponse, http::Method};
use futures_util::future::try_join_all;
use protocol::{ByteSize, EntityName, FullyQualifiedName};
use serde::Serialize;
use whisp_cluster::audit::acting;
use whisp_feeds::app_schedules::{AppSchedule, ScheduleStatus};
use whisp_invoke::{schedule_runs::ScheduleRuns, tasks::TaskSummary};

use super::{audit, body::Body, error::ApiError, extract::Call, hosts::short_name, respond};

const MAX_BODY: ByteSize = ByteSize(64 << 10);

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Listed {
    #[serde(flatten)]
    status: ScheduleStatus,
    last_run: Option<TaskSummary>,
}

/// `path` follows `schedules` and names an app. Every route answers 403 for another namespace, and 404 without the app.
///
/// `GET`: 200.
/// `PUT ?name= {"command", "cron", …}`: 200 · 400 invalid, too many, or below feature level 4 · 413.
/// `DELETE ?name=`: 200 · 404.
pub async fn route(
    call: &Call,
    namespace: EntityName,
    path: &[&str],
    body: &mut Body,
) -> Result<HttpResponse, ApiError> {
    let app = match *path {
        [] => return namespace::route(call, namespace).await,
        [name] if !name.is_empty() => call.entity(namespace, None, name)?,
        [package, name] if !name.is_empty() => call.entity(namespace, Some(package), name)?,
        _ => return Err(ApiError::no_route()),
    };
    call.must_own(&app.path.namespace, &app)?;
    let feeds = &call.state.services()?.feeds;
    let name = || call.query.get("name").ok_or_else(|| ApiError::query("name", "it must name the schedule"));
    // The audit trail omits queries, and names a feed only by its id.
    let actor = |name: &str| audit::actor(call, &["schedules", &format!("{}?name={name}", short_name(&app))]);
    match *call.method() {
        Method::GET => {
            let schedules = feeds.app_schedules(&app).await?;
            let listed = try_join_all(schedules.into_iter().map(|status| with_last_run(call, &app, status))).await?;
            Ok(respond::ok(&listed))
        }
        Method::PUT => {
            let body = body.json(&app.path.namespace, MAX_BODY).await?;
            let settings = serde_json::from_str(body.text()?).map_err(ApiError::malformed)?;
            let schedule = AppSchedule { name: name()?.to_owned(), settings };
            let put = feeds.put_app_schedule(&app, schedule, &call.caller.subject);
            Ok(respond::ok(&acting(actor(name()?), put).await?))
        }
        Method::DELETE => {
            let delete = feeds.delete_app_schedule(&app, name()?);
            Ok(respond::ok(&acting(actor(name()?), delete).await?))
        }
        _ => Err(ApiError::no_route()),
    }
}

async fn with_last_run(call: &Call, app: &FullyQualifiedName, status: ScheduleStatus) -> Result<Listed, ApiError> {
    let runs = ScheduleRuns { invoker: call.state.invoker.clone(), namespace: app.path.namespace.clone() };
    let last_run = runs.last_task(&short_name(app), &status.schedule.process()).await?;
    Ok(Listed { status, last_run })
}
