//! Compares this node's load with its peers', and forwards activations to them.

use std::{
    borrow::Cow,
    sync::Arc,
    time::{Duration, Instant},
};

use protocol::{
    Activation, ActivationStatus, NodeId,
    command::AcceptedWork,
    flow::Flow,
    peer::{
        gossip::NodeLoad,
        invoke::{RanHere, RunHere, RunOutcome, RunStep, RunTask},
    },
    task::Task,
};
use rand::seq::IndexedRandom;
use whisp_containers::{
    placement::rules::{self, Known, Wish},
    pool_state::WaitCause,
};
use whisp_entities::resolved::ResolvedAction;
use whisp_transport::liveness::Member;

use super::{Owned, Scheduler, Source};
use crate::{
    FULL_PAUSE, InvocationError, Invoked,
    job::{Job, never_ran, pool_key},
    large_payloads::is_large,
};

const LOG_TARGET: &str = "node::invoke::remote";

/// Extra time for a peer to reply after the caller's deadline.
const GRACE: Duration = Duration::from_secs(3);
/// How long the owner of accepted work waits for a peer to start it.
const START_TIMEOUT: Duration = Duration::from_secs(10);
/// Forwarding stops after this many peers were unable to run the activation.
const MOST_UNABLE: usize = 3;

/// The outcome of forwarding an activation.
enum Sent {
    Answered(RunOutcome),
    /// Contact with the peer was lost; the activation may have run.
    LostWith(NodeId),
}

/// The outcome of offering accepted work to peers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Offered {
    Started,
    /// A peer queued it, but found no container within [`START_TIMEOUT`].
    TimedOut,
    /// No peer was better or took it, or contact with one was lost.
    Kept,
}

impl Scheduler {
    /// Whether `work` should pass over a local warm container: this node is draining, or it has no free core and a
    /// peer has both a free core and a warm container.
    pub fn prefers_peer(&self, work: &AcceptedWork, action: &ResolvedAction) -> bool {
        let is_saturated = self.context.busy_leases() >= usize::from(self.cores) && !self.is_brief(action);
        (is_saturated || self.context.is_draining())
            && !self.context.members.live().is_empty()
            && self.better_place(&self.own_load(work, action), action, &self.wish(work, action, None), &[]).is_some()
    }

    /// Whether locally queued `work` should try another node.
    pub fn sees_vacancy(&self, work: &AcceptedWork, action: &ResolvedAction, source: Source) -> bool {
        let cause = match (self.context.pools.wait_cause(&pool_key(work, action)), source) {
            _ if self.context.is_draining() => WaitCause::Memory,
            (Some(WaitCause::Memory | WaitCause::Deadlock), _) => WaitCause::Memory,
            // Loads do not show the other causes, so forwarded work could bounce between two nodes that both hold it.
            (None, _) | (_, Source::Peer { .. }) => return false,
            (Some(cause), _) => cause,
        };
        let (live, wish) = (self.context.members.live(), self.wish(work, action, None));
        let relieving = live.iter().filter(|peer| rules::may_relieve(cause, &peer.load, &wish));
        let others = self.candidates(relieving, action).into_iter().map(known);
        rules::has_vacancy(&self.own_load(work, action), others, &wish)
    }

    /// Runs `job` on the peer `first`, or on another that is better than this node. `None`: it is to run here, and
    /// nothing ran elsewhere.
    pub async fn run_elsewhere(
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
    pub async fn start_elsewhere(
        &self,
        owned: Owned,
        job: &Job,
        action: &ResolvedAction,
        first: Option<NodeId>,
    ) -> Offered {
        match self.send(job, action, Instant::now() + START_TIMEOUT, Some(owned), first).await {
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
        owned: Option<Owned>,
        mut first: Option<NodeId>,
    ) -> Option<Sent> {
        let groups = &self.context.groups;
        let work = &job.work;
        let accepted = owned.map(|owned| (owned.waiting.shard, owned.waiting.attempt));
        let mut wish = self.wish(work, action, owned);
        let mut unable = Vec::new();
        while unable.len() < MOST_UNABLE {
            let node =
                first.take().or_else(|| self.better_place(&self.own_load(work, action), action, &wish, &unable))?;
            let bytes = work.arguments.len();
            let reservation = is_large(bytes).then(|| self.forwarded.try_reserve(node, bytes));
            if matches!(reservation, Some(None)) {
                unable.push(node);
                continue;
            }
            let wait = deadline.saturating_duration_since(Instant::now());
            // A revision is readable shortly before its index counts as applied.
            let applied = groups.store().meta().applied().max(action.revision.unpinned().0);
            let (wait_ms, must_stay) = (wait.as_millis() as u64, wish.is_last());
            // Accepted work runs the latest revision, which may not be the one that it was accepted for.
            let sent = AcceptedWork { revision: action.revision, ..work.clone() };
            let run = RunHere { work: sent, applied, wait_ms, must_stay, accepted };
            let (peers, within) = (groups.peers(), wait + GRACE);
            let answer = match (&job.task, &job.flow, &job.stream) {
                (Some(task), ..) => peers.call(node, &RunTask { run, task: Task::clone(task) }, within).await,
                (None, None, None) => peers.call(node, &run, within).await,
                (None, None, Some(sink)) => sink.forward(peers, node, run, within).await,
                (None, Some(flow), _) => peers.call(node, &RunStep { run, flow: Flow::clone(flow) }, within).await,
            };
            match answer {
                Ok(RanHere { load, outcome }) => {
                    self.context.members.heard(node, load);
                    match outcome {
                        RunOutcome::Elsewhere if !must_stay => wish.refusals += 1,
                        // The work was queued on the peer, and capacity has since appeared elsewhere.
                        RunOutcome::Elsewhere => wish = Wish { came: Instant::now(), refusals: 0, ..wish },
                        RunOutcome::Bounced if !is_over(deadline) => unable.push(node),
                        outcome => {
                            self.load_changed.notify_one();
                            return Some(Sent::Answered(outcome));
                        }
                    }
                }
                Err(error) if error.nothing_done() => {
                    tracing::debug!(
                        target: LOG_TARGET,
                        activation_id = %work.activation_id,
                        %node,
                        %error,
                        "failed to forward activation"
                    );
                    if !self.context.is_draining() && self.runs_here(action) {
                        // This node may be the partitioned one, and would time out on every peer.
                        return None;
                    }
                    unable.push(node);
                }
                Err(error) => {
                    let id = work.activation_id;
                    tracing::warn!(target: LOG_TARGET,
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

    /// Another node, none of the `unable`, that is better for `wish` than this one with the load `own`. This
    /// node may be among the `unable`.
    pub fn better_place(
        &self,
        own: &NodeLoad,
        action: &ResolvedAction,
        wish: &Wish,
        unable: &[NodeId],
    ) -> Option<NodeId> {
        let live = self.context.members.live();
        let others = self.candidates(live.iter().filter(|other| !unable.contains(&other.node)), action);
        let loads: Vec<Cow<'_, NodeLoad>> = others.iter().map(|other| self.load_for(other, wish)).collect();
        let known = || others.iter().zip(&loads).map(|(other, load)| Known { load, ..known(other) });
        let best = |own| rules::better_place(own, known(), wish);
        if self.runs_here(action) && !unable.contains(&self.context.groups.node()) {
            return best(own);
        }
        // The work cannot stay, so any peer is better than this node, even a draining one.
        let excluded = NodeLoad { draining: true, ..NodeLoad::default() };
        best(&excluded).or_else(|| others.choose(&mut rand::rng()).map(|other| other.node))
    }

    /// The load of `peer`, which lists the action of `wish` as idle if it was left out only for lack of space. That
    /// information is older, so it no longer counts once a peer has sent the work back.
    fn load_for<'a>(&self, peer: &'a Member, wish: &Wish) -> Cow<'a, NodeLoad> {
        let is_omitted =
            wish.refusals == 0 && !peer.load.has_idle(wish.key) && self.context.members.was_warm(peer.node, wish.key);
        if is_omitted { Cow::Owned(NodeLoad { idle: vec![wish.key], ..peer.load }) } else { Cow::Borrowed(&peer.load) }
    }

    /// Fails `work` after contact with `node`, which had it, was lost.
    fn lost_with(&self, node: NodeId, work: &AcceptedWork, action: &ResolvedAction) -> Invoked {
        let response = self.context.lost_with(node);
        // This has no effect on a record that the peer already wrote.
        self.context.end_without_run(work, never_ran(work, action, response))
    }

    /// This node's load as it concerns `work`. It excludes queued accepted work, which would otherwise never get local
    /// containers.
    pub fn own_load(&self, work: &AcceptedWork, action: &ResolvedAction) -> NodeLoad {
        self.node_load(self.context.pools.load_for(&pool_key(work, action)))
    }

    /// Completes the load of the `pools` with the state of the node.
    pub fn node_load(&self, pools: NodeLoad) -> NodeLoad {
        // The format is frozen, so lossy links use the flag that has the right effect: no work and no leadership.
        let disk_short = self.context.is_impaired();
        // Workers mostly wait, so they are no load. A drain waits for them, though.
        let draining = self.context.is_draining();
        let running =
            if draining { pools.running } else { pools.running.saturating_sub(self.context.workers.leases() as u32) };
        NodeLoad { running, cores: self.cores, draining, disk_short, ..pools }
    }

    /// The placement request for `work`. It is `owned` if it is accepted work of this node.
    pub fn wish(&self, work: &AcceptedWork, action: &ResolvedAction, owned: Option<Owned>) -> Wish {
        Wish {
            key: pool_key(work, action).hash32(),
            memory_mb: action.action.limits.memory_mb,
            more_wait: owned.is_some_and(|owned| owned.has_followers),
            is_brief: self.is_brief(action),
            came: Instant::now(),
            lot: rand::random(),
            refusals: 0,
        }
    }

    /// Whether `action` is known to cost less than forwarding it.
    fn is_brief(&self, action: &ResolvedAction) -> bool {
        action.pace.is_below(rules::brief_limit(self.context.busy_leases(), self.cores))
    }
}

/// Whether `deadline` has passed, with a margin for a peer that counts whole milliseconds on its own clock.
pub(crate) fn is_over(deadline: Instant) -> bool {
    Instant::now() + FULL_PAUSE >= deadline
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
