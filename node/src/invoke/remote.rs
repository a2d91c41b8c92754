//! Forwards activations to other nodes and runs the ones they forward.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use protocol::{
    Activation, ActivationStatus, NodeId, ShardId,
    command::AcceptedWork,
    flow::Flow,
    peer::{
        gossip::NodeLoad,
        invoke::{RanHere, RunHere, RunOutcome, RunStep},
    },
};
use rand::seq::IndexedRandom;
use tokio::sync::Notify;
use whisp_cluster::sessions::lifecycle::Waiting;
use whisp_containers::placement::rules::{self, Known, Wish};
use whisp_transport::liveness::{Member, Members};

use super::{
    FULL_PAUSE, InvocationError, Invoked, Invoker, Job, Parts, failure, never_ran, pool_key, stream::Sink, transaction,
};
use crate::{entities::resolved::ResolvedAction, telemetry::in_transaction};

/// Extra time for a peer to reply after the caller's deadline.
const GRACE: Duration = Duration::from_secs(3);
/// How long the owner of accepted work waits for a peer to start it.
const START_TIMEOUT: Duration = Duration::from_secs(10);
/// How long the receiver waits to reach the sender's applied index.
const CATCH_UP: Duration = Duration::from_millis(500);
/// Forwarding stops after this many peers were unable to run the activation.
const MOST_UNABLE: usize = 3;
/// Interval between load reports.
const LOAD_REPORT_INTERVAL: Duration = Duration::from_millis(200);

/// The outcome of forwarding an activation.
enum Sent {
    Answered(RunOutcome),
    /// Contact with the peer was lost; the activation may have run.
    LostWith(NodeId),
}

/// The outcome of offering accepted work to peers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Offered {
    Started,
    /// A peer queued it, but found no container within [`START_TIMEOUT`].
    TimedOut,
    /// No peer was better or took it, or contact with one was lost.
    Kept,
}

/// What placement needs to know.
pub struct Remote {
    pub members: Members,
    /// Is this node to take no new work?
    draining: Arc<AtomicBool>,
    /// This node's CPU core count.
    cores: u16,
    /// Wakes one local waiter to check for capacity on other nodes.
    pub(super) load_changed: Notify,
}

impl Remote {
    pub fn new(members: Members, draining: Arc<AtomicBool>) -> Self {
        let cores = std::thread::available_parallelism().map_or(1, |cores| cores.get() as u16);
        Self { members, draining, cores, load_changed: Notify::new() }
    }
}

impl Invoker {
    /// Whether `work` should pass over a local warm container: this node is draining, or it has no free core and a
    /// peer has both a free core and a warm container.
    pub(super) fn prefers_peer(&self, work: &AcceptedWork, action: &ResolvedAction) -> bool {
        let Parts { pools, remote, .. } = &self.0.parts;
        let is_saturated = pools.leases() >= usize::from(remote.cores) && !self.is_brief(action);
        (is_saturated || self.is_draining())
            && !remote.members.live().is_empty()
            && self.better_place(&self.own_load(work, action), action, &self.wish(work, action, false), &[]).is_some()
    }

    /// Is this node to take no new work, if another can?
    pub fn is_draining(&self) -> bool {
        self.0.parts.remote.draining.load(Ordering::SeqCst) || self.is_stopping()
    }

    /// Whether locally queued `work` should try another node.
    pub(super) fn sees_vacancy(&self, work: &AcceptedWork, action: &ResolvedAction) -> bool {
        let Parts { pools, remote, .. } = &self.0.parts;
        if !self.is_draining() && !pools.lacks_memory(&pool_key(work, action)) {
            return false;
        }
        let live = remote.members.live();
        let others = self.candidates(live.iter(), action).into_iter().map(known);
        rules::has_vacancy(&self.own_load(work, action), others, &self.wish(work, action, false))
    }

    /// Runs `job` on the peer `first`, or on another that is better than this node. `None`: it is to run here, and
    /// nothing ran elsewhere.
    pub(super) async fn run_elsewhere(
        &self,
        job: &Job,
        action: &ResolvedAction,
        deadline: Instant,
        first: Option<NodeId>,
    ) -> Option<Result<Invoked, InvocationError>> {
        match self.send(job, action, deadline, None, first).await? {
            Sent::Answered(RunOutcome::Done(record)) => {
                learn_pace(action, &record);
                Some(Ok(Invoked::Done(Arc::new(*record))))
            }
            Sent::Answered(RunOutcome::Accepted(id)) => Some(Ok(Invoked::Accepted(id))),
            Sent::Answered(RunOutcome::StillRunning(id)) => Some(Err(InvocationError::StillRunning(id))),
            Sent::Answered(RunOutcome::Bounced | RunOutcome::Elsewhere | RunOutcome::Started) => None,
            Sent::LostWith(node) => Some(Ok(self.lost_with(node, &job.work, action))),
        }
    }

    /// Starts this node's accepted work on a better node, if any. If a peer started it without saying so, the shard
    /// denies a second start.
    pub(super) async fn start_elsewhere(
        &self,
        waiting: Waiting,
        job: &Job,
        action: &ResolvedAction,
        first: Option<NodeId>,
    ) -> Offered {
        let accepted = Some((waiting.shard, waiting.attempt));
        match self.send(job, action, Instant::now() + START_TIMEOUT, accepted, first).await {
            Some(Sent::Answered(RunOutcome::Started)) => Offered::Started,
            Some(Sent::Answered(RunOutcome::Bounced)) => Offered::TimedOut,
            _ => Offered::Kept,
        }
    }

    /// Sends `job` to `first` or the best peer, then to the next if that one sends it back or cannot run it. Returns
    /// `None` if the work stays on this node.
    async fn send(
        &self,
        job: &Job,
        action: &ResolvedAction,
        deadline: Instant,
        accepted: Option<(ShardId, u32)>,
        mut first: Option<NodeId>,
    ) -> Option<Sent> {
        let Parts { groups, remote, .. } = &self.0.parts;
        let work = &job.work;
        let mut wish = self.wish(work, action, accepted.is_some());
        let mut unable = Vec::new();
        while unable.len() < MOST_UNABLE {
            let node =
                first.take().or_else(|| self.better_place(&self.own_load(work, action), action, &wish, &unable))?;
            let wait = deadline.saturating_duration_since(Instant::now());
            // A revision is readable shortly before its index counts as applied.
            let applied = groups.store().meta().applied().max(action.revision.unpinned().0);
            let (wait_ms, must_stay) = (wait.as_millis() as u64, wish.is_last());
            // Accepted work runs the latest revision, which may not be the one that it was accepted for.
            let sent = AcceptedWork { revision: action.revision, ..work.clone() };
            let run = RunHere { work: sent, applied, wait_ms, must_stay, accepted };
            let (peers, within) = (groups.peers(), wait + GRACE);
            let answer = match (&job.flow, &job.stream) {
                (None, None) => peers.call(node, &run, within).await,
                (None, Some(sink)) => sink.forward(peers, node, run, within).await,
                (Some(flow), _) => peers.call(node, &RunStep { run, flow: Flow::clone(flow) }, within).await,
            };
            match answer {
                Ok(RanHere { load, outcome }) => {
                    remote.members.heard(node, load);
                    match outcome {
                        RunOutcome::Elsewhere if !must_stay => wish.refusals += 1,
                        // The work was queued on the peer, and capacity has since appeared elsewhere.
                        RunOutcome::Elsewhere => wish = Wish { came: Instant::now(), refusals: 0, ..wish },
                        RunOutcome::Bounced if !is_over(deadline) => unable.push(node),
                        outcome => {
                            remote.load_changed.notify_one();
                            return Some(Sent::Answered(outcome));
                        }
                    }
                }
                Err(error) if error.nothing_done() => {
                    tracing::debug!(activation_id = %work.activation_id, %node, %error, "failed to forward activation");
                    if !self.is_draining() && self.runs_here(action) {
                        // This node may be the partitioned one, and would time out on every peer.
                        return None;
                    }
                    unable.push(node);
                }
                Err(error) => {
                    let id = work.activation_id;
                    tracing::warn!(
                        activation_id = %id,
                        %node,
                        %error,
                        "lost contact with peer after forwarding activation"
                    );
                    return Some(Sent::LostWith(node));
                }
            }
        }
        None
    }

    /// Another node, none of the `unable`, that is better for `wish` than this one with the load `own`.
    pub(super) fn better_place(
        &self,
        own: &NodeLoad,
        action: &ResolvedAction,
        wish: &Wish,
        unable: &[NodeId],
    ) -> Option<NodeId> {
        let live = self.0.parts.remote.members.live();
        let others = self.candidates(live.iter().filter(|other| !unable.contains(&other.node)), action);
        let best = |own| rules::better_place(own, others.iter().copied().map(known), wish);
        if self.runs_here(action) {
            return best(own);
        }
        // The work cannot stay, so any peer is better than this node, even a draining one.
        let excluded = NodeLoad { draining: true, ..NodeLoad::default() };
        best(&excluded).or_else(|| others.choose(&mut rand::rng()).map(|other| other.node))
    }

    /// Fails `work` after contact with `node`, which had it, was lost.
    fn lost_with(&self, node: NodeId, work: &AcceptedWork, action: &ResolvedAction) -> Invoked {
        let table = self.0.parts.groups.node_table().map(|table| table.value.0).unwrap_or_default();
        let name = table.iter().find(|entry| entry.node == node).map_or("", |entry| &entry.name);
        let text = format!("The node '{name}' was lost while it ran this activation.");
        let response = failure(ActivationStatus::WhiskError, &text);
        // This has no effect on a record that the peer already wrote.
        self.end_without_run(work, never_ran(work, action, response))
    }

    /// Registers the handlers for forwarded activations.
    pub fn run_for_others(&self) {
        let (peers, runtime) = (self.0.parts.groups.peers(), &self.0.parts.background);
        let invoker = self.clone();
        peers.serve(runtime, move |caller, call: RunHere| invoker.clone().serve(caller.node, call, None, None));
        self.stream_for_others();
        let invoker = self.clone();
        peers.serve(runtime, move |caller, call: RunStep| {
            invoker.clone().serve(caller.node, call.run, Some(Arc::new(call.flow)), None)
        });
    }

    pub(super) async fn serve(
        self,
        sender: Option<NodeId>,
        call: RunHere,
        flow: Option<Arc<Flow>>,
        stream: Option<Sink>,
    ) -> RanHere {
        // Register the task before checking for shutdown, as in `invoke`.
        let _under_way = self.0.tasks.token();
        let action = if self.is_stopping() { None } else { self.forwarded_action(&call).await };
        let key = action.as_ref().map(|action| pool_key(&call.work, action));
        let outcome = match action {
            Some(action) => {
                in_transaction(transaction(&call.work), self.run_for(sender, call, action, flow, stream)).await
            }
            None => RunOutcome::Bounced,
        };
        let pools = &self.0.parts.pools;
        if let Some(key) = key {
            // The reply overtakes the container's return. Reporting it as busy would give the next call a cold start.
            let is_returning = matches!(&outcome, RunOutcome::Done(record) if keeps_container(record));
            pools.publish_action(&key, is_returning);
        }
        let load = self.node_load(pools.published_load());
        RanHere { load: self.with_accepted(load), outcome }
    }

    /// The action of `call`, if this node has its revision and can run it.
    async fn forwarded_action(&self, call: &RunHere) -> Option<Arc<ResolvedAction>> {
        let (parts, work) = (&self.0.parts, &call.work);
        parts.groups.applied(call.applied, CATCH_UP).await.ok()?;
        let action = parts.entities.action_for(work).await.ok()??;
        (action.revision == work.revision && self.runs_here(&action)).then_some(action)
    }

    async fn run_for(
        &self,
        sender: Option<NodeId>,
        call: RunHere,
        action: Arc<ResolvedAction>,
        flow: Option<Arc<Flow>>,
        stream: Option<Sink>,
    ) -> RunOutcome {
        let RunHere { work, wait_ms, must_stay, accepted, .. } = call;
        let own = self.with_accepted(self.own_load(&work, &action));
        if !must_stay && self.better_place(&own, &action, &self.wish(&work, &action, false), &[]).is_some() {
            return RunOutcome::Elsewhere;
        }
        let (id, deadline) = (work.activation_id, Instant::now() + Duration::from_millis(wait_ms));
        let job = Job { work, flow, stream };
        if let Some((shard, attempt)) = accepted {
            return self.start_for_owner(sender, Waiting { id, shard, attempt }, job, action, deadline).await;
        }
        match self.run_blocking(Box::new(job), action, None, deadline, false).await {
            Ok(Invoked::Done(record)) => RunOutcome::Done(Box::new(Arc::unwrap_or_clone(record))),
            Ok(Invoked::Accepted(id)) => RunOutcome::Accepted(id),
            Err(InvocationError::StillRunning(_)) => RunOutcome::StillRunning(id),
            Err(InvocationError::SentBack) => RunOutcome::Elsewhere,
            Err(_) => RunOutcome::Bounced,
        }
    }

    /// How busy this node is now. This visits every action, so it is not for the path of a call.
    pub fn load(&self) -> NodeLoad {
        self.with_accepted(self.node_load(self.0.parts.pools.load(0)))
    }

    /// This node's load as it concerns `work`. It excludes queued accepted work, which would otherwise never get local
    /// containers.
    fn own_load(&self, work: &AcceptedWork, action: &ResolvedAction) -> NodeLoad {
        self.node_load(self.0.parts.pools.load_for(&pool_key(work, action)))
    }

    /// Completes the load of the `pools` with the state of the node.
    pub(super) fn node_load(&self, pools: NodeLoad) -> NodeLoad {
        let (draining, disk_short) = (self.is_draining(), self.space().was_short());
        NodeLoad { cores: self.0.parts.remote.cores, draining, disk_short, ..pools }
    }

    fn with_accepted(&self, load: NodeLoad) -> NodeLoad {
        NodeLoad { queued: load.queued + self.queued() as u32, ..load }
    }

    /// The placement request for `work`. `is_owned`: it is accepted work of this node.
    pub(super) fn wish(&self, work: &AcceptedWork, action: &ResolvedAction, is_owned: bool) -> Wish {
        Wish {
            key: pool_key(work, action).hash32(),
            memory_mb: action.action.limits.memory_mb,
            more_wait: is_owned && self.0.accepted.has_waiting(&(work.namespace.clone(), work.action.clone())),
            is_brief: self.is_brief(action),
            came: Instant::now(),
            lot: rand::random(),
            refusals: 0,
        }
    }

    /// Whether `action` is known to cost less than forwarding it.
    fn is_brief(&self, action: &ResolvedAction) -> bool {
        let Parts { pools, remote, .. } = &self.0.parts;
        action.pace.is_below(rules::brief_limit(pools.leases(), remote.cores))
    }

    /// Periodically publishes this node's load and wakes a waiter to check the peers' load. Never returns.
    pub async fn tell_load(self) {
        loop {
            self.0.parts.remote.members.publish(self.load());
            self.0.parts.remote.load_changed.notify_one();
            tokio::time::sleep(LOAD_REPORT_INTERVAL).await;
        }
    }
}

/// Whether `deadline` has passed, with a margin for a peer that counts whole milliseconds on its own clock.
pub(super) fn is_over(deadline: Instant) -> bool {
    Instant::now() + FULL_PAUSE >= deadline
}

fn keeps_container(record: &Activation) -> bool {
    matches!(record.response.status, ActivationStatus::Success | ActivationStatus::ApplicationError)
}

fn known(member: &Member) -> Known<'_> {
    Known { node: member.node, load: &member.load, heard: member.heard }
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
