//! Shard recovery: each shard's leader fences ended sessions and assigns accepted work that has no owner.
//!
//! Every step may be repeated, interrupted or run by two leaders: the remaining work is derived from the shard and
//! `meta`.

use std::{
    collections::{HashMap, VecDeque},
    ops::ControlFlow,
    sync::Arc,
    time::Duration,
};

use futures_util::{
    StreamExt,
    future::{join, join_all},
    stream,
};
use openraft::async_runtime::WatchReceiver;
use parking_lot::Mutex;
use protocol::{
    ActivationId, NodeId, SessionId, ShardId,
    command::{ShardOp, ShardReply},
    peer::leader::Assigned,
};
use raft_store::{GroupId, NewestSession, Raft, StoreError};
use tokio::sync::{Notify, watch};
use whisp_base::task::{self, boxed};

use super::{
    backoff, lifecycle,
    lifecycle::{SessionError, Waiting},
};
use crate::raft::{
    Groups,
    leader::{Leader, has_applied, read_index},
};

const LOG_TARGET: &str = "node::cluster::keeper";

/// How many pieces of work are assigned at once: enough to fill entries, few enough to be answered in time.
const ASSIGNING: usize = 1024;
/// Ids in one message to their owner.
const NOTIFY_BATCH: usize = 4096;
/// Timeout for notifying an owner. Short, because waiting for a lost owner delays handling its session's expiry.
const NOTIFY_TIMEOUT: Duration = Duration::from_millis(500);
/// Interval for retries and for detecting leader changes.
const RETRY_DELAY: Duration = Duration::from_millis(200);
/// Interval between recovery passes when nothing has changed.
const SCAN_INTERVAL: Duration = Duration::from_secs(5);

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

/// Why a recovery pass did not complete.
#[derive(Debug, thiserror::Error)]
enum RecoveryError {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Session(#[from] SessionError),
    #[error("commit index or ownership of pending work is not confirmed yet")]
    Unsure,
    #[error("failed to notify some owners of their assigned work")]
    NotifyFailed,
}

/// Runs recovery for the shards that this node leads, until the groups stop. Work assigned to this process goes to
/// `inbox`. `takes_work`: whether a node may be assigned work now.
pub async fn run(groups: Groups, inbox: Inbox, takes_work: impl Fn(NodeId) -> bool + Send + Sync + 'static) {
    recover(groups, inbox, Arc::new(takes_work)).await;
}

#[boxed]
async fn recover(groups: Groups, inbox: Inbox, takes_work: TakesWork) {
    let here = (groups.clone(), inbox.clone());
    groups.peers().serve(&tokio::runtime::Handle::current(), move |_, assigned: Assigned| {
        let (groups, inbox) = here.clone();
        async move { take(&groups, &inbox, &assigned) }
    });
    let stopped = groups.stopped();
    let (look, wakeups) = watch::channel(());
    let shards = groups.shards().map(|shard| {
        let recovery = ShardRecovery {
            groups: groups.clone(),
            inbox: inbox.clone(),
            takes_work: Arc::clone(&takes_work),
            shard,
            notified: None,
        };
        join(recovery.keep(wakeups.clone()), backoff::run(&groups, shard, wakeups.clone()))
    });
    stopped.run_until_cancelled(join(follow(&groups, look), join_all(shards))).await;
}

/// Wakes every shard's recovery task when there may be work for it.
async fn follow(groups: &Groups, look: watch::Sender<()>) {
    let mut cluster = groups.notifications().of_cluster();
    let mut unowned = groups.notifications().of_unowned();
    let mut before = leaders(groups);
    loop {
        cluster.mark_unchanged();
        unowned.mark_unchanged();
        groups.forget_lost_leaders();
        look.send_replace(());
        let pause = tokio::time::sleep(SCAN_INTERVAL);
        tokio::pin!(pause);
        loop {
            tokio::select! {
                _ = cluster.changed() => break,
                _ = unowned.changed() => break,
                () = &mut pause => break,
                () = tokio::time::sleep(RETRY_DELAY), if !groups.are_alone() => {
                    let now = leaders(groups);
                    if now != before {
                        before = now;
                        break;
                    }
                }
            }
        }
    }
}

/// The shards led here, with their terms.
fn leaders(groups: &Groups) -> Vec<(GroupId, u64)> {
    let here = groups.node().0;
    let led = groups.hosted_groups().into_iter().filter_map(|(group, raft)| {
        let metrics = raft.metrics();
        let now = metrics.borrow_watched();
        (now.current_leader == Some(here)).then_some((group, now.current_term))
    });
    led.collect()
}

type TakesWork = Arc<dyn Fn(NodeId) -> bool + Send + Sync>;

/// The recovery task of one shard. Separate tasks keep a stalled shard from blocking the others.
struct ShardRecovery {
    groups: Groups,
    inbox: Inbox,
    takes_work: TakesWork,
    shard: ShardId,
    /// The term in which all owners were last notified. The previous leader may have died between assigning and
    /// notifying.
    notified: Option<u64>,
}

impl ShardRecovery {
    async fn keep(mut self, mut wakeups: watch::Receiver<()>) {
        loop {
            wakeups.mark_unchanged();
            let outcome = match self.groups.leader(GroupId::Shard(self.shard)) {
                Leader::Here(raft) => self.look(&raft).await,
                _ => Ok(()),
            };
            let is_well = outcome.is_ok();
            match outcome {
                // `Unsure` is normal right after an election.
                Ok(()) | Err(RecoveryError::Unsure) => {}
                Err(error) => {
                    tracing::warn!(target: LOG_TARGET, shard = %self.shard, %error, "shard recovery failed; retrying")
                }
            }
            tokio::select! {
                // The sender lives as long as this.
                _ = wakeups.changed() => {}
                () = tokio::time::sleep(RETRY_DELAY), if !is_well => {}
            }
        }
    }

    async fn look(&mut self, raft: &Raft) -> Result<(), RecoveryError> {
        // A new leader has to have applied what those before it committed.
        let index = read_index(self.groups.reads(), GroupId::Shard(self.shard), raft)
            .await
            .map_err(|_| RecoveryError::Unsure)?;
        if !has_applied(raft, index, NOTIFY_TIMEOUT).await {
            return Err(RecoveryError::Unsure);
        }
        let term = raft.metrics().borrow_watched().current_term;
        self.recover(term).await
    }

    async fn recover(&mut self, term: u64) -> Result<(), RecoveryError> {
        let shard = self.shard;
        let sessions = self.groups.store().meta().sessions()?;
        let reader = self.groups.store().shard(shard);
        for NewestSession { session, node_name, open } in &sessions {
            let ended = if *open { session.incarnation - 1 } else { session.incarnation };
            if ended > reader.fenced(session.node)? {
                let ended = SessionId { node: session.node, incarnation: ended };
                let lost = lifecycle::fence(&self.groups, shard, ended, node_name).await?;
                if lost > 0 {
                    tracing::info!(
                        target: LOG_TARGET,
                        %shard,
                        session = %ended,
                        lost,
                        "recorded the interrupted activations of a lost node"
                    );
                }
            }
        }

        let live: Vec<SessionId> = sessions.iter().filter(|session| session.open).map(|open| open.session).collect();
        // Cleared until this pass succeeds. Otherwise work whose notification failed would never be announced again.
        let all_owners = self.notified.take() != Some(term);
        let waiting = task::blocking(move || {
            let mut waiting = Vec::new();
            reader.visit_waiting(&mut |id, owner, attempt| {
                if all_owners || owner.is_none() {
                    waiting.push((id, owner, attempt));
                }
                ControlFlow::Continue(())
            })?;
            Ok::<_, StoreError>(waiting)
        });
        let waiting = waiting.await.map_err(|error| StoreError::Failed(error.to_string()))??;
        let (owned, all) = self.give_owners(&live, waiting).await?;
        if !self.notify_owners(owned).await {
            return Err(RecoveryError::NotifyFailed);
        }
        if !all {
            return Err(RecoveryError::Unsure);
        }
        self.notified = Some(term);
        Ok(())
    }

    /// Groups `waiting` by owner, assigning unowned work round-robin to `live` sessions. The flag is false if an
    /// earlier leader assigned some of it concurrently; that leader may die before it notifies the owner.
    async fn give_owners(
        &self,
        live: &[SessionId],
        waiting: Vec<(ActivationId, Option<SessionId>, u32)>,
    ) -> Result<(HashMap<SessionId, Vec<(ActivationId, u32)>>, bool), RecoveryError> {
        let takers: Vec<SessionId> = live.iter().copied().filter(|taker| (self.takes_work)(taker.node)).collect();
        // A busy owner is better than none.
        let takers = if takers.is_empty() { live } else { &takers };
        let (mut owned, mut all) = (HashMap::<_, Vec<_>>::new(), true);
        if takers.is_empty() {
            return Ok((owned, all));
        }
        let assign = |(number, (id, owner, attempt)): (usize, (ActivationId, Option<SessionId>, u32))| async move {
            if let Some(owner) = owner {
                return Ok(Some((owner, id, attempt)));
            }
            let session = takers[number % takers.len()];
            // Concurrency is bounded, so that a large backlog does not make individual proposals time out.
            let reply = self.groups.insist_shard(self.shard, ShardOp::Assign { id, session, attempt }).await;
            reply.map(|reply| (reply == ShardReply::Assigned).then_some((session, id, attempt)))
        };
        let mut assigned = stream::iter(waiting.into_iter().enumerate()).map(assign).buffered(ASSIGNING);
        while let Some(outcome) = assigned.next().await {
            match outcome.map_err(SessionError::from)? {
                Some((owner, id, attempt)) => owned.entry(owner).or_default().push((id, attempt)),
                None => all = false,
            }
        }
        Ok((owned, all))
    }

    /// Notifies the owners; false if any did not accept. A lost owner's work is reassigned when its session expires.
    async fn notify_owners(&self, owned: HashMap<SessionId, Vec<(ActivationId, u32)>>) -> bool {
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
fn take(groups: &Groups, inbox: &Inbox, assigned: &Assigned) -> bool {
    let (shard, here) = (assigned.shard, groups.session().map_or(0, |session| session.incarnation));
    // The work of an earlier session is fenced, or will be.
    if here == assigned.incarnation {
        let waiting = assigned.work.iter().map(|(id, attempt)| Waiting { id: *id, shard, attempt: *attempt });
        inbox.put(waiting.collect());
    }
    here >= assigned.incarnation
}
