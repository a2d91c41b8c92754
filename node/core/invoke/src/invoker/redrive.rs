//! Redrives a dead letter. One op removes it and accepts its work without an owner, so no failure of this node can lose
//! the work or leave it in both places. Each attempt is then decided like any other work.

use std::sync::Arc;

use protocol::{
    ActivationId, ErrorCode, FullyQualifiedName,
    call::{Caller, Principal, Version},
    command::{ShardOp, ShardReply},
    envelope::{Envelope, Input, Work},
    identity::Identity,
    retry::{Redrive, RedrivenWork, RetryOp, RetryReply},
};
use raft_store::mistakes::{self, Mistake};
use whisp_base::clock;
use whisp_cluster::raft::ProposeError;
use whisp_entities::{
    EntityError, holds::VersionHolds, incarnation::Incarnation, resolve::invoked_name, versions::Selector,
};

use super::Invoker;
use crate::{InvocationError, flow};

/// Why a dead letter was not redriven. It is still there, except after a timeout, which leaves the outcome open.
#[derive(Debug, thiserror::Error)]
pub enum RedriveError {
    #[error("there is no such dead letter")]
    Missing,
    #[error("The action '{0}' no longer exists. Create it again, or purge the dead letter.")]
    ActionGone(FullyQualifiedName),
    #[error(
        "The version of the action '{0}' that the call named no longer exists. Invoke another, and purge the dead letter."
    )]
    VersionGone(FullyQualifiedName),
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
    pub async fn redrive(&self, caller: &Identity, id: ActivationId) -> Result<ActivationId, RedriveError> {
        let (namespace, context) = (&caller.namespace, &self.0.context);
        context.check_space(namespace)?;
        let (letter, payload) = self.dead_letters().get(namespace, id).await?.ok_or(RedriveError::Missing)?;
        let _permit = context.reserve_bytes(namespace, payload.work.len())?;
        let Ok(Envelope { ordering, terms: terms @ Some(_), work: Some(mut work) }) = Envelope::decode(&payload.work)
        else {
            return Err(ProposeError::Fatal(format!("the payload of dead letter {id} is unreadable")).into());
        };
        if let Input::Task(_) = &work.input {
            // A task keeps its revision, which identifies its app. Its start chooses the version.
            self.check_same_app(&work.action, work.version).await?;
        } else {
            self.choose_version(&mut work).await?;
        }
        self.renew_caller(&mut work.caller, caller);
        let new_id = ActivationId::new(clock::unix_ms());
        work.received_ms = new_id.unix_ms();
        if let Input::Task(task) = &work.input {
            self.audit_task(new_id, &work.action, &task.command).await?;
        }

        // The work keeps the id that its input is sealed with.
        let reopened =
            work.flow.take().and_then(|flow| flow::reopen(Arc::unwrap_or_clone(flow), &letter, work.received_ms));
        let enclosing = reopened.as_ref().map(flow::records_if_lost).unwrap_or_default();
        match reopened {
            Some(flow) => (work.cause, work.flow) = (Some(flow.top.record.activation_id), Some(Arc::new(flow))),
            None if work.version == Version::Unresolved => self.resolve_alone(&mut work).await?,
            None => {}
        }
        let outermost = enclosing.last().map_or(new_id, |flow| flow.activation_id);
        let replacement =
            Some(RedrivenWork { work: Envelope { ordering, terms, work: Some(work) }.encode(), enclosing });
        let allowed = context.config.backlog_limit;
        let redrive = Redrive { namespace: namespace.clone(), id, new_id, replacement, backlog_limit: allowed };
        let op = ShardOp::Retry(Arc::new(RetryOp::Redrive(redrive)));
        match context.groups.propose_shard(context.groups.shard_of(namespace), op).await? {
            ShardReply::Accepted | ShardReply::Duplicate => {
                let subject = &caller.subject;
                tracing::info!(
                    %namespace,
                    subject,
                    dead_letter = %id,
                    activation_id = %outermost,
                    "dead letter redriven"
                );
                self.dead_letters().redriven.inc();
                Ok(outermost)
            }
            ShardReply::Retry(RetryReply::NoDeadLetter) => Err(RedriveError::Missing),
            ShardReply::BacklogFull { count } => Err(InvocationError::BacklogFull { count, allowed }.into()),
            ShardReply::OrderingRefused(refusal) => {
                context.metrics.ordering.count_refusal(&refusal);
                Err(InvocationError::Ordering(refusal).into())
            }
            reply => Err(InvocationError::NotRecorded(format!("{reply:?}")).into()),
        }
    }

    /// Refuses a task that was sent to the version `sent_to` of an earlier app with the name `app`.
    async fn check_same_app(&self, app: &FullyQualifiedName, sent_to: Version) -> Result<(), RedriveError> {
        let current = Incarnation::read(&self.0.context.entities, app).await.map_err(RedriveError::Action)?;
        if current.has(sent_to) {
            return Ok(());
        }
        Err(RedriveError::Action(EntityError::conflict(format!(
            "The task's app '{app}' was deleted, and a new app of that name does not run its tasks. Purge the dead letter."
        ))))
    }

    /// A dead letter outlives its caller's key, and all users of its namespace. The subject stays, so the own work of a
    /// blocked user still does not run.
    fn renew_caller(&self, stored: &mut Caller, requester: &Identity) {
        let keys = &self.0.context.keys;
        stored.principal = match &stored.principal {
            Principal::Namespace { .. } => keys.namespace_caller(requester).principal,
            Principal::Key(uuid) if keys.credentials_of(uuid).is_some() || keys.is_blocked(&stored.subject) => return,
            Principal::Key(_) => Principal::Key(requester.uuid.clone()),
        };
    }

    /// Chooses the version of `work` as for a new call, if its namespace may still invoke it.
    async fn choose_version(&self, work: &mut Work) -> Result<(), RedriveError> {
        if work.flow.as_mut().is_some_and(|position| flow::release_conductor(Arc::make_mut(position)))
            && let Version::Pinned(revision) = work.version
        {
            work.version = Version::Routed(revision);
        }
        let (entities, caller) = (&self.0.context.entities, &work.caller.namespace);
        let name = invoked_name(&work.action, work.binding.as_ref());
        let action = entities.resolve(caller, &name).await.map_err(missing(RedriveError::ActionGone, &name))?;
        if let Version::Routed(written_at) | Version::Pinned(written_at) = work.version {
            action.check_reference(caller, &name, written_at).map_err(RedriveError::Action)?;
        }
        let version_gone = missing(RedriveError::VersionGone, &name);
        match (work.version, work.flow.as_deref()) {
            (Version::Unresolved, Some(position)) => {
                flow::resolve_again(entities, &work.call(), position).await.map_err(version_gone)?;
            }
            _ if action.action.fqn() != work.action => return Err(RedriveError::ActionGone(name.clone())),
            (Version::Pinned(revision), _) if !mistakes::makes(Mistake::RedrivesDeletedVersion) => {
                let pin = Some(Selector::Revision(revision));
                entities.resolve_version(caller, &name, pin).await.map_err(version_gone)?;
                let held = VersionHolds::new(entities.clone()).take_for_call(&work.action, revision).await;
                held.map_err(missing(RedriveError::VersionGone, &name))?;
            }
            _ => {}
        }
        if !mistakes::makes(Mistake::RedrivesSameVersion) {
            let action = action.routed();
            work.flow.iter_mut().for_each(|position| flow::reroute_conductor(Arc::make_mut(position), &action));
            if let Version::Routed(revision) = &mut work.version {
                *revision = action.revision;
            }
        }
        Ok(())
    }

    /// Resolves a component that runs without its composition, which has already continued.
    async fn resolve_alone(&self, work: &mut Work) -> Result<(), RedriveError> {
        let resolved = self.0.context.entities.resolve(&work.caller.namespace, &work.action).await;
        let action = resolved.map_err(missing(RedriveError::ActionGone, &work.action))?.routed();
        (work.action, work.binding, work.version) =
            (action.action.fqn(), action.binding.clone(), action.call_version());
        Ok(())
    }
}

/// Reports an error of resolving `name` as `gone` if it is a 404.
fn missing(
    gone: fn(FullyQualifiedName) -> RedriveError,
    name: &FullyQualifiedName,
) -> impl FnOnce(EntityError) -> RedriveError {
    move |error| match error {
        EntityError::Refused(ErrorCode::NotFound, _) => gone(name.clone()),
        error => RedriveError::Action(error),
    }
}
