//! Commits admitted events together with their feed's position, and queues the activations of their rules.
//!
//! The commit starts none of them: it may take an election, and work that has not started survives this node.

use std::{sync::Arc, time::Duration};

use async_trait::async_trait;
use protocol::{
    Activation, ActivationId, ActivationStatus, SessionId, ShardId,
    command::{Finish, ShardOp, ShardReply},
    feed::{FeedChange, FeedCommit, FeedOp, FeedReply},
    messages,
};
use whisp_base::clock;
use whisp_cluster::{raft::ProposeError, sessions::lifecycle::Waiting};
use whisp_feeds::host::{Admitted, Committed, Counts, Refusal};

use super::{
    Firing, OwnedActivation, Session,
    acceptance::may_still_commit,
    fire::{invocation, trigger_record},
};
use crate::{
    invoke::{InvocationError, Invoker, failure},
    throttle::Permit,
};

const RETRY_DELAY: Duration = Duration::from_millis(200);
/// How often a paused feed tries again while its namespace has too many dead letters. Each try is a commit.
const DEAD_LETTERS_RETRY: Duration = Duration::from_secs(2);

pub(super) struct FeedBatch {
    pub invoker: Invoker,
    /// What all its records have in common.
    pub template: Firing,
    pub records: Vec<FeedRecord>,
    pub counts: Counts,
    pub _permits: Vec<Permit>,
}

pub(super) enum FeedRecord {
    Fire(Box<Firing>),
    Failure(String),
}

/// What became of a commit.
struct Settled {
    reply: Result<ShardReply, ProposeError>,
    /// Whether the shard may hold its activations, owned by this session.
    may_have_work: bool,
}

#[async_trait]
impl Admitted for FeedBatch {
    fn counts(&self) -> Counts {
        self.counts
    }

    async fn commit(self: Box<Self>, change: FeedChange) -> Result<Committed, Refusal> {
        let inner = Arc::clone(&self.invoker.0);
        // Register the task before checking for shutdown, so that drain cannot miss it.
        let _under_way = inner.tasks.token();
        if inner.tasks.is_closed() {
            return Err(unavailable(InvocationError::Stopping));
        }
        let committing = inner.tasks.spawn_on(self.accept(change), &inner.parts.background);
        committing.await.map_err(|_| unavailable(InvocationError::Stopping))?
    }
}

impl FeedBatch {
    async fn accept(self: Box<Self>, change: FeedChange) -> Result<Committed, Refusal> {
        let (invoker, namespace) = (&self.invoker, &self.template.identity.namespace);
        let payload_bytes = |record: &FeedRecord| match record {
            FeedRecord::Fire(firing) => firing.payload.as_str().len(),
            FeedRecord::Failure(text) => text.len(),
        };
        let _memory = invoker.reserve_bytes(self.records.iter().map(payload_bytes).sum()).map_err(unavailable)?;
        let session = invoker.session().ok_or_else(|| unavailable(messages::NO_LEADER))?;
        let shard = invoker.0.parts.groups.shard_of(namespace);

        // Records with the same start are listed by id, so ids follow the order of the events.
        let mut ids: Vec<_> = self.records.iter().map(|_| ActivationId::new(clock::unix_ms())).collect();
        ids.sort_unstable();
        let (mut fires, mut failures, mut claimed) = (Vec::new(), Vec::new(), Vec::new());
        for (id, record) in ids.iter().zip(&self.records) {
            match record {
                FeedRecord::Failure(text) => failures.push(self.failed_record(*id, text, session.id)),
                FeedRecord::Fire(firing) => {
                    let draft = invoker.draft(*id, firing, |work, _| {
                        let waiting = Waiting { id: work.activation_id, shard, attempt: 0 };
                        let owned = OwnedActivation { waiting, claim: invoker.0.in_flight.take_new(waiting) };
                        claimed.push(((work.namespace, work.action), owned));
                        false
                    });
                    fires.push(draft.to_fire(session.id, invoker.stores_fire(&draft)));
                }
            }
        }
        let first_record = fires.iter().map(|fire| &fire.trigger).chain(&failures).next().cloned();
        let commit = FeedCommit { session: session.id, namespace: namespace.clone(), change, fires, failures };
        let settle = invoker.settle_commit(shard, ShardOp::Feed(Arc::new(FeedOp::Commit(commit))), first_record);
        let Some(Settled { reply, may_have_work }) = invoker.while_in(&session, Box::pin(settle)).await else {
            return Err(unavailable(messages::NOT_CONFIRMED));
        };
        if may_have_work {
            // Work that is not in the shard after all is dropped when its payload is read.
            for (key, owned) in claimed {
                owned.claim.waits(owned.waiting);
                invoker.enqueue(key, owned);
            }
        }
        match reply {
            Ok(ShardReply::Feed(FeedReply::Committed { backlog })) => {
                Ok(Committed { first: ids.first().copied(), backlog })
            }
            Ok(ShardReply::Feed(FeedReply::Conflict)) => Err(Refusal::Conflict),
            Ok(ShardReply::Feed(FeedReply::Redelivered)) => Err(Refusal::Redelivered),
            Ok(ShardReply::Feed(FeedReply::Gone)) => Err(Refusal::Gone),
            Ok(ShardReply::BacklogFull { count }) => {
                Err(Refusal::BacklogFull { count, allowed: invoker.0.parts.config.backlog_limit })
            }
            Ok(ShardReply::DeadLettersFull(size)) => {
                let reason = invoker.dead_letters_full(size).to_string();
                Err(Refusal::Throttled { reason, retry_after: DEAD_LETTERS_RETRY })
            }
            Ok(_) => Err(unavailable(messages::NOT_CONFIRMED)),
            Err(ProposeError::TooLarge { .. }) => Err(Refusal::TooLarge),
            Err(error) => Err(unavailable(error.text())),
        }
    }

    fn failed_record(&self, id: ActivationId, text: &str, session: SessionId) -> Finish {
        let response = failure(ActivationStatus::ApplicationError, text);
        let record = Activation { response, ..trigger_record(id, &self.template, Vec::new()) };
        let level = self.invoker.0.parts.config.store_accepted;
        let store = self.invoker.stores(level, &invocation(id, &self.template), &record);
        Finish { session, record: Arc::new(record), log_parts: 0, store }
    }
}

impl Invoker {
    /// Proposes the same commit until its outcome is known. `first_record` is the one by which `apply` recognizes it.
    async fn settle_commit(&self, shard: ShardId, op: ShardOp, first_record: Option<Finish>) -> Settled {
        let groups = &self.0.parts.groups;
        let mut is_in_doubt = false;
        let reply = loop {
            match groups.propose_shard(shard, op.clone()).await {
                Err(error) if error.may_pass() => is_in_doubt |= may_still_commit(&error),
                reply => break reply,
            }
            tokio::time::sleep(RETRY_DELAY).await;
        };
        let may_have_work = match (&reply, first_record) {
            (Ok(ShardReply::Feed(FeedReply::Committed { .. })), _) => true,
            // These refusals can pass: a delayed attempt could still commit, with nobody to run its activations.
            // Ending its first id rules that out, unless it has just happened.
            (Ok(ShardReply::BacklogFull { .. } | ShardReply::DeadLettersFull(_)), Some(first)) if is_in_doubt => {
                let withdraw = ShardOp::Finish(Arc::new(Finish { store: false, ..first }));
                matches!(groups.insist_shard(shard, withdraw).await, Ok(ShardReply::Dropped))
            }
            _ => false,
        };
        Settled { reply, may_have_work }
    }

    /// Awaits `commit`, unless `session` ends or shutdown gives up. Its shard then reassigns whatever it accepted.
    async fn while_in<T>(&self, session: &Session, commit: impl Future<Output = T>) -> Option<T> {
        session.end.run_until_cancelled(self.unless_given_up(commit)).await.flatten()
    }
}

fn unavailable(reason: impl ToString) -> Refusal {
    Refusal::Unavailable(reason.to_string())
}
