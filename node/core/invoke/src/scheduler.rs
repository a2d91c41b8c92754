//! Takes work for which a task waits through its action's queue: blocking calls, requests to apps, and what peers forward.
//!
//! The [queue](whisp_containers::queue) decides where work runs, but does no I/O, so the task that waits for the work
//! carries out the decision. [`Scheduler::wait`] queues the work and returns the queue's answer: a container, a
//! redirect or a refusal. [`Scheduler::follow`] acts on that answer, and sends the work to a peer if the queue has
//! chosen one.
//!
//! Nothing has run when the queue answers, so the work can still go elsewhere. Work that no peer takes comes back as
//! [`Scheduled::Returned`]. The lanes order entries by their position and first arrival, so work that is queued again
//! with those values returns to its place.

use std::{sync::Arc, time::Instant};

use protocol::call::ActionCall;
use whisp_containers::{
    AcquireError, Lease,
    backend::CreateError,
    pool::Assignment,
    queue::{Entry, Redirect},
};
use whisp_entities::resolved::ResolvedAction;

use crate::{
    context::Context,
    error::recursion_failure,
    forwarding::{Forwardable, Forwarder},
    job::{Job, is_unchanged},
    shortage::Shortages,
};

pub struct Scheduler {
    pub context: Arc<Context>,
    pub forwarder: Arc<Forwarder>,
    pub shortages: Arc<Shortages>,
}

/// How the wait in the queue has ended.
#[allow(clippy::large_enum_variant, reason = "the large variant is the usual one, and a box would cost every call")]
pub enum Scheduled<Outcome> {
    /// A container of this node, or the reason why there is none.
    Here(Result<Lease, AcquireError>),
    /// A peer has taken the work.
    Forwarded(Outcome),
    /// The work is still here. The caller decides whether it is resolved again, fails, or returns to the queue.
    Returned,
}

impl Scheduler {
    pub(crate) fn new(context: Arc<Context>, shortages: Arc<Shortages>) -> Self {
        Self { forwarder: Arc::new(Forwarder::new(Arc::clone(&context))), context, shortages }
    }

    /// Queues `work` as `entry` until `deadline`. Cancel safe.
    pub async fn wait(
        &self,
        work: &ActionCall,
        action: &Arc<ResolvedAction>,
        entry: Entry,
        deadline: Instant,
    ) -> Assignment {
        let queued = self.context.pools.enqueue(self.forwarder.queue_request(work, action, entry));
        queued.wait(Some(deadline)).await
    }

    /// Follows the queue's `assignment` of `call`, which this node has received or owns. Not cancel safe.
    ///
    /// `could_create` is whether the node could create containers when the call was queued.
    pub async fn follow<Outcome: Send>(
        &self,
        call: &dyn Forwardable<Outcome>,
        assignment: Assignment,
        could_create: bool,
    ) -> Scheduled<Outcome> {
        let (peer, otherwise) = match assignment {
            Assignment::Container(lease) => return Scheduled::Here(Ok(lease)),
            Assignment::Redirect(Redirect::Peer(peer)) => (Some(peer), Scheduled::Returned),
            Assignment::Redirect(Redirect::Recheck | Redirect::Shard) => return Scheduled::Returned,
            // Nothing ran, so work that was placed here just before the node broke can still go to a peer.
            Assignment::Refused(error) if could_create && self.has_just_broken(&error).await => {
                (None, Scheduled::Here(Err(error)))
            }
            Assignment::Refused(error) => return Scheduled::Here(Err(error)),
            Assignment::Recursion => return Scheduled::Here(Err(recursion_failure())),
        };
        self.forwarder.forward(call, peer, Vec::new()).await.map_or(otherwise, Scheduled::Forwarded)
    }

    /// Whether `error` shows that this node can no longer create containers, while it has peers.
    pub(crate) async fn has_just_broken(&self, error: &AcquireError) -> bool {
        matches!(error, AcquireError::Create(CreateError::Platform(_) | CreateError::NeedsCache))
            && !self.context.members.live().is_empty()
            && self.context.pools.trial_fails().await
    }

    /// Whether `job` still resolves to `action` on this node.
    pub async fn is_current(&self, job: &Job, action: &Arc<ResolvedAction>) -> bool {
        let current = job.action(&self.context.entities).await;
        current.is_ok_and(|current| current.is_some_and(|current| is_unchanged(action, &current)))
    }
}
