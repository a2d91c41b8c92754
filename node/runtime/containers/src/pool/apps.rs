//! What the pools do only for apps.

use std::time::Duration;

use tokio::time::timeout;
use whisp_admin_api::ActionReport;

use super::Pools;
use crate::{app::AppServer, container::Live, held::Held, spec::PoolId};

/// How often the pool looks for a dead server that was in use when it exited.
const REMOVAL_INTERVAL: Duration = Duration::from_secs(1);

impl Pools {
    /// The pools of apps, including those of their tasks and workers.
    pub fn app_containers(&self) -> Vec<(PoolId, ActionReport)> {
        self.inner.admission.lock().app_pools()
    }

    /// Exempts the containers of `id` from pausing. The caller must hold one of them.
    pub fn set_always_on(&self, id: &PoolId) {
        self.decide(|admission| admission.set_always_on(id));
    }

    /// Removes the container of `server`, which has exited, so that a minimum replaces it without a request.
    pub async fn remove_exited(&self, id: &PoolId, server: &AppServer) {
        let has_exited =
            |held: &Held<Live>| held.container.container.app().is_some_and(|server| server.exit().is_some());
        loop {
            self.decide(|admission| admission.remove_dead(id, has_exited));
            if timeout(REMOVAL_INTERVAL, server.removed()).await.is_ok() {
                return;
            }
        }
    }
}
