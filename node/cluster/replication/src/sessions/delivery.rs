//! Tells sessions which accepted work their shard has assigned to them. Only the shard's leader does so.

use std::{
    collections::{HashMap, VecDeque},
    sync::Arc,
    time::Duration,
};

use futures_util::future::join_all;
use parking_lot::Mutex;
use protocol::{ActivationId, SessionId, ShardId, peer::leader::Assigned};
use tokio::sync::Notify;
use whisp_transport::peers::PeerError;

use super::lifecycle::Waiting;
use crate::raft::Groups;

/// The maximum number of ids in one message to their owner.
const NOTIFY_BATCH: usize = 4096;
/// Timeout for notifying an owner. It is short, because waiting for a lost owner delays handling its session's expiry.
pub(super) const NOTIFY_TIMEOUT: Duration = Duration::from_millis(500);

/// The ids of each owner's activations, with their attempt numbers.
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
pub(super) struct OwnerNotifier {
    pub groups: Groups,
    pub inbox: Inbox,
    pub shard: ShardId,
}

/// The owners that have not taken their work.
#[derive(Default)]
pub(super) struct Undelivered {
    /// The work of the owners that did not answer.
    pub unconfirmed: WorkByOwner,
    /// Whether any owner has answered that it is still opening its session.
    pub is_opening: bool,
}

impl OwnerNotifier {
    pub async fn notify_owners(&self, owned: WorkByOwner) -> Undelivered {
        let answers = join_all(owned.iter().map(|(owner, work)| self.notify(*owner, work))).await;
        let mut undelivered = Undelivered::default();
        for ((owner, work), answer) in owned.into_iter().zip(answers) {
            match answer {
                Ok(is_taken) => undelivered.is_opening |= !is_taken,
                // A process that is starting does not serve this call yet.
                Err(PeerError::Unserved(_)) => undelivered.is_opening = true,
                Err(error) => {
                    let shard = self.shard;
                    tracing::debug!(%shard, %owner, %error, "failed to notify owner of assigned work");
                    undelivered.unconfirmed.insert(owner, work);
                }
            }
        }
        undelivered
    }

    /// Returns whether `owner` has taken all of `work`.
    async fn notify(&self, owner: SessionId, work: &[(ActivationId, u32)]) -> Result<bool, PeerError> {
        let timeout = NOTIFY_TIMEOUT + 2 * self.groups.timers().latency.round_trip();
        for work in work.chunks(NOTIFY_BATCH) {
            let assigned = Assigned { shard: self.shard, incarnation: owner.incarnation, work: work.to_vec() };
            let is_taken = match owner.node == self.groups.node() {
                true => take(&self.groups, &self.inbox, &assigned),
                false => self.groups.peers().call(owner.node, &assigned, timeout).await?,
            };
            if !is_taken {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

/// Queues assigned work. Returns false if it is for a session that this process has not adopted yet.
pub(super) fn take(groups: &Groups, inbox: &Inbox, assigned: &Assigned) -> bool {
    let (shard, here) = (assigned.shard, groups.session().map_or(0, |session| session.incarnation));
    // Work for an earlier session is confirmed but not queued, because the fence of that session takes it back.
    if here == assigned.incarnation {
        let waiting = assigned.work.iter().map(|(id, attempt)| Waiting { id: *id, shard, attempt: *attempt });
        inbox.put(waiting.collect());
    }
    here >= assigned.incarnation
}
