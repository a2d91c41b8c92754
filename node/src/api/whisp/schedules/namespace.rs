//! `…/schedules` without an app: the alarms of a namespace together with the schedules of its apps.

use actix_web::{HttpResponse, http::StatusCode};
use futures_util::{StreamExt, TryStreamExt, stream};
use protocol::{ActivationId, EntityName};
use whisp_apps::schedule_runs::ScheduleRuns;
use whisp_cluster::audit::acting;
use whisp_entities::auth::Role;
use whisp_feeds::schedule_control::Schedules;
use whisp_public_api::bodies::{
    schedules::{ListedSchedule, ScheduleRun, ScheduleSummary},
    tasks::AcceptedRun,
};

use crate::api::{
    request::{error::ApiError, extract::Call, respond},
    whisp::audit,
};

/// How many last runs a list reads at once.
const CONCURRENT_READS: usize = 8;

/// `GET`: 200 · 403.
/// `GET ?name=&run=`: 200 · 400 · 404.
pub async fn get(call: &Call, namespace: EntityName) -> Result<HttpResponse, ApiError> {
    call.must_own(&namespace, &namespace)?;
    let schedules = Schedules::new(&call.state.services.feeds, namespace.clone());
    let runs =
        ScheduleRuns { invoker: call.state.invoker.clone(), tasks: call.state.services.apps.tasks.clone(), namespace };
    let Some(name) = call.query.get("name") else { return list(call, &schedules, &runs).await };
    let id = call.query.get("run").and_then(|id| id.parse::<ActivationId>().ok());
    let id = id.ok_or_else(|| ApiError::query("run", "it must be the id of a run"))?;
    let run = runs.get(&schedules.get(name).await?, id).await?;
    Ok(respond::ok(&visible(call, run)))
}

async fn list(call: &Call, schedules: &Schedules, runs: &ScheduleRuns) -> Result<HttpResponse, ApiError> {
    let with_last_run = |schedule: ScheduleSummary| async move {
        let last_run = runs.last(&schedule).await?.map(|run| visible(call, run));
        Ok::<_, ApiError>(ListedSchedule { schedule, last_run })
    };
    let reads = stream::iter(schedules.list().await?).map(with_last_run);
    let listed: Vec<ListedSchedule> = reads.buffered(CONCURRENT_READS).try_collect().await?;
    Ok(respond::ok(&listed))
}

/// An error is part of a result, which viewers may not read. It can quote parameters, which need a deployer.
fn visible(call: &Call, mut run: ScheduleRun) -> ScheduleRun {
    match call.access.role {
        Role::Viewer => run.error = None,
        Role::Invoker => run.error = run.masked_error.take(),
        Role::Deployer | Role::Owner => {}
    }
    run
}

/// `POST ?name=&operation=run`: 202 · 404 · 409 nothing would run · 429.
/// `POST ?name=&operation=pause`, or `resume`: 200 · 404 · 409 it has ended.
pub async fn operate(call: &Call, namespace: EntityName) -> Result<HttpResponse, ApiError> {
    call.must_own(&namespace, &namespace)?;
    let schedules = Schedules::new(&call.state.services.feeds, namespace);
    let name = super::name(call)?;
    let operation = call.query.get("operation").unwrap_or_default();
    // The audit trail omits queries.
    let actor = Some(audit::actor(call, &[&format!("schedules?name={name}&operation={operation}")]));
    match operation {
        "run" => {
            let id = acting(actor, schedules.run(name)).await?;
            Ok(respond::json(StatusCode::ACCEPTED, &AcceptedRun { id }))
        }
        "pause" => Ok(respond::ok(&acting(actor, schedules.pause(name)).await?)),
        "resume" => Ok(respond::ok(&acting(actor, schedules.resume(name)).await?)),
        _ => Err(ApiError::query("operation", "it must be run, pause or resume")),
    }
}
