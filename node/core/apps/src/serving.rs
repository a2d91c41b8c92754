//! Connects requests to apps. An app is an action, so its containers come from the same pools and placement; but a
//! request is a byte stream to a server instead of an activation, and never becomes accepted work.
//!
//! | module | job |
//! | --- | --- |
//! | `access` | decide which callers an app admits |
//! | `place` | find a container here or on a peer, and have its server started |
//! | `sticky` | keep the requests and streams of a sticky app on one node |
//! | `probe`, `watchdog` | check that a new version answers, and replace a hung or failing server |
//! | `trial` | try a version's workers before its promotion, and an app with new variables before they are stored |
//! | `warm_up` | start a version's `min-warm` containers before its promotion |
//! | `upstream`, `tunnel` | the connection to a server, which passes through the peer if necessary |
//! | `background` | keep a container busy while a handler works on after its response |
//! | `streams` | limit and end long-lived responses and WebSockets |
//! | `report`, `stats` | count requests, and record failures and a sample |
//! | `status` | decide whether an app is down |

mod access;
mod background;
mod place;
mod probe;
mod report;
mod stats;
mod status;
mod sticky;
mod streams;
mod trial;
mod tunnel;
mod upstream;
mod warm_up;
mod watchdog;

use std::{sync::Arc, time::Duration};

use prometheus_client::registry::Registry;
use protocol::{
    ActivationId, ErrorCode, FullyQualifiedName,
    app::App,
    call::{ActionCall, Caller},
    identity::Identity,
    messages,
};
use tokio::sync::Semaphore;
use whisp_base::fair_permits::SharedBudget;
use whisp_base::{clock, thread_safe::ThreadSafe};
use whisp_entities::{EntityError, resolved::ResolvedAction, versions::Selector};

pub use self::{
    access::{Admission, AppCaller},
    background::{WAIT_UNTIL, wait_until_request},
    place::Reuse,
    probe::Probed,
    report::Served,
    streams::{Activity, StreamPermit},
    trial::Trials,
    upstream::{Location, Upstream},
};
use self::{place::FailedStarts, report::Metrics, stats::Stats, tunnel::Tunnels};
pub use crate::{
    chunk::poll_chunk,
    launch::{Failure, FailureKind, ForwardedHeaders, probe::AppOrigins},
};
use crate::{
    launch::{Launcher, WarmingCandidates},
    runner::AppRunner,
    workers::Workers,
};
use whisp_invoke::{api_key, context::Context, open_streams::OpenStreams, scheduler::Scheduler};

/// Limits of one node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AppLimits {
    /// WebSockets and event streams. One namespace may have half of them.
    pub max_streams: usize,
    /// How long a response body or WebSocket may carry no data.
    pub idle_timeout: Duration,
    /// How long streams stay open once their node drains.
    pub drain_grace: Duration,
}

/// The apps of a node. Cheap to clone.
#[derive(Clone)]
pub struct Apps(Arc<ThreadSafe<Inner>>);

struct Inner {
    context: Arc<Context>,
    scheduler: Arc<Scheduler>,
    launcher: Arc<Launcher>,
    workers: Arc<Workers>,
    streams: Arc<OpenStreams>,
    warming_candidates: Arc<WarmingCandidates>,
    limits: AppLimits,
    /// One permit for each connection to an app that is in use.
    connections: SharedBudget,
    failed_starts: FailedStarts,
    tunnels: Tunnels,
    stats: Stats,
    metrics: Metrics,
}

/// The version of an app that serves one request.
#[derive(Clone)]
pub struct Target {
    /// The app runs as this identity, and is charged to it.
    pub owner: Arc<Identity>,
    pub action: Arc<ResolvedAction>,
    pub app: Arc<App>,
    /// That of the app's namespace.
    generation: u64,
    /// From [`api_key::variables`].
    init_env: Vec<(String, String)>,
}

/// Omits the API key.
impl std::fmt::Debug for Target {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Target").field("owner", &self.owner).field("action", &self.action).finish_non_exhaustive()
    }
}

impl Target {
    /// The limit for the wait for a response's head.
    pub fn timeout(&self) -> Duration {
        Duration::from_millis(self.action.action.limits.timeout_ms.into())
    }

    /// Stands for one request where an activation is expected.
    fn work(&self) -> ActionCall {
        let call = self.action.call(ActivationId::new(clock::unix_ms()), Caller::from(&*self.owner), "".into());
        ActionCall { init_env: self.init_env.clone(), ..call }
    }
}

impl Apps {
    /// Begins to answer peers. At most `max_connections` connections to apps are in use at once.
    pub fn start(runner: &AppRunner, limits: AppLimits, max_connections: usize, registry: &mut Registry) -> Self {
        let apps = Self(Arc::new(ThreadSafe::new(Inner {
            context: Arc::clone(&runner.launcher.context),
            scheduler: Arc::clone(&runner.scheduler),
            launcher: Arc::clone(&runner.launcher),
            workers: Arc::clone(&runner.workers),
            streams: Arc::clone(&runner.scheduler.shortages.streams),
            warming_candidates: Arc::clone(&runner.warming_candidates),
            limits,
            connections: SharedBudget::new(max_connections.min(Semaphore::MAX_PERMITS)),
            failed_starts: FailedStarts::default(),
            tunnels: Tunnels::default(),
            stats: Stats::default(),
            metrics: Metrics::register(registry),
        })));
        apps.serve_tunnels();
        apps.serve_warm_ups();
        apps.trials().serve();
        apps.serve_stats();
        apps.serve_status(registry);
        apps
    }

    /// The version of the app `name` for one request: `pin`, or else the current or stable one.
    ///
    /// # Errors
    /// [`FailureKind::NotFound`] or [`FailureKind::Unavailable`].
    pub async fn target(&self, name: &FullyQualifiedName, pin: Option<Selector>) -> Result<Target, Failure> {
        self.routed_target(self.resolve(name, pin).await?.routed())
    }

    /// The version `pin` of `name`, or else the newest, which has the app's settings and its canary.
    ///
    /// # Errors
    /// As for [`Self::target`].
    pub async fn resolve(
        &self,
        name: &FullyQualifiedName,
        pin: Option<Selector>,
    ) -> Result<Arc<ResolvedAction>, Failure> {
        let action = self.0.context.entities.resolve_version(&name.path.namespace, name, pin).await;
        action.map_err(|error| match error {
            EntityError::Refused(ErrorCode::NotFound | ErrorCode::Forbidden | ErrorCode::Conflict, _) => not_found(),
            error => Failure::unavailable(error),
        })
    }

    /// The target for a version that [`ResolvedAction::routed_by`] has chosen.
    ///
    /// # Errors
    /// As for [`Self::target`].
    pub fn routed_target(&self, action: Arc<ResolvedAction>) -> Result<Target, Failure> {
        // A first version has no stable one to route to.
        if action.is_in_rollout() {
            return Err(not_found());
        }
        self.target_of(action)
    }

    fn target_of(&self, action: Arc<ResolvedAction>) -> Result<Target, Failure> {
        let owner = self.0.context.keys.owner(&action.action.path.namespace);
        let owner = owner.map_err(|error| Failure::unavailable(error.message()))?.ok_or_else(not_found)?;
        // Through a binding, another namespace's app would run as its provider.
        let app = action.app.clone().filter(|_| action.binding.is_none()).ok_or_else(not_found)?;
        let init_env = api_key::variables(&self.0.context.keys, &owner, &action);
        let generation = self.0.context.generations.current(&owner.namespace).number;
        Ok(Target { owner, action, app, generation, init_env })
    }
}

fn not_found() -> Failure {
    Failure::new(FailureKind::NotFound, messages::RESOURCE_DOES_NOT_EXIST)
}
