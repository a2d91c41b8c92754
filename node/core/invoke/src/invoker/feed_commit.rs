//! Commits admitted events together with their feed's position, and queues the activations of their rules.
//!
//! The commit starts none of them: it may take an election, and work that has not started survives this node.

use std::{sync::Arc, time::Duration};

use protocol::{
    Activation, ActivationId, ActivationStatus, EntityName, SessionId,
    call::ActionCall,
    command::{Finish, ShardOp, ShardReply},
    entity::RuleStatus,
    feed::{FeedChange, FeedCommit, FeedOp, FeedReply},
    messages,
    rule_log::RuleLine,
    work::Fire,
};
use whisp_base::{clock, task::boxed};
use whisp_cluster::raft::ProposeError;
use whisp_feeds::host::{Admitted, Committed, Counts, Refusal};

use super::{
    Firing, Invoker,
    feed_ordering::paused_by,
    fire::{invocation, trigger_record},
};
use crate::throttle::FeedTurn;
use crate::{
    InvocationError,
    backlog::Settled,
    job::{failure, without_arguments},
    throttle::Permit,
};

/// How often a paused feed tries again while its namespace has too many dead letters. Each try is a commit.
const DEAD_LETTERS_RETRY: Duration = Duration::from_secs(2);
/// Why the rules miss an event that has failed or is lost. The feed's own text may quote the event, so only the result
/// has it.
const UNDELIVERED: &str = "The feed could not deliver it. The result of the trigger's record says why.";

pub(super) struct FeedBatch {
    pub invoker: Invoker,
    /// What all its records have in common.
    pub template: Firing,
    pub records: Vec<FeedRecord>,
    pub counts: Counts,
    pub skips_overlaps: bool,
    pub turn: FeedTurn,
    pub _permits: Vec<Permit>,
}

pub(super) enum FeedRecord {
    Fire(Box<Firing>),
    Failure(String),
}

/// The contents of a commit, and the work to queue afterwards.
#[derive(Default)]
pub(super) struct FeedDraft {
    pub fires: Vec<Fire>,
    pub failures: Vec<Finish>,
    pub work: Vec<ActionCall>,
    /// Whether the shard skips a fire while the feed's last run lasts.
    pub skips_overlaps: bool,
}

/// Drafts a commit for a session. It owns the batch, whose permits are thus held until the commit ends.
pub(super) type Drafter = Box<dyn Fn(SessionId) -> FeedDraft + Send + Sync>;

#[boxed]
impl Admitted for FeedBatch {
    fn counts(&self) -> Counts {
        self.counts
    }

    async fn commit(self: Box<Self>, change: FeedChange) -> Result<Committed, Refusal> {
        let payload_bytes = |record: &FeedRecord| match record {
            FeedRecord::Fire(firing) => firing.payload.as_str().len() + firing.headers.as_str().len(),
            FeedRecord::Failure(text) => text.len(),
        };
        let bytes = self.records.iter().map(payload_bytes).sum();
        let (invoker, namespace) = (self.invoker.clone(), self.template.caller.namespace.clone());
        let turn = self.turn.clone();
        invoker.commit_feed(namespace, change, bytes, turn, Box::new(move |session| self.draft(session))).await
    }
}

impl FeedBatch {
    fn draft(&self, session: SessionId) -> FeedDraft {
        let mut draft = FeedDraft { skips_overlaps: self.skips_overlaps, ..FeedDraft::default() };
        for (id, record) in ordered_ids(self.records.len()).into_iter().zip(&self.records) {
            match record {
                FeedRecord::Failure(text) => draft.failures.push(self.failed_record(id, text, session)),
                FeedRecord::Fire(firing) => {
                    let fire = self.invoker.draft(id, firing, |work, _| {
                        draft.work.push(work);
                        false
                    });
                    draft.fires.push(fire.to_fire(session, self.invoker.stores_fire(&fire)));
                }
            }
        }
        draft
    }

    fn failed_record(&self, id: ActivationId, text: &str, session: SessionId) -> Finish {
        let response = failure(ActivationStatus::ApplicationError, text);
        let active = self.template.rules.iter().filter(|(link, _)| link.status == RuleStatus::Active);
        let lines: Vec<_> = active.map(|(link, _)| RuleLine::not_invoked(link, response.status, UNDELIVERED)).collect();
        let record = Activation { response, ..trigger_record(id, &self.template, &lines) };
        let level = self.invoker.0.context.config.store_accepted;
        let store = self.invoker.0.context.stores(level, &invocation(id, &self.template), &record);
        Finish { session, record: Arc::new(record), log_parts: 0, store }
    }
}

/// Records with the same start are listed by id, so ids must follow the order of the events.
pub(super) fn ordered_ids(count: usize) -> Vec<ActivationId> {
    let mut ids: Vec<_> = (0..count).map(|_| ActivationId::new(clock::unix_ms())).collect();
    ids.sort_unstable();
    ids
}

impl Invoker {
    /// Commits a batch whose payloads have `bytes`. The work continues if this future is dropped.
    pub(super) async fn commit_feed(
        self,
        namespace: EntityName,
        change: FeedChange,
        bytes: usize,
        turn: FeedTurn,
        drafter: Drafter,
    ) -> Result<Committed, Refusal> {
        let context = Arc::clone(&self.0.context);
        let _under_way = context.enter().map_err(unavailable)?;
        let accept = self.accept_feed(namespace, change, bytes, turn, drafter);
        context.tasks.spawn_on(accept, &context.background).await.map_err(|_| unavailable(InvocationError::Stopping))?
    }

    async fn accept_feed(
        self,
        namespace: EntityName,
        change: FeedChange,
        bytes: usize,
        turn: FeedTurn,
        drafter: Drafter,
    ) -> Result<Committed, Refusal> {
        let (context, backlog) = (&self.0.context, &self.0.backlog);
        let _memory = context.reserve_bytes(&namespace, bytes).map_err(unavailable)?;
        let session = backlog.session().ok_or_else(|| unavailable(messages::NO_LEADER))?;
        let shard = context.groups.shard_of(&namespace);

        let FeedDraft { fires, failures, work, skips_overlaps } = drafter(session.id);
        let claimed: Vec<_> = work.into_iter().map(|work| (without_arguments(&work), backlog.claim(&work))).collect();
        let records = || fires.iter().map(|fire| &fire.trigger).chain(&failures);
        let first = records().map(|finish| finish.record.activation_id).min();
        let first_record = records().next().cloned();
        let activations =
            fires.iter().flat_map(|fire| &fire.activations).map(|new| new.if_lost.activation_id).collect();
        let fire_count = fires.len();
        let commit = FeedCommit { session: session.id, namespace, change, fires, failures };
        let op = if skips_overlaps { FeedOp::CommitUnlessRunning(commit) } else { FeedOp::Commit(commit) };
        let settle = backlog.settle_feed(shard, ShardOp::Feed(Arc::new(op)), first_record);
        let Some(Settled { reply, may_have_work }) = backlog.while_in(&session, Box::pin(settle)).await else {
            return Err(unavailable(messages::NOT_CONFIRMED));
        };
        if may_have_work {
            // Work that is not in the shard after all is dropped when its payload is read. By then it has a container, so
            // each skipped tick would start one beside the last run.
            let mut accepted = Vec::with_capacity(claimed.len());
            for (work, owned) in claimed {
                let id = work.activation_id;
                if !skips_overlaps || !matches!(context.groups.accepted_work(shard, id).await, Ok(None)) {
                    accepted.push((work, owned));
                }
            }
            backlog.enqueue_all(accepted);
            turn.end(fire_count, activations).await;
        }
        match reply {
            Ok(ShardReply::Feed(FeedReply::Committed { backlog })) => Ok(Committed { first, backlog }),
            Ok(ShardReply::Feed(FeedReply::Conflict)) => Err(Refusal::Conflict),
            Ok(ShardReply::Feed(FeedReply::Redelivered)) => Err(Refusal::Redelivered),
            Ok(ShardReply::Feed(FeedReply::Gone)) => Err(Refusal::Gone),
            Ok(ShardReply::BacklogFull { count }) => {
                Err(Refusal::BacklogFull { count, allowed: context.config.backlog_limit })
            }
            Ok(ShardReply::DeadLettersFull(size)) => {
                let reason = backlog.dead_letters_full(size).to_string();
                Err(Refusal::Throttled { reason, retry_after: DEAD_LETTERS_RETRY })
            }
            // Other work took the room after the admission. The next admission finds how many fires still fit.
            Ok(ShardReply::OrderingRefused(refusal)) => {
                context.metrics.ordering.count_refusal(&refusal);
                Err(paused_by(&refusal))
            }
            Ok(_) => Err(unavailable(messages::NOT_CONFIRMED)),
            Err(ProposeError::TooLarge { .. }) => Err(Refusal::TooLarge),
            Err(error) => Err(unavailable(error.text())),
        }
    }
}

pub(super) fn unavailable(reason: impl ToString) -> Refusal {
    Refusal::Unavailable(reason.to_string())
}
