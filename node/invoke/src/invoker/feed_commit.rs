//! Commits admitted events together with their feed's position, and queues the activations of their rules.
//!
//! The commit starts none of them: it may take an election, and work that has not started survives this node.

use std::{sync::Arc, time::Duration};

use async_trait::async_trait;
use protocol::{
    Activation, ActivationId, ActivationStatus, SessionId,
    command::{Finish, ShardOp, ShardReply},
    feed::{FeedChange, FeedCommit, FeedOp, FeedReply},
    messages,
};
use whisp_base::clock;
use whisp_cluster::raft::ProposeError;
use whisp_feeds::host::{Admitted, Committed, Counts, Refusal};

use super::{
    Firing, Invoker,
    fire::{invocation, trigger_record},
};
use crate::{
    InvocationError,
    backlog::Settled,
    job::{failure, queue_key},
    throttle::Permit,
};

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

#[async_trait]
impl Admitted for FeedBatch {
    fn counts(&self) -> Counts {
        self.counts
    }

    async fn commit(self: Box<Self>, change: FeedChange) -> Result<Committed, Refusal> {
        let context = Arc::clone(&self.invoker.0.context);
        let _under_way = context.enter().map_err(unavailable)?;
        let committing = context.tasks.spawn_on(self.accept(change), &context.background);
        committing.await.map_err(|_| unavailable(InvocationError::Stopping))?
    }
}

impl FeedBatch {
    async fn accept(self: Box<Self>, change: FeedChange) -> Result<Committed, Refusal> {
        let (invoker, namespace) = (&self.invoker, &self.template.identity.namespace);
        let (context, backlog) = (&invoker.0.context, &invoker.0.backlog);
        let payload_bytes = |record: &FeedRecord| match record {
            FeedRecord::Fire(firing) => firing.payload.as_str().len() + firing.headers.as_str().len(),
            FeedRecord::Failure(text) => text.len(),
        };
        let _memory = context.reserve_bytes(self.records.iter().map(payload_bytes).sum()).map_err(unavailable)?;
        let session = backlog.session().ok_or_else(|| unavailable(messages::NO_LEADER))?;
        let shard = context.groups.shard_of(namespace);

        // Records with the same start are listed by id, so ids follow the order of the events.
        let mut ids: Vec<_> = self.records.iter().map(|_| ActivationId::new(clock::unix_ms())).collect();
        ids.sort_unstable();
        let (mut fires, mut failures, mut claimed) = (Vec::new(), Vec::new(), Vec::new());
        for (id, record) in ids.iter().zip(&self.records) {
            match record {
                FeedRecord::Failure(text) => failures.push(self.failed_record(*id, text, session.id)),
                FeedRecord::Fire(firing) => {
                    let draft = invoker.draft(*id, firing, |work, _| {
                        claimed.push((queue_key(&work), backlog.claim(&work)));
                        false
                    });
                    fires.push(draft.to_fire(session.id, invoker.stores_fire(&draft)));
                }
            }
        }
        let first_record = fires.iter().map(|fire| &fire.trigger).chain(&failures).next().cloned();
        let commit = FeedCommit { session: session.id, namespace: namespace.clone(), change, fires, failures };
        let settle = backlog.settle_feed(shard, ShardOp::Feed(Arc::new(FeedOp::Commit(commit))), first_record);
        let Some(Settled { reply, may_have_work }) = backlog.while_in(&session, Box::pin(settle)).await else {
            return Err(unavailable(messages::NOT_CONFIRMED));
        };
        if may_have_work {
            // Work that is not in the shard after all is dropped when its payload is read.
            for (key, owned) in claimed {
                backlog.enqueue(key, owned);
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
                Err(Refusal::BacklogFull { count, allowed: context.config.backlog_limit })
            }
            Ok(ShardReply::DeadLettersFull(size)) => {
                let reason = backlog.dead_letters_full(size).to_string();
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
        let level = self.invoker.0.context.config.store_accepted;
        let store = self.invoker.0.context.stores(level, &invocation(id, &self.template), &record);
        Finish { session, record: Arc::new(record), log_parts: 0, store }
    }
}

fn unavailable(reason: impl ToString) -> Refusal {
    Refusal::Unavailable(reason.to_string())
}
