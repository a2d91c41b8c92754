//! Initializes a version of a function in a container of its own, without a call or a record, and destroys the container.

use std::time::Duration;

use protocol::{ActivationStatus, ByteSize, NodeId, activation::Response, call::ActionCall};
use serde_json::Value;
use tokio::time::{sleep, timeout};
use whisp_base::task::boxed;
use whisp_containers::{
    AcquireError, Lease,
    backend::{CreateError, LogRequest},
};
use whisp_entities::resolved::ResolvedAction;
use whisp_public_api::bodies::builds::LoadFailure;
pub use whisp_public_api::bodies::builds::LoadOutcome;

use super::Invoker;
use crate::run::{self, InitFailure};

/// For a container that has been admitted. It may have to pull an image.
const START_TIMEOUT: Duration = Duration::from_secs(300);
/// A prewarmed container may have died, or may lack scratch space.
const ATTEMPTS: usize = 5;
const LOG_LIMIT: ByteSize = ByteSize::mib(1);
const MAX_LINES: usize = 200;
const MAX_CHARACTERS: usize = 2000;
const NO_CONTAINER: &str = "The node could not prepare a container; its log has the cause.";
const STOPPING: &str = "The node is shutting down.";

pub struct LoadCheck<'a> {
    pub invoker: &'a Invoker,
    pub action: &'a ResolvedAction,
}

impl LoadCheck<'_> {
    /// The peers that could run the action, unless this node can.
    pub fn better_nodes(&self) -> Vec<NodeId> {
        let context = &self.invoker.0.context;
        let (hosts, live) = (context.hosts(self.action), context.members.live());
        if hosts.include_this_node() && self.invoker.takes_work() {
            return Vec::new();
        }
        hosts.among(live.iter().filter(|peer| peer.load.takes_work())).iter().map(|peer| peer.node).collect()
    }

    /// [`Self::better_nodes`] for source code, whose runtime its build will choose.
    pub fn better_builders(&self) -> Vec<NodeId> {
        let context = &self.invoker.0.context;
        let (hosts, live) = (context.hosts(self.action), context.members.live());
        if hosts.is_allowed_on(context.groups.node()) {
            return Vec::new();
        }
        let allowed = live.iter().filter(|peer| peer.load.takes_work() && hosts.is_allowed_on(peer.node));
        allowed.map(|peer| peer.node).collect()
    }

    /// Waits at most `queue_timeout` for admission. Dropping the future ends the check.
    #[boxed]
    pub async fn run(&self, queue_timeout: Duration) -> LoadOutcome {
        let context = &self.invoker.0.context;
        let hosts = context.hosts(self.action);
        if !(hosts.has_kind_here() && hosts.is_allowed_on(context.groups.node())) {
            return LoadOutcome::skipped(
                hosts.obstacle().unwrap_or("No node that runs it could take the check.".to_owned()),
            );
        }
        let Some(work) = context.warm_up_work(self.action) else {
            return LoadOutcome::skipped("The namespace has no active user.");
        };
        let work = ActionCall { lineage: "check".into(), ..work };
        let outcome = context.stopping.run_until_cancelled(self.load(&work, queue_timeout)).await;
        outcome.unwrap_or_else(|| LoadOutcome::skipped(STOPPING))
    }

    async fn load(&self, work: &ActionCall, queue_timeout: Duration) -> LoadOutcome {
        for _ in 0..ATTEMPTS {
            let mut lease = match self.acquire(work, queue_timeout).await {
                Ok(lease) => lease,
                Err(error) => return self.without_container(error),
            };
            match run::load(&self.invoker.0.context, work, self.action, &mut lease).await {
                Ok(notes) => return LoadOutcome::Loaded { output: [last_output(lease).await, notes].concat() },
                Err(InitFailure::Response(response, _)) if response.status == ActivationStatus::WhiskError => {
                    return LoadOutcome::skipped(error_of(response));
                }
                Err(InitFailure::Response(response, notes)) => {
                    let output = [last_output(lease).await, notes].concat();
                    return LoadOutcome::Failed(LoadFailure { reason: error_of(response), output });
                }
                Err(InitFailure::NotStarted(reason)) => {
                    tracing::info!(action = %work.action, %reason, "container did not accept the check");
                }
            }
        }
        LoadOutcome::skipped(NO_CONTAINER)
    }

    async fn acquire(&self, work: &ActionCall, queue_timeout: Duration) -> Result<Lease, AcquireError> {
        let context = &self.invoker.0.context;
        let mut spec = context.pool_spec(work, self.action);
        // Versions that are not stored have the same revision, and must not share a pool.
        spec.id.environment = rand::random::<u32>().into();
        spec.slots = 1;
        let id = spec.id.clone();
        let acquiring = context.pools.lease_here(spec, context.hosts(self.action).terms(), None);
        let still_queued = async {
            sleep(queue_timeout).await;
            while context.pools.wait_cause(&id).is_none() {
                sleep(queue_timeout).await;
            }
        };
        tokio::select! {
            acquired = timeout(START_TIMEOUT, acquiring) => acquired.unwrap_or(Err(AcquireError::Deadline)),
            () = still_queued => Err(AcquireError::Full),
        }
    }

    fn without_container(&self, error: AcquireError) -> LoadOutcome {
        match error {
            AcquireError::Full => LoadOutcome::Busy,
            AcquireError::Deadline => LoadOutcome::skipped("Its container did not start in time."),
            AcquireError::ShuttingDown => LoadOutcome::skipped(STOPPING),
            AcquireError::TooLarge { .. } => {
                LoadOutcome::skipped("It needs more memory than the node has for containers.")
            }
            AcquireError::Create(CreateError::Developer(reason)) => {
                LoadOutcome::Failed(LoadFailure { reason, output: Vec::new() })
            }
            AcquireError::Create(error) => {
                tracing::error!(action = %self.action.full_name, %error, "failed to start container");
                LoadOutcome::skipped(NO_CONTAINER)
            }
        }
    }
}

fn error_of(response: Response) -> String {
    let result: Value = response.result.and_then(|result| result.read().ok()).unwrap_or_default();
    let text = result["error"].as_str().map_or_else(|| result["error"].to_string(), str::to_owned);
    shortened(&text)
}

/// The lines have no time or stream.
async fn last_output(mut lease: Lease) -> Vec<String> {
    let request = LogRequest { limit: LOG_LIMIT, wait_for_sentinels: false, developer_error: false };
    let lines = lease.container.collect_logs(request).await.lines;
    let last = &lines[lines.len().saturating_sub(MAX_LINES)..];
    last.iter().map(|line| shortened(line.split_once(": ").map_or(line.as_str(), |(_, message)| message))).collect()
}

fn shortened(text: &str) -> String {
    text.chars().take(MAX_CHARACTERS).collect()
}
