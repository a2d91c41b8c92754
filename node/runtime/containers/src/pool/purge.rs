//! Ends the containers of a namespace that is purged.

use std::time::Duration;

use super::Pools;
use crate::spec::PoolId;

/// The grace period of apps, which a deleted user does not get to choose.
const APP_GRACE: Duration = Duration::from_secs(2);

impl Pools {
    /// Begins to end the containers and templates of some pools. A function's container finishes its calls first.
    pub fn purge(&self, is_wanted: impl Fn(&PoolId) -> bool) {
        self.restart_pools(&is_wanted);
        for entry in self.inner.census.select(&is_wanted) {
            entry.purged.cancel();
            if let Some(server) = entry.server.as_ref().and_then(|server| server.upgrade()) {
                server.begin_stop(APP_GRACE);
            }
        }
    }

    /// The containers of some pools, including those that are starting or stopping. It is 0 only if all are gone, with
    /// their templates.
    pub fn count_containers(&self, is_wanted: impl Fn(&PoolId) -> bool) -> usize {
        let mut planned = 0;
        self.inner.actors.for_each_pool(|pool| {
            if is_wanted(&pool.spec.id) {
                planned += pool.containers.planned().max(pool.minimum);
            }
        });
        // Most containers are in both numbers.
        planned.max(self.inner.census.select(&is_wanted).len())
    }
}
