//! Starts the server, a task or a worker in a new container of an app. This takes the place of `/init`.

use std::{sync::Arc, time::Instant};

use protocol::{
    ActivationId,
    app::{App, Base, Form, processes::WEB},
    call::ActionCall,
};
use whisp_base::task;
use whisp_cluster::sessions::confirmation::GrantedStart;
use whisp_containers::{
    Lease, PoolId,
    app::{AppServer, Launch, OutputSink, Tee},
    backend::{BinaryCode, CreateError, PreparedCode},
};
use whisp_entities::resolved::ResolvedAction;
use whisp_plan::{FileTree, may_use_port_variable, named_port};

use super::{
    Failure, FailureKind, Launcher,
    events::AppEvent,
    probe,
    replaced::{abandoned, is_replaced},
    resources::ServerSampler,
    start_timeout,
};
use whisp_invoke::{
    built,
    context::{Context, managed_kind},
};
use whisp_records::logs::log_key;

const NOT_AN_APP: &str = "This node's backend cannot run apps.";

/// What a task or a worker runs.
pub(crate) struct AppCommand<'a> {
    /// Its name in the logs.
    pub process: &'a str,
    /// A shell command.
    pub command: &'a str,
    pub task: Option<GrantedStart>,
    /// Gets the output too, and is dropped at its end.
    pub tee: Option<Tee>,
}

impl Launcher {
    /// Returns once the server is ready for requests. After an error the lease must be dropped.
    pub async fn start_server(
        &self,
        work: &ActionCall,
        action: &ResolvedAction,
        lease: &mut Lease,
    ) -> Result<(), Failure> {
        let context = &self.context;
        let began = Instant::now();
        let server = server_of(lease)?;
        let key = context.pool_of(lease, work, action);
        let started = self.launch_server(work, action, lease, &server);
        let started = tokio::select! {
            started = started => started,
            () = Box::pin(abandoned(context, &key)) => {
                return Err(Failure::unavailable("The version was removed while its server started."));
            }
        };
        if let Err(error) = started {
            let failure = start_failed(context, action, &server, error);
            self.events.report(action, WEB, AppEvent::DidNotStart(&failure));
            return Err(failure);
        }
        self.events.report(action, WEB, AppEvent::Started);
        if action.processes.always_on {
            context.pools.set_always_on(&key);
        }
        // The version may have been replaced before it had a pool.
        if Box::pin(is_replaced(context, &key)).await {
            context.pools.set_obsolete(&key, true);
        }
        let sampler = ServerSampler::new(context.meter.calls.clone(), work.namespace.clone());
        self.watch_exit(action, key, server, sampler);
        lease.start_took += began.elapsed();
        lease.set_initialized();
        Ok(())
    }

    /// Returns once `server` listens, and has passed the app's probe if it has one.
    pub async fn launch_server(
        &self,
        work: &ActionCall,
        action: &ResolvedAction,
        lease: &mut Lease,
        server: &Arc<AppServer>,
    ) -> Result<(), CreateError> {
        let context = &self.context;
        let (launch, output) = self.prepare(work, action, lease, WEB, None).await?;
        let timeout = start_timeout(action);
        let deadline = Instant::now() + timeout;
        let own_port = Box::pin(own_port(context, action, &launch.app));
        server.start_on_any_port(&launch, output, timeout, own_port).await?;
        probe::gate(self, action, server, deadline).await
    }

    /// Spawns `command` in the leased container. Hold the lease while the command runs, and then drop it.
    pub async fn start_command(
        &self,
        work: &ActionCall,
        action: &ResolvedAction,
        lease: &mut Lease,
        command: AppCommand<'_>,
    ) -> Result<Arc<AppServer>, Failure> {
        let context = &self.context;
        let AppCommand { process, command, task, tee } = command;
        let server = server_of(lease)?;
        let started = async {
            let (launch, output) = self.prepare(work, action, lease, process, task.map(|task| task.work.id)).await?;
            if let Some(task) = task
                && !context.starts.confirm(task).await
            {
                return Err(CreateError::Platform("the task's shard has ended it".to_owned()));
            }
            server.start_command(&launch, command, output, tee).await
        };
        started.await.map_err(|error| start_failed(context, action, &server, error))?;
        Ok(server)
    }

    /// Gives the container its code and credentials. Returns what to launch, and the log of `process`.
    async fn prepare(
        &self,
        work: &ActionCall,
        action: &ResolvedAction,
        lease: &mut Lease,
        process: &str,
        task: Option<ActivationId>,
    ) -> Result<(Launch, OutputSink), CreateError> {
        let context = &self.context;
        let (Some(server), Some(app)) = (lease.container.app().cloned(), action.app.clone()) else {
            return Err(CreateError::Developer(NOT_AN_APP.to_owned()));
        };
        server.set_stop_grace(action.processes.stop_grace());
        server.mount_folders(action.action.path.namespace.as_str()).await?;
        prepare_code(context, action, &server).await?;
        let mut env = environment(context, work, action)?;
        env.push(("WHISP_PROCESS".to_owned(), process.to_owned()));
        env.extend(task.map(|id| ("__OW_ACTIVATION_ID".to_owned(), id.to_string())));
        if let Some(grants) = &context.grants {
            grants.issue(lease, work, action, &mut env);
        }
        whisp_records::logs::mask::mask_output(lease, action, &env).await;
        let launch =
            Launch { app, name: action.action.name.to_string(), concurrency: action.action.limits.concurrency, env };
        let output: OutputSink = match &context.logs {
            Some(logs) => {
                let generation = context.pool_of(lease, work, action).generation;
                let key = log_key(&work.namespace, generation, &action.recorded.filter_name);
                logs.sink(key, action, process, task)
            }
            None => Box::new(|_, _| {}),
        };
        Ok((launch, output))
    }

    /// Bills `server` if it is always on, reports its crash, and frees its container even if no request notices.
    fn watch_exit(&self, action: &ResolvedAction, key: PoolId, server: Arc<AppServer>, sampler: ServerSampler) {
        let context = &self.context;
        let (events, pools, action) = (self.events.clone(), context.pools.clone(), action.clone());
        let meter = action.processes.always_on.then(|| context.meter.clone());
        task::spawn_on(&context.background, async move {
            let ended = async {
                tokio::select! {
                    exit = server.ended() => exit,
                    never = sampler.run(&action, &server) => match never {},
                }
            };
            let exit = match meter {
                Some(meter) => meter.bill_while(&action.action, ended).await,
                None => ended.await,
            };
            if !server.is_stopping() {
                let crash = Failure::new(FailureKind::Crashed, format!("The app {exit}."));
                events.report(&action, WEB, AppEvent::Crashed(&Failure { output: server.last_output(), ..crash }));
            }
            pools.remove_exited(&key, &server).await;
        });
    }
}

pub(crate) fn server_of(lease: &Lease) -> Result<Arc<AppServer>, Failure> {
    lease.container.app().cloned().ok_or_else(|| Failure::new(FailureKind::DidNotStart, NOT_AN_APP))
}

/// The port that the app's own command or source gives its server instead of `$PORT`. In doubt, there is none.
async fn own_port(context: &Context, action: &ResolvedAction, app: &App) -> Option<u16> {
    if app.port.is_some() || app.form != Form::Server || action.ignores_port_variable.get() == Some(&false) {
        return None;
    }
    // The code of an image holds only static files.
    let is_image = matches!(Base::of(&action.action.exec), Some(Base::Image(_)));
    let source = if is_image { None } else { context.entities.source(action).await.ok()? };
    let command = app.command.clone().unwrap_or_default();
    let search = move || {
        let tree = source.map_or_else(|| Ok(FileTree::empty()), |source| FileTree::zip(&source[..])).ok()?;
        Some((!may_use_port_variable(&tree, &command), named_port(&tree, &command)))
    };
    let (ignores_variable, port) = task::blocking(search).await.ok()??;
    port.filter(|_| *action.ignores_port_variable.get_or_init(|| ignores_variable))
}

fn start_failed(context: &Context, action: &ResolvedAction, server: &AppServer, error: CreateError) -> Failure {
    context.pools.app_start_failed(managed_kind(action), &error);
    Failure { output: server.last_output(), ..Failure::of_start(action, error) }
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
    work: &ActionCall,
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
