//! Sums counts in memory, and commits them to their namespaces' shards in batches.
//!
//! Each shard has a loop of its own, so that a shard without a leader delays no other. It has one flush in flight, and
//! sleeps without a timer while nothing is pending.

use std::{sync::Arc, time::Duration};

use futures_util::future::join_all;
use parking_lot::Mutex;
use protocol::{EntityName, ShardId};
use tokio::{runtime::Handle, sync::Notify};
use whisp_base::{background::BackgroundLoop, task};

use crate::raft::Groups;

/// How long a stopping node waits for its last batches.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);

/// Stores one kind of counts in one shard.
pub trait Committer: Send + Sync + 'static {
    type Sums: Default + Send;
    /// How long counts are summed before they are committed, and so how many a crash can lose.
    const DELAY: Duration;

    /// Returns once the shard has `sums`, or never will.
    fn commit(&self, sums: Self::Sums) -> impl Future<Output = ()> + Send;
}

pub struct Batcher<C: Committer> {
    groups: Groups,
    runtime: Handle,
    shards: Vec<Arc<Shard<C>>>,
}

struct Shard<C: Committer> {
    committer: C,
    pending: Mutex<Option<C::Sums>>,
    added: Notify,
    /// Held during a flush.
    turn: Arc<tokio::sync::Mutex<()>>,
}

impl<C: Committer> Batcher<C> {
    /// Runs the loop `name` for each shard, until the groups stop.
    pub fn start(
        name: &'static BackgroundLoop,
        groups: &Groups,
        runtime: &Handle,
        committer: impl Fn(ShardId) -> C,
    ) -> Self {
        let start = |id: ShardId| {
            let (pending, added, turn) = Default::default();
            let shard = Arc::new(Shard { committer: committer(id), pending, added, turn });
            name.spawn(runtime, (Arc::clone(&shard), groups.stopped()), |(shard, stopped)| async move {
                stopped.run_until_cancelled(shard.run()).await;
            });
            shard
        };
        Self { groups: groups.clone(), runtime: runtime.clone(), shards: groups.shards().map(start).collect() }
    }

    /// Changes the pending sums of the shard of `namespace`. It never waits for the store.
    pub fn add<T>(&self, namespace: &EntityName, change: impl FnOnce(&C, &mut C::Sums) -> T) -> T {
        let shard = &self.shards[usize::from(self.groups.shard_of(namespace).0)];
        let mut pending = shard.pending.lock();
        if pending.is_none() {
            shard.added.notify_one();
        }
        change(&shard.committer, pending.get_or_insert_default())
    }

    /// Waits until `shard` has all that was added before. Cancel safe.
    pub async fn flush(&self, shard: ShardId) {
        let Some(shard) = self.shards.get(usize::from(shard.0)).cloned() else { return };
        // The task starts only with its turn, so that callers who give up leave no queue of tasks behind.
        let turn = Arc::clone(&shard.turn).lock_owned().await;
        let stopped = self.groups.stopped();
        let flush = task::spawn_on(&self.runtime, async move {
            stopped.run_until_cancelled(shard.commit_pending()).await;
            drop(turn);
        });
        // The task fails only if the node stops.
        let _ = flush.await;
    }

    /// Flushes all shards before a shutdown. Returns whether they have answered in time.
    pub async fn flush_for_stop(&self) -> bool {
        let flushes = join_all(self.groups.shards().map(|shard| self.flush(shard)));
        tokio::time::timeout(STOP_TIMEOUT, flushes).await.is_ok()
    }
}

impl<C: Committer> Shard<C> {
    async fn run(&self) {
        loop {
            // Flush first, because a restarted loop may have consumed the notification.
            let turn = self.turn.lock().await;
            self.commit_pending().await;
            drop(turn);
            self.added.notified().await;
            tokio::time::sleep(C::DELAY).await;
        }
    }

    async fn commit_pending(&self) {
        let pending = self.pending.lock().take();
        if let Some(sums) = pending {
            self.committer.commit(sums).await;
        }
    }
}
