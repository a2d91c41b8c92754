//! From a call that does not wait to its 202: the activation is durable, and this node owns it.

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

use super::{Mine, Session};
use crate::{
    entities::resolved::ResolvedAction,
    invoke::{FULL_PAUSE, InvokeError, Invoked, Invoker, failure, in_flight::Hold, never_ran, pool_key},
    telemetry::in_this_transaction,
};

impl Invoker {
    /// Makes `work` durable and answers; it is placed afterwards. Not to be dropped between the two: that would strand the
    /// work. `_room` is for its arguments, which are not kept here.
    pub(in crate::invoke) async fn accept(
        self,
        work: AcceptedWork,
        action: Arc<ResolvedAction>,
        _room: Option<OwnedSemaphorePermit>,
    ) -> Result<Invoked, InvokeError> {
        if self.space().is_short() {
            return Err(InvokeError::NoSpace);
        }
        let id = work.activation_id;
        let waiting = Waiting { id, shard: self.0.parts.groups.shard_of(&work.namespace), attempt: 0 };
        // Before the shard can speak of it.
        let Some(hold) = self.0.in_hand.take_new(waiting) else {
            return Err(InvokeError::NotRecorded(format!("duplicate activation id {id}")));
        };
        let key = (work.namespace.clone(), work.action.clone());
        // With a container in hand one command does both: accept and start.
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
                            self.withdraw(&work, &action, hold);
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
        hold.waits(waiting);
        let mine = Mine { waiting, hold };
        match lease {
            None => self.enqueue(key, mine),
            Some(lease) => {
                let held = self.hold(&work, &action, lease);
                if was_fenced {
                    // An answer that was lost may have been the first, in a session that has ended: the shard knows.
                    let invoker = self.clone();
                    self.background(in_this_transaction(async move {
                        invoker.start(mine, work, action, held).await;
                    }));
                } else {
                    self.run_beside(work, action, held, mine.hold, session);
                }
            }
        }
        Ok(Invoked::Accepted(id))
    }

    /// Proposes `work` in the session that there is. If that turns out to have ended, another begins soon. Returns the last session
    /// in which it was proposed, if there is one, and whether there were others before.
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

    /// Ends `work`, should its acceptance still be committed: its caller was told that it is not recorded, and may send
    /// it again. Else it would stay in its shard without anyone to place it, and count for ever.
    fn withdraw(&self, work: &AcceptedWork, action: &ResolvedAction, hold: Hold) {
        let response = failure(ActivationStatus::WhiskError, messages::RESOURCE_PROVISION_ERROR);
        let record = never_ran(work, action, response);
        let invoker = self.clone();
        self.background(async move {
            if let Some(place) = invoker.0.parts.records.place(&record, true).await {
                invoker.0.parts.records.finish(Arc::new(record), false, place, hold).await;
            }
        });
    }

    /// `started`: it runs at once on a container that is held, and never again, so that its payload need not be kept.
    /// `backlog_limit`: most unfinished activations of its namespace.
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
