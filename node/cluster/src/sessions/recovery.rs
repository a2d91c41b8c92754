//! Shard recovery: each shard's leader fences ended sessions and assigns accepted work that has no owner.
//!
//! Every step may be repeated, interrupted or run by two leaders: the remaining work is derived from the shard and
//! `meta`.

use std::{ops::ControlFlow, sync::Arc, time::Duration};

use futures_util::{
    StreamExt,
    future::{join, join_all, join3},
    stream,
};
use openraft::async_runtime::WatchReceiver;
use protocol::{
    ActivationId, NodeId, SessionId, ShardId,
    command::{ShardOp, ShardReply},
    peer::leader::Assigned,
};
use raft_store::{GroupId, NewestSession, Raft, StoreError};
use tokio::sync::watch;
use whisp_base::task::{self, boxed};

pub use super::delivery::Inbox;
use super::{
    backoff,
    delivery::{NOTIFY_TIMEOUT, OwnerNotifier, WorkByOwner, take},
    lifecycle::{self, SessionError},
};
use crate::raft::{
    Groups,
    leader::{Leader, has_applied, read_index},
};

const LOG_TARGET: &str = "node::cluster::keeper";

/// How many pieces of work are assigned at once: enough to fill entries, few enough to be answered in time.
const ASSIGNING: usize = 1024;
/// Interval for retries and for detecting leader changes.
const RETRY_DELAY: Duration = Duration::from_millis(200);
/// Interval between recovery passes when nothing has changed.
const SCAN_INTERVAL: Duration = Duration::from_secs(5);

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
        let notifier = OwnerNotifier { groups: groups.clone(), inbox: inbox.clone(), shard };
        let (report_missed, missed) = watch::channel(());
        // Subscribe before the first recovery pass, which finds the work that was unblocked earlier.
        let unblocked = groups.notifications().of_unblocked(shard, report_missed.clone());
        let delivery = notifier.clone().deliver_unblocked(unblocked, report_missed);
        let recovery = ShardRecovery {
            groups: groups.clone(),
            notifier,
            takes_work: Arc::clone(&takes_work),
            shard,
            notified: None,
        };
        join3(recovery.keep(wakeups.clone(), missed), delivery, backoff::run(&groups, shard, wakeups.clone()))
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
    notifier: OwnerNotifier,
    takes_work: TakesWork,
    shard: ShardId,
    /// The term in which all owners were last notified. The previous leader may have died between assigning and
    /// notifying.
    notified: Option<u64>,
}

impl ShardRecovery {
    /// `missed` signals that an owner was not told of its unblocked work.
    async fn keep(mut self, mut wakeups: watch::Receiver<()>, mut missed: watch::Receiver<()>) {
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
                Ok(()) = missed.changed() => self.notified = None,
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
        if !self.notifier.notify_owners(owned).await {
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
    ) -> Result<(WorkByOwner, bool), RecoveryError> {
        let takers: Vec<SessionId> = live.iter().copied().filter(|taker| (self.takes_work)(taker.node)).collect();
        // A busy owner is better than none.
        let takers = if takers.is_empty() { live } else { &takers };
        let (mut owned, mut all) = (WorkByOwner::new(), true);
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
}
