//! Containers that are only a task of the node: those of the built-in feed actions. They take no container memory and do
//! not queue behind activations that wait for it, so a feed can be read or deleted while its fires overload the node.

use std::sync::Arc;

use super::{AcquireError, Lease, Pools};
use crate::{backend::CreateError, container::Live, held::ContainerId, queue::Lane, spec::PoolSpec};

/// Further requests wait. Each such container may hold a connection to a user's server.
pub(super) const MAX_CONTAINERS: usize = 256;

impl Pools {
    /// Creates a container that ends with its lease.
    pub(super) async fn lease_unpooled(&self, spec: &PoolSpec, lane: Lane) -> Result<Lease, AcquireError> {
        let turn = if lane == Lane::Callers { None } else { Some(self.inner.unpooled_backlog.lock().await) };
        let permit = self.inner.unpooled.acquire(spec.id.namespace.as_str()).await;
        let permit = permit.map_err(|_| AcquireError::ShuttingDown)?;
        drop(turn);
        // The name identifies nothing outside the node, so it need not be unique.
        let creation = Live::start(Arc::clone(&self.inner.backend), self.container_request(ContainerId(0), spec));
        let created = self.inner.runtime.spawn(creation).await;
        let container = created.map_err(|aborted| CreateError::Platform(aborted.to_string()))??;
        Ok(Lease::unpooled(container, permit))
    }
}
