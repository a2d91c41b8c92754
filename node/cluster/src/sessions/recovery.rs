//! What the leader of a shard sees to: sessions that ended are fenced, and accepted work without an owner gets one.
//!
//! Everything here may be done twice, by two leaders, or in part: it is found again in the shard and in `meta`.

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

use super::{
    lifecycle,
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
const TOLD_AT_ONCE: usize = 4096;
/// Patience with an owner that is told of its work. One that is lost holds up the news of that.
const TELL_TIMEOUT: Duration = Duration::from_millis(500);
/// Something that failed is tried again, and leaders that changed are noticed, so soon.
const AGAIN: Duration = Duration::from_millis(200);
/// Else it is looked so often.
const LOOK_EVERY: Duration = Duration::from_secs(5);

/// Work that was assigned to this process and waits to be placed.
#[derive(Clone, Default)]
pub struct Inbox(Arc<(Mutex<VecDeque<Vec<Waiting>>>, Notify)>);

impl Inbox {
    fn put(&self, work: Vec<Waiting>) {
        self.0.0.lock().push_back(work);
        self.0.1.notify_one();
    }

    /// What came next, all of one shard. Work may come twice.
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

/// Why a shard is not in order yet.
#[derive(Debug, thiserror::Error)]
enum KeepError {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Session(#[from] SessionError),
    #[error("commit index or ownership of pending work is not confirmed yet")]
    Unsure,
    #[error("failed to notify some owners of their assigned work")]
    Untold,
}

/// Sees to the shards that this node leads, until the groups stop. What is this process's to place comes into `inbox`.
/// `takes_work`: may this node get accepted work of others now?
pub async fn run(groups: Groups, inbox: Inbox, takes_work: impl Fn(NodeId) -> bool + Send + Sync + 'static) {
    let here = (groups.clone(), inbox.clone());
    groups.peers().serve(&tokio::runtime::Handle::current(), move |_, assigned: Assigned| {
        let (groups, inbox) = here.clone();
        async move { take(&groups, &inbox, &assigned) }
    });
    let stopped = groups.stopped();
    let takes_work: TakesWork = Arc::new(takes_work);
    let (look, looks) = watch::channel(());
    let shards = groups.shards().map(|shard| {
        let keeper = Keeper {
            groups: groups.clone(),
            inbox: inbox.clone(),
            takes_work: Arc::clone(&takes_work),
            shard,
            told: None,
        };
        keeper.keep(looks.clone())
    });
    stopped.run_until_cancelled(join(follow(&groups, look), join_all(shards))).await;
}

/// Has all shards looked at when there may be something to do in them.
async fn follow(groups: &Groups, look: watch::Sender<()>) {
    let mut cluster = groups.news().of_cluster();
    let mut unowned = groups.news().of_unowned();
    let mut before = leaders(groups);
    loop {
        cluster.mark_unchanged();
        unowned.mark_unchanged();
        groups.forget_lost_leaders();
        look.send_replace(());
        let pause = tokio::time::sleep(LOOK_EVERY);
        tokio::pin!(pause);
        loop {
            tokio::select! {
                _ = cluster.changed() => break,
                _ = unowned.changed() => break,
                () = &mut pause => break,
                () = tokio::time::sleep(AGAIN), if !groups.are_alone() => {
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

/// Of one shard: one that cannot write now holds up no other.
struct Keeper {
    groups: Groups,
    inbox: Inbox,
    takes_work: TakesWork,
    shard: ShardId,
    /// The term in which the owners of waiting work were told of it: whoever led before may have died in between.
    told: Option<u64>,
}

impl Keeper {
    async fn keep(mut self, mut looks: watch::Receiver<()>) {
        loop {
            looks.mark_unchanged();
            let outcome = match self.groups.leader(GroupId::Shard(self.shard)) {
                Leader::Here(raft) => self.look(&raft).await,
                _ => Ok(()),
            };
            let is_well = outcome.is_ok();
            match outcome {
                // As each new leader for a moment.
                Ok(()) | Err(KeepError::Unsure) => {}
                Err(error) => {
                    tracing::warn!(target: LOG_TARGET, shard = %self.shard, %error, "shard recovery failed; retrying")
                }
            }
            tokio::select! {
                // The sender lives as long as this.
                _ = looks.changed() => {}
                () = tokio::time::sleep(AGAIN), if !is_well => {}
            }
        }
    }

    async fn look(&mut self, raft: &Raft) -> Result<(), KeepError> {
        // A new leader has to have applied what those before it committed.
        let index = read_index(self.groups.reads(), raft).await.map_err(|_| KeepError::Unsure)?;
        if !has_applied(raft, index, TELL_TIMEOUT).await {
            return Err(KeepError::Unsure);
        }
        let term = raft.metrics().borrow_watched().current_term;
        self.tend(term).await
    }

    async fn tend(&mut self, term: u64) -> Result<(), KeepError> {
        let shard = self.shard;
        let sessions = self.groups.store().meta().sessions()?;
        let reader = self.groups.store().shard(shard);
        for NewestSession { session, node_name, open } in &sessions {
            let ended = if *open { session.incarnation - 1 } else { session.incarnation };
            if ended > reader.fenced(session.node)? {
                let ended = SessionId { node: session.node, incarnation: ended };
                let lost = lifecycle::fence(&self.groups, shard, ended, node_name).await?;
                if lost > 0 {
                    tracing::info!(target: LOG_TARGET, %shard, session = %ended, lost, "recorded the interrupted activations of a lost node");
                }
            }
        }

        let live: Vec<SessionId> = sessions.iter().filter(|session| session.open).map(|open| open.session).collect();
        // Taken out until this has come to its end: else work that got its owner in vain would never be heard of again.
        let all_owners = self.told.take() != Some(term);
        let waiting = tokio::task::spawn_blocking(move || {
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
        if !self.tell(owned).await {
            return Err(KeepError::Untold);
        }
        if !all {
            return Err(KeepError::Unsure);
        }
        self.told = Some(term);
        Ok(())
    }

    /// Every piece of `waiting` with its owner; those without one get one of `live`, in turn. False: some got another meanwhile, as
    /// an earlier leader wanted, which may not live to tell it.
    async fn give_owners(
        &self,
        live: &[SessionId],
        waiting: Vec<(ActivationId, Option<SessionId>, u32)>,
    ) -> Result<(HashMap<SessionId, Vec<(ActivationId, u32)>>, bool), KeepError> {
        let takers: Vec<SessionId> = live.iter().copied().filter(|taker| (self.takes_work)(taker.node)).collect();
        // Better one that has much to do than none.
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
            // Not all at once: a backlog of any size must not outlast the patience for a single answer.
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

    /// False if an owner did not take it. If it is lost, its session ends soon, and its work comes back.
    async fn tell(&self, owned: HashMap<SessionId, Vec<(ActivationId, u32)>>) -> bool {
        let told = owned.into_iter().map(|(owner, work)| async move {
            for work in work.chunks(TOLD_AT_ONCE) {
                let assigned = Assigned { shard: self.shard, incarnation: owner.incarnation, work: work.to_vec() };
                let taken = if owner.node == self.groups.node() {
                    take(&self.groups, &self.inbox, &assigned)
                } else {
                    let answer = self.groups.peers().call(owner.node, &assigned, TELL_TIMEOUT).await;
                    answer.is_ok_and(|taken| taken)
                };
                if !taken {
                    tracing::debug!(target: LOG_TARGET, shard = %self.shard, %owner, "failed to notify owner of assigned work");
                    return false;
                }
            }
            true
        });
        join_all(told).await.into_iter().all(|taken| taken)
    }
}

/// False: that session is about to begin here.
fn take(groups: &Groups, inbox: &Inbox, assigned: &Assigned) -> bool {
    let (shard, here) = (assigned.shard, groups.session().map_or(0, |session| session.incarnation));
    // What was an earlier session's is fenced, or will be.
    if here == assigned.incarnation {
        let waiting = assigned.work.iter().map(|(id, attempt)| Waiting { id: *id, shard, attempt: *attempt });
        inbox.put(waiting.collect());
    }
    here >= assigned.incarnation
}
