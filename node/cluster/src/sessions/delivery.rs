//! Tells sessions which accepted work their shard has assigned to them. Only the shard's leader does so.

use std::{
    collections::{HashMap, VecDeque},
    sync::Arc,
    time::Duration,
};

use futures_util::{StreamExt, future::join_all, stream::FuturesUnordered};
use parking_lot::Mutex;
use protocol::{ActivationId, SessionId, ShardId, peer::leader::Assigned};
use raft_store::UnblockedWork;
use tokio::sync::{Notify, mpsc, watch};

use super::lifecycle::Waiting;
use crate::raft::Groups;

const LOG_TARGET: &str = "node::cluster::keeper";

/// Ids in one message to their owner.
const NOTIFY_BATCH: usize = 4096;
/// Timeout for notifying an owner. Short, because waiting for a lost owner delays handling its session's expiry.
pub(super) const NOTIFY_TIMEOUT: Duration = Duration::from_millis(500);

/// Ids with their attempts.
pub(super) type WorkByOwner = HashMap<SessionId, Vec<(ActivationId, u32)>>;

/// Work that is assigned to this process and waits to be scheduled.
#[derive(Clone, Default)]
pub struct Inbox(Arc<(Mutex<VecDeque<Vec<Waiting>>>, Notify)>);

impl Inbox {
    fn put(&self, work: Vec<Waiting>) {
        self.0.0.lock().push_back(work);
        self.0.1.notify_one();
    }

    /// The next batch of work, all from one shard. Work may be delivered twice.
    pub async fn next(&self) -> Vec<Waiting> {
        loop {
            let work = self.0.0.lock().pop_front();
            match work {
                Some(work) => return work,
                None => self.0.1.notified().await,
            }
        }
    }
}

/// Notifies the owners of one shard's work.
#[derive(Clone)]
pub(super) struct OwnerNotifier {
    pub groups: Groups,
    pub inbox: Inbox,
    pub shard: ShardId,
}

impl OwnerNotifier {
    /// Delivers ordered work as soon as it is `unblocked`, without a scan of the shard. Signals `missed` for work that
    /// it did not deliver, so that recovery notifies all owners if this node leads the shard.
    pub async fn deliver_unblocked(self, mut unblocked: mpsc::Receiver<UnblockedWork>, missed: watch::Sender<()>) {
        // Deliveries run concurrently, so that an unreachable owner does not delay the others.
        let mut deliveries = FuturesUnordered::new();
        let mut received = Vec::new();
        loop {
            tokio::select! {
                count = unblocked.recv_many(&mut received, NOTIFY_BATCH) => {
                    if count == 0 {
                        return;
                    }
                    deliveries.push(self.deliver_if_leader(std::mem::take(&mut received)));
                }
                Some(is_delivered) = deliveries.next() => {
                    if !is_delivered {
                        missed.send_replace(());
                    }
                }
            }
        }
    }

    async fn deliver_if_leader(&self, work: Vec<UnblockedWork>) -> bool {
        if !self.groups.leads(self.shard) {
            return false;
        }
        let mut owned = WorkByOwner::new();
        for UnblockedWork { id, owner, attempt } in work {
            owned.entry(owner).or_default().push((id, attempt));
        }
        self.notify_owners(owned).await
    }

    /// Notifies the owners; false if any did not accept. A lost owner's work is reassigned when its session expires.
    pub async fn notify_owners(&self, owned: WorkByOwner) -> bool {
        let notified = owned.into_iter().map(|(owner, work)| async move {
            for work in work.chunks(NOTIFY_BATCH) {
                let assigned = Assigned { shard: self.shard, incarnation: owner.incarnation, work: work.to_vec() };
                let taken = if owner.node == self.groups.node() {
                    take(&self.groups, &self.inbox, &assigned)
                } else {
                    let answer = self.groups.peers().call(owner.node, &assigned, NOTIFY_TIMEOUT).await;
                    answer.is_ok_and(|taken| taken)
                };
                if !taken {
                    tracing::debug!(
                        target: LOG_TARGET,
                        shard = %self.shard,
                        %owner,
                        "failed to notify owner of assigned work"
                    );
                    return false;
                }
            }
            true
        });
        join_all(notified).await.into_iter().all(|taken| taken)
    }
}

/// Queues assigned work. Returns false if it is for a session that this process has not adopted yet.
pub(super) fn take(groups: &Groups, inbox: &Inbox, assigned: &Assigned) -> bool {
    let (shard, here) = (assigned.shard, groups.session().map_or(0, |session| session.incarnation));
    // The work of an earlier session is fenced, or will be.
    if here == assigned.incarnation {
        let waiting = assigned.work.iter().map(|(id, attempt)| Waiting { id: *id, shard, attempt: *attempt });
        inbox.put(waiting.collect());
    }
    here >= assigned.incarnation
}
