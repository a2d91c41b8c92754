//! Runs one activation on a leased container: `/init` if needed, then `/run`. Afterwards collects logs, releases the
//! container and writes the record.

mod init;

use std::{io::ErrorKind, panic::AssertUnwindSafe, sync::Arc, time::Duration};

use futures_util::FutureExt;
use protocol::{
    Activation, ActivationStatus, ByteSize, action_proxy::Run, activation::Response, command::AcceptedWork, messages,
};
use whisp_base::clock;
use whisp_containers::{
    Lease, StartKind,
    backend::{LogRequest, Loss, has_ended},
    container::Live,
    runtime::{
        outcome::{InitVerdict, RunVerdict, classify_init, classify_run},
        proxy_client::{AnswerLimits, CallOutcome, Endpoint, Observed, ProxyConnection},
    },
};

use super::{Invoker, failure, no_container};
use crate::{
    activations::record::Times,
    entities::{encryption::UnlockError, resolved::ResolvedAction},
    telemetry::context::transaction_id,
};

/// Maximum containers tried per activation. Dead warm containers do not count, because one event, such as a Docker
/// engine restart, may have killed them all.
const ATTEMPTS: usize = 5;

/// The outcome of an activation.
pub(super) struct Ran {
    pub response: Response,
    pub times: Times,
    pub used: Used,
}

/// The container that an activation used.
pub(super) struct Used {
    /// `None` if the container was lost and not replaced.
    lease: Option<Lease>,
    /// May the container run another activation?
    reusable: bool,
}

/// What is left to do with the record.
#[derive(Debug, Clone, Copy)]
pub(super) struct Ending {
    /// The shard holds the activation as unfinished, so it must be ended there even if its record is not stored.
    pub accepted: bool,
    pub store: bool,
}

/// Runs `work` on the leased container, or on another if that one is found dead before anything was sent.
///
/// A panic destroys the container and fails the activation, which still gets its record.
pub(super) async fn run(invoker: &Invoker, work: &AcceptedWork, action: &ResolvedAction, lease: Lease) -> Ran {
    let ran = AssertUnwindSafe(run_somewhere(invoker, work, action, lease)).catch_unwind().await;
    let abnormal = || failure(ActivationStatus::WhiskError, messages::ABNORMAL_RUN);
    ran.unwrap_or_else(|_panic| nowhere(work, Some(abnormal())))
}

async fn run_somewhere(invoker: &Invoker, work: &AcceptedWork, action: &ResolvedAction, mut lease: Lease) -> Ran {
    let mut attempts = 0;
    loop {
        let (reason, was_dead) = match attempt(invoker, work, action, &mut lease).await {
            Attempt::Ran { response, times, reusable } => {
                return Ran { response, times, used: Used { lease: Some(lease), reusable } };
            }
            Attempt::NotStarted { reason, was_dead } => (reason, was_dead),
        };
        tracing::info!(activation_id = %work.activation_id, container = lease.container.name(), %reason,
            "container did not accept the activation");
        attempts += usize::from(!was_dead || lease.start != StartKind::Warm);
        lease.destroy();
        if attempts == ATTEMPTS {
            tracing::error!(activation_id = %work.activation_id, "no container accepted the activation; giving up");
            return nowhere(work, None);
        }
        lease = match Box::pin(invoker.container(work, action)).await {
            Ok(lease) => lease,
            Err(error) => return nowhere(work, no_container(work, &error)),
        };
    }
}

/// The outcome when no container ran the work. `response` gives the reason, if known.
fn nowhere(work: &AcceptedWork, response: Option<Response>) -> Ran {
    let platform = || failure(ActivationStatus::WhiskError, messages::RESOURCE_PROVISION_ERROR);
    Ran {
        response: response.unwrap_or_else(platform),
        times: Times::never_ran(work.received_ms, clock::unix_ms()),
        used: Used { lease: None, reusable: false },
    }
}

enum Attempt {
    Ran {
        response: Response,
        times: Times,
        reusable: bool,
    },
    /// The container did not take it, so another may do the work. `was_dead`: nothing could be sent to it.
    NotStarted {
        reason: String,
        was_dead: bool,
    },
}

async fn attempt(invoker: &Invoker, work: &AcceptedWork, action: &ResolvedAction, lease: &mut Lease) -> Attempt {
    let limits = &action.action.limits;
    let timeout = Duration::from_millis(limits.timeout_ms.into());
    let api_key = match action.provides_api_key {
        true => invoker.0.parts.keys.credentials_of(&work.key_uuid),
        false => None,
    };
    let mut times = Times { wait_ms: clock::unix_ms().saturating_sub(work.received_ms), ..Times::default() };

    let keyring = invoker.0.parts.entities.keyring();
    let arguments = match action.run_arguments(keyring, &work.arguments) {
        Ok(arguments) => arguments,
        Err(error) => return unreadable(work, &error, times),
    };

    if !lease.initialized {
        let env = match action.run_env(keyring, &work.init_env) {
            Ok(env) => env,
            Err(error) => return unreadable(work, &error, times),
        };
        let code = match Box::pin(init::code(invoker, work, action, lease)).await {
            Ok(code) => code,
            Err(response) => {
                let now_ms = clock::unix_ms();
                times = Times { start_ms: now_ms, end_ms: now_ms, ..times };
                return Attempt::Ran { response, times, reusable: false };
            }
        };
        // Fetching and unpacking code is waiting time, like an image pull: it does not count towards the timeout.
        times.wait_ms = clock::unix_ms().saturating_sub(work.received_ms);
        let body = init::body(work, action, code, env, api_key.as_deref());
        times.start_ms = clock::unix_ms();
        let system = invoker.0.parts.entities.system_limits();
        let system = AnswerLimits { limit: system.payload, truncation: system.truncation };
        let called = call(lease, Endpoint::Init, body.as_bytes(), timeout, system).await;
        let init_ms = called.elapsed.as_millis() as u64;
        times.init_ms = Some(init_ms);
        times.end_ms = times.start_ms + init_ms;
        let loss = loss(invoker, lease, Endpoint::Init, &called).await;
        match classify_init(&called, timeout, loss) {
            InitVerdict::Initialized => {
                tracing::debug!(activation_id = %work.activation_id, init_ms, "container initialized");
                lease.start_took += called.elapsed;
                lease.set_initialized();
            }
            InitVerdict::Reschedule => return not_started(&called),
            InitVerdict::Failed { response, timed_out } => {
                times.timed_out = timed_out;
                return Attempt::Ran { response, times, reusable: false };
            }
        }
    }

    let run_began_ms = clock::unix_ms();
    tracing::debug!(activation_id = %work.activation_id, action = %work.action, container = lease.container.name(),
        start = ?lease.start, wait_ms = times.wait_ms, "activation started");
    let mut body = Run {
        value: &arguments,
        namespace: work.namespace.as_str(),
        action_name: &action.full_name,
        action_version: &action.version,
        activation_id: &work.activation_id.to_string(),
        transaction_id: transaction_id(&work.transaction_id),
        deadline_ms: run_began_ms + u64::from(limits.timeout_ms),
        api_key: api_key.as_deref(),
    }
    .body();
    invoker.add_traceparent(&mut body, work);
    let sizes = invoker.0.parts.entities.limits_in_effect(&work.namespace).sizes;
    let answer_limits = AnswerLimits { limit: sizes.payload, truncation: sizes.truncation };
    let called = call(lease, Endpoint::Run, body.as_bytes(), timeout, answer_limits).await;
    // Init and run count, the gap between them does not.
    times.end_ms = run_began_ms + called.elapsed.as_millis() as u64;
    times.start_ms = run_began_ms.saturating_sub(times.init_ms.unwrap_or(0));
    let loss = loss(invoker, lease, Endpoint::Run, &called).await;
    match classify_run(&called, timeout, loss) {
        RunVerdict::Finished { response, timed_out, keep_container } => {
            times.timed_out = timed_out;
            action.pace.ran(called.elapsed);
            tracing::debug!(activation_id = %work.activation_id, status = response.status.as_str(),
                run_ms = called.elapsed.as_millis() as u64, keep_container, "the activation ended");
            Attempt::Ran { response, times, reusable: keep_container }
        }
        RunVerdict::Reschedule => not_started(&called),
    }
}

async fn loss(invoker: &Invoker, lease: &mut Lease, during: Endpoint, called: &CallOutcome) -> Loss {
    match called.observed {
        Observed::Lost(_) if invoker.0.parts.pools.is_closed() => Loss::NodeStopped,
        Observed::Lost(_) => lease.container.why_lost(during).await,
        _ => Loss::Unexplained,
    }
}

/// Fails an activation whose parameter cannot be decrypted; the container is untouched. The fault cannot be attributed,
/// because an action's author can mark any value as encrypted.
fn unreadable(work: &AcceptedWork, error: &UnlockError, times: Times) -> Attempt {
    tracing::warn!(
        activation_id = %work.activation_id,
        action = %work.action,
        %error,
        "failed to decrypt action parameter"
    );
    let now_ms = clock::unix_ms();
    let response = failure(ActivationStatus::DeveloperError, &error.to_string());
    Attempt::Ran { response, times: Times { start_ms: now_ms, end_ms: now_ms, ..times }, reusable: true }
}

fn not_started(called: &CallOutcome) -> Attempt {
    match &called.observed {
        Observed::NotSent(error) => Attempt::NotStarted { reason: error.to_string(), was_dead: true },
        _ => Attempt::NotStarted { reason: "container is shutting down".to_owned(), was_dead: false },
    }
}

/// Posts `body` while draining the container's output. Retries until `timeout` if the container is not listening yet.
/// Reconnects once if needed, because some proxies close idle connections.
async fn call(
    lease: &mut Lease,
    endpoint: Endpoint,
    body: &[u8],
    timeout: Duration,
    limits: AnswerLimits,
) -> CallOutcome {
    let was_open = lease.connection.is_some();
    let called = call_once(lease, endpoint, body, timeout, limits).await;
    match &called.observed {
        Observed::NotSent(error) if was_open && error.kind() != ErrorKind::TimedOut => {
            lease.connection = None;
            call_once(lease, endpoint, body, timeout, limits).await
        }
        _ => called,
    }
}

async fn call_once(
    lease: &mut Lease,
    endpoint: Endpoint,
    body: &[u8],
    timeout: Duration,
    limits: AnswerLimits,
) -> CallOutcome {
    let began = std::time::Instant::now();
    if lease.connection.as_ref().is_none_or(|connection| !connection.is_usable()) {
        match Box::pin(connect(lease, endpoint, timeout)).await {
            Ok(connection) => lease.connection = Some(connection),
            Err(error) => {
                // Nothing was sent, but the user's image exited and would do so in another container too.
                let by_its_own_doing = endpoint == Endpoint::Init && error.kind() == ErrorKind::ConnectionAborted;
                let observed = if by_its_own_doing { Observed::Lost(error) } else { Observed::NotSent(error) };
                return CallOutcome { observed, elapsed: began.elapsed() };
            }
        }
    }
    // Waiting for a container to listen is a part of its initialization.
    let waited = if endpoint == Endpoint::Init { began.elapsed() } else { Duration::ZERO };
    let Live { container, connection, .. } = &mut **lease;
    let Some(connection) = connection else {
        let error = std::io::Error::from(std::io::ErrorKind::NotConnected);
        return CallOutcome { observed: Observed::NotSent(error), elapsed: began.elapsed() };
    };
    let called = tokio::select! {
        biased;
        called = connection.call(endpoint, body, timeout.saturating_sub(waited), limits) => called,
        never = container.drain_logs() => match never {},
    };
    CallOutcome { elapsed: called.elapsed + waited, ..called }
}

async fn connect(lease: &mut Lease, endpoint: Endpoint, timeout: Duration) -> std::io::Result<ProxyConnection> {
    let deadline = tokio::time::Instant::now() + timeout;
    loop {
        match lease.container.connect().await.and_then(ProxyConnection::new) {
            Ok(connection) => return Ok(connection),
            // Only a new container may need time to listen; nothing was sent, so trying again is harmless.
            Err(error) if endpoint == Endpoint::Run || has_ended(&error) => return Err(error),
            Err(error) if tokio::time::Instant::now() >= deadline => return Err(error),
            Err(_) => tokio::time::sleep(whisp_containers::backend::CONNECT_RETRY).await,
        }
    }
}

/// Work deferred until after the response: collects logs, passes a reusable container to `free` and submits the record.
/// `until` is dropped after the commit.
pub(super) async fn end(
    invoker: &Invoker,
    used: Used,
    record: Arc<Activation>,
    action: &ResolvedAction,
    ending: Ending,
    free: impl FnOnce(Lease),
    until: impl Send + 'static,
) {
    let (record, used) = collect_logs(invoker, used, record, action).await;
    let records = &invoker.0.parts.records;
    // Acquire the permit before releasing the container, so that a slow disk applies backpressure.
    let place = match ending {
        Ending { accepted: false, store: false } => None,
        Ending { accepted, .. } => records.place(&record, accepted).await,
    };
    release(used, free);
    if let Some(place) = place {
        records.finish(record, ending.store, place, until).await;
    }
}

/// Like [`end`] for a step of an accepted flow, whose record is returned instead: it commits with the next step. That
/// needs no permit, because a flow cannot produce another record before this one is committed.
pub(super) async fn end_step(
    invoker: &Invoker,
    used: Used,
    record: Arc<Activation>,
    action: &ResolvedAction,
    free: impl FnOnce(Lease),
) -> Arc<Activation> {
    let (record, used) = collect_logs(invoker, used, record, action).await;
    release(used, free);
    record
}

/// Completes and counts `record`. A container whose logs are unreliable is no longer reusable.
async fn collect_logs(
    invoker: &Invoker,
    mut used: Used,
    mut record: Arc<Activation>,
    action: &ResolvedAction,
) -> (Arc<Activation>, Used) {
    if let Some(lease) = &mut used.lease {
        let developer_error = record.response.status == ActivationStatus::DeveloperError;
        let request = LogRequest {
            limit: ByteSize::mib(action.action.limits.logs_mb.into()),
            wait_for_sentinels: !developer_error,
            developer_error,
        };
        let logs = lease.container.collect_logs(request).await;
        if !logs.lines.is_empty() {
            Arc::make_mut(&mut record).logs = logs.lines;
        }
        used.reusable &= !logs.unreliable;
    }
    invoker.0.parts.metrics.ended(&record);
    (record, used)
}

fn release(used: Used, free: impl FnOnce(Lease)) {
    match used.lease {
        Some(lease) if used.reusable => free(lease),
        // Dropping a lease destroys its container.
        gone => drop(gone),
    }
}
