//! Accepts a non-blocking call: persists the activation, owned by this node, before the 202 response.

use std::{sync::Arc, time::Instant};

use protocol::{
    ActivationStatus, SessionId,
    activation::Response,
    codec,
    command::{Accept, AcceptedWork, ShardOp, ShardReply},
    messages,
};
use tokio::sync::OwnedSemaphorePermit;
use whisp_cluster::{
    raft::{PROPOSE_TIMEOUT, ProposeError},
    sessions::lifecycle::Waiting,
};

use super::{OwnedActivation, Session};
use crate::{
    entities::resolved::ResolvedAction,
    invoke::{FULL_PAUSE, InvokeError, Invoked, Invoker, failure, in_flight::ClaimGuard, never_ran, pool_key},
    telemetry::in_this_transaction,
};

impl Invoker {
    /// Persists `work` and queues or starts it. Not cancel safe: dropping it between the two steps strands the work.
    /// `_permit` covers the arguments' memory until this returns.
    pub(in crate::invoke) async fn accept(
        self,
        work: AcceptedWork,
        action: Arc<ResolvedAction>,
        _permit: Option<OwnedSemaphorePermit>,
    ) -> Result<Invoked, InvokeError> {
        if self.space().is_short() {
            return Err(InvokeError::NoSpace);
        }
        let id = work.activation_id;
        let waiting = Waiting { id, shard: self.0.parts.groups.shard_of(&work.namespace), attempt: 0 };
        // Claim the work before the shard can announce it.
        let Some(claim) = self.0.in_flight.take_new(waiting) else {
            return Err(InvokeError::NotRecorded(format!("duplicate activation id {id}")));
        };
        let key = (work.namespace.clone(), work.action.clone());
        // With a warm container, one command both accepts and starts the work.
        let must_wait =
            self.0.accepted.has_waiting(&key) || self.is_draining() || self.beyond_limits(&work, &action).is_some();
        let lease = if must_wait { None } else { self.0.parts.pools.take_warm(&pool_key(&work, &action)) };
        let (reply, session, was_fenced) = self.accept_in_session(&work, &action, lease.is_some()).await;
        match reply {
            Ok(ShardReply::Accepted | ShardReply::Duplicate) => {}
            refused => {
                if let Some(lease) = lease {
                    lease.give_back();
                }
                return Err(match refused {
                    Ok(ShardReply::BacklogFull { count }) => {
                        InvokeError::BacklogFull { count, allowed: self.0.parts.config.backlog_limit }
                    }
                    Ok(reply) => InvokeError::NotRecorded(format!("{reply:?}")),
                    Err(ProposeError::TooLarge { .. }) => InvokeError::TooLarge,
                    Err(error) => {
                        if matches!(error, ProposeError::Timeout | ProposeError::NotLeader(_)) {
                            self.withdraw(&work, &action, claim);
                        }
                        InvokeError::NotRecorded(error.to_string())
                    }
                });
            }
        }
        tracing::debug!(activation_id = %id, started = lease.is_some(), "activation accepted");
        let Some(session) = session else {
            if let Some(lease) = lease {
                lease.give_back();
            }
            return Ok(Invoked::Accepted(id));
        };
        claim.waits(waiting);
        let owned = OwnedActivation { waiting, claim };
        match lease {
            None => self.enqueue(key, owned),
            Some(lease) => {
                let held = self.reserve(&work, &action, lease);
                if was_fenced {
                    // An attempt whose reply was lost may have committed in the ended session, so ask the shard.
                    let invoker = self.clone();
                    self.background(in_this_transaction(async move {
                        invoker.start(owned, work, action, held).await;
                    }));
                } else {
                    self.spawn_run(work, action, held, owned.claim, session);
                }
            }
        }
        Ok(Invoked::Accepted(id))
    }

    /// Proposes `work` in the current session, retrying in the next if it was fenced. Returns the reply, the last
    /// session used, and whether an earlier attempt was fenced.
    async fn accept_in_session(
        &self,
        work: &AcceptedWork,
        action: &ResolvedAction,
        started: bool,
    ) -> (Result<ShardReply, ProposeError>, Option<Session>, bool) {
        let deadline = Instant::now() + PROPOSE_TIMEOUT;
        let mut was_fenced = false;
        loop {
            let session = self.session();
            let (id, limit) = (session.as_ref().map(|session| session.id), self.0.parts.config.backlog_limit);
            let reply = self.propose_accept(work, action, id, started, limit).await;
            let is_fenced = matches!(reply, Ok(ShardReply::SessionFenced));
            if !is_fenced && session.is_some() || self.is_stopping() || Instant::now() >= deadline {
                return (reply, session, was_fenced);
            }
            was_fenced |= is_fenced;
            tokio::time::sleep(FULL_PAUSE).await;
        }
    }

    /// Finishes `work` in case its acceptance still commits. The caller got an error and may retry. Without this, the
    /// work would never be scheduled and would count against the backlog forever.
    fn withdraw(&self, work: &AcceptedWork, action: &ResolvedAction, claim: ClaimGuard) {
        let response = failure(ActivationStatus::WhiskError, messages::RESOURCE_PROVISION_ERROR);
        let record = never_ran(work, action, response);
        let invoker = self.clone();
        self.background(async move {
            if let Some(place) = invoker.0.parts.records.place(&record, true).await {
                invoker.0.parts.records.finish(Arc::new(record), false, place, claim).await;
            }
        });
    }

    /// `started` means that the work already has a container and is never rerun, so its payload is not stored.
    /// `backlog_limit` caps the namespace's unfinished activations.
    pub(in crate::invoke) async fn propose_accept(
        &self,
        work: &AcceptedWork,
        action: &ResolvedAction,
        owner: Option<SessionId>,
        started: bool,
        backlog_limit: u32,
    ) -> Result<ShardReply, ProposeError> {
        let parts = &self.0.parts;
        let owner = owner.ok_or(ProposeError::Stopped)?;
        // The response is filled in when the node is lost.
        let pending = Response { status: ActivationStatus::WhiskError, result: None, size: None };
        let accept = Accept {
            owner,
            work: if started { Vec::new() } else { codec::encode(work) },
            if_lost: never_ran(work, action, pending),
            started,
            backlog_limit,
        };
        let shard = parts.groups.shard_of(&work.namespace);
        parts.groups.propose_shard(shard, ShardOp::Accept(Arc::new(accept))).await
    }
}
