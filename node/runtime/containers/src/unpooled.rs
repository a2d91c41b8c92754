//! Containers that are only a task of the node: those of the built-in feed actions. They take no container memory and do
//! not queue behind activations that wait for it, so a feed can be read or deleted while its fires overload the node.

use std::{sync::Arc, time::Instant};

use crate::{AcquireError, Lease, Need, Pools, backend::CreateError, container::Live, pool_state::ContainerId};

/// Maximum number of unpooled containers on a node. Further requests wait.
pub(crate) const MAX_CONTAINERS: usize = 256;

impl Pools {
    /// Creates a container that ends with its lease. Cancel safe.
    pub(crate) async fn acquire_unpooled(&self, need: Need, deadline: Option<Instant>) -> Result<Lease, AcquireError> {
        let permit = Arc::clone(&self.inner.unpooled).acquire_owned();
        let permit = match deadline {
            None => permit.await,
            Some(deadline) => {
                tokio::time::timeout_at(deadline.into(), permit).await.map_err(|_| AcquireError::Deadline)?
            }
        };
        let permit = permit.map_err(|_| AcquireError::ShuttingDown)?;
        // The name identifies nothing outside the node, so it need not be unique.
        let creation = Live::create(Arc::clone(&self.inner.backend), self.spec(ContainerId(0), &need));
        let created = self.inner.runtime.spawn(creation).await;
        let container = created.map_err(|aborted| CreateError::Platform(aborted.to_string()))??;
        Ok(Lease::unpooled(container, permit))
    }
}
