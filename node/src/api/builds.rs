//! Builds: `PUT …/actions/{name}?build=true` and `GET …/builds`. Not in OpenWhisk.

use std::{sync::Arc, time::Instant};

use actix_web::HttpResponse;
use protocol::{EntityName, FullyQualifiedName, app::server_files::is_server_file};
use serde_json::json;
use tokio::sync::{Semaphore, SemaphorePermit};
use whisp_cluster::data_key::DataKey;
use whisp_containers::{
    backend::process::builds::{BuildError, Builder},
    runtime::archive::listing,
};
use whisp_entities::{actions::PutAction, precondition::IfMatch, versions::Weight};

use super::{
    actions,
    body::{BodyPermit, MAX_BODY, blocking},
    error::{self, ApiError},
    extract::Call,
    respond,
};

/// Serializes the reads of outputs that are larger than what the budget for bodies counts.
static LARGE_READS: Semaphore = Semaphore::const_new(1);

pub(crate) struct Builds {
    /// Or why the backend has none.
    pub builder: Result<Arc<Builder>, &'static str>,
    pub key: DataKey,
}

/// `GET …/builds`: 200 whether this node builds · 403. Clients ask first, because other hosts ignore `build=true`.
pub fn get(call: &Call, namespace: &EntityName) -> Result<HttpResponse, ApiError> {
    call.must_own(namespace, namespace)?;
    Ok(respond::ok(&match builder(call).map(Builder::options) {
        Ok(options) => json!({
            "available": true,
            "timeoutMs": options.timeout.as_millis() as u64,
            "maxOutputBytes": options.max_output.bytes(),
        }),
        Err(error) => json!({ "available": false, "reason": error.into_text() }),
    }))
}

/// Builds the code of `put` and stores the output. Beyond [`actions::put`]: 400 with `output` if the build fails · 429.
pub async fn put(
    call: &Call,
    name: FullyQualifiedName,
    put: PutAction,
    canary: Option<Weight>,
    if_match: Option<IfMatch>,
    body: Option<BodyPermit>,
) -> Result<HttpResponse, ApiError> {
    let (entities, builder, namespace) = (&call.state.entities, builder(call)?, &call.caller.namespace);
    let is_static_only = call.query.boolean("staticOnly", false)?;
    let pending = entities.plan_build(name.clone(), put, canary, call.state.services()?.builds.key.clone()).await?;
    // From here on the queue bounds the memory, and other requests need not wait for a build.
    drop(body);
    let permit = builder.admit(namespace.as_str()).await.map_err(|error| refusal(&error))?;
    let started = Instant::now();
    let mut output: Vec<u8> = match entities.earlier_output(&pending).await {
        Some(output) => output.into(),
        None => match builder.build(&permit, &pending.plan, pending.source.clone()).await {
            Ok(output) => {
                let elapsed_ms = started.elapsed().as_millis() as u64;
                tracing::info!(action = %name, bytes = output.len(), elapsed_ms, "built action");
                output
            }
            Err(error) => {
                let BuildError::Failed(output) = &error else { return Err(refusal(&error)) };
                let body = json!({ "error": error.to_string(), "code": call.transaction, "output": output });
                return Ok(respond::json(error::status(error.code()), &body));
            }
        },
    };
    if let Some(files) = pending.plan.app.as_ref().and_then(|app| app.files.clone()).filter(|_| is_static_only) {
        output = blocking(move || refuse_server_files(&output, &files.dir).map(|()| output)).await??;
    }
    let body = call.bodies.reserve(namespace, pending.source.len() as u64).await?;
    let written = entities.put_version(name, pending.finish(output), canary, if_match).await?;
    actions::shown(written, false, body).await
}

/// Runs before the output is stored, because a new app serves its files from then on.
fn refuse_server_files(output: &[u8], dir: &str) -> Result<(), ApiError> {
    // A directory that cannot be listed cannot be served either, which the rollout reports.
    let files = listing::list(output, dir).unwrap_or_default();
    let Some(file) = files.iter().find(|file| is_server_file(&file.path)) else { return Ok(()) };
    Err(ApiError::bad_request(format!(
        "The build wrote `{dir}/{}`, which is a sign of a server. Name the server with --command, or make everything in \
         `{dir}` public with --static {dir}. A manifest has the keys `command` and `static`.",
        file.path.escape_debug()
    )))
}

/// Waits until code of `size` bytes may be read. Only a build's output can be large enough to wait.
pub async fn admit_read(size: u64) -> Option<SemaphorePermit<'static>> {
    // The semaphore is never closed.
    if size > MAX_BODY.bytes() { LARGE_READS.acquire().await.ok() } else { None }
}

fn builder(call: &Call) -> Result<&Builder, ApiError> {
    call.state.entities.check_build_level()?;
    let builder = call.state.services()?.builds.builder.as_deref();
    builder.map_err(|reason| {
        ApiError::bad_request(format!("This node cannot build because {reason}. Upload code that is already built."))
    })
}

fn refusal(error: &BuildError) -> ApiError {
    ApiError::new(error.code(), error.to_string())
}
