//! Local replicas that have stopped on a disk error, an entry that cannot be applied, or a panic.

use std::time::Duration;

use futures_util::FutureExt;
use openraft::{async_runtime::WatchReceiver, errors::Fatal};
use raft_store::{Raft, TypeConfig};
use whisp_base::task::boxed;

use super::Groups;

const POLL_INTERVAL: Duration = Duration::from_secs(1);

impl Groups {
    /// Waits until a group fails, and returns the group and cause. A failed group does not recover without a restart.
    /// Polls once a second.
    #[boxed]
    pub async fn failed(&self) -> String {
        loop {
            if let Some(failure) = self.failure() {
                return failure;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// The first group that has failed, and the cause.
    pub fn failure(&self) -> Option<String> {
        // A replica that is deleted leaves this map before it stops.
        let hosted = self.0.hosted.read();
        let stopped = hosted.iter().filter_map(|(group, raft)| Some((*group, cause(raft)?)));
        let failed = stopped.filter(|(_, cause)| !(matches!(cause, Fatal::Stopped) && self.is_stopping()));
        failed.min_by_key(|(group, _)| *group).map(|(group, cause)| format!("{group}: {cause}"))
    }
}

/// Why `raft` has stopped, if it has. A panic closes the metrics channel, whose last value still says that it runs.
pub(super) fn cause(raft: &Raft) -> Option<Fatal<TypeConfig>> {
    let mut metrics = raft.metrics();
    drop(metrics.borrow_and_update());
    let is_closed = matches!(metrics.changed().now_or_never(), Some(Err(_)));
    let reported = metrics.borrow_watched().running_state.clone().err();
    reported.or(is_closed.then_some(Fatal::Panicked))
}
