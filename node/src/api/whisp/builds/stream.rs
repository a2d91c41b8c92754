//! The response to `PUT …?stream=true`: lines of JSON with a build's output and warnings, heartbeats, and its result.

use std::{io, time::Duration};

use actix_web::{HttpResponse, body::to_bytes, http::header::CACHE_CONTROL, web::Bytes};
use futures_util::stream;
use tokio::{sync::mpsc, task::JoinHandle};
use whisp_containers::backend::process::builds::BuildEvent;
use whisp_logging::in_this_transaction;
use whisp_public_api::bodies::builds::{BuildLine, StreamedResponse};

/// Keeps proxies from closing a silent connection, and detects a client that is gone.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(5);
/// Events that wait for the client. Beyond them, the build waits.
const QUEUED_EVENTS: usize = 32;

struct RunningBuild {
    events: mpsc::Receiver<BuildEvent>,
    response: JoinHandle<HttpResponse>,
}

/// Runs `build` as a task, so that its timeout applies while the client reads nothing.
pub(super) fn respond<F>(build: impl FnOnce(mpsc::Sender<BuildEvent>) -> F) -> HttpResponse
where
    F: Future<Output = HttpResponse> + 'static,
{
    let (listener, events) = mpsc::channel(QUEUED_EVENTS);
    let response = actix_web::rt::spawn(in_this_transaction(build(listener)));
    let lines = stream::try_unfold(Some(RunningBuild { events, response }), next_lines);
    HttpResponse::Ok()
        .content_type("application/x-ndjson")
        .insert_header((CACHE_CONTROL, "no-store"))
        // nginx would buffer the lines.
        .insert_header(("x-accel-buffering", "no"))
        .streaming(lines)
}

async fn next_lines(build: Option<RunningBuild>) -> io::Result<Option<(Bytes, Option<RunningBuild>)>> {
    let Some(mut build) = build else { return Ok(None) };
    let objects = match tokio::time::timeout(HEARTBEAT_INTERVAL, build.events.recv()).await {
        Ok(Some(BuildEvent::Output(lines))) => {
            lines.into_iter().map(|line| BuildLine { output: Some(line), ..BuildLine::default() }).collect()
        }
        Ok(Some(BuildEvent::Warnings(warnings))) => {
            warnings.into_iter().map(|text| BuildLine { warning: Some(text), ..BuildLine::default() }).collect()
        }
        Ok(None) => return Ok(Some((result_line(build.response.await?).await?, None))),
        Err(_) => vec![BuildLine { heartbeat: true, ..BuildLine::default() }],
    };
    let text = objects.iter().map(encode).collect::<io::Result<String>>()?;
    Ok(Some((text.into(), Some(build))))
}

async fn result_line(response: HttpResponse) -> io::Result<Bytes> {
    let status = response.status().as_u16();
    let body = to_bytes(response.into_body()).await.map_err(|error| io::Error::other(error.to_string()))?;
    // Responses are compact JSON, which has no newline.
    let result = StreamedResponse { status, body: serde_json::from_slice(&body)? };
    Ok(encode(&BuildLine { result: Some(result), ..BuildLine::default() })?.into())
}

fn encode(line: &BuildLine) -> io::Result<String> {
    Ok(serde_json::to_string(line)? + "\n")
}
