//! What the layers of this crate need from apps, whose containers come from the same pools as those of functions.

use async_trait::async_trait;
use protocol::{Activation, EntityName, call::ActionCall, task::Task};
use whisp_containers::{Lease, PoolId};
use whisp_entities::resolved::ResolvedAction;

use crate::job::Job;

#[async_trait]
pub trait AppHost: Send + Sync + 'static {
    /// Returns the record of `task`, which is that of `job`. Dropping the future stops the command.
    async fn run_task(&self, job: &Job, task: &Task, app: &ResolvedAction, lease: Lease) -> Activation;

    /// Starts the server of `app` ahead of its first request. An error is the reason.
    async fn start_server(&self, work: &ActionCall, app: &ResolvedAction, lease: &mut Lease) -> Result<(), String>;

    /// Whether no request can reach the servers of `pool` any more.
    async fn is_replaced(&self, pool: &PoolId) -> bool;

    /// Whether `pool` gets its `min-warm` containers ahead of its version's promotion.
    fn is_warming(&self, pool: &PoolId) -> bool;

    /// Whether a task or worker runs on this node.
    fn runs_commands(&self) -> bool;

    /// Waits until this node has no workers of `namespace`, or none at all.
    async fn workers_ended(&self, namespace: Option<&EntityName>);

    /// Ends the grace period of all workers.
    fn interrupt_workers(&self);
}
