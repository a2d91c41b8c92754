//! Sends an activation to a peer.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use protocol::{
    Activation, ActivationStatus, NodeId,
    call::ActionCall,
    flow::Flow,
    peer::invoke::{RanHere, RunHere, RunOutcome, RunStep, RunTask},
    task::Task,
};
use whisp_base::task::boxed;
use whisp_cluster::sessions::lifecycle::Waiting;
use whisp_entities::resolved::ResolvedAction;

use super::{Forwardable, Forwarder, PeerReply, REPLY_GRACE, web_call::WebCall};
use crate::{
    InvocationError, Invoked,
    job::{Job, never_ran},
    large_payloads::is_large,
};

/// How long accepted work waits on a peer. Its owner then decides again, which bounds the harm of a wrong choice.
const START_TIMEOUT: Duration = Duration::from_secs(10);
/// Work that its owner cannot run loses its place with each timeout, so it waits as long as it has waited before, up to this
/// time, which bounds the harm of a peer that makes no progress.
const MAX_START_TIMEOUT: Duration = Duration::from_secs(600);

/// A call whose caller waits until `deadline`.
pub(crate) struct BlockingCall<'a> {
    pub forwarder: &'a Forwarder,
    pub job: &'a Job,
    pub action: &'a Arc<ResolvedAction>,
    pub deadline: Instant,
}

/// Accepted work that this node owns. If a peer starts it without saying so, the shard denies a second start.
pub(crate) struct OwnedWork<'a> {
    call: BlockingCall<'a>,
    waiting: Waiting,
}

#[boxed]
impl Forwardable<Result<Invoked, InvocationError>> for BlockingCall<'_> {
    fn work(&self) -> &ActionCall {
        &self.job.work
    }

    fn action(&self) -> &Arc<ResolvedAction> {
        self.action
    }

    fn deadline(&self) -> Instant {
        self.deadline
    }

    async fn send(&self, node: NodeId, must_stay: bool) -> PeerReply<Result<Invoked, InvocationError>> {
        PeerReply::Taken(match self.run_on(node, must_stay, None).await {
            Ok(RunOutcome::Done(record)) => {
                learn_pace(self.action, &record);
                Ok(Invoked::Done(Arc::new(*record)))
            }
            Ok(RunOutcome::Accepted(id)) => Ok(Invoked::Accepted(id)),
            Ok(RunOutcome::StillRunning(id)) => Err(InvocationError::StillRunning(id)),
            Ok(RunOutcome::Recursion) => Err(InvocationError::Recursion),
            Ok(RunOutcome::Elsewhere) => return PeerReply::SentBack,
            Ok(RunOutcome::Bounced | RunOutcome::Started) => return PeerReply::Unable,
            Err(SendError::Unreachable) => return PeerReply::Unreachable,
            Err(SendError::ContactLost) => {
                let (context, work) = (&self.forwarder.context, &self.job.work);
                let record = never_ran(work, self.action, context.lost_with(node));
                // This has no effect on a record that the peer has already written.
                Ok(context.end_without_run(work, self.job.with_http_status(record, None)))
            }
        })
    }
}

impl<'a> OwnedWork<'a> {
    /// The work has `waited` so long on this node.
    pub fn new(
        forwarder: &'a Forwarder,
        job: &'a Job,
        action: &'a Arc<ResolvedAction>,
        waiting: Waiting,
        waited: Duration,
    ) -> Self {
        let deadline = Instant::now() + start_timeout(waited, forwarder.runs_here(action));
        Self { call: BlockingCall { forwarder, job, action, deadline }, waiting }
    }
}

#[boxed]
impl Forwardable<()> for OwnedWork<'_> {
    fn work(&self) -> &ActionCall {
        &self.call.job.work
    }

    fn action(&self) -> &Arc<ResolvedAction> {
        self.call.action
    }

    fn deadline(&self) -> Instant {
        self.call.deadline
    }

    async fn send(&self, node: NodeId, must_stay: bool) -> PeerReply<()> {
        // A node that stops releases its work to the shard instead.
        let stopping = &self.call.forwarder.context.stopping;
        let outcome = stopping.run_until_cancelled(self.call.run_on(node, must_stay, Some(self.waiting))).await;
        match outcome.unwrap_or(Err(SendError::Unreachable)) {
            Ok(RunOutcome::Started) => PeerReply::Taken(()),
            Ok(RunOutcome::Elsewhere) => PeerReply::SentBack,
            Ok(_) => PeerReply::Unable,
            Err(SendError::Unreachable | SendError::ContactLost) => PeerReply::Unreachable,
        }
    }
}

fn start_timeout(waited: Duration, can_run_on_owner: bool) -> Duration {
    if can_run_on_owner { START_TIMEOUT } else { waited.clamp(START_TIMEOUT, MAX_START_TIMEOUT) }
}

enum SendError {
    Unreachable,
    /// The activation may have run.
    ContactLost,
}

impl BlockingCall<'_> {
    /// The work is `accepted` if its shard has it.
    async fn run_on(&self, node: NodeId, must_stay: bool, accepted: Option<Waiting>) -> Result<RunOutcome, SendError> {
        let Self { forwarder, job, action, deadline } = self;
        let (groups, bytes) = (&forwarder.context.groups, job.work.arguments.len());
        let reservation = is_large(bytes).then(|| forwarder.in_flight.try_reserve(node, bytes));
        if matches!(reservation, Some(None)) {
            return Ok(RunOutcome::Bounced);
        }
        let wait = deadline.saturating_duration_since(Instant::now());
        // Accepted work runs the latest revision, which may not be the one that it was accepted for.
        let mut work = ActionCall { version: action.call_version(), ..job.work.clone() };
        let parentage = &mut work.lineage.chain.parentage;
        if accepted.is_some() && parentage.depth > 0 && !forwarder.context.pools.runs_parent(parentage.parent) {
            // The peer cannot tell that the work is no longer a child.
            parentage.depth = 0;
        }
        let run = RunHere {
            work,
            // A revision is readable shortly before its index counts as applied.
            applied: groups.store().meta().applied().max(action.revision.0),
            wait_ms: wait.as_millis() as u64,
            must_stay,
            accepted: accepted.map(|waiting| (waiting.shard, waiting.attempt)),
        };
        let (peers, within) = (groups.peers(), wait + REPLY_GRACE);
        let answer = match (&job.task, &job.flow, &job.responder) {
            (Some(task), ..) => peers.call(node, &RunTask { run, task: Task::clone(task) }, within).await,
            (None, None, None) => peers.call(node, &run, within).await,
            (None, None, Some(responder)) => {
                WebCall(run, responder.request().clone()).forward(peers, node, job.stream.as_ref(), within).await
            }
            (None, Some(flow), _) => peers.call(node, &RunStep { run, flow: Flow::clone(flow) }, within).await,
        };
        let id = job.work.activation_id;
        match answer {
            Ok(RanHere { load, outcome }) => {
                forwarder.context.members.heard(node, load);
                Ok(outcome)
            }
            Err(error) if error.nothing_done() => {
                tracing::debug!(activation_id = %id, %node, %error, "failed to forward activation");
                Err(SendError::Unreachable)
            }
            Err(error) => {
                tracing::warn!(
                    activation_id = %id,
                    %node,
                    %error,
                    "lost contact with peer after forwarding activation"
                );
                Err(SendError::ContactLost)
            }
        }
    }
}

/// Updates the run time estimate from a peer's `record`. A node that only forwards an action could not otherwise find
/// out that it is brief.
fn learn_pace(action: &ResolvedAction, record: &Activation) {
    if let Some(duration_ms) = record.duration_ms
        && record.response.status == ActivationStatus::Success
        && record.annotations.get("initTime").is_none()
    {
        // Records round down to milliseconds.
        action.pace.ran(Duration::from_millis(duration_ms) + Duration::from_micros(500));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn work_that_only_peers_can_run_outlasts_their_long_calls() {
        let timeouts = |can_run_on_owner| {
            let mut waited = Duration::ZERO;
            [(); 8].map(|()| {
                let timeout = start_timeout(waited, can_run_on_owner);
                waited += timeout;
                timeout.as_secs()
            })
        };
        assert_eq!(timeouts(false), [10, 10, 20, 40, 80, 160, 320, 600]);
        assert_eq!(timeouts(true), [10; 8]);
    }
}
