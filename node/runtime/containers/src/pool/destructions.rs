//! Stops the containers that the pools have given up, and decides when their grace period is cut short.

use std::{convert::Infallible, time::Duration};

use tokio::{
    sync::{Mutex, MutexGuard, watch},
    time::{sleep, timeout},
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use crate::{app::AppServer, container::Live, template::Template};

/// The time between a function's stop signal and SIGKILL.
const FUNCTION_GRACE: Duration = Duration::from_secs(2);
/// The grace period of an app whose memory another container needs. A function then gets none.
const APP_EVICTION_GRACE: Duration = Duration::from_secs(2);
/// The longest that a shutdown waits for containers to stop by themselves.
const SHUTDOWN_GRACE: Duration = Duration::from_secs(10);
/// A template outlives a last fork that was discarded by this long, so that a crash or a leak does not repeat the top level.
const TEMPLATE_GRACE: Duration = Duration::from_secs(60);

/// The right to be killed next for memory.
type Victim<'a> = Option<MutexGuard<'a, ()>>;

/// The containers that the pools have given up, and that still occupy memory.
#[derive(Default)]
pub(crate) struct Destructions {
    /// The tracker has a token for each container.
    pub tasks: TaskTracker,
    /// Whether a start or a resume waits for their memory.
    is_awaited: watch::Sender<bool>,
    /// The container that is killed next holds this lock, so that no more are killed than necessary.
    next_victim: Mutex<()>,
    shutdown_began: CancellationToken,
    shutdown_grace_ended: CancellationToken,
}

impl Destructions {
    pub fn set_awaited(&self, is_awaited: bool) {
        self.is_awaited.send_if_modified(|known| std::mem::replace(known, is_awaited) != is_awaited);
    }

    /// Destroys `live`. Release its memory before dropping the returned guard.
    pub async fn destroy(&self, mut live: Live, is_evicted: bool) -> Victim<'_> {
        let mut victim = None;
        if let Some(server) = live.container.app().cloned() {
            tokio::select! {
                () = live.destroy() => {}
                never = self.limit_grace(&server, is_evicted, &mut victim) => match never {},
            }
            return victim;
        }
        let mut is_needed = false;
        let grace = async {
            let cut = timeout(FUNCTION_GRACE, self.grace_cut(Duration::ZERO, is_evicted, &mut victim)).await;
            is_needed = cut.is_ok();
            cut.unwrap_or("its grace period had ended")
        };
        live.stop(grace).await;
        let victim = victim.filter(|_| is_needed);
        live.destroy().await;
        victim
    }

    /// Waits until `template` has another fork or must end. Meanwhile it occupies the memory of its destroyed fork.
    pub async fn keep_template(&self, template: &Template) -> Victim<'_> {
        template.pause_if_unused().await;
        let mut victim = None;
        let is_needed = tokio::select! {
            biased;
            () = template.wait_for_fork() => false,
            () = self.shutdown_began.cancelled() => false,
            cut = timeout(TEMPLATE_GRACE, self.grace_cut(Duration::ZERO, false, &mut victim)) => cut.is_ok(),
        };
        victim.filter(|_| is_needed)
    }

    async fn limit_grace<'a>(&'a self, server: &AppServer, is_evicted: bool, victim: &mut Victim<'a>) -> Infallible {
        let reason = self.grace_cut(APP_EVICTION_GRACE, is_evicted, victim).await;
        server.note(&format!("whisp: the grace period ends early, because {reason}"));
        server.begin_stop(Duration::ZERO);
        std::future::pending().await
    }

    /// Returns the reason once a container must be killed. If its memory is needed, the container still gets a grace
    /// period of `minimum`.
    async fn grace_cut<'a>(&'a self, minimum: Duration, is_evicted: bool, victim: &mut Victim<'a>) -> &'static str {
        let memory_needed = async {
            if !minimum.is_zero() {
                sleep(minimum).await;
            }
            if !is_evicted {
                *victim = Some(self.next_victim.lock().await);
                // The sender is in `self`.
                let _ = self.is_awaited.subscribe().wait_for(|is_awaited| *is_awaited).await;
            }
        };
        tokio::select! {
            () = memory_needed => "another container needs the memory",
            () = self.shutdown_grace_ended.cancelled() => "the node shuts down",
        }
    }

    /// Waits for the containers to stop if the shutdown `is_graceful`, and kills the rest.
    pub async fn shut_down(&self, is_graceful: bool) {
        self.tasks.close();
        self.shutdown_began.cancel();
        if is_graceful {
            let _ = timeout(SHUTDOWN_GRACE, self.tasks.wait()).await;
        }
        self.shutdown_grace_ended.cancel();
    }
}
