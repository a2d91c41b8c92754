//! Redrives a dead letter. One op removes it and accepts its work without an owner, so no failure of this node can lose
//! the work or leave it in both places.

use std::sync::Arc;

use protocol::{
    ActivationId, ErrorCode, FullyQualifiedName,
    command::{AcceptedWork, ShardOp, ShardReply},
    flow::Flow,
    identity::Identity,
    retry::{Redrive, RedrivenWork, RetryOp, RetryReply, RetryTerms},
    work::StoredWork,
};
use whisp_base::clock;
use whisp_cluster::raft::ProposeError;

use super::sealed_arguments::as_arguments;
use crate::{
    entities::{EntityError, resolve::invoked_name},
    invoke::{InvocationError, Invoker, flow},
};

/// Why a dead letter was not redriven. It is still there, except after a timeout, which leaves the outcome open.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RedriveError {
    #[error("there is no such dead letter")]
    Missing,
    #[error("The action '{0}' no longer exists. Create it again, or purge the dead letter.")]
    ActionGone(FullyQualifiedName),
    #[error(transparent)]
    Action(EntityError),
    #[error(transparent)]
    Refused(#[from] InvocationError),
    #[error(transparent)]
    Shard(#[from] ProposeError),
}

impl Invoker {
    /// Redrives the dead letter `id` of the namespace of `caller`. Returns the id of the new activation: that of the
    /// outermost flow if the work is a step, and otherwise that of its first attempt.
    ///
    /// # Errors
    /// [`RedriveError`].
    pub(crate) async fn redrive(&self, caller: &Identity, id: ActivationId) -> Result<ActivationId, RedriveError> {
        if self.space().is_short() {
            return Err(InvocationError::NoSpace.into());
        }
        let (namespace, parts) = (&caller.namespace, &self.0.parts);
        let (letter, payload) = self.dead_letters().get(namespace, id).await?.ok_or(RedriveError::Missing)?;
        let _permit = self.reserve_bytes(payload.work.len())?;
        let (Some(terms), Ok(mut stored)) = (RetryTerms::of(&payload.work), StoredWork::decode(&payload.work)) else {
            return Err(ProposeError::Fatal(format!("the payload of dead letter {id} is unreadable")).into());
        };
        let (StoredWork::Action(work) | StoredWork::Rule { work, .. } | StoredWork::Step { work, .. }) = &mut stored;
        self.check_access(work).await?;
        // A dead letter outlives its caller's key. The subject stays, so the work of a blocked user still does not run.
        let needs_key = parts.keys.credentials_of(&work.key_uuid).is_none() && !parts.keys.is_blocked(&work.subject);
        if needs_key {
            work.key_uuid.clone_from(&caller.uuid);
        }

        let new_id = ActivationId::new(clock::unix_ms());
        let replacement = match stored {
            StoredWork::Step { work, sealed_arguments, flow } => {
                let flow = flow::reopen(Arc::unwrap_or_clone(flow), &letter, new_id.unix_ms());
                Some(redriven_step(work, sealed_arguments, flow, &terms))
            }
            StoredWork::Action(_) | StoredWork::Rule { .. } => {
                needs_key.then(|| RedrivenWork { work: terms.attach(&stored.encode()), enclosing: Vec::new() })
            }
        };
        let outermost =
            replacement.as_ref().and_then(|work| work.enclosing.last()).map_or(new_id, |flow| flow.activation_id);
        let allowed = parts.config.backlog_limit;
        let redrive = Redrive { namespace: namespace.clone(), id, new_id, replacement, backlog_limit: allowed };
        let op = ShardOp::Retry(Arc::new(RetryOp::Redrive(redrive)));
        match parts.groups.propose_shard(parts.groups.shard_of(namespace), op).await? {
            ShardReply::Accepted | ShardReply::Duplicate => {
                let subject = &caller.subject;
                tracing::info!(%namespace, subject, dead_letter = %id, activation_id = %outermost, "dead letter redriven");
                self.dead_letters().redriven.inc();
                Ok(outermost)
            }
            ShardReply::Retry(RetryReply::NoDeadLetter) => Err(RedriveError::Missing),
            ShardReply::BacklogFull { count } => Err(InvocationError::BacklogFull { count, allowed }.into()),
            reply => Err(InvocationError::NotRecorded(format!("{reply:?}")).into()),
        }
    }

    /// Checks that the namespace may still invoke the action of `work`, whose package may no longer be shared.
    async fn check_access(&self, work: &AcceptedWork) -> Result<(), RedriveError> {
        let name = invoked_name(&work.action, work.binding.as_ref());
        match self.0.parts.entities.resolve(&work.namespace, &name).await {
            Ok(action) if action.action.fqn() == work.action => Ok(()),
            Ok(_) | Err(EntityError::Refused(ErrorCode::NotFound, _)) => Err(RedriveError::ActionGone(name)),
            Err(error) => Err(RedriveError::Action(error)),
        }
    }
}

/// The step `work` inside the reopened `flow`, or on its own. It keeps the id that its arguments are sealed with.
fn redriven_step(
    work: AcceptedWork,
    sealed_arguments: Vec<u8>,
    flow: Option<Flow>,
    terms: &RetryTerms,
) -> RedrivenWork {
    let Some(flow) = flow else {
        let alone = StoredWork::Action(AcceptedWork { arguments: as_arguments(&sealed_arguments), ..work });
        return RedrivenWork { work: terms.attach(&alone.encode()), enclosing: Vec::new() };
    };
    let enclosing = flow::records_if_lost(&flow);
    let work = AcceptedWork { cause: Some(flow.top.record.activation_id), ..work };
    let step = StoredWork::Step { work, sealed_arguments, flow: Arc::new(flow) };
    RedrivenWork { work: terms.attach(&step.encode()), enclosing }
}
