//! `…/livelogs` and `…/logsearch`: the output of the caller's apps and activations, line by line. Not in OpenWhisk.

pub(crate) mod search;

use actix_web::HttpResponse;
use protocol::EntityName;
use serde::Serialize;
use whisp_base::clock;
use whisp_public_api::bodies::logs::{LiveLogPage, LogLine};
use whisp_records::logs::{Gathered, Line, LiveCursor, MAX_LINES, Origin, ProcessFilter, ProcessLabel, Selection};

use crate::api::{
    openwhisk::activations::activation_query,
    request::{
        error::ApiError,
        extract::{Call, Query},
        respond,
    },
};

/// The default of `tail` and `limit`.
const DEFAULT_LINES: usize = 100;
/// Longer than the name of any process.
const MAX_PROCESS: usize = 256;

fn shown_line((node, line): (String, Line)) -> LogLine {
    let (label, activation_id) = match &line.origin {
        Origin::App { label, .. } => (Some(ProcessLabel::parse(label)), None),
        Origin::Activation(id) => (None, Some(id.to_string())),
    };
    LogLine {
        version: label.map(|label| label.version.to_owned()),
        process: label.filter(|_| !line.is_note()).map(|label| label.process.to_owned()),
        task: label.and_then(|label| label.task).map(|id| id.to_string()),
        activation_id,
        node: Some(node).filter(|node| !node.is_empty()),
        time: line.time,
        stream: line.stream,
        text: line.text,
        name: line.name,
    }
}

/// `GET …/livelogs?name=&source=&activation=&process=&task=&tail=&since=&cursor=`: 200 · 400 · 403 not the caller's.
pub(crate) async fn follow(call: &Call, namespace: EntityName) -> Result<HttpResponse, ApiError> {
    call.must_own(&namespace, &namespace)?;
    let (query, which) = (&call.query, activation_query(&call.query)?);
    let processes = process_filter(query)?;
    let (apps, activations) = sources(query, &processes)?;
    let activation = query.parsed("activation", "an activation ID")?;
    if activation.is_some() && !activations {
        return Err(ApiError::query("activation", "it cannot be combined with source=apps, process or task"));
    }
    let selection = Selection { name: which.name, apps: apps && activation.is_none(), activations, activation };
    let cursor = query.parsed("cursor", "the `cursor` of an earlier response")?;
    let (mut cursor, tail) = match (cursor, which.since_ms, line_count(query, "tail", 0)?) {
        (Some(cursor), None, None) => (cursor, None),
        (None, Some(since_ms), None) => (LiveCursor::since(since_ms), None),
        (None, None, tail) => (LiveCursor::since(clock::unix_ms()), Some(tail.unwrap_or(DEFAULT_LINES))),
        _ => return Err(ApiError::bad_request("Give only one of `cursor`, `since` and `tail`.")),
    };
    let (gathered, more) = call.state.invoker.follow_logs(&namespace, &selection, &processes, &mut cursor, tail).await;
    let Gathered { lines, missing_nodes, warnings, .. } = gathered;
    let lines = lines.into_iter().map(shown_line).collect();
    answer(call, &LiveLogPage { lines, missing_nodes, warnings, cursor: cursor.to_string(), more }).await
}

/// Responds with `document`, which counts towards the memory for bodies while a slow client reads it.
pub(crate) async fn answer(call: &Call, document: &impl Serialize) -> Result<HttpResponse, ApiError> {
    let text = serde_json::to_string(document).map_err(respond::json_error)?;
    let permit = call.bodies.reserve(&call.caller.namespace, text.len() as u64).await?;
    Ok(respond::large_json(text, permit))
}

/// Whether the request asks for the lines of apps, and for those of activations.
fn sources(query: &Query, processes: &ProcessFilter) -> Result<(bool, bool), ApiError> {
    match query.get("source") {
        None => Ok((true, processes.selects_all())),
        Some("apps") => Ok((true, false)),
        Some("activations") if processes.selects_all() => Ok((false, true)),
        Some("activations") => Err(ApiError::query("source", "only apps have processes and tasks")),
        Some(_) => Err(ApiError::query("source", "it must be apps or activations")),
    }
}

fn process_filter(query: &Query) -> Result<ProcessFilter, ApiError> {
    let process = query.get("process");
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"_-.".contains(&byte);
    if process.is_some_and(|name| name.len() > MAX_PROCESS || !name.bytes().all(is_allowed)) {
        return Err(ApiError::query("process", "it must be one name, such as web, worker or worker.1"));
    }
    Ok(ProcessFilter { process: process.map(str::to_owned), task: query.parsed("task", "a task ID")? })
}

fn line_count(query: &Query, name: &str, least: usize) -> Result<Option<usize>, ApiError> {
    let expected = format!("a number from {least} to {MAX_LINES}");
    match query.parsed(name, &expected)? {
        Some(count) if !(least..=MAX_LINES).contains(&count) => {
            Err(ApiError::query(name, format!("it must be {expected}")))
        }
        count => Ok(count),
    }
}
