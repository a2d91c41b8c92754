//! Runs one activation on a leased container: `/init` if needed (`init`), then `/run`, both sent by `call`. After the
//! response, `end` collects logs, releases the container and writes the record. `care` looks after the container
//! between its calls, `error_secrets` masks a failure, and `retry_marks` reads what it says about retries.

mod call;
mod care;
mod end;
pub(crate) mod error_secrets;
mod forks;
mod init;
mod isolation;
mod retry_marks;

use std::{
    panic::AssertUnwindSafe,
    sync::Arc,
    time::{Duration, Instant},
};

use futures_util::FutureExt;
use protocol::{
    Activation, ActivationStatus, ByteSize,
    action_proxy::Run,
    activation::Response,
    call::{ActionCall, CallChain, legacy},
    entity::Parameter,
    messages,
};
use whisp_base::clock;
use whisp_containers::{
    Lease, StartKind,
    backend::Loss,
    container::Phase,
    runtime::{
        error_mask::ErrorOrigin,
        outcome::{RunVerdict, classify_run},
        proxy_client::{Answer, AnswerBody, AnswerLimits, CallOutcome, Endpoint, Observed, ProxyConnection},
    },
};
use whisp_entities::{
    EntityError,
    encryption::UnlockError,
    resolved::{ActionType, ResolvedAction},
};

use self::{call::call, init::Start, isolation::ItemContainer};
pub(crate) use self::{
    end::{Ending, end, end_step},
    init::{InitFailure, load, warm_up},
};
use crate::{
    api_key,
    context::{ActiveGuard, Context},
    flow::conductor_version,
    grants::Running,
    job::{Job, failure},
    shortage::{Shortages, no_container},
    stream::{Relay, Summary},
};
use whisp_records::{
    activations::{
        large_result,
        record::{self, Times},
    },
    logs::mask::mask_call_keys,
    web,
};

/// Maximum containers tried per activation. Dead warm containers do not count, because one event, such as a Docker
/// engine restart, may have killed them all.
const ATTEMPTS: usize = 5;
/// Where the arguments belong in the body of [`Run`].
const ARGUMENTS_OFFSET: usize = r#"{"value":"#.len();

/// The outcome of an activation.
pub(crate) struct Ran {
    pub response: Response,
    pub times: Times,
    pub used: Used,
}

/// Who gets the result of a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Recipient {
    /// A waiting caller gets all of it, whatever its record keeps.
    Caller,
    /// The record is its only copy.
    Record,
}

impl Ran {
    /// The record of `job`, without its logs, and the container that is still to be released. Every run of a function
    /// ends here, so this is where its failure is masked.
    pub async fn into_record(
        self,
        context: &Context,
        job: &Job,
        action: &Arc<ResolvedAction>,
        recipient: Recipient,
    ) -> (Activation, Used) {
        let Self { response, times, mut used } = self;
        let mut record = record::record(&job.work, action, response, &times);
        let annotations = &mut record.annotations.0;
        annotations.extend(context.node_name().map(|name| Parameter::new("node", name.clone())));
        let peak =
            used.lease.as_ref().and_then(|lease| lease.vitals.as_ref()?.peak_memory(lease.was_quick(), Instant::now()));
        annotations.extend(peak.map(|bytes| Parameter::new("peakMemory", bytes.div_ceil(1 << 20))));
        let cause = used.findings.cause.take().filter(|_| record.response.status != ActivationStatus::Success);
        if recipient == Recipient::Record {
            large_result::fail_if_unstorable(&mut record);
            retry_marks::mark(&mut record, job.flow.as_deref(), used.findings.origin);
        }
        if let Some(position) = &job.flow {
            conductor_version::note_run(position, action, &mut record);
        }
        if job.responder.is_some() || web::has_visitor(job.flow.as_deref()) {
            web::mark_run(&mut record, action.action.exec.kind(), used.findings.origin, cause.as_deref());
        }
        web::annotate_step(job.flow.as_deref(), &mut record);
        // A conductor succeeds when it ends its composition with an error.
        if record.response.status != ActivationStatus::Success || action.action_type == ActionType::Conductor {
            error_secrets::attach(&mut record, cause, job, action, &context.entities).await;
        }
        (record, used)
    }
}

/// What the node has learned about an activation besides its response.
#[derive(Default)]
pub(crate) struct Findings {
    /// Set if the result's body was a stream.
    stream: Option<Summary>,
    /// See [`protocol::error_cause`]. It may hold parameters and arguments.
    cause: Option<String>,
    /// The function has thrown an exception, which its launcher has turned into an application error.
    has_thrown: bool,
    /// Where an application error comes from. One that the node has put in place of the result counts as thrown.
    origin: ErrorOrigin,
    /// Lines for the activation's log.
    notes: Vec<String>,
    /// Set from the beginning of an attempt until the action is sent its arguments.
    is_starting: bool,
    /// The work was no longer this node's when its container was ready.
    is_withheld: bool,
}

impl Findings {
    /// The container has not answered, perhaps because its process has ended.
    async fn add_exit(&mut self, lease: &mut Lease) {
        if let Some(cause) = lease.container.exit_cause().await {
            self.notes.push(format!("{cause}."));
            self.cause = Some(cause);
        }
    }
}

/// The container that an activation used.
pub(crate) struct Used {
    /// `None` if the container was lost and not replaced.
    lease: Option<Lease>,
    /// May the container run another activation?
    reusable: bool,
    findings: Findings,
    log_limit: ByteSize,
    /// The action was stopped in mid-run, so its logs end without their sentinels.
    is_killed: bool,
    has_timed_out: bool,
    item_container: Option<ItemContainer>,
}

impl Used {
    /// For work that got no container.
    pub const NOTHING: Self = Self {
        lease: None,
        reusable: false,
        findings: Findings {
            stream: None,
            cause: None,
            has_thrown: false,
            origin: ErrorOrigin::Returned,
            notes: Vec::new(),
            is_starting: false,
            is_withheld: false,
        },
        log_limit: ByteSize(0),
        is_killed: false,
        has_timed_out: false,
        item_container: None,
    };

    /// Whether the activation has failed before the action got its arguments.
    pub fn has_failed_to_start(&self) -> bool {
        self.findings.is_starting && !self.is_killed
    }

    /// Whether the action has not got the work, because its shard has ended or reassigned it.
    pub fn is_withheld(&self) -> bool {
        self.findings.is_withheld
    }
}

/// Runs `job` on the leased container, or on another if that one is found dead before anything was sent.
///
/// A panic destroys the container and fails the activation, which still gets its record.
pub(crate) async fn run(
    context: &Context,
    shortages: &Shortages,
    job: &Job,
    action: &ResolvedAction,
    lease: Lease,
) -> Ran {
    let ran = AssertUnwindSafe(run_somewhere(context, shortages, job, action, lease)).catch_unwind().await;
    let abnormal = || failure(ActivationStatus::WhiskError, messages::ABNORMAL_RUN);
    ran.unwrap_or_else(|_panic| nowhere(&job.work, Some(abnormal())))
}

async fn run_somewhere(
    context: &Context,
    shortages: &Shortages,
    job: &Job,
    action: &ResolvedAction,
    mut lease: Lease,
) -> Ran {
    let work = &job.work;
    let (active, start_ms) = (context.active.register(work, job.flow.as_deref(), action), clock::unix_ms());
    if active.is_cancelled() {
        lease.release();
        return nowhere(work, Some(stopped(context, &active)));
    }
    active.start(start_ms);
    let mut attempts = 0;
    loop {
        let mut findings = Findings::default();
        let (attempted, is_cancelled) = tokio::select! {
            biased;
            () = active.cancelled() => (cancelled(work, start_ms, stopped(context, &active)), true),
            attempted = attempt(context, job, action, &mut lease, &active, &mut findings) => (attempted, false),
        };
        let (reason, counts) = match attempted {
            Attempt::Ran { response, times, reusable } => {
                let is_killed = is_cancelled || findings.stream.is_some_and(|stream| stream.is_killed);
                // Only the action's own response has a size. Without one, as after a timeout, its code may still run.
                let is_unanswered = !reusable && response.size.is_none();
                if is_killed || times.timed_out || is_unanswered {
                    Box::pin(halt_key_holder(work, &mut lease)).await;
                } else {
                    lease.phase = if reusable { Phase::Idle } else { Phase::Failed };
                }
                let (reusable, log_limit) =
                    (reusable && !is_killed, ByteSize::mib(action.action.limits.logs_mb.into()));
                if !reusable {
                    findings.notes.extend(forks::replace_damaged_template(&lease));
                }
                let has_timed_out = times.timed_out;
                let used = Used {
                    lease: Some(lease),
                    reusable,
                    findings,
                    log_limit,
                    is_killed,
                    has_timed_out,
                    item_container: None,
                };
                return Ran { response, times, used };
            }
            Attempt::NotStarted { reason, was_dead } => (reason, !was_dead || lease.start != StartKind::Warm),
            Attempt::NoScratchSpace { reason } => (reason, false),
        };
        tracing::info!(
            activation_id = %work.activation_id,
            container = lease.container.name(),
            %reason,
            "container did not accept the activation"
        );
        attempts += usize::from(counts);
        lease.phase = Phase::Unreachable;
        active.set_address(None);
        lease.destroy();
        if attempts == ATTEMPTS {
            tracing::error!(
                activation_id = %work.activation_id,
                "no container accepted the activation; giving up"
            );
            return nowhere(work, None);
        }
        lease = match Box::pin(context.container_for_started(work, action)).await {
            Ok(lease) => lease,
            Err(error) => return nowhere(work, no_container(shortages, work, action, &error)),
        };
    }
}

/// Stops the code of `work` before its record releases its ordering key, if it has one. Destroying the container is
/// not enough, because that happens in the background. A shared container must keep running for its other activations.
async fn halt_key_holder(work: &ActionCall, lease: &mut Lease) {
    if lease.is_shared() || !work.lineage.chain.holds_key {
        return;
    }
    if let Err(error) = lease.container.halt().await {
        tracing::info!(
            activation_id = %work.activation_id,
            %error,
            "failed to halt the container of an ordered activation; it may have exited already"
        );
    }
}

/// The outcome when no container ran the work. `response` gives the reason, if known.
fn nowhere(work: &ActionCall, response: Option<Response>) -> Ran {
    let platform = || failure(ActivationStatus::WhiskError, messages::RESOURCE_PROVISION_ERROR);
    Ran {
        response: response.unwrap_or_else(platform),
        times: Times::never_ran(work.received_ms, clock::unix_ms()),
        used: Used::NOTHING,
    }
}

/// The response of the cancelled activation `active`.
fn stopped(context: &Context, active: &ActiveGuard) -> Response {
    if active.is_interrupted() { context.interrupted() } else { Response::cancelled() }
}

/// Only destroying its container stops an action. A shared container is destroyed once its other activations end.
fn cancelled(work: &ActionCall, start_ms: u64, response: Response) -> Attempt {
    let (wait_ms, end_ms) = (start_ms.saturating_sub(work.received_ms), clock::unix_ms().max(start_ms));
    let times = Times { start_ms, end_ms, wait_ms, ..Times::default() };
    Attempt::Ran { response, times, reusable: false }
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
    /// The disk has no room for a prewarmed container's files. A new container does without.
    NoScratchSpace {
        reason: String,
    },
}

/// The stream of `findings` is set as soon as the action opens one.
async fn attempt(
    context: &Context,
    job: &Job,
    action: &ResolvedAction,
    lease: &mut Lease,
    active: &ActiveGuard,
    findings: &mut Findings,
) -> Attempt {
    let work = &job.work;
    let limits = &action.action.limits;
    let timeout = Duration::from_millis(limits.timeout_ms.into());
    let template_permit = if action.forks && !lease.initialized { Box::pin(lease.join_template()).await } else { None };
    let mut times = Times { wait_ms: clock::unix_ms().saturating_sub(work.received_ms), ..Times::default() };

    findings.is_starting = true;
    lease.container.watch_logs(active.log_watcher());
    lease.begin_activation(work.activation_id).await;
    let keyring = context.entities.keyring();
    let arguments = match context.entities.with_credentials(action, &work.arguments).await {
        Ok(arguments) => arguments,
        Err(error) => return without_credentials(work, &error, times),
    };
    let arguments = match action.run_arguments(keyring, &arguments) {
        Ok(arguments) => arguments,
        Err(error) => return unreadable(work, &error, times),
    };

    if let Err(cause) =
        action.check_secrets(&work.init_env).and_then(|()| action.check_variables(&work.namespace, &work.init_env))
    {
        return refused(&cause, times);
    }
    let api_key = match api_key::of_call(&context.keys, work, action) {
        Ok(api_key) => api_key,
        Err(cause) => return refused(cause, times),
    };
    if !lease.initialized {
        let start = Start { context, work, action, api_key: api_key.as_deref() };
        times = match Box::pin(start.initialize(lease, template_permit, times, findings)).await {
            Ok(times) => times,
            Err(ended) => return ended,
        };
        Box::pin(care::begin(context, work, action, lease)).await;
    }

    if let Some(start) = job.granted.get()
        && !context.starts.confirm(*start).await
    {
        findings.is_withheld = true;
        let response = failure(ActivationStatus::WhiskError, messages::RESOURCE_PROVISION_ERROR);
        return Attempt::Ran { response, times: Times::never_ran(work.received_ms, clock::unix_ms()), reusable: true };
    }
    findings.is_starting = false;
    mask_call_keys(lease, &context.keys, api_key.as_deref(), &arguments);
    let _running = Running::begin(lease, work);
    let run_began_ms = clock::unix_ms();
    tracing::debug!(
        activation_id = %work.activation_id,
        action = %work.action,
        container = lease.container.name(),
        start = ?lease.start,
        wait_ms = times.wait_ms,
        "activation started"
    );
    let deadline_ms = run_began_ms + u64::from(limits.timeout_ms);
    let chain = &work.lineage.chain;
    if chain.parentage.depth > 0 {
        lease.begin_child(chain.parentage.clone());
    }
    // Concurrent activations share their address and their environment, so their requests cannot be told apart.
    let chain = if lease.is_shared() { CallChain::default() } else { chain.inside(work.activation_id, deadline_ms) };
    // The arguments may be large, so they are sent in place instead of being copied into the body.
    let mut envelope = Run {
        value: "",
        namespace: work.namespace.as_str(),
        action_name: &action.full_name,
        action_version: &action.version,
        activation_id: &work.activation_id.to_string(),
        transaction_id: &legacy::request_id(work.lineage.id(), &chain),
        // The container reads the system clock.
        deadline_ms: clock::system_ms() + u64::from(limits.timeout_ms),
        api_key: api_key.as_deref(),
    }
    .body();
    active.set_address(lease.container.source_address().filter(|_| !lease.is_shared()));
    let _caller = context.callers.register(lease.container.source_address(), chain);
    context.add_traceparent(&mut envelope, work);
    let (before, after) = envelope.as_bytes().split_at(ARGUMENTS_OFFSET);
    let body = [before, arguments.as_bytes(), after];
    let sizes = context.entities.limits_in_effect(&work.namespace).sizes;
    let answer_limits = AnswerLimits { limit: sizes.payload, truncation: sizes.truncation };
    let mut called = call(lease, Endpoint::Run, &body, timeout, answer_limits).await;
    if lease.connection.as_ref().is_some_and(ProxyConnection::has_stream) {
        let relay = Relay {
            activation_id: work.activation_id,
            sink: job.stream.as_ref(),
            timeout,
            result_limit: sizes.payload,
            metrics: &context.stream_metrics,
        };
        called = Box::pin(relay.run(lease, called, findings.stream.insert(Summary::default()))).await;
    }
    if let Some(error_mask) = &lease.error_mask {
        let is_too_long = matches!(called.observed, Observed::Answer(Answer { body: AnswerBody::TooLong { .. }, .. }));
        findings.origin = if is_too_long { ErrorOrigin::Thrown } else { error_mask.origin(&called) };
        findings.cause = error_mask.apply(&mut called).map(|cause| lease.container.complete_cause(cause));
        findings.has_thrown = findings.cause.is_some();
    }
    // Init and run count, the gap between them does not.
    times.end_ms = run_began_ms + called.elapsed.as_millis() as u64;
    times.start_ms = run_began_ms.saturating_sub(times.init_ms.unwrap_or(0));
    let loss = loss(context, lease, Endpoint::Run, &called, findings).await;
    match classify_run(&called, timeout, loss) {
        RunVerdict::Finished { response, timed_out, keep_container } => {
            times.timed_out = timed_out;
            action.pace.ran(called.elapsed);
            tracing::debug!(activation_id = %work.activation_id, status = response.status.as_str(),
                run_ms = called.elapsed.as_millis() as u64, keep_container, "the activation ended");
            if response.status != ActivationStatus::Success && lease.container.had_memory_kill(response.status).await {
                return out_of_memory(times, findings);
            }
            Attempt::Ran { response, times, reusable: keep_container }
        }
        RunVerdict::Reschedule => not_started(&called),
    }
}

async fn loss(
    context: &Context,
    lease: &mut Lease,
    during: Endpoint,
    called: &CallOutcome,
    findings: &mut Findings,
) -> Loss {
    match called.observed {
        Observed::Lost(_) if context.pools.is_closed() => Loss::NodeStopped,
        Observed::Lost(_) => {
            let loss = lease.container.why_lost(during).await;
            // The result names a lack of memory itself.
            if loss != Loss::OutOfMemory {
                Box::pin(findings.add_exit(lease)).await;
            }
            loss
        }
        _ => Loss::Unexplained,
    }
}

/// Replaces the error, or the timeout, that a runtime reports when the kernel has killed one of its child processes.
fn out_of_memory(times: Times, findings: &mut Findings) -> Attempt {
    findings.cause = None;
    let response = failure(ActivationStatus::DeveloperError, messages::MEMORY_EXHAUSTED);
    Attempt::Ran { response, times: Times { timed_out: false, ..times }, reusable: false }
}

/// Fails an activation whose parameter cannot be decrypted; the container is untouched. The fault cannot be attributed,
/// because an action's author can mark any value as encrypted.
fn unreadable(work: &ActionCall, error: &UnlockError, times: Times) -> Attempt {
    tracing::warn!(activation_id = %work.activation_id,
        action = %work.action,
        %error,
        "failed to decrypt action parameter"
    );
    refused(&error.to_string(), times)
}

/// Fails an activation of a built-in action that cannot have its bound credentials; the container is untouched.
fn without_credentials(work: &ActionCall, error: &EntityError, times: Times) -> Attempt {
    if let EntityError::Refused(_, cause) = error {
        return refused(cause, times);
    }
    tracing::error!(activation_id = %work.activation_id, %error, "failed to read bound credentials");
    let response = failure(ActivationStatus::WhiskError, messages::ACTION_FETCH_ERROR);
    Attempt::Ran { response, times: Times::never_ran(work.received_ms, clock::unix_ms()), reusable: true }
}

/// Fails an activation before its container has received anything.
fn refused(cause: &str, times: Times) -> Attempt {
    let now_ms = clock::unix_ms();
    let response = failure(ActivationStatus::DeveloperError, cause);
    Attempt::Ran { response, times: Times { start_ms: now_ms, end_ms: now_ms, ..times }, reusable: true }
}

fn not_started(called: &CallOutcome) -> Attempt {
    match &called.observed {
        Observed::NotSent(error) if error.kind() == std::io::ErrorKind::StorageFull => {
            Attempt::NoScratchSpace { reason: error.to_string() }
        }
        Observed::NotSent(error) => Attempt::NotStarted { reason: error.to_string(), was_dead: true },
        _ => Attempt::NotStarted { reason: "container is shutting down".to_owned(), was_dead: false },
    }
}
