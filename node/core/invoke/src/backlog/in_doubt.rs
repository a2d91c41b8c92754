//! Settles acceptances whose outcome is unknown, as after a timeout. Such an op may still commit, and its work would
//! then belong to this session without being queued in it.
//!
//! Each case proposes a second op that ends the id of the first. The log orders the two, so either the first never
//! commits, or the reply says that it may have.
//!
//! | Acceptance of | Its caller got | The second op | If the first has committed |
//! | --- | --- | --- | --- |
//! | A call | An error, and may repeat it | Finishes the work as withdrawn | The work never runs |
//! | A call with an idempotency key | An error | `Withdraw`, which leaves the key free | It runs: a repeat may have its id |
//! | A fire | "Not confirmed" | Ends the trigger's id without a record | Its rules run: its record names them |
//! | A batch of a feed | Nothing yet | The same commit again, and after a refusal as for a fire | Its rules run |
//!
//! After any other outcome this session has ended or is about to, and the shard reassigns what it owns.
//!
//! A call with an ordering key is not settled. If it commits, its shard delivers it, and it may be running already.

use std::{sync::Arc, time::Duration};

use protocol::{
    Activation, ActivationStatus, SessionId, ShardId,
    command::{Finish, ShardOp, ShardReply},
    feed::FeedReply,
    messages,
    retry::annotation::WITHDRAWN,
};
use whisp_base::clock;
use whisp_cluster::{raft::ProposeError, sessions::lifecycle::Waiting};

use super::{Backlog, acceptance::Candidate, payload::record_if_lost};
use crate::job::failure;

const RETRY_DELAY: Duration = Duration::from_millis(200);

/// An acceptance whose caller has been answered with an error. Its candidates hold no containers.
pub(crate) enum Doubt {
    Call(Candidate),
    KeyedCall(Candidate),
    Fire { trigger: Arc<Activation>, rules: Vec<Candidate> },
}

/// What became of a feed's commit.
pub(crate) struct Settled {
    pub reply: Result<ShardReply, ProposeError>,
    /// Whether the shard may hold its activations, owned by this session.
    pub may_have_work: bool,
}

/// Whether an op that failed with `error` may be in a log.
pub(crate) fn may_still_commit(error: &ProposeError) -> bool {
    matches!(error, ProposeError::Timeout | ProposeError::ReadTimeout | ProposeError::NotLeader(_))
}

impl Backlog {
    /// Settles `doubt` in the background.
    pub fn settle(self: &Arc<Self>, doubt: Doubt) {
        let backlog = Arc::clone(self);
        self.context.spawn_in_transaction(async move {
            match doubt {
                Doubt::Call(candidate) => backlog.withdraw(candidate).await,
                Doubt::KeyedCall(candidate) => {
                    let Waiting { id, shard, .. } = candidate.owned.waiting;
                    if backlog.may_have_committed(shard, |session| ShardOp::Withdraw { session, id }).await {
                        tracing::info!(
                            activation_id = %id,
                            "unconfirmed activation may have committed; scheduling it"
                        );
                        backlog.launch(candidate, None);
                    }
                }
                Doubt::Fire { trigger, rules } => {
                    let (shard, id) = (backlog.context.groups.shard_of(&trigger.namespace), trigger.activation_id);
                    if backlog.may_have_committed(shard, |session| end_unrecorded(session, trigger)).await {
                        tracing::info!(
                            activation_id = %id,
                            "unconfirmed fire may have committed; scheduling its rules"
                        );
                        // The shard has the payload, and grants a start again to the session that has it.
                        rules.into_iter().for_each(|rule| backlog.launch(Candidate { started: false, ..rule }, None));
                    }
                }
            }
        });
    }

    /// Proposes a feed's commit `op` until its outcome is known. `apply` recognizes it by its `first` record.
    pub async fn settle_feed(&self, shard: ShardId, op: ShardOp, first: Option<Finish>) -> Settled {
        let mut is_in_doubt = false;
        let reply = loop {
            match self.context.groups.propose_shard(shard, op.clone()).await {
                Err(error) if error.may_pass() => is_in_doubt |= may_still_commit(&error),
                reply => break reply,
            }
            tokio::time::sleep(RETRY_DELAY).await;
        };
        let may_have_work = match (&reply, first) {
            (Ok(ShardReply::Feed(FeedReply::Committed { .. })), _) => true,
            // These refusals can pass, so a delayed attempt could still commit.
            (
                Ok(ShardReply::BacklogFull { .. } | ShardReply::DeadLettersFull(_) | ShardReply::OrderingRefused(_)),
                Some(first),
            ) if is_in_doubt => self.may_have_committed(shard, |_| end_unrecorded(first.session, first.record)).await,
            _ => false,
        };
        Settled { reply, may_have_work }
    }

    /// Commits the `second` op, and returns whether its id was known already.
    async fn may_have_committed(&self, shard: ShardId, second: impl FnOnce(SessionId) -> ShardOp) -> bool {
        let commit = async { self.context.groups.insist_shard(shard, second(self.next_session().await.id)).await };
        matches!(self.unless_given_up(commit).await, Some(Ok(ShardReply::Duplicate | ShardReply::Dropped)))
    }

    /// This goes through the outbox, so it survives a restart.
    async fn withdraw(&self, Candidate { job, action, owned, .. }: Candidate) {
        let mut record = record_if_lost(&job.work, action.as_deref(), clock::unix_ms());
        record.response = failure(ActivationStatus::WhiskError, messages::RESOURCE_PROVISION_ERROR);
        record.annotations.set(WITHDRAWN, true);
        let records = &self.context.records;
        if let Some(place) = records.place(&record, true).await {
            records.finish(Arc::new(record), false, place, owned.claim).await;
        }
    }
}

fn end_unrecorded(session: SessionId, record: Arc<Activation>) -> ShardOp {
    ShardOp::Finish(Arc::new(Finish { session, record, log_parts: 0, store: false }))
}
