//! Feeds: subscriptions that fire triggers from schedules, brokers, databases and webhooks.
//!
//! | module | job |
//! | --- | --- |
//! | [`source`], [`sources`] | the interface of an event source, and the built-in ones |
//! | [`host`] | what feeds need from the rest of the node |
//! | `subscription` | the documents in `meta` |
//! | `owner` | the user that a feed fires as |
//! | `secrets` | credentials that name a secret |
//! | `lifecycle` | CREATE, READ, UPDATE and DELETE |
//! | `ordered_rules` | which ordered rules a feed refuses |
//! | `app_schedules` | alarms whose ticks become the tasks of an app |
//! | `schedule_control` | lists, runs, pauses and resumes alarms and the schedules of apps |
//! | `changes`, `placement` | following `meta`, and choosing the node that runs a feed |
//! | `supervisor` | starts and stops this node's feeds, and holds the timers |
//! | `schedule`, `stream`, `push` | the three ways in which events arrive |
//! | `notices`, `stalls` | the feed of incidents, and the incidents of feeds |
//! | `cursor`, `shard` | committing events together with the position |
//! | `waiting` | whether a feed may wait for its rules |
//! | `connector` | the sandboxed process that talks to servers |
//! | `releases` | cleaning up after deleted feeds |
//! | `monitor`, `status`, `metrics`, `redact` | what READ and `/metrics` show |
//! | `unread` | whether a feed has events that it has not read |

pub mod app_schedules;
mod changes;
mod connector;
mod context;
mod cursor;
pub mod host;
mod lifecycle;
mod metrics;
mod monitor;
mod notices;
mod ordered_rules;
mod owner;
mod placement;
mod push;
mod redact;
mod releases;
mod schedule;
pub mod schedule_control;
mod secrets;
mod shard;
pub mod source;
pub mod sources;
mod stalls;
mod status;
mod stream;
mod subscription;
mod supervisor;
mod unread;
mod waiting;

use std::sync::{Arc, atomic::AtomicBool};

use prometheus_client::registry::Registry;
use protocol::ByteSize;
use tokio::runtime::Handle;
use tokio_util::{sync::CancellationToken, task::TaskTracker};
use whisp_base::fair_permits::SharedBudget;
use whisp_base::{background::loops, clock, live::LiveSetting};
use whisp_cluster::{data_key::DataKey, raft::Groups};
use whisp_egress::Egress;
use whisp_transport::liveness::Members;

use self::{changes::Changes, connector::Connectors, context::Context, metrics::Metrics, monitor::Monitors};
pub use self::{
    connector::{CONNECTOR_COMMAND, connector_main},
    context::Unavailable,
    push::{ActiveFeed, PushError, Pushed},
    secrets::users_of_secret,
    subscription::delete_with_trigger,
    unread::Reading,
};
pub use self::{
    ordered_rules::check_rule_against_feed,
    owner::{Departure, StoppedFeeds},
};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    pub max_per_namespace: usize,
    /// How many of those may hold a connection to a server.
    pub max_streams_per_namespace: usize,
    /// The memory limit of a namespace's connector process on each node.
    pub connector_memory: ByteSize,
}

impl Default for Limits {
    fn default() -> Self {
        Self { max_per_namespace: 1000, max_streams_per_namespace: 32, connector_memory: ByteSize::mib(512) }
    }
}

/// Arguments of [`Feeds::start`].
pub struct Setup {
    pub limits: LiveSetting<Limits>,
    pub groups: Groups,
    pub members: Members,
    pub key: DataKey,
    pub egress: Egress,
    pub host: Box<dyn host::Host>,
    /// Set while this node takes no new work.
    pub draining: Arc<AtomicBool>,
    pub public_url: String,
    /// Runs the background tasks.
    pub runtime: Handle,
}

/// The feeds of a cluster, as one node serves them. Cheap to clone.
#[derive(Clone)]
pub struct Feeds {
    context: Arc<Context>,
    tasks: TaskTracker,
    stopping: CancellationToken,
}

impl Feeds {
    /// Starts this node's share of the feeds in the background. Without feeds, nothing runs.
    pub fn start(setup: Setup, registry: &mut Registry) -> Self {
        let Setup { limits, groups, members, key, egress, host, draining, public_url, runtime } = setup;
        let context = Arc::new(Context {
            changes: Changes::follow(&groups),
            connectors: Connectors::new(egress, limits.connector_memory, runtime.clone()),
            monitors: Monitors::serve(&groups, &runtime),
            metrics: Metrics::register(registry),
            pushes: SharedBudget::new(push::MAX_IN_FLIGHT),
            started_ms: clock::unix_ms(),
            limits,
            groups,
            members,
            key,
            host,
            draining,
            public_url,
            runtime,
        });
        let (tasks, stopping) = (TaskTracker::new(), context.groups.stopped().child_token());
        tasks.spawn_on(supervisor::run(Arc::clone(&context), stopping.clone()), &context.runtime);
        let shared = Arc::clone(&context);
        let releases = loops::FEED_RELEASES.supervise(move || releases::run(Arc::clone(&shared)));
        tasks.spawn_on(stopping.clone().run_until_cancelled_owned(releases), &context.runtime);
        tasks.close();
        Self { context, tasks, stopping }
    }

    /// Stops the feeds that run on this node. Lifecycle requests and pushes are still served. Idempotent.
    pub async fn stop(&self) {
        self.stopping.cancel();
        self.tasks.wait().await;
    }
}
