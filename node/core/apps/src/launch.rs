//! Starts the processes of apps in their containers. Servers, tasks and workers all start here.
//!
//! | module | job |
//! | --- | --- |
//! | `start` | gives a container its code and environment, and starts its process |
//! | `probe` | waits until a new server is ready |
//! | `forwarded` | the headers that the node adds to requests and probes |
//! | `replaced` | whether requests can still reach a server |
//! | `resources` | samples the CPU time and memory of a server |
//! | `failure`, `events` | describes and remembers starts and failures |

pub(crate) mod events;
mod failure;
mod forwarded;
pub(crate) mod probe;
pub(crate) mod replaced;
mod resources;
mod start;

use std::{
    collections::HashSet,
    sync::{Arc, OnceLock},
    time::Duration,
};

use whisp_entities::resolved::ResolvedAction;

pub(crate) use self::start::{AppCommand, server_of};
use self::{events::AppEvents, probe::AppOrigins};
pub use self::{
    failure::{Failure, FailureKind},
    forwarded::ForwardedHeaders,
};
use parking_lot::Mutex;
use whisp_containers::PoolId;
use whisp_invoke::context::Context;

/// The least time that a server gets to start, however short its action's timeout is.
const MIN_START_TIMEOUT: Duration = Duration::from_secs(60);

/// Starts processes, and keeps what has happened to them.
pub(crate) struct Launcher {
    pub context: Arc<Context>,
    pub events: AppEvents,
    /// Set once the gateway has started.
    pub origins: OnceLock<AppOrigins>,
}

/// The pools of versions that get their `min-warm` containers ahead of their promotion.
#[derive(Default)]
pub(crate) struct WarmingCandidates(pub Mutex<HashSet<PoolId>>);

impl WarmingCandidates {
    pub fn contains(&self, pool: &PoolId) -> bool {
        self.0.lock().contains(pool)
    }
}

impl Launcher {
    pub fn new(context: Arc<Context>) -> Self {
        Self { context, events: AppEvents::default(), origins: OnceLock::new() }
    }
}

/// The limit for the start of a server of `action`, and for a request's wait for a container.
pub(crate) fn start_timeout(action: &ResolvedAction) -> Duration {
    Duration::from_millis(action.action.limits.timeout_ms.into()).max(MIN_START_TIMEOUT)
}
