//! Initializes a new container: gets the action's code to it and sends `/init`.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use protocol::{
    ActivationStatus,
    action_proxy::{Init, InitCode},
    activation::Response,
    call::ActionCall,
    messages,
};
use whisp_base::clock;
use whisp_containers::{
    Lease, StartKind,
    backend::{BinaryCode, CreateError, PreparedCode},
    logs::LogMask,
    runtime::{
        error_mask::ErrorMask,
        outcome::{InitVerdict, classify_init},
        proxy_client::{AnswerLimits, CallOutcome, Endpoint},
    },
    template::TemplatePermit,
};
use whisp_entities::resolved::ResolvedAction;

use super::{Attempt, Findings, call::call, care, forks, loss, not_started, out_of_memory, refused, unreadable};
use crate::{api_key, app_host::AppHost, built, context::Context, job::failure};
use whisp_records::{
    activations::record::Times,
    logs::mask::{mask_call_keys, mask_function_output},
    web,
};

/// The work for which a container is initialized.
#[derive(Clone, Copy)]
pub(super) struct Start<'a> {
    pub context: &'a Context,
    pub work: &'a ActionCall,
    pub action: &'a ResolvedAction,
    pub api_key: Option<&'a str>,
}

impl Start<'_> {
    /// Initializes the container, and adds that to `times`. With a `template_permit`, the container then becomes its
    /// pool's template, and a fork takes its place. An error ends the attempt.
    pub async fn initialize(
        self,
        lease: &mut Lease,
        template_permit: Option<TemplatePermit>,
        mut times: Times,
        findings: &mut Findings,
    ) -> Result<Times, Attempt> {
        if !lease.is_fork() {
            let called = self.load_code(lease, template_permit.is_some(), &mut times, findings).await?;
            match template_permit {
                Some(permit) if forks::can_fork(&called) => {
                    findings.notes.extend(lease.become_template(permit).await.err().map(forks::not_forked));
                }
                Some(_) => {}
                None => findings.notes.extend(forks::advice(lease, self.action, called.elapsed)),
            }
        }
        if lease.is_fork() {
            mask_call_keys(lease, &self.context.keys, self.api_key, "");
            let body = body(self.work, self.action, Code::None, Vec::from_iter(self.api_key_variable()));
            self.send(lease, &body, None, &mut times, findings).await?;
        }
        let (activation_id, init_ms) = (self.work.activation_id, times.init_ms);
        tracing::debug!(%activation_id, init_ms, "container initialized");
        lease.set_initialized();
        Ok(times)
    }

    fn api_key_variable(self) -> Option<(String, String)> {
        self.api_key.map(|key| ("__OW_API_KEY".to_owned(), key.to_owned()))
    }

    /// Gives the container its code and its environment, and runs the top level.
    async fn load_code(
        self,
        lease: &mut Lease,
        may_fork: bool,
        times: &mut Times,
        findings: &mut Findings,
    ) -> Result<CallOutcome, Attempt> {
        let Self { context, work, action, .. } = self;
        let mut env = match action.run_env(context.entities.keyring(), &work.init_env) {
            Ok(env) => env,
            Err(error) => return Err(unreadable(work, &error, *times)),
        };
        action.add_secrets(&mut env).map_err(|cause| refused(&cause, *times))?;
        if let Some(grants) = &context.grants {
            grants.issue(lease, work, action, &mut env);
        }
        env.extend(self.api_key_variable());
        env.extend(may_fork.then(|| (forks::VARIABLE.to_owned(), action.action.limits.memory_mb.to_string())));
        findings.notes.extend(ignored_variables(lease, action, &env));
        let mask = mask_function_output(lease, action, &work.namespace, context.entities.keyring(), &env).await;
        let code = match Box::pin(code(context, work, action, lease, &mut env)).await {
            Ok(code) => code,
            Err(response) => {
                let now_ms = clock::unix_ms();
                let times = Times { start_ms: now_ms, end_ms: now_ms, ..*times };
                return Err(Attempt::Ran { response, times, reusable: false });
            }
        };
        // Fetching and unpacking code is waiting time, like an image pull: it does not count towards the timeout.
        times.wait_ms = clock::unix_ms().saturating_sub(work.received_ms);
        self.send(lease, &body(work, action, code, env), Some(mask), times, findings).await
    }

    /// Sends `/init`. A fork gets no `mask`, because it has that of its template.
    async fn send(
        self,
        lease: &mut Lease,
        body: &str,
        mask: Option<Arc<LogMask>>,
        times: &mut Times,
        findings: &mut Findings,
    ) -> Result<CallOutcome, Attempt> {
        let timeout = Duration::from_millis(self.action.action.limits.timeout_ms.into());
        if times.init_ms.is_none() {
            times.start_ms = clock::unix_ms();
        }
        let system = self.context.entities.system_limits();
        let system = AnswerLimits { limit: system.payload, truncation: system.truncation };
        let mut called = call(lease, Endpoint::Init, &[body.as_bytes()], timeout, system).await;
        if let Some(mask) = mask {
            lease.error_mask = Some(Arc::new(ErrorMask::new(mask, &called)));
        }
        findings.cause = lease.error_mask.as_ref().and_then(|error_mask| error_mask.apply(&mut called));
        let init_ms = times.init_ms.unwrap_or(0) + called.elapsed.as_millis() as u64;
        times.init_ms = Some(init_ms);
        times.end_ms = times.start_ms + init_ms;
        let loss = loss(self.context, lease, Endpoint::Init, &called, findings).await;
        let verdict = classify_init(&called, timeout, loss);
        let has_failed = match verdict {
            InitVerdict::Initialized => false,
            // A new container's runtime would exceed the limit in the next one too. An idle one may have been the host's victim.
            InitVerdict::Reschedule => lease.start == StartKind::Cold,
            InitVerdict::Failed { .. } => true,
        };
        if has_failed && lease.container.had_memory_kill(ActivationStatus::DeveloperError).await {
            return Err(out_of_memory(*times, findings));
        }
        match verdict {
            InitVerdict::Initialized => {
                lease.start_took += called.elapsed;
                Ok(called)
            }
            InitVerdict::Reschedule => Err(not_started(&called)),
            InitVerdict::Failed { response, timed_out } => {
                Err(Attempt::Ran { response, times: Times { timed_out, ..*times }, reusable: false })
            }
        }
    }
}

/// OpenWhisk's Node.js runtime sets the variables of `/init` in a process that has read these already.
fn ignored_variables(lease: &Lease, action: &ResolvedAction, env: &[(String, String)]) -> Option<String> {
    const STARTUP_VARIABLES: [&str; 3] = ["NODE_OPTIONS", "NODE_EXTRA_CA_CERTS", "NODE_PATH"];
    let is_image = !lease.container.has_launcher() && action.action.exec.kind().starts_with("nodejs");
    let is_set = |name: &&str| is_image && env.iter().any(|(other, _)| other == name);
    let ignored: Vec<&str> = STARTUP_VARIABLES.into_iter().filter(is_set).collect();
    (!ignored.is_empty()).then(|| {
        format!(
            "warning: the runtime's image ignores {}; use the process backend or a custom image.",
            ignored.join(", ")
        )
    })
}

/// Initializes a container without running an activation. An error is the reason, shortened for the log.
pub(crate) async fn warm_up(
    context: &Context,
    apps: &dyn AppHost,
    work: &ActionCall,
    action: &ResolvedAction,
    lease: &mut Lease,
) -> Result<(), String> {
    if action.app.is_some() {
        return apps.start_server(work, action, lease).await;
    }
    let loaded = load(context, work, action, lease).await;
    if loaded.is_ok() {
        care::begin(context, work, action, lease).await;
    }
    loaded.map(drop).map_err(|failure| match failure {
        InitFailure::NotStarted(reason) => reason,
        InitFailure::Response(response, notes) => {
            let result = response.result.map_or_else(String::new, |result| result.as_str().chars().take(200).collect());
            [result].into_iter().chain(notes).collect::<Vec<_>>().join(" ")
        }
    })
}

pub(crate) enum InitFailure {
    /// Another container may succeed.
    NotStarted(String),
    /// What an activation would have got, and the node's lines for its log.
    Response(Response, Vec<String>),
}

/// Initializes a function's container without running an activation. Returns the node's lines for the log.
pub(crate) async fn load(
    context: &Context,
    work: &ActionCall,
    action: &ResolvedAction,
    lease: &mut Lease,
) -> Result<Vec<String>, InitFailure> {
    // If calls are refused for lack of consent, the code loads without a key.
    let (api_key, mut findings) =
        (api_key::of_call(&context.keys, work, action).unwrap_or_default(), Findings::default());
    let template_permit = lease.join_template().await;
    let start = Start { context, work, action, api_key: api_key.as_deref() };
    match start.initialize(lease, template_permit, Times::default(), &mut findings).await {
        Ok(_) => Ok(findings.notes),
        Err(Attempt::NotStarted { reason, .. } | Attempt::NoScratchSpace { reason }) => {
            Err(InitFailure::NotStarted(reason))
        }
        Err(Attempt::Ran { response, .. }) => Err(InitFailure::Response(response, findings.notes)),
    }
}

/// The code as `/init` presents it.
enum Code {
    /// The image brings its own.
    None,
    Text(String),
    Binary(Bytes),
    /// Already unpacked in this directory of the container.
    Prepared(&'static str),
}

/// Reads the action's code, unless the back end has it cached, and adds its build's variables to `env`. An error is the
/// activation's response.
async fn code(
    context: &Context,
    work: &ActionCall,
    action: &ResolvedAction,
    lease: &mut Lease,
    env: &mut Vec<(String, String)>,
) -> Result<Code, Response> {
    let unreadable = |reason: String| {
        tracing::error!(activation_id = %work.activation_id, %reason, "failed to read action code");
        failure(ActivationStatus::WhiskError, messages::ACTION_FETCH_ERROR)
    };
    let unprepared = |error| match error {
        CreateError::Developer(text) => failure(ActivationStatus::DeveloperError, &text),
        reason @ (CreateError::Platform(_) | CreateError::NeedsCache) => {
            tracing::error!(
                activation_id = %work.activation_id,
                %reason,
                "failed to prepare action code"
            );
            failure(ActivationStatus::WhiskError, messages::RESOURCE_PROVISION_ERROR)
        }
    };
    let Some(stored) = action.action.exec.code() else { return Ok(Code::None) };
    lease.container.mount_folders(action.action.path.namespace.as_str()).await.map_err(unprepared)?;
    let (mut may_mount, mut link_target) = (stored.binary, None);
    if let Some(offer) = built::offer(&context.entities, action) {
        let has_layer = offer.record.layer.is_some() || !offer.files.files.is_empty();
        let mut build = lease.container.prepare_build(offer).await.map_err(unprepared)?;
        may_mount &= build.mounts_layer || !has_layer;
        link_target = build.link_target;
        build.env.retain(|(name, _)| env.iter().all(|(own, _)| own != name));
        env.append(&mut build.env);
    }
    let offer = BinaryCode { sha256: &stored.sha256, namespace: action.action.path.namespace.as_str(), bytes: None };
    let mut prepared = PreparedCode::Inline;
    if may_mount {
        prepared = lease.container.prepare_code(offer).await.map_err(unprepared)?;
    }
    if let PreparedCode::Directory(directory) = prepared {
        return Ok(Code::Prepared(directory));
    }
    let bytes = context.entities.code(action).await.map_err(|error| unreadable(error.to_string()))?;
    let Some(bytes) = bytes else { return Ok(Code::None) };
    if prepared == PreparedCode::NeedsBytes {
        prepared =
            lease.container.prepare_code(BinaryCode { bytes: Some(&bytes), ..offer }).await.map_err(unprepared)?;
    }
    match prepared {
        PreparedCode::Directory(directory) => Ok(Code::Prepared(directory)),
        _ if stored.binary => {
            let archive = built::InlineArchive::plan(action, bytes, link_target.as_deref());
            let archive = archive.map_err(|text| failure(ActivationStatus::WhiskError, &text))?;
            archive.read(&context.entities).await.map(Code::Binary).map_err(unreadable)
        }
        _ => String::from_utf8(bytes.into()).map(Code::Text).map_err(|error| unreadable(error.to_string())),
    }
}

fn body(work: &ActionCall, action: &ResolvedAction, code: Code, mut env: Vec<(String, String)>) -> String {
    let stored = &action.action;
    let mut context = |name: &str, value: String| env.push((name.to_owned(), value));
    context("__OW_NAMESPACE", work.namespace.to_string());
    context("__OW_ACTION_NAME", action.full_name.clone());
    context("__OW_ACTION_VERSION", action.version.clone());
    context("__OW_ACTIVATION_ID", work.activation_id.to_string());
    context("__OW_TRANSACTION_ID", work.lineage.id().to_string());
    context("__OW_DEADLINE", (clock::system_ms() + u64::from(stored.limits.timeout_ms)).to_string());
    if web::Rules::of(stored) == web::Rules::Strict {
        context(web::STRICT_VARIABLE, "true".to_owned());
    }
    if let (Code::Text(_), Some(name)) = (&code, protocol::annotations::source_file(&stored.annotations)) {
        context("__WHISP_SOURCE", name);
    }
    let init = |code| Init { name: stored.name.as_str(), main: stored.exec.main(), code, env: &env }.body();
    match code {
        Code::None => init(None),
        Code::Text(text) => init(Some(InitCode::Text(&text))),
        Code::Binary(bytes) => init(Some(InitCode::Binary(&bytes))),
        Code::Prepared(directory) => {
            // Only Whisp's launchers receive this key, which goes beside `value`.
            let mut body = init(Some(InitCode::Binary(&[])));
            body.pop();
            format!("{body},\"prepared\":{}}}", serde_json::json!({ "directory": directory }))
        }
    }
}
