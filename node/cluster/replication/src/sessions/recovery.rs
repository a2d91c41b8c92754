//! Shard recovery: each shard's leader fences ended sessions, assigns accepted work that has no owner, and tells owners
//! of their work. It reads only the work that `apply` names, except after an election and in the rare full pass.
//!
//! Every step may be repeated, interrupted or run by two leaders: the remaining work is derived from the shard and
//! `meta`.

use std::{
    ops::ControlFlow,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use futures_util::{StreamExt, future::join3, stream};
use protocol::{
    ActivationId, NodeId, SessionId, ShardId,
    command::{ShardOp, ShardReply},
    peer::leader::Assigned,
};
use raft_store::{GroupId, NewestSession, StoreError};
use tokio::time::timeout;
use whisp_base::{
    background::{self, Controller, PassError, loops},
    task::boxed,
};

pub use super::backoff::BacklogLimit;
pub use super::delivery::Inbox;
use super::{
    backoff,
    delivery::{NOTIFY_TIMEOUT, OwnerNotifier, WorkByOwner, take},
    lifecycle, reclaim,
    takers::{TakesWork, WorkTakers},
    unreachable,
};
use crate::raft::{
    Groups,
    leader::{has_applied, read_index},
    leadership::on_shard_leaders,
    notifications::RecoveryKey,
};

/// The number of concurrent assignments. It is high enough to fill log entries, and low enough to avoid timeouts.
const ASSIGNING: usize = 1024;
/// A larger batch is read on the blocking pool even if it is cached.
const MAX_CACHED_READS: usize = 64;
/// Interval between checks of the leader hints while no session changes.
const HINT_INTERVAL: Duration = Duration::from_secs(5);

/// An id with its owner and attempt.
type WaitingWork = (ActivationId, Option<SessionId>, u32);

/// Runs recovery for the shards that this node leads, until the groups stop. Work assigned to this process goes to
/// `inbox`. `takes_work` says whether a node should be assigned work now.
pub async fn run(groups: Groups, inbox: Inbox, takes_work: impl Fn(NodeId) -> bool + Send + Sync + 'static) {
    run_with(groups, inbox, takes_work, Arc::new(|_| Box::pin(std::future::ready(u32::MAX)))).await;
}

/// Works like [`run`], but due delayed calls get only a share of their namespace's `backlog_limit`.
pub async fn run_with(
    groups: Groups,
    inbox: Inbox,
    takes_work: impl Fn(NodeId) -> bool + Send + Sync + 'static,
    backlog_limit: BacklogLimit,
) {
    recover(groups, inbox, Arc::new(takes_work), backlog_limit).await;
}

#[boxed]
async fn recover(groups: Groups, inbox: Inbox, takes_work: TakesWork, backlog_limit: BacklogLimit) {
    let here = (groups.clone(), inbox.clone());
    groups.peers().serve(&tokio::runtime::Handle::current(), move |_, assigned: Assigned| {
        let (groups, inbox) = here.clone();
        async move { take(&groups, &inbox, &assigned) }
    });
    let (groups, inbox, takes_work) = (&groups, &inbox, &takes_work);
    let recovery = on_shard_leaders(groups, &loops::RECOVERY, |shard| async move {
        let recovery = ShardRecovery {
            groups: groups.clone(),
            notifier: OwnerNotifier { groups: groups.clone(), inbox: inbox.clone(), shard },
            takers: WorkTakers::new(groups.clone(), Arc::clone(takes_work)),
            shard,
            turn: AtomicUsize::new(0),
        };
        let signals = groups.notifications().of_shard(shard);
        let control = loops::RECOVERY.control(&recovery, &signals.recovery);
        join3(control, unreachable::run(groups, shard), reclaim::run(groups, shard, &recovery.takers)).await;
    });
    let retries = on_shard_leaders(groups, &loops::RETRY_TIMER, |shard| backoff::run(groups, shard, &backlog_limit));
    let hints = loops::LEADER_HINTS.supervise(|| forget_lost_leaders(groups));
    groups.stopped().run_until_cancelled(join3(recovery, retries, hints)).await;
}

async fn forget_lost_leaders(groups: &Groups) {
    let mut sessions = groups.notifications().of_cluster();
    loop {
        groups.forget_lost_leaders();
        let _ = timeout(HINT_INTERVAL, sessions.changed()).await;
    }
}

/// The recovery of one shard in one term.
struct ShardRecovery {
    groups: Groups,
    notifier: OwnerNotifier,
    takers: WorkTakers,
    shard: ShardId,
    /// Counts assignments, which go to the sessions round robin.
    turn: AtomicUsize,
}

impl Controller for ShardRecovery {
    type Key = RecoveryKey;

    /// Lists all waiting work, even if it has an owner, because the previous leader may have died between assigning
    /// the work and notifying the owner.
    async fn full_pass(&self) -> Result<Vec<RecoveryKey>, PassError> {
        self.catch_up().await?;
        let reader = self.groups.store().shard(self.shard);
        background::blocking(move || {
            let mut keys = vec![RecoveryKey::Sessions];
            reader.visit_waiting(&mut |id, _, _| {
                keys.push(RecoveryKey::Work(id));
                ControlFlow::Continue(())
            })?;
            Ok(keys)
        })
        .await
    }

    async fn reconcile(&self, keys: &[RecoveryKey]) -> Result<(), PassError> {
        let mut ids = Vec::new();
        for key in keys {
            match key {
                RecoveryKey::Sessions => self.fence_ended_sessions().await?,
                RecoveryKey::Work(id) => ids.push(*id),
            }
        }
        let waiting = self.read(ids).await?;
        let (owned, is_complete) = self.give_owners(waiting).await?;
        let undelivered = self.notifier.notify_owners(owned).await;
        let is_reclaimed = self.reclaim(undelivered.unconfirmed).await?;
        if !is_reclaimed || undelivered.is_opening {
            return Err("failed to notify some owners of their assigned work".into());
        }
        if !is_complete {
            return Err("some work changed while it was being assigned".into());
        }
        Ok(())
    }
}

impl ShardRecovery {
    /// Waits until this replica has applied what earlier leaders committed.
    async fn catch_up(&self) -> Result<(), String> {
        let group = GroupId::Shard(self.shard);
        if let Some(raft) = self.groups.hosted(group)
            && let Ok(index) = read_index(self.groups.reads(), group, &raft).await
            && has_applied(&raft, index, NOTIFY_TIMEOUT).await
        {
            return Ok(());
        }
        Err(format!("no quorum of {group} has confirmed this leader"))
    }

    async fn fence_ended_sessions(&self) -> Result<(), PassError> {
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
                        %shard,
                        session = %ended,
                        lost,
                        "recorded the interrupted activations of a lost node"
                    );
                }
            }
        }
        Ok(())
    }

    /// Reads the owner and attempt of each of `ids` that is waiting to start.
    ///
    /// A small batch is read on this thread if all of it is cached. That matters for ordered work, where a handoff to
    /// the blocking pool would delay each activation of a key in turn.
    async fn read(&self, ids: Vec<ActivationId>) -> Result<Vec<WaitingWork>, StoreError> {
        let reader = self.groups.store().shard(self.shard);
        let cached =
            |id: &ActivationId| reader.cached_assignment(id).map(|(owner, attempt)| (*id, Some(owner), attempt));
        if ids.len() <= MAX_CACHED_READS
            && let Some(waiting) = ids.iter().map(cached).collect()
        {
            return Ok(waiting);
        }
        background::blocking(move || reader.waiting(&ids)).await
    }

    /// Takes work from the owners that have recently failed twice to confirm it, if a healthy session can have it.
    /// Returns whether all of `unconfirmed` was released.
    async fn reclaim(&self, unconfirmed: WorkByOwner) -> Result<bool, PassError> {
        let mut is_complete = true;
        for (owner, work) in unconfirmed {
            if self.takers.record_unconfirmed(owner) && self.takers.has_healthy()? {
                reclaim::release(&self.groups, self.shard, owner, work, "does not confirm it").await?;
            } else {
                is_complete = false;
            }
        }
        Ok(is_complete)
    }

    /// Groups `waiting` by owner, and assigns the work that has none.
    ///
    /// The flag is false if the shard refused an assignment, and the pass must then be repeated. An earlier leader may
    /// have assigned the work to another session, and may die before it notifies that owner.
    async fn give_owners(&self, waiting: Vec<WaitingWork>) -> Result<(WorkByOwner, bool), PassError> {
        let has_unowned = waiting.iter().any(|(_, owner, _)| owner.is_none());
        let takers = &if has_unowned { self.takers.best()? } else { Vec::new() };
        if has_unowned && takers.is_empty() {
            return Err("no reachable node has a session".into());
        }
        let (mut owned, mut all) = (WorkByOwner::new(), true);
        let assign = |(id, owner, attempt): WaitingWork| async move {
            if let Some(owner) = owner {
                return Ok(Some((owner, id, attempt)));
            }
            let session = takers[self.turn.fetch_add(1, Ordering::Relaxed) % takers.len()];
            // Concurrency is bounded, so that a large backlog does not make individual proposals time out.
            let reply = self.groups.insist_shard(self.shard, ShardOp::Assign { id, session, attempt }).await;
            reply.map(|reply| (reply == ShardReply::Assigned).then_some((session, id, attempt)))
        };
        let mut assigned = stream::iter(waiting).map(assign).buffered(ASSIGNING);
        while let Some(outcome) = assigned.next().await {
            match outcome? {
                Some((owner, id, attempt)) => owned.entry(owner).or_default().push((id, attempt)),
                None => all = false,
            }
        }
        Ok((owned, all))
    }
}
