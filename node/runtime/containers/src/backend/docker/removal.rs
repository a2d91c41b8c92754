//! Container removal. Every container that has this node's ownership label and no claim is eventually removed, even
//! after an engine outage, a lost response or a node crash.

use std::{
    collections::{HashMap, HashSet},
    sync::Arc,
    time::Duration,
};

use bollard::{
    models::ContainerSummaryStateEnum,
    query_parameters::{ListContainersOptionsBuilder, RemoveContainerOptionsBuilder},
};
use futures_util::StreamExt;
use parking_lot::Mutex;
use tokio::{sync::Notify, time};
use tokio_util::task::AbortOnDropHandle;
use whisp_base::{background::loops, backoff::Backoff};

use super::{
    OWNER, Ownership,
    engine::{Call, Engine, EngineError},
};

/// The backoff between sweeps.
const RETRY: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(30));

/// Delays between the sweeps that follow a creation with an unknown outcome.
const IN_DOUBT_SWEEP_DELAYS: [Duration; 4] =
    [Duration::from_secs(1), Duration::from_secs(5), Duration::from_secs(20), Duration::from_secs(60)];

/// Maximum number of concurrent removals in a sweep.
const MAX_CONCURRENT_REMOVALS: usize = 8;

/// Interval for checking at shutdown whether all containers are gone.
const SHUTDOWN_POLL: Duration = Duration::from_millis(20);

/// How long shutdown waits for containers to be removed.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(30);

/// Removes this node's containers. Cheap to clone.
#[derive(Debug, Clone)]
pub(super) struct Removal(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    engine: Engine,
    ownership: Ownership,
    /// Names of claimed containers.
    held: Mutex<HashSet<String>>,
    /// Wakes the sweeper when an unclaimed container may exist.
    due: Notify,
}

/// Protects the container `name` from sweeps. Dropping the claim removes the container in the background.
#[derive(Debug)]
pub(super) struct Claim {
    name: String,
    /// The container may be paused.
    pub paused: bool,
    removal: Removal,
    released: bool,
}

impl Removal {
    /// Removes orphans of a previous run, then starts the sweeper that retries failed removals.
    pub async fn start(engine: Engine, ownership: Ownership) -> (Self, AbortOnDropHandle<()>) {
        let removal = Self(Arc::new(Inner { engine, ownership, held: Mutex::default(), due: Notify::new() }));
        match removal.sweep().await {
            Ok(0) => {}
            Ok(count) => tracing::info!(count, "removed orphaned containers of a previous run"),
            Err(error) => {
                tracing::warn!(
                    %error,
                    "failed to remove orphaned containers of a previous run; retrying"
                );
                removal.0.due.notify_one();
            }
        }
        let sweeper = loops::DOCKER_REMOVAL.spawn(removal.0.engine.runtime(), removal.clone(), Self::run);
        (removal, AbortOnDropHandle::new(sweeper))
    }

    /// Marks the container `name` as in use.
    pub fn claim(&self, name: String) -> Claim {
        self.0.held.lock().insert(name.clone());
        Claim { name, paused: false, removal: self.clone(), released: false }
    }

    /// Removes all containers of the node.
    pub async fn end(&self) {
        self.0.held.lock().clear();
        let all_gone = async {
            loop {
                match self.sweep().await {
                    Ok(0) => return,
                    // Another removal may still be in progress.
                    Ok(_) => time::sleep(SHUTDOWN_POLL).await,
                    Err(error) => {
                        tracing::warn!(
                            %error,
                            "failed to remove containers during shutdown; retrying"
                        );
                        time::sleep(RETRY.delay_after(1)).await;
                    }
                }
            }
        };
        if time::timeout(SHUTDOWN_TIMEOUT, all_gone).await.is_err() {
            tracing::error!("timed out removing containers; the next start with this data directory will remove them");
        }
    }

    async fn run(self) {
        loop {
            self.0.due.notified().await;
            let mut backoff = RETRY;
            while let Err(error) = self.sweep().await {
                tracing::debug!(%error, "failed to remove orphaned containers; retrying");
                backoff.sleep().await;
            }
        }
    }

    /// Removes every container of this node that nobody holds; returns how many there were. Idempotent.
    async fn sweep(&self) -> Result<usize, EngineError> {
        let ownership = &self.0.ownership;
        let filters = HashMap::from([("label".to_owned(), vec![format!("{OWNER}={}", ownership.owner)])]);
        let options = ListContainersOptionsBuilder::new().all(true).filters(&filters).build();
        let listed =
            self.0.engine.call(Call::List, |docker| async move { docker.list_containers(Some(options)).await });
        let left = listed.await?.into_iter().filter(|found| !ownership.is_foreign(found.labels.as_ref())).filter_map(
            |found| {
                let name = found.names?.into_iter().next()?.trim_start_matches('/').to_owned();
                Some((name, found.state == Some(ContainerSummaryStateEnum::PAUSED)))
            },
        );
        let left: Vec<_> = left.filter(|(name, _)| !self.0.held.lock().contains(name)).collect();
        let count = left.len();
        let removals = futures_util::stream::iter(left).map(|(name, paused)| self.remove(name, paused));
        let outcomes: Vec<_> = removals.buffer_unordered(MAX_CONCURRENT_REMOVALS).collect().await;
        outcomes.into_iter().collect::<Result<(), _>>().map(|()| count)
    }

    async fn remove(&self, name: String, paused: bool) -> Result<(), EngineError> {
        let removed = self.0.engine.call(Call::Remove, move |docker| async move {
            if paused && let Err(error) = docker.unpause_container(&name).await {
                tracing::debug!(
                    container = name,
                    %error,
                    "failed to unpause container before removal"
                );
            }
            let options = RemoveContainerOptionsBuilder::new().force(true).v(true).build();
            docker.remove_container(&name, Some(options)).await
        });
        match removed.await {
            // Already removed, or removal is in progress.
            Err(EngineError::Refused { status: 404 | 409, .. }) => Ok(()),
            removed => removed,
        }
    }

    async fn release(&self, name: String, paused: bool) {
        self.0.held.lock().remove(&name);
        if let Err(error) = self.remove(name.clone(), paused).await {
            // The engine client logs outages.
            if !matches!(error, EngineError::Silent { .. }) {
                tracing::warn!(container = name, %error, "failed to remove container; retrying");
            }
            self.0.due.notify_one();
        }
    }
}

impl Claim {
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Removes the container. If it cannot be removed now, that is tried again later.
    pub async fn remove(mut self) {
        self.released = true;
        self.removal.release(self.name.clone(), self.paused).await;
    }

    /// Like [`Claim::remove`], but sweeps again later: the create response was lost, so the container may still appear.
    pub async fn remove_in_doubt(self) {
        let removal = self.removal.clone();
        self.remove().await;
        let runtime = removal.0.engine.runtime().clone();
        runtime.spawn(async move {
            for pause in IN_DOUBT_SWEEP_DELAYS {
                time::sleep(pause).await;
                removal.0.due.notify_one();
            }
        });
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        if !self.released {
            let (removal, name, paused) = (self.removal.clone(), self.name.clone(), self.paused);
            let runtime = removal.0.engine.runtime().clone();
            runtime.spawn(async move { removal.release(name, paused).await });
        }
    }
}
