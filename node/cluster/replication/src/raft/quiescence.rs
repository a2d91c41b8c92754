//! Quiesces idle groups: their replicas stop ticking, and the shards' heartbeats share one message per peer.
//!
//! openraft ticks five times per heartbeat interval in every replica. A quiescent replica instead wakes once per
//! interval, together with all others on this node. A leader then sends its heartbeat, which [`HeartbeatBatches`]
//! coalesces, and a follower checks that it has had one. Raft sees the same heartbeats as before, so leases, the
//! quorum check and failover times are unchanged, and a request to a quiescent shard has nothing to wait for.

use std::{
    collections::HashSet,
    sync::Arc,
    time::{Duration, Instant},
};

use openraft::{Instant as _, ServerState, async_runtime::WatchReceiver, errors::Fatal};
use parking_lot::Mutex;
use raft_store::{GroupId, Raft, Timers, TypeConfig};

use super::{heartbeat_batch::HeartbeatBatches, leader::is_alone};

/// A replica quiesces once its log has not grown for this long.
const IDLE_AFTER: Duration = Duration::from_secs(1);

/// What the replicas of one node share.
pub(crate) struct Quiescence {
    /// Replicas wake at multiples of the heartbeat interval from here.
    epoch: Instant,
    quiescent: Mutex<HashSet<GroupId>>,
    pub batches: Arc<HeartbeatBatches>,
}

/// Returns a replica to its own timer. After a panic, it would otherwise send no heartbeats and hold no elections.
struct WakeOnDrop<'a> {
    quiescence: &'a Quiescence,
    group: GroupId,
    raft: &'a Raft,
}

impl Drop for WakeOnDrop<'_> {
    fn drop(&mut self) {
        self.quiescence.wake(self.group);
        self.raft.runtime_config().tick(true);
    }
}

impl Quiescence {
    pub fn new(batches: HeartbeatBatches) -> Self {
        Self { epoch: Instant::now(), quiescent: Mutex::default(), batches: Arc::new(batches) }
    }

    /// The number of quiescent shard replicas.
    pub fn shards(&self) -> usize {
        self.quiescent.lock().len()
    }

    pub fn is_quiescent(&self, group: GroupId) -> bool {
        self.quiescent.lock().contains(&group)
    }

    /// Stops batching the heartbeats of `group`, which also announce commits. Its ticks resume at its next wake-up.
    pub fn wake(&self, group: GroupId) {
        self.quiescent.lock().remove(&group);
    }

    /// Quiesces the local replica of a group whenever it is idle, until it stops.
    pub async fn run(self: Arc<Self>, group: GroupId, raft: Raft, timers: Timers) {
        let _guard = WakeOnDrop { quiescence: &self, group, raft: &raft };
        // A failure of the group is reported by `Groups::failed`.
        let _stopped = self.supervise(group, &raft, timers).await;
    }

    async fn supervise(&self, group: GroupId, raft: &Raft, timers: Timers) -> Result<(), Fatal<TypeConfig>> {
        let mut server = raft.server_metrics();
        let (mut last_log, mut grew_at, mut was_quiescent) = (None, Instant::now(), false);
        loop {
            // A group with one member has no ticks. The reconciler enables them before it adds another.
            if !was_quiescent && is_alone(raft) {
                server.changed().await.map_err(|_| Fatal::Stopped)?;
                continue;
            }
            tokio::time::sleep_until(self.next_wakeup(timers.heartbeat).into()).await;
            let (state, log) = {
                let metrics = raft.metrics();
                let now = metrics.borrow_watched();
                now.running_state.clone()?;
                (now.state, now.last_log_index)
            };
            if std::mem::replace(&mut last_log, log) != log {
                grew_at = Instant::now();
            }
            let is_idle = grew_at.elapsed() >= IDLE_AFTER && !is_alone(raft);
            let is_quiescent = is_idle && (state == ServerState::Leader || hears_leader(raft, timers).await?);
            if is_quiescent {
                // Read leases depend on the heartbeats of `meta`, which must not wait for a shard in a batch.
                if group != GroupId::Meta {
                    self.quiescent.lock().insert(group);
                }
                raft.runtime_config().tick(false);
                if state == ServerState::Leader {
                    raft.trigger().heartbeat().await?;
                }
            } else if was_quiescent {
                self.wake(group);
                raft.runtime_config().tick(true);
            }
            was_quiescent = is_quiescent;
        }
    }

    fn next_wakeup(&self, interval: Duration) -> Instant {
        let now = Instant::now();
        let into_interval = (now - self.epoch).as_nanos() % interval.as_nanos().max(1);
        now + interval - Duration::from_nanos(into_interval as u64)
    }
}

/// Whether this replica follows a leader that it has heard from recently.
///
/// A tick starts an election only after `election_max + election_min` of silence. This turns false after at most
/// `election_max`, and is checked every `heartbeat < election_min`, so ticks resume before the first one that matters.
async fn hears_leader(raft: &Raft, timers: Timers) -> Result<bool, Fatal<TypeConfig>> {
    let heard = raft.with_raft_state(|state| state.vote_last_modified().filter(|_| state.vote_ref().is_committed()));
    Ok(heard.await?.is_some_and(|heard| heard.elapsed() < timers.election_max.min(2 * timers.heartbeat)))
}
