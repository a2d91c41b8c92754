//! What the pools do only for apps, and when they cut the grace period of a stopping container short.

use std::{convert::Infallible, time::Duration};

use tokio::{
    sync::{Mutex, MutexGuard, watch},
    time::{sleep, timeout},
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};
use whisp_admin_api::ActionReport;

use super::Pools;
use crate::{app::AppServer, container::Live, spec::PoolId};

/// The grace period of a container whose memory another one needs.
const EVICTION_GRACE: Duration = Duration::from_secs(2);
/// The longest that a shutdown waits for containers to stop by themselves.
const SHUTDOWN_GRACE: Duration = Duration::from_secs(10);
/// How often the pool looks for a dead server that was in use when it exited.
const REMOVAL_INTERVAL: Duration = Duration::from_secs(1);

impl Pools {
    /// The pools of apps, including those of their tasks and workers.
    #[doc(hidden)]
    pub fn app_containers(&self) -> Vec<(PoolId, ActionReport)> {
        self.inner.admission.lock().app_pools()
    }

    /// Exempts the containers of `id` from pausing. The caller must hold one of them.
    #[doc(hidden)]
    pub fn set_always_on(&self, id: &PoolId) {
        self.decide(|admission| admission.set_always_on(id));
    }

    /// The containers of an obsolete `id` stop as soon as their requests have ended.
    #[doc(hidden)]
    pub fn set_obsolete(&self, id: &PoolId, is_obsolete: bool) {
        self.decide(|admission| admission.set_obsolete(id, is_obsolete));
    }

    /// Removes the container of `server`, which has exited, so that a minimum replaces it without a request.
    #[doc(hidden)]
    pub async fn remove_exited(&self, id: &PoolId, server: &AppServer) {
        let has_exited = |live: &Live| live.container.app().is_some_and(|server| server.exit().is_some());
        loop {
            self.decide(|admission| admission.remove_dead(id, has_exited));
            if timeout(REMOVAL_INTERVAL, server.removed()).await.is_ok() {
                return;
            }
        }
    }
}

/// The containers that the pools have given up, and that still occupy memory.
#[derive(Default)]
pub(crate) struct Destructions {
    /// Has a token for each container of an app.
    pub tasks: TaskTracker,
    /// Whether a start or a resume waits for their memory.
    is_awaited: watch::Sender<bool>,
    /// Held for the container that is killed next, so that no more are killed than necessary.
    next_victim: Mutex<()>,
    shutdown_grace_ended: CancellationToken,
}

impl Destructions {
    pub fn set_awaited(&self, is_awaited: bool) {
        self.is_awaited.send_if_modified(|known| std::mem::replace(known, is_awaited) != is_awaited);
    }

    /// Destroys `live`. Release its memory before dropping the returned guard.
    pub async fn destroy(&self, live: Live, is_evicted: bool) -> Option<MutexGuard<'_, ()>> {
        let server = live.container.app().cloned();
        let mut victim = None;
        match server {
            None => live.destroy().await,
            Some(server) => tokio::select! {
                () = live.destroy() => {}
                never = self.limit_grace(&server, is_evicted, &mut victim) => match never {},
            },
        }
        victim
    }

    async fn limit_grace<'a>(
        &'a self,
        server: &AppServer,
        is_evicted: bool,
        victim: &mut Option<MutexGuard<'a, ()>>,
    ) -> Infallible {
        let memory_needed = async {
            sleep(EVICTION_GRACE).await;
            if !is_evicted {
                *victim = Some(self.next_victim.lock().await);
                // The sender is in `self`.
                let _ = self.is_awaited.subscribe().wait_for(|is_awaited| *is_awaited).await;
            }
        };
        let reason = tokio::select! {
            () = memory_needed => "another container needs the memory",
            () = self.shutdown_grace_ended.cancelled() => "the node shuts down",
        };
        server.note(&format!("whisp: the grace period ends early, because {reason}"));
        server.begin_stop(Duration::ZERO);
        std::future::pending().await
    }

    /// Waits for the containers to stop if the shutdown `is_graceful`, and kills the rest.
    pub async fn shut_down(&self, is_graceful: bool) {
        self.tasks.close();
        if is_graceful {
            let _ = timeout(SHUTDOWN_GRACE, self.tasks.wait()).await;
        }
        self.shutdown_grace_ended.cancel();
    }
}
