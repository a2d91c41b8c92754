//! This node's part in the purge of a namespace.

use std::{collections::HashMap, io, sync::Arc, time::Duration};

use protocol::{EntityName, command::ShardOp, purge::PurgeOp};
use whisp_base::task::{self, boxed};
use whisp_cluster::raft::{ProposeError, proposer::Priority};
use whisp_containers::PoolId;
use whisp_entities::auth::{Generation, Generations};

use super::Invoker;

const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Ends what runs on this node for namespaces that are purged.
pub struct NodePurges<'a>(pub &'a Invoker);

impl NodePurges<'_> {
    pub fn generations(&self) -> &Generations {
        &self.0.0.context.generations
    }

    /// Counts the containers that hold data or code of `namespace`.
    pub fn count_containers(&self, namespace: &EntityName) -> usize {
        self.0.0.context.pools.count_containers(|pool| concerns(pool, namespace))
    }

    /// Returns once those containers are gone. `namespace` must have no user in `generation`. Cancel safe.
    #[boxed]
    pub async fn end_containers(&self, namespace: &EntityName, generation: u64) {
        let context = &self.0.0.context;
        // A user that is created meanwhile keeps their containers.
        let is_unused = || {
            !matches!(context.keys.owner(namespace), Ok(Some(_)))
                && self.generations().current(namespace).number == generation
        };
        while is_unused() && self.count_containers(namespace) > 0 {
            context.pools.purge(|pool| concerns(pool, namespace));
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Ends the calls and containers, and deletes the logs, of the generations before each namespace's `oldest`.
    ///
    /// # Errors
    /// If a file cannot be deleted.
    #[boxed]
    pub async fn discard_before(&self, oldest: HashMap<EntityName, Generation>) -> io::Result<()> {
        let context = &self.0.0.context;
        let oldest_of = |namespace: &EntityName| oldest.get(namespace).copied().unwrap_or_default();
        context.active.cancel_started_before(|namespace| oldest_of(namespace).since_ms);
        context.pools.purge(|pool| pool.generation < oldest_of(&pool.namespace).number);
        let Some(logs) = context.logs.clone() else { return Ok(()) };
        let delete = move || {
            oldest.iter().try_for_each(|(namespace, oldest)| logs.purge_before(namespace.as_str(), oldest.number))
        };
        task::blocking(delete).await?
    }

    /// Deletes this node's metric series of the functions of `namespace`.
    pub fn delete_series(&self, namespace: &EntityName) {
        self.0.0.context.meter.calls.series.purge(namespace);
    }
}

/// Whether `namespace` has called the containers of `pool`, or owns their action.
fn concerns(pool: &PoolId, namespace: &EntityName) -> bool {
    pool.namespace == *namespace || pool.action.path.namespace == *namespace
}

impl Invoker {
    /// Waits until the shard of `namespace` has the records and usage that this node has buffered. Cancel safe.
    ///
    /// # Errors
    /// If the shard cannot be written, or the outbox cannot be read.
    pub async fn flush_activity(&self, namespace: &EntityName) -> Result<(), ProposeError> {
        let context = &self.0.context;
        if matches!(context.keys.owner(namespace), Ok(None)) {
            // They are about to stop, and add usage and logs until then.
            self.0.apps.workers_ended(Some(namespace)).await;
        }
        let shard = context.groups.shard_of(namespace);
        // This changes nothing, and follows the records in each queue of the proposer.
        let barrier = ShardOp::Purge(Arc::new(PurgeOp::Records { namespace: namespace.clone(), records: Vec::new() }));
        context.groups.propose_shard(shard, barrier.clone()).await?;
        context.groups.deliver_shard_as(shard, barrier, Priority::Record).await?;
        context.meter.flush_shard(shard).await;
        context.records.buffers_sent(shard).await
    }

    /// How many apps of `namespace` have a log on this node.
    pub fn count_app_logs(&self, namespace: &EntityName) -> usize {
        self.app_logs().map_or(0, |logs| logs.count(namespace.as_str()))
    }

    /// Deletes those logs. Blocks.
    ///
    /// # Errors
    /// If a file cannot be deleted.
    pub fn purge_app_logs(&self, namespace: &EntityName) -> io::Result<()> {
        self.app_logs().map_or(Ok(()), |logs| logs.purge(namespace.as_str()))
    }
}
