//! Invocations with an idempotency key. Each is accepted work, even if its caller waits: one commit binds the key and
//! stores the work, so a bound key always leads to a record, whichever node fails. Callers wait for that record.

use std::{sync::Arc, time::Duration};

use protocol::{
    ActivationId, EntityName,
    idempotency::{KeyClaim, Outcome},
};
use whisp_entities::{auth::AdmittedInput, resolved::ActionType};

use super::Invoker;
use crate::{FULL_PAUSE, Invocation, InvocationError, Invoked, context::DetachOnDrop, job::Job};
use whisp_records::activations::query::Activations;

impl Invoker {
    /// Accepts `invocation` and binds `key` to it. The work continues if this future is dropped.
    ///
    /// # Errors
    /// [`InvocationError`], which is [`InvocationError::Key`] if another request has the key.
    pub async fn accept_keyed(
        &self,
        invocation: AdmittedInput<Invocation>,
        key: KeyClaim,
    ) -> Result<ActivationId, InvocationError> {
        let (context, backlog) = (&self.0.context, Arc::clone(&self.0.backlog));
        let (tasks, _under_way) = (&context.tasks, context.enter()?);
        let keeps_input = invocation.blocking.is_none();
        let (work, action) = self.new_work(invocation);
        let (id, job) = (work.activation_id, Job { keeps_input, ..Job::new(work, None) });
        if action.action_type == ActionType::Primitive {
            let permit = context.reserve_arguments(&job.work)?;
            DetachOnDrop::new(backlog.accept(job, Some(action), permit, Some(key)), tasks).await?;
        } else {
            DetachOnDrop::new(backlog.accept_flow(job, action, Some(key)), tasks).await?;
        }
        Ok(id)
    }

    /// Waits up to `wait` for the accepted activation `id` to end. Shutdown ends the wait, because the work may be on
    /// another node.
    pub async fn await_result(&self, namespace: &EntityName, id: ActivationId, wait: Duration) -> Invoked {
        let activations = self.activations();
        let ended = async {
            loop {
                match activations.await_outcome(namespace, id, wait).await {
                    Ok(Outcome::Ended(record)) => return Invoked::Done(Arc::from(record)),
                    // The work is durable, so the caller can wait through an election.
                    Err(error) if error.may_pass() => tokio::time::sleep(FULL_PAUSE).await,
                    Ok(Outcome::Pending | Outcome::Unrecorded) | Err(_) => return Invoked::Accepted(id),
                }
            }
        };
        tokio::select! {
            biased;
            invoked = ended => invoked,
            () = tokio::time::sleep(wait) => Invoked::Accepted(id),
            // Completes once a drain has closed the tracker and this node's own activations have ended.
            () = self.0.context.tasks.wait() => Invoked::Accepted(id),
        }
    }

    pub(crate) fn activations(&self) -> Activations {
        Activations::new(self.0.context.groups.clone())
    }
}
