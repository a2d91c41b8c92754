//! Docker engine client with a timeout on every call. If the engine hangs, stops or restarts as another version, calls
//! fail in bounded time and the client reconnects on the next call.

use std::{
    fmt,
    sync::Arc,
    time::{Duration, Instant},
};

use bollard::{API_DEFAULT_VERSION, BollardRequest, Docker, errors::Error};
use parking_lot::Mutex;
use tokio::{runtime::Handle, time};

use super::metrics::DockerMetrics;

/// Timeout of version requests and pings, as in OpenWhisk.
const PROBE_TIMEOUT: Duration = Duration::from_secs(10);

/// Timeout of an image pull, the longest call.
const PULL_TIMEOUT: Duration = Duration::from_secs(600);

/// The header with a registry's credentials.
const CREDENTIALS: &str = "x-registry-auth";

/// Interval between liveness pings during a call.
const PING_INTERVAL: Duration = Duration::from_secs(5);

/// What the engine is asked to do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Call {
    Version,
    Pull,
    Load,
    Unload,
    Create,
    Start,
    Inspect,
    Pause,
    Unpause,
    Stats,
    Update,
    Remove,
    List,
    Logs,
    InspectNetwork,
    MakeNetwork,
    RemoveNetwork,
}

impl Call {
    /// The metric label.
    pub fn name(self) -> &'static str {
        match self {
            Self::Version => "version",
            Self::Pull => "pull",
            Self::Load => "load",
            Self::Unload => "unload",
            Self::Create => "create",
            Self::Start => "start",
            Self::Inspect => "inspect",
            Self::Pause => "pause",
            Self::Unpause => "unpause",
            Self::Stats => "stats",
            Self::Update => "update",
            Self::Remove => "remove",
            Self::List => "list",
            Self::Logs => "logs",
            Self::InspectNetwork | Self::MakeNetwork | Self::RemoveNetwork => "network",
        }
    }

    /// The operation as a verb phrase for error messages.
    pub fn what(self) -> &'static str {
        match self {
            Self::Version => "report its version",
            Self::Pull => "pull the image",
            Self::Load => "load the image",
            Self::Unload => "remove an image",
            Self::Create => "create a container",
            Self::Start => "start a container",
            Self::Inspect => "inspect a container",
            Self::Pause => "pause a container",
            Self::Unpause => "resume a container",
            Self::Stats => "measure a container",
            Self::Update => "change a memory limit",
            Self::Remove => "remove a container",
            Self::List => "list containers",
            Self::Logs => "read logs",
            Self::InspectNetwork => "inspect the network",
            Self::MakeNetwork => "create a network",
            Self::RemoveNetwork => "remove the network",
        }
    }

    /// The call's timeout.
    ///
    /// Source: apache/openwhisk `application.conf`, `docker.client.timeouts`.
    fn limit(self) -> Duration {
        match self {
            Self::Pull | Self::Load => PULL_TIMEOUT,
            Self::Version => PROBE_TIMEOUT,
            Self::Pause | Self::Unpause | Self::Stats | Self::Update => Duration::from_secs(10),
            _ => Duration::from_secs(60),
        }
    }
}

/// Why a call has no result.
#[derive(Debug, Clone, thiserror::Error)]
pub enum EngineError {
    /// The engine is unreachable or unresponsive. The call may have taken effect.
    #[error("the Docker engine at {socket} does not answer: {reason}")]
    Silent { socket: String, reason: String },
    /// The engine is responsive, but the call timed out. It may have taken effect.
    #[error("the Docker engine did not {what} within {limit:?}")]
    TooSlow { what: &'static str, limit: Duration },
    /// The engine rejected the call. `status` is the HTTP status, or 0 for a mid-stream error or unparsable response.
    #[error("the Docker engine could not {what}: {message}")]
    Refused { what: &'static str, status: u16, message: String },
    /// The call was not sent because a local prerequisite failed.
    #[error("{0}")]
    NotAsked(String),
}

impl EngineError {
    /// The container, image or network does not exist.
    pub fn is_not_found(&self) -> bool {
        matches!(self, Self::Refused { status: 404, .. })
    }

    /// The engine rejected the call, so it had no effect.
    pub fn is_refusal(&self) -> bool {
        matches!(self, Self::Refused { .. })
    }

    /// The container's command does not exist in its image.
    ///
    /// Source: docker/cli `cli/command/container/run.go`, `toStatusError`.
    pub(super) fn lacks_command(&self) -> bool {
        self.is_refusal_with("executable file not found") || self.is_refusal_with("no such file or directory")
    }

    /// The engine cannot see a directory to mount, as when the node runs in a container itself, under other paths than the
    /// host's.
    pub(super) fn lacks_bind_source(&self) -> bool {
        self.is_refusal_with("bind source path does not exist")
    }

    fn is_refusal_with(&self, words: &str) -> bool {
        matches!(self, Self::Refused { message, .. } if message.contains(words))
    }

    /// The engine changed its version after the negotiation.
    fn is_version_mismatch(&self) -> bool {
        matches!(self, Self::Refused { status: 400, message, .. } if message.contains("client version"))
    }
}

/// A client of one engine. Cheap to clone.
#[derive(Clone)]
pub(super) struct Engine(Arc<Inner>);

struct Inner {
    socket: String,
    /// Runs all calls: a connection is bound to the runtime that opened it, and a cancelled call has an unknown
    /// outcome.
    runtime: Handle,
    /// Client for the negotiated API version. Cleared when the engine becomes unavailable.
    client: Mutex<Option<Docker>>,
    metrics: DockerMetrics,
    /// Whether the engine is available, so that each transition is logged once. `None` until its first response.
    answers: Mutex<Option<bool>>,
}

impl fmt::Debug for Engine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Engine").field("socket", &self.0.socket).finish_non_exhaustive()
    }
}

/// The engine's version and the negotiated API version.
#[derive(Debug)]
pub(super) struct Version {
    pub engine: String,
    pub api: String,
    pub is_podman: bool,
}

impl Engine {
    /// A client of the engine at `socket`, a path. Calls run on `runtime`.
    pub fn new(socket: String, runtime: Handle, metrics: DockerMetrics) -> Self {
        Self(Arc::new(Inner { socket, runtime, metrics, client: Mutex::default(), answers: Mutex::default() }))
    }

    pub fn runtime(&self) -> &Handle {
        &self.0.runtime
    }

    /// Queries the engine's version.
    pub async fn version(&self) -> Result<Version, EngineError> {
        let version = self.call(Call::Version, |docker| async move {
            let found = docker.version().await?;
            // Source: containers/podman `pkg/api/handlers/compat/version.go`.
            let is_podman = found.components.iter().flatten().any(|component| component.name == "Podman Engine");
            Ok(Version {
                engine: found.version.unwrap_or_default(),
                api: docker.client_version().to_string(),
                is_podman,
            })
        });
        version.await
    }

    /// What the engine says about its features.
    pub async fn info(&self) -> Result<bollard::models::SystemInfo, EngineError> {
        self.call(Call::Version, |docker| async move { docker.info().await }).await
    }

    /// The error for an engine that the back end cannot use. It is not a refusal, so `--backend auto` falls back.
    pub fn unsupported(&self, reason: &str) -> EngineError {
        EngineError::NotAsked(format!(
            "the Docker engine at {} is not supported: {reason}; use `--backend process`, or a Docker engine that runs as \
             root on this host",
            self.0.socket
        ))
    }

    /// Runs a call with its timeout. Dropping the future does not cancel the call.
    pub async fn call<T, F>(
        &self,
        what: Call,
        call: impl FnOnce(Docker) -> F + Send + 'static,
    ) -> Result<T, EngineError>
    where
        F: Future<Output = Result<T, Error>> + Send + 'static,
        T: Send + 'static,
    {
        let engine = self.clone();
        let running = self.0.runtime.spawn(async move {
            let began = Instant::now();
            let outcome = engine.bounded(what, call).await;
            engine.0.metrics.called(what, began.elapsed(), outcome.is_err());
            engine.track_availability(&outcome);
            outcome
        });
        // The task is cancelled only when the runtime shuts down.
        running.await.unwrap_or_else(|aborted| Err(self.silent(aborted)))
    }

    async fn bounded<T, F>(&self, what: Call, call: impl FnOnce(Docker) -> F) -> Result<T, EngineError>
    where
        F: Future<Output = Result<T, Error>>,
    {
        let (what, limit) = (what.what(), what.limit());
        let docker = self.client().await?;
        let watched = docker.clone();
        let called = tokio::select! {
            called = call(docker) => called,
            () = time::sleep(limit) => return Err(EngineError::TooSlow { what, limit }),
            reason = ping_until_failure(&watched) => return Err(self.silent(reason)),
        };
        called.map_err(|error| match error {
            Error::DockerResponseServerError { status_code: status, message } => {
                EngineError::Refused { what, status, message }
            }
            Error::DockerStreamError { error: message } => EngineError::Refused { what, status: 0, message },
            error @ (Error::JsonDataError { .. } | Error::JsonSerdeError { .. }) => {
                EngineError::Refused { what, status: 0, message: format!("unrecognized response: {error}") }
            }
            error => self.silent(with_causes(&error)),
        })
    }

    /// A client with a negotiated API version, since newer engines may drop the versions that Docker 20.10 supports.
    pub async fn client(&self) -> Result<Docker, EngineError> {
        if let Some(docker) = self.0.client.lock().clone() {
            return Ok(docker);
        }
        // Each call has its own timeout, so the client's is set to the longest of them.
        let docker = Docker::connect_with_unix(&self.0.socket, PULL_TIMEOUT.as_secs(), API_DEFAULT_VERSION)
            .map_err(|error| self.silent(with_causes(&error)))?;
        let negotiated = time::timeout(PROBE_TIMEOUT, docker.negotiate_version()).await;
        let docker = negotiated
            .map_err(|_| self.silent(format!("version negotiation timed out after {PROBE_TIMEOUT:?}")))?
            .map_err(|error| self.silent(with_causes(&error)))?;
        let version = docker.client_version();
        let docker = docker.with_request_modifier(move |request| patch_request(&version, request));
        *self.0.client.lock() = Some(docker.clone());
        Ok(docker)
    }

    /// Updates the engine's availability from the outcome of a call.
    fn track_availability<T>(&self, outcome: &Result<T, EngineError>) {
        let gone = match outcome {
            Err(EngineError::Silent { .. }) => true,
            Err(error) => error.is_version_mismatch(),
            Ok(_) => false,
        };
        if gone {
            *self.0.client.lock() = None;
        }
        let mut answers = self.0.answers.lock();
        match (outcome, *answers) {
            (Err(error), Some(true)) if gone => {
                *answers = Some(false);
                tracing::error!(
                    %error,
                    "Docker engine is unavailable; containers cannot be started or removed until it recovers"
                );
            }
            (_, Some(false)) if !gone => {
                *answers = Some(true);
                tracing::info!(socket = self.0.socket, "Docker engine is available again");
            }
            (_, None) if !gone => *answers = Some(true),
            _ => {}
        }
    }

    fn silent(&self, reason: impl fmt::Display) -> EngineError {
        EngineError::Silent { socket: self.0.socket.clone(), reason: reason.to_string() }
    }
}

/// Works around two bugs in bollard 0.21: it omits the negotiated version from paths, so the engine uses its newest
/// API, and it encodes credentials with the wrong base64 alphabet.
fn patch_request(version: &impl fmt::Display, mut request: BollardRequest) -> BollardRequest {
    let mut parts = request.uri().clone().into_parts();
    let path = parts.path_and_query.as_ref().map_or("/", |path| path.as_str());
    if !path.starts_with("/v1.") {
        parts.path_and_query = format!("/v{version}{path}").parse().ok();
    }
    if let Ok(uri) = parts.try_into() {
        *request.uri_mut() = uri;
    }
    // The engine accepts only URL-safe base64 and treats anything else as no credentials.
    if let Some(value) = request.headers_mut().get_mut(CREDENTIALS)
        && let Ok(text) = value.to_str()
        && let Ok(safe) = text.replace('+', "-").replace('/', "_").try_into()
    {
        *value = safe;
    }
    request
}

/// Pings the engine until a ping fails, and returns the reason.
async fn ping_until_failure(docker: &Docker) -> String {
    loop {
        time::sleep(PING_INTERVAL).await;
        match time::timeout(PROBE_TIMEOUT, docker.ping()).await {
            Ok(Ok(_)) => {}
            Ok(Err(error)) => return with_causes(&error),
            Err(_) => return format!("ping timed out after {PROBE_TIMEOUT:?}"),
        }
    }
}

/// Formats `error` with its source chain, where bollard keeps the actual cause.
fn with_causes(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(error) = cause {
        let reason = error.to_string();
        if !text.contains(&reason) {
            text += &format!(": {reason}");
        }
        cause = error.source();
    }
    text
}
