//! `…/tasks`: commands that run in an app. Not in OpenWhisk. The routes of activations cancel and redrive them.
//!
//! Every route answers 403 for another namespace and 503 without a leader.

use std::time::Duration;

use actix_web::{HttpResponse, http::StatusCode};
use base64::{Engine, engine::general_purpose::STANDARD};
use futures_util::FutureExt;
use protocol::{
    ActivationId, ByteSize, EntityName, ErrorCode, FullyQualifiedName,
    app::processes::{RUN, check_command, check_task_timeout},
    messages,
};
use whisp_apps::tasks::{OutputChunk, OutputRead, OutputStream, Progress};
use whisp_base::clock;
use whisp_entities::auth::Role;
use whisp_invoke::task_spec::{self, TaskSpec};
use whisp_public_api::bodies::tasks::{AcceptedRun, TaskOutput, TaskOutputChunk, TaskRequest};

use crate::api::request::{
    body::Body, error::ApiError, extract::Call, idempotency::KeyedRequest, respond, task_commands,
};

const MAX_BODY: ByteSize = ByteSize(64 << 10);
const DEFAULT_LISTED: usize = 30;
const MAX_LISTED: usize = 200;
const NOT_AN_APP: &str = "Only an app of the namespace itself can run tasks.";
const NOT_SERVING: &str = "No version of the app serves yet. Wait until its first rollout has ended.";

/// The error is a clause.
fn task_spec(request: TaskRequest, is_interactive: bool) -> Result<TaskSpec, String> {
    check_command(&request.command)?;
    request.timeout_ms.map_or(Ok(()), check_task_timeout)?;
    Ok(TaskSpec {
        process: RUN.to_owned(),
        command: request.command,
        timeout: request.timeout_ms.map(Duration::from_millis),
        retries: task_spec::retry_policy(request.retries)?,
        is_interactive,
    })
}

/// `POST ?interactive=`: 202 · 400 · 404 · 409 no version serves · 422 the idempotency key had another body · 429.
pub async fn submit(call: &Call, namespace: EntityName, body: &mut Body) -> Result<HttpResponse, ApiError> {
    call.must_own(&namespace, &namespace)?;
    let (invoker, namespace) = (&call.state.invoker, &call.caller.namespace);
    if call.state.serving.is_draining() {
        return Err(ApiError::unavailable(messages::NODE_STOPS));
    }
    let body = body.json(namespace, MAX_BODY).await?;
    let request: TaskRequest = serde_json::from_str(body.text()?).map_err(ApiError::malformed)?;
    let name = app_name(call, &request.app)?;
    let is_interactive = call.query.parsed("interactive", "true or false")?.unwrap_or(false);
    let spec = task_spec(request, is_interactive)
        .map_err(|cause| ApiError::bad_request(format!("The task is not valid: {cause}.")))?;
    let keyed = KeyedRequest::of(call, "tasks", &name, body.text()?)?;
    if let Some(keyed) = &keyed
        && let Some(earlier) = keyed.earlier().await?
    {
        return Ok(earlier.mark(accepted(earlier.id)));
    }

    let action = call.state.entities.resolve(namespace, &name).await?;
    if action.app.is_none() || action.binding.is_some() {
        return Err(ApiError::bad_request(NOT_AN_APP));
    }
    let action = action.serving().ok_or_else(|| ApiError::new(ErrorCode::Conflict, NOT_SERVING))?;
    action.app.as_deref().map_or(Ok(()), task_spec::check_form).map_err(ApiError::bad_request)?;

    let _permit = invoker.throttle().admit_invocation(call.account()).await?;
    let id = ActivationId::new(clock::unix_ms());
    invoker.audit_task(id, &name, &spec.command).await?;
    let key = keyed.as_ref().map(KeyedRequest::claim);
    let outcome = invoker.submit_task(&(&*call.caller).into(), &action, id, spec, key).await.map(|()| id);
    let Some(keyed) = keyed else { return Ok(accepted(outcome?)) };
    let bound = keyed.accepted(outcome)?;
    Ok(bound.mark(accepted(bound.id)))
}

fn accepted(id: ActivationId) -> HttpResponse {
    respond::json(StatusCode::ACCEPTED, &AcceptedRun { id })
}

/// `GET ?app=&process=&limit=`: 200 · 400.
pub async fn list(call: &Call, namespace: EntityName) -> Result<HttpResponse, ApiError> {
    call.must_own(&namespace, &namespace)?;
    let (app, process) = (call.query.get("app"), call.query.get("process"));
    if let Some(app) = app {
        app_name(call, app)?;
    }
    let expected = format!("1 to {MAX_LISTED}");
    let limit = call.query.parsed("limit", &expected)?.unwrap_or(DEFAULT_LISTED);
    if !(1..=MAX_LISTED).contains(&limit) {
        return Err(ApiError::query("limit", format!("must be {expected}")));
    }
    let process = process.filter(|process| !process.is_empty());
    let mut tasks = call.state.services.apps.tasks.tasks(&call.caller.namespace, app, process, limit).await?;
    tasks.iter_mut().for_each(|task| task_commands::hide_in_task(call.access.role, task));
    Ok(respond::ok(&tasks))
}

/// `GET /{id}`: 200 · 400 · 404.
pub async fn get(call: &Call, namespace: EntityName, id: &str) -> Result<HttpResponse, ApiError> {
    let id = call.own_activation(&namespace, id)?;
    let mut task =
        call.state.services.apps.tasks.task(&call.caller.namespace, id).await?.ok_or_else(ApiError::missing)?;
    task_commands::hide_in_task(call.access.role, &mut task);
    Ok(respond::ok(&task))
}

/// `GET /{id}/output?offset=&exact=`: 200, after a short wait if there is nothing new · 400 · 404.
pub async fn output(call: &Call, namespace: EntityName, id: &str) -> Result<HttpResponse, ApiError> {
    let id = call.own_activation(&namespace, id)?;
    let offset = call.query.parsed("offset", "a number of bytes")?.unwrap_or(0);
    // Only those who may stop a task may slow it down.
    let read = OutputRead { offset, sets_pace: call.access.role >= Role::Deployer };
    let text = output_document(call, id, read).await?;
    let size = text.len() as u64;
    if let Some(permit) = call.bodies.reserve(&call.caller.namespace, size).now_or_never() {
        return Ok(respond::large_json(text, permit?));
    }
    // A response must not wait for memory while it holds that memory.
    drop(text);
    let permit = call.bodies.reserve(&call.caller.namespace, size).await?;
    Ok(respond::large_json(output_document(call, id, read).await?, permit))
}

async fn output_document(call: &Call, id: ActivationId, read: OutputRead) -> Result<String, ApiError> {
    let wants_exact = call.query.parsed("exact", "true or false")?.unwrap_or(false);
    let key = (wants_exact && call.access.role >= Role::Deployer).then_some(call.caller.uuid.as_str());
    let found = call.state.services.apps.tasks.task_output(&call.caller.namespace, id, read, key).await?;
    let (mut task, page, progress) = found.ok_or_else(ApiError::missing)?;
    task_commands::hide_in_task(call.access.role, &mut task);
    let encode = |chunk: &OutputChunk| {
        let stream = if chunk.stream == OutputStream::Stdout { "stdout" } else { "stderr" };
        TaskOutputChunk { stream: stream.to_owned(), data: STANDARD.encode(&chunk.bytes) }
    };
    let (output, done) = (page.chunks.iter().map(encode).collect(), progress != Progress::More);
    let masked = match progress {
        Progress::More => None,
        Progress::Done { is_masked } => is_masked,
    };
    let document = TaskOutput { task, output, offset: page.offset, gap: page.has_gap, done, masked };
    serde_json::to_string(&document).map_err(respond::json_error)
}

fn app_name(call: &Call, text: &str) -> Result<FullyQualifiedName, ApiError> {
    let (package, name) = text.split_once('/').map_or((None, text), |(package, name)| (Some(package), name));
    call.entity(call.caller.namespace.clone(), package, name)
}
