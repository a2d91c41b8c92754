//! Lists and cancels the active activations of a namespace, wherever they are.
//!
//! Blocking calls exist only in the table of a node, and queued accepted work only in its shard, so
//! both operations ask every live node and the shard. A node that holds a cancelled activation stops it and writes its
//! record, with the logs so far. The shard ends what no node holds.

use std::time::{Duration, Instant};

use futures_util::future::join_all;
use protocol::{
    ActivationId, EntityName,
    cancel::{Active, ActiveQuery, ActiveState, Cancel},
    command::ShardOp,
    idempotency::Outcome,
    peer::{Call, PeerCall},
    retry::{annotation::NEXT_ATTEMPT, is_later_attempt},
};
use raft_store::mistakes::{self, Mistake};
use serde::{Deserialize, Serialize};
use whisp_cluster::raft::ProposeError;

use super::Invoker;
use crate::context::ListActive;
use whisp_records::activations::record::annotated;

const PEER_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a node may take to record accepted work that it has stopped, before the shard records it without logs.
const RECORD_GRACE: Duration = Duration::from_secs(2);
/// How long a cancellation waits for its confirmation.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(25);

/// The result of a request to cancel.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cancellation {
    /// The record of this activation says that it was cancelled.
    Confirmed(ActivationId),
    /// This activation was told to stop, but no record shows how it ended.
    Requested(ActivationId),
    /// It ended by itself.
    TooLate,
    NotFound,
    /// It was not found, but may be on a node that did not answer.
    Unreachable,
}

/// Cancels the activations under these root ids on a node, which answers whether it holds one.
#[derive(Serialize, Deserialize)]
struct StopActive(Vec<ActivationId>);

impl PeerCall for StopActive {
    const CALL: Call = Call::STOP_ACTIVE;
    type Answer = bool;
}

/// What the nodes and the shard report.
struct Survey {
    active: Vec<Active>,
    /// Whether every live node answered.
    is_complete: bool,
}

impl Invoker {
    /// The activations that `query` selects, the oldest first. Lacks the blocking calls of unreachable nodes.
    ///
    /// # Errors
    /// If the shard cannot be read now.
    pub async fn active(&self, query: ActiveQuery) -> Result<Vec<Active>, ProposeError> {
        Ok(self.survey(query).await?.active)
    }

    /// Cancels the invocation that `id` belongs to, if it is one of `namespace`. Can be repeated.
    ///
    /// # Errors
    /// If the shard cannot be read or written now. The activation may be cancelled nevertheless.
    pub async fn cancel(&self, namespace: &EntityName, id: ActivationId) -> Result<Cancellation, ProposeError> {
        let mut target = match self.find_active(namespace, id).await? {
            Ok(target) => target,
            Err(ended) => return Ok(ended),
        };
        let (groups, began) = (&self.0.context.groups, Instant::now());
        let store = self.0.context.entities.limits_in_effect(namespace).store_activations.unwrap_or(true);
        let is_task = self.is_task(namespace, target.current.id).await?;
        let mut is_held = false;
        // A flow may move to its next step, and failed work to its next attempt, between the survey and the signal.
        loop {
            let elapsed = began.elapsed();
            // Signal before the shard ends the work, so that a start that has just been granted runs no code.
            is_held |= self.stop_everywhere(&target).await;
            // A task has its grace period, and must stay unfinished for as long as its command may run.
            let awaits_node = is_task && matches!(target.state, ActiveState::Running { .. });
            if !awaits_node && (!is_held || elapsed >= RECORD_GRACE) {
                let op = ShardOp::Cancel(Cancel { namespace: namespace.clone(), id: target.current.id, store });
                groups.propose_shard(groups.shard_of(namespace), op).await?;
            }
            match self.active(query_for(namespace, target.root.id)).await?.pop() {
                None => match self.next_attempt(namespace, target.current.id).await? {
                    Some(next) => target = next,
                    None => break,
                },
                Some(_) if elapsed >= CONFIRM_TIMEOUT && awaits_node && !is_held => {
                    return Ok(Cancellation::Unreachable);
                }
                Some(_) if elapsed >= CONFIRM_TIMEOUT => return Ok(Cancellation::Requested(target.root.id)),
                Some(remaining) => target = remaining,
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        let wait = if store { CONFIRM_TIMEOUT.saturating_sub(began.elapsed()) } else { Duration::ZERO };
        self.confirm(namespace, &target, wait).await
    }

    /// The active invocation that `id` belongs to, which may be an attempt that has failed. `Err` if there is none.
    pub async fn find_active(
        &self,
        namespace: &EntityName,
        named: ActivationId,
    ) -> Result<Result<Active, Cancellation>, ProposeError> {
        let mut id = named;
        loop {
            let Survey { mut active, is_complete } = self.survey(query_for(namespace, id)).await?;
            if let Some(target) = active.pop() {
                return Ok(Ok(target));
            }
            return Ok(match self.activations().outcome(namespace, id).await? {
                Outcome::Ended(record) if record.response.is_cancelled() => Err(Cancellation::Confirmed(id)),
                Outcome::Ended(record) => {
                    match record.annotations.get(NEXT_ATTEMPT).and_then(|next| next.read().ok()) {
                        Some(next) if !mistakes::makes(Mistake::CancelsOnlyNamedAttempt) => {
                            id = next;
                            continue;
                        }
                        _ => Err(Cancellation::TooLate),
                    }
                }
                // The store level has left out the record that names the next attempt.
                Outcome::Unrecorded => {
                    let query = query_for(namespace, id);
                    let unfinished = self.activations().unfinished(query).await?;
                    let later = unfinished.into_iter().find(|active| is_later_attempt(id, active.current.id));
                    // Without a record, the namespace of `named` is unknown.
                    later.ok_or(if id == named { Cancellation::NotFound } else { Cancellation::TooLate })
                }
                Outcome::Pending if id != named => Err(Cancellation::TooLate),
                Outcome::Pending if !is_complete => Err(Cancellation::Unreachable),
                Outcome::Pending => Err(Cancellation::NotFound),
            });
        }
    }

    /// The unfinished attempt that follows `id`. A node may still list an attempt that its shard has ended, and does not
    /// know its root, so a search by that root misses the next one.
    async fn next_attempt(&self, namespace: &EntityName, id: ActivationId) -> Result<Option<Active>, ProposeError> {
        let Outcome::Ended(record) = self.activations().outcome(namespace, id).await? else { return Ok(None) };
        let Some(next) = annotated(&record, NEXT_ATTEMPT) else { return Ok(None) };
        Ok(self.active(query_for(namespace, next)).await?.pop())
    }

    /// Finds out how `target`, which is no longer active, has ended. The record of a blocking call may take a moment.
    async fn confirm(
        &self,
        namespace: &EntityName,
        target: &Active,
        wait: Duration,
    ) -> Result<Cancellation, ProposeError> {
        let (root, current) = (target.root.id, target.current.id);
        let root_outcome = self.activations().await_outcome(namespace, root, wait).await?;
        if matches!(&root_outcome, Outcome::Ended(record) if record.response.is_cancelled()) {
            return Ok(Cancellation::Confirmed(root));
        }
        // The root of retried work is its failed first attempt.
        Ok(match (root_outcome, self.activations().outcome(namespace, current).await?) {
            (_, Outcome::Ended(record)) if record.response.is_cancelled() => Cancellation::Confirmed(current),
            (Outcome::Ended(_), _) => Cancellation::TooLate,
            _ => Cancellation::Requested(root),
        })
    }

    async fn survey(&self, query: ActiveQuery) -> Result<Survey, ProposeError> {
        // Nodes first: a blocking call that becomes accepted work is in the shard before it leaves its node's table.
        let answers = self.call_peers(&ListActive(query.clone()), PEER_TIMEOUT).await;
        let is_complete = answers.iter().all(Option::is_some);
        let mut reports = self.active_here(&query);
        reports.extend(answers.into_iter().flatten().flatten());
        reports.extend(self.activations().unfinished(query.clone()).await?);
        Ok(Survey { active: query.select(reports), is_complete })
    }

    /// Returns whether a node holds `target`. Nodes know a later attempt only by its own id.
    async fn stop_everywhere(&self, target: &Active) -> bool {
        let stop = StopActive(vec![target.root.id, target.current.id]);
        let is_here = self.stop_here(&stop.0);
        self.call_peers(&stop, PEER_TIMEOUT).await.contains(&Some(true)) || is_here
    }

    /// The answer of each live peer, or `None` if it gave none.
    pub(super) async fn call_peers<C: PeerCall>(&self, call: &C, timeout: Duration) -> Vec<Option<C::Answer>> {
        let (peers, live) = (self.0.context.groups.peers(), self.0.context.live_peers().await);
        let answers = join_all(live.into_iter().map(|node| peers.call(node, call, timeout))).await;
        answers.into_iter().map(Result::ok).collect()
    }

    /// The ID of a flow inside another selects the outermost one.
    pub(super) fn active_here(&self, query: &ActiveQuery) -> Vec<Active> {
        let table = &self.0.context.active;
        let id = query.id.map(|id| table.root_around(&query.namespace, id).unwrap_or(id));
        ActiveQuery { id, ..query.clone() }.select(table.list(&query.namespace, self.0.context.groups.node()))
    }

    fn stop_here(&self, roots: &[ActivationId]) -> bool {
        roots.iter().filter(|root| self.0.context.active.cancel(**root, Instant::now())).count() > 0
    }

    /// Registers the handlers for other nodes' lists and cancellations.
    pub fn serve_cancellations(&self) {
        let (peers, runtime) = (self.0.context.groups.peers(), &self.0.context.background);
        let invoker = self.clone();
        peers.serve(runtime, move |_, call: ListActive| std::future::ready(invoker.active_here(&call.0)));
        let invoker = self.clone();
        peers.serve(runtime, move |_, call: StopActive| std::future::ready(invoker.stop_here(&call.0)));
        super::UnfinishedCalls(self).serve();
    }
}

pub(super) fn query_for(namespace: &EntityName, id: ActivationId) -> ActiveQuery {
    ActiveQuery { namespace: namespace.clone(), id: Some(id), name: None, limit: 1 }
}
