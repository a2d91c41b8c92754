//! Builds: `PUT …/actions/{name}?build=true` and `GET …/builds`. Not in OpenWhisk.

mod stream;

use std::{future::pending, sync::Arc, time::Duration};

use actix_web::{HttpResponse, web::Data};
use protocol::{EntityName, FullyQualifiedName, TransactionId, app::server_files::is_server_file, level::FeatureLevel};
use serde_json::json;
use tokio::sync::{Semaphore, SemaphorePermit, mpsc};
use whisp_cluster::{audit::acting, data_key::DataKey};
use whisp_containers::{
    backend::process::builds::{BuildError, BuildEvent, Builder, QueuedBuild},
    runtime::archive::listing::{self, ListedFile},
};
use whisp_entities::{
    actions::{
        PutAction,
        build::{BuildScope, CacheUse, FinishedBuild, PendingBuild},
    },
    precondition::IfMatch,
    rollouts::Delivery,
};
use whisp_invoke::sites::read_rules;

use super::{
    ApiState, actions, audit,
    body::{BodyBudget, BodyPermit, MAX_BODY, blocking},
    error::{self, ApiError},
    extract::Call,
    respond,
};

const WARNING_TIMEOUT: Duration = Duration::from_secs(10);

/// Serializes the reads of outputs that are larger than what the budget for bodies counts.
static LARGE_READS: Semaphore = Semaphore::const_new(1);

#[derive(Clone)]
pub(crate) struct Builds {
    /// Or why the backend has none.
    pub builder: Result<Arc<Builder>, &'static str>,
    pub key: DataKey,
}

/// `GET …/builds`: 200 whether this node builds · 403. Clients ask first, because other hosts ignore `build=true`.
pub fn get(call: &Call, namespace: &EntityName) -> Result<HttpResponse, ApiError> {
    call.must_own(namespace, namespace)?;
    let mut document = match builder(call).map(|builder| builder.options()) {
        Ok(options) => json!({
            "available": true,
            "timeoutMs": options.timeout.as_millis() as u64,
            "maxOutputBytes": options.max_output.bytes(),
        }),
        Err(error) => json!({ "available": false, "reason": error.into_text() }),
    };
    document["architecture"] = std::env::consts::ARCH.into();
    document["streams"] = true.into();
    document["plans"] = true.into();
    document["toolchains"] = call.state.groups.has_level(FeatureLevel::OPERATIONS).into();
    Ok(respond::ok(&document))
}

/// Builds the code of `put` and stores the output. Beyond [`actions::put`]: 400 with `output` if the build fails · 429 ·
/// with `stream=true`, 200 and a [`stream`] that ends with the response.
pub async fn put(
    call: &Call,
    name: FullyQualifiedName,
    put: PutAction,
    scope: BuildScope,
    delivery: Delivery,
    if_match: Option<IfMatch>,
    body: Option<BodyPermit>,
) -> Result<HttpResponse, ApiError> {
    let is_streamed = call.query.boolean("stream", false)?;
    let deployment = Deployment {
        state: call.state.clone(),
        bodies: call.bodies.clone(),
        transaction: call.transaction.clone(),
        builder: Arc::clone(builder(call)?),
        name: name.clone(),
        delivery: delivery.clone(),
        if_match,
        cache_use: if call.query.boolean("noCache", false)? { CacheUse::Replace } else { CacheUse::Reuse },
        is_static_only: call.query.boolean("staticOnly", false)?,
    };
    let key = call.state.services()?.builds.key.clone();
    let build = call.state.entities.check_build(name.clone(), put, scope, delivery, key).await?;
    let queued = deployment.builder.enqueue(call.caller.namespace.as_str()).map_err(|error| refusal(&error))?;
    // From here on the queue bounds the memory, and other requests need not wait for a build.
    drop(body);
    if !is_streamed {
        return Ok(deployment.run(build, queued, None).await);
    }
    let package = name.path.package.as_ref().map(EntityName::as_str);
    let path: Vec<&str> = ["actions"].into_iter().chain(package).chain([name.name.as_str()]).collect();
    let actor = audit::actor(call, &path);
    Ok(stream::respond(|listener| acting(actor, deployment.run(build, queued, Some(listener)))))
}

/// The parts of a request that its build needs. A streamed build outlives the handler.
struct Deployment {
    state: Data<ApiState>,
    bodies: Data<BodyBudget>,
    transaction: TransactionId,
    builder: Arc<Builder>,
    name: FullyQualifiedName,
    delivery: Delivery,
    if_match: Option<IfMatch>,
    cache_use: CacheUse,
    is_static_only: bool,
}

impl Deployment {
    /// If `listener` goes away, that ends the build, but not the storing of its output.
    async fn run(
        self,
        build: PendingBuild,
        queued: QueuedBuild,
        listener: Option<mpsc::Sender<BuildEvent>>,
    ) -> HttpResponse {
        let disconnected = async {
            match &listener {
                Some(listener) => listener.closed().await,
                None => pending().await,
            }
        };
        let building = self.state.entities.build(build, &self.builder, queued, self.cache_use, listener.clone());
        let built = tokio::select! {
            biased;
            () = disconnected => {
                tracing::info!(action = %self.name, "ended a build whose client disconnected");
                return ApiError::unavailable("The client disconnected.").respond(&self.transaction);
            }
            built = building => built,
        };
        match built {
            Ok(built) => {
                self.store(built, listener.as_ref()).await.unwrap_or_else(|error| error.respond(&self.transaction))
            }
            Err(error) => self.failure(&error),
        }
    }

    async fn store(
        &self,
        built: FinishedBuild,
        listener: Option<&mpsc::Sender<BuildEvent>>,
    ) -> Result<HttpResponse, ApiError> {
        let is_static_only = self.is_static_only;
        let (warnings, built) = blocking(move || (check_site(&built, is_static_only), built)).await?;
        let warnings = warnings?;
        if let Some(listener) = listener.filter(|_| !warnings.is_empty()) {
            // A client that has stopped reading must not keep the output from being stored.
            let _ = listener.send_timeout(BuildEvent::Warnings(warnings), WARNING_TIMEOUT).await;
        }
        let shows_code = listener.is_none();
        let shown_size = if shows_code { built.source_size() as u64 } else { 0 };
        let body = self.bodies.reserve(&self.name.path.namespace, shown_size).await?;
        let mut written = self.state.entities.store_build(built, self.delivery.clone(), self.if_match).await?;
        written.code = written.code.filter(|_| shows_code);
        self.state.prefetch(&written.action).await;
        actions::shown(written, false, body).await
    }

    fn failure(&self, error: &BuildError) -> HttpResponse {
        let BuildError::Failed { output, .. } = error else { return refusal(error).respond(&self.transaction) };
        let body = json!({ "error": error.to_string(), "code": self.transaction, "output": output });
        respond::json(error::status(error.code()), &body)
    }
}

/// Returns the warnings about the site's rules. Runs before the output is stored, because a new app serves its files
/// from then on.
fn check_site(built: &FinishedBuild, is_static_only: bool) -> Result<Vec<String>, ApiError> {
    let Some(dir) = built.served_directory() else { return Ok(Vec::new()) };
    // A directory that cannot be listed cannot be served either, which the rollout reports.
    let files = listing::list(built.code(), dir).unwrap_or_default();
    if is_static_only {
        refuse_server_files(&files, dir)?;
    }
    Ok(read_rules(&files).warnings)
}

fn refuse_server_files(files: &[ListedFile<'_>], dir: &str) -> Result<(), ApiError> {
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

fn builder(call: &Call) -> Result<&Arc<Builder>, ApiError> {
    call.state.entities.check_build_level()?;
    let builder = call.state.services()?.builds.builder.as_ref();
    builder.map_err(|reason| {
        ApiError::bad_request(format!("This node cannot build because {reason}. Upload code that is already built."))
    })
}

fn refusal(error: &BuildError) -> ApiError {
    ApiError::new(error.code(), error.to_string())
}
