//! Starts the server in a new container of an app. This takes the place of `/init`.

use std::{sync::Arc, time::Instant};

use protocol::{
    app::{App, Base, Form},
    command::AcceptedWork,
    messages,
};
use whisp_base::task;
use whisp_containers::{
    Lease,
    app::{AppServer, Launch, OutputSink},
    backend::{BinaryCode, CreateError, PreparedCode},
};
use whisp_entities::resolved::ResolvedAction;
use whisp_plan::{FileTree, may_use_port_variable};

use super::{Failure, FailureKind, start_timeout};
use crate::{built, context::Context};

const LOG_TARGET: &str = "node::invoke::apps::start";

/// Returns once the server accepts connections. After an error the lease must be dropped.
pub(crate) async fn start(
    context: &Context,
    work: &AcceptedWork,
    action: &ResolvedAction,
    lease: &mut Lease,
) -> Result<(), Failure> {
    let began = Instant::now();
    let (Some(server), Some(app)) = (lease.container.app().cloned(), &action.app) else {
        return Err(Failure::new(FailureKind::DidNotStart, "This node's backend cannot run apps."));
    };
    let started = async {
        prepare_code(context, action, &server).await?;
        let mut env = environment(context, work, action)?;
        if let Some(grants) = &context.grants {
            grants.issue(lease, work, action, &mut env);
        }
        crate::logs::mask::mask_output(lease, action, &env).await;
        let launch = Launch {
            app: Arc::clone(app),
            name: action.action.name.to_string(),
            concurrency: action.action.limits.concurrency,
            env,
        };
        let output: OutputSink = match &context.app_logs {
            Some(logs) => logs.sink(&work.namespace, action),
            None => Box::new(|_, _| {}),
        };
        let ignores_port_variable = Box::pin(ignores_port_variable(context, action, app));
        server.start_on_any_port(&launch, output, start_timeout(action), ignores_port_variable).await
    };
    started.await.map_err(|error| {
        context.pools.app_start_failed(crate::scheduler::kinds::managed_kind(action), &error);
        Failure { output: server.last_output(), ..failure(action, error) }
    })?;
    lease.start_took += began.elapsed();
    lease.set_initialized();
    Ok(())
}

/// Whether requests may go to a port that neither the node nor the user has chosen. In doubt, they may not.
async fn ignores_port_variable(context: &Context, action: &ResolvedAction, app: &App) -> bool {
    if app.port.is_some() || app.form != Form::Server {
        return false;
    }
    let Ok(source) = context.entities.source(action).await else { return false };
    let command = app.command.clone().unwrap_or_default();
    let search = move || {
        let tree = source.map_or_else(|| Ok(FileTree::empty()), |source| FileTree::zip(&source[..]));
        tree.is_ok_and(|tree| !may_use_port_variable(&tree, &command))
    };
    task::blocking(search).await.unwrap_or(false)
}

/// Logs the platform's errors, whose text may name the node's paths.
pub(super) fn failure(action: &ResolvedAction, error: CreateError) -> Failure {
    match error {
        CreateError::Developer(cause) => Failure::new(FailureKind::DidNotStart, cause),
        CreateError::Platform(reason) => {
            tracing::error!(target: LOG_TARGET, app = action.full_name, %reason, "failed to start app container");
            Failure::unavailable(messages::RESOURCE_PROVISION_ERROR)
        }
    }
}

async fn prepare_code(context: &Context, action: &ResolvedAction, server: &AppServer) -> Result<(), CreateError> {
    let exec = &action.action.exec;
    // The code of an image holds only static files.
    let Some(stored) = exec.code().filter(|_| !matches!(Base::of(exec), Some(Base::Image(_)))) else { return Ok(()) };
    if let Some(offer) = built::offer(&context.entities, action) {
        server.prepare_build(offer).await?;
    }
    let offer = BinaryCode { sha256: &stored.sha256, namespace: action.action.path.namespace.as_str(), bytes: None };
    if server.prepare_code(offer).await? == PreparedCode::NeedsBytes {
        let bytes = context.entities.code(action).await.map_err(|error| CreateError::Platform(error.to_string()))?;
        server.prepare_code(BinaryCode { bytes: bytes.as_ref(), ..offer }).await?;
    }
    Ok(())
}

fn environment(
    context: &Context,
    work: &AcceptedWork,
    action: &ResolvedAction,
) -> Result<Vec<(String, String)>, CreateError> {
    let mut env =
        action.run_env(context.entities.keyring(), &[]).map_err(|error| CreateError::Developer(error.to_string()))?;
    // An update checks the app's own parameters, but not those of its package.
    if let Some((name, _)) = env.iter().find(|(name, value)| name.contains(['=', '\0']) || value.contains('\0')) {
        return Err(CreateError::Developer(format!("The parameter {name:?} cannot be an environment variable.")));
    }
    action.add_secrets(&mut env).map_err(CreateError::Developer)?;
    let mut set = |name: &str, value: String| env.push((name.to_owned(), value));
    set("__OW_NAMESPACE", work.namespace.to_string());
    set("__OW_ACTION_NAME", action.full_name.clone());
    set("__OW_ACTION_VERSION", action.version.clone());
    // The API key, if the app gets one.
    env.extend_from_slice(&work.init_env);
    Ok(env)
}
