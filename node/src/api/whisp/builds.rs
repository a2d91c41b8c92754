//! Builds: `PUT …/actions/{name}?build=true` and `GET …/builds`. Not in OpenWhisk.

mod checked;
pub(crate) mod history;
mod stream;

use std::sync::LazyLock;
use std::{future::pending, sync::Arc, time::Duration};

use actix_web::{HttpResponse, web::Data};
use protocol::{
    ByteSize, EntityName, FullyQualifiedName, TransactionId, app::server_files::is_server_file, level::FeatureLevel,
};
use tokio::sync::mpsc;
use whisp_apps::sites::read_rules;
use whisp_base::fair_permits::{FairPermit, FairPermits};
use whisp_cluster::{audit::acting, data_key::DataKey};
use whisp_containers::{
    backend::process::builds::{BuildError, BuildEvent, Builder, QueuedBuild},
    runtime::archive::listing::{self, ListedFile},
};
use whisp_entities::{
    actions::{
        PutAction,
        build::{BuildScope, CacheUse, FinishedBuild, PendingBuild},
        candidate::Candidate,
    },
    precondition::IfMatch,
    rollouts::Delivery,
};
use whisp_public_api::bodies::builds::{BuildSupport, FailureWithOutput};

use self::checked::CheckedBuilds;
use super::audit;
use crate::api::{
    ApiState,
    openwhisk::{actions, large_code},
    request::{
        body::{BodyBudget, BodyPermit, MAX_BODY, blocking},
        error::{self, ApiError},
        extract::Call,
        respond,
    },
};

const WARNING_TIMEOUT: Duration = Duration::from_secs(10);

/// Serializes the reads of outputs that are larger than what the budget for bodies counts.
static LARGE_READS: LazyLock<FairPermits> = LazyLock::new(|| FairPermits::new(1));

#[derive(Clone)]
pub(crate) struct Builds {
    /// Or why the backend has none.
    pub builder: Result<Arc<Builder>, &'static str>,
    /// Such a backend runs no code, so its checks would say nothing.
    pub is_simulated: bool,
    /// False if this node would fail to start an uploaded image.
    pub takes_images: bool,
    /// `containers.max_code_size`, which also applies without a builder.
    pub max_code_size: ByteSize,
    pub key: DataKey,
    pub checked: CheckedBuilds,
}

/// Receives the output of a build if its response is streamed.
pub(crate) type Listener = Option<mpsc::Sender<BuildEvent>>;

/// `GET …/builds`: 200 whether this node builds · 403. Clients ask first, because other hosts ignore `build=true`.
pub fn get(call: &Call, namespace: &EntityName) -> Result<HttpResponse, ApiError> {
    call.must_own(namespace, namespace)?;
    let mut support = BuildSupport {
        architecture: Some(std::env::consts::ARCH.to_owned()),
        max_code_bytes: Some(max_code_size(call).bytes()),
        uploaded_images: Some(large_code::image_support(call)),
        streams: true,
        versioned_schedules: true,
        hides_fingerprints: call.state.groups.has_level(FeatureLevel::V8),
        forks: true,
        flow_control: call.state.groups.has_level(FeatureLevel::V8),
        plans: true,
        programs: true,
        toolchains: true,
        checks: !call.state.services.builds.is_simulated,
        ..BuildSupport::default()
    };
    match builder(call) {
        Ok(builder) => {
            let (options, kinds) = (builder.options(), call.state.entities.cluster_kinds());
            let built = kinds.families().values().flatten().filter(|kind| kinds.is_built(&kind.kind));
            let unbuildable = built.filter_map(|kind| Some((kind.kind.clone(), builder.obstacle(&kind.kind)?)));
            support.available = true;
            support.timeout_ms = Some(options.timeout.as_millis() as u64);
            support.max_output_bytes = Some(options.max_output.bytes());
            support.unbuildable = Some(unbuildable.collect());
        }
        Err(error) => support.obstacle = Some(error.into_text()),
    }
    Ok(respond::ok(&support))
}

pub(crate) fn max_code_size(call: &Call) -> ByteSize {
    call.state.services.builds.max_code_size
}

pub(crate) fn can_build(call: &Call, kind: &str) -> bool {
    builder(call).is_ok_and(|builder| builder.obstacle(kind).is_none())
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
    let deployment = Deployment {
        state: call.state.clone(),
        bodies: call.bodies.clone(),
        transaction: call.transaction.clone(),
        name: name.clone(),
        delivery: delivery.clone(),
        if_match,
        is_static_only: call.query.boolean("staticOnly", false)?,
    };
    let candidate = Candidate { name: name.clone(), package_parameters: None };
    let build = Build::enqueue(call, candidate, put, scope, delivery).await?;
    // From here on the queue bounds the memory, and other requests need not wait for a build.
    drop(body);
    let package = name.path.package.as_ref().map(EntityName::as_str);
    let path: Vec<&str> = ["actions"].into_iter().chain(package).chain([name.name.as_str()]).collect();
    let actor = Some(audit::actor(call, &path));
    respond_with(call, |listener| acting(actor, deployment.run(build, listener))).await
}

/// The response of `work`, or with `stream=true` a [`stream`] that ends with it.
pub(crate) async fn respond_with<F>(call: &Call, work: impl FnOnce(Listener) -> F) -> Result<HttpResponse, ApiError>
where
    F: Future<Output = HttpResponse> + 'static,
{
    if call.query.boolean("stream", false)? {
        return Ok(stream::respond(|listener| work(Some(listener))));
    }
    Ok(Box::pin(work(None)).await)
}

pub(crate) async fn disconnected(listener: &Listener) {
    match listener {
        Some(listener) => listener.closed().await,
        None => pending().await,
    }
}

/// A valid request with its place in the queue. A streamed build outlives the handler.
pub(crate) struct Build {
    state: Data<ApiState>,
    transaction: TransactionId,
    builder: Arc<Builder>,
    name: FullyQualifiedName,
    cache_use: CacheUse,
    pending: PendingBuild,
    queued: QueuedBuild,
}

impl Build {
    pub async fn enqueue(
        call: &Call,
        candidate: Candidate,
        put: PutAction,
        scope: BuildScope,
        delivery: Delivery,
    ) -> Result<Self, ApiError> {
        let (builder, builds) = (Arc::clone(builder(call)?), &call.state.services.builds);
        let cache_use = if call.query.boolean("noCache", false)? { CacheUse::Replace } else { CacheUse::Reuse };
        let name = candidate.name.clone();
        let mut pending = call.state.entities.check_build(candidate, put, scope, delivery, builds.key.clone()).await?;
        let queued = builder.enqueue(call.caller.namespace.as_str()).map_err(|error| refusal(&error))?;
        if call.query.boolean("checked", false)? {
            pending.checked = builds.checked.take(&name);
        }
        Ok(Self {
            state: call.state.clone(),
            transaction: call.transaction.clone(),
            builder,
            name,
            cache_use,
            pending,
            queued,
        })
    }

    /// Ends the build if `listener` goes away. An error is the request's response.
    pub async fn run(self, listener: &Listener) -> Result<FinishedBuild, HttpResponse> {
        let Self { state, transaction, builder, name, cache_use, pending, queued } = self;
        let mut recording = history::Recording::start(&name, pending.log(listener.clone()));
        let built = tokio::select! {
            biased;
            () = disconnected(listener) => {
                tracing::info!(action = %name, "ended a build whose client disconnected");
                recording.cancel(&state).await;
                return Err(ApiError::unavailable("The client disconnected.").respond(&transaction));
            }
            built = state.entities.build(pending, &builder, queued, cache_use, &mut recording.log) => built,
        };
        // The check has recorded the same build.
        if !built.as_ref().is_ok_and(|built| built.reuses_check) {
            recording.finish(&state, built.as_ref().err()).await;
        }
        built.map_err(|error| failure(&error, &transaction))
    }
}

/// The parts of a request that are needed to store the output of its build.
struct Deployment {
    state: Data<ApiState>,
    bodies: Data<BodyBudget>,
    transaction: TransactionId,
    name: FullyQualifiedName,
    delivery: Delivery,
    if_match: Option<IfMatch>,
    is_static_only: bool,
}

impl Deployment {
    /// If `listener` goes away, that ends the build, but not the storing of its output.
    async fn run(self, build: Build, listener: Listener) -> HttpResponse {
        match build.run(&listener).await {
            Ok(built) => {
                self.store(built, listener.as_ref()).await.unwrap_or_else(|error| error.respond(&self.transaction))
            }
            Err(response) => response,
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
        actions::shown(large_code::without_partial_code(written), false, body).await
    }
}

fn failure(error: &BuildError, transaction: &TransactionId) -> HttpResponse {
    let BuildError::Failed { output, .. } = error else { return refusal(error).respond(transaction) };
    let body = FailureWithOutput { error: error.to_string(), code: transaction.to_string(), output: output.clone() };
    respond::json(error::status(error.code()), &body)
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
        "The build wrote `{dir}/{}`, which is a sign of a server. Name the server with --command, or a directory \
         without it with --static. A manifest has the keys `command` and `static`.",
        file.path.escape_debug()
    )))
}

/// Waits until code of `size` bytes may be read. Only a build's output can be large enough to wait.
pub async fn admit_read(call: &Call, size: u64) -> Option<FairPermit<'static>> {
    if size > MAX_BODY.bytes() { Some(LARGE_READS.acquire(call.caller.namespace.as_str()).await) } else { None }
}

fn builder(call: &Call) -> Result<&Arc<Builder>, ApiError> {
    let builder = call.state.services.builds.builder.as_ref();
    builder.map_err(|reason| {
        ApiError::bad_request(format!("This node cannot build because {reason}. Upload code that is already built."))
    })
}

fn refusal(error: &BuildError) -> ApiError {
    ApiError::new(error.code(), error.to_string())
}
