//! Actions whose kind this node cannot run: finds out whether a peer can, forwards blocking calls until one has, and
//! tells peers and the operator which kinds run where.

use std::{
    collections::BTreeSet,
    sync::Arc,
    time::{Duration, Instant},
};

use protocol::{ActivationStatus, NodeId, activation::Response, entity::Exec, messages};
use tokio::sync::OwnedSemaphorePermit;
use whisp_base::task;
use whisp_containers::{backend::Backend, kinds::BUILTIN};
use whisp_transport::liveness::Member;

use super::{FULL_PAUSE, InvocationError, Invoked, Invoker, Job, Parts, failure, never_ran, remote::is_over};
use crate::entities::resolved::ResolvedAction;

/// How often the back end is asked for its kinds, which change when an interpreter is removed.
const REFRESH_INTERVAL: Duration = Duration::from_secs(1);
/// How long to wait for a node of the cluster whose kinds are unknown, before concluding that no node runs a kind.
const DISCOVERY_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a blocking call is retried while the nodes that run its kind refuse it. Gossip detects a dead node sooner.
const REFUSAL_TIMEOUT: Duration = Duration::from_secs(3);
/// Maximum delay between attempts to forward.
const MAX_BACKOFF: Duration = Duration::from_secs(1);

/// Whether another node runs a kind.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Support {
    /// A live peer does.
    Live,
    /// A peer may, because its kinds are unknown.
    Unknown,
    None,
}

/// The state of repeated attempts to forward one activation.
pub(super) struct Attempts {
    since: Instant,
    backoff: Duration,
}

impl Attempts {
    pub fn new() -> Self {
        Self { since: Instant::now(), backoff: FULL_PAUSE }
    }

    pub async fn pause(&mut self) {
        tokio::time::sleep(self.backoff).await;
        self.backoff = (2 * self.backoff).min(MAX_BACKOFF);
    }
}

impl Invoker {
    /// Whether this node can start a container for `action`.
    pub(super) fn runs_here(&self, action: &ResolvedAction) -> bool {
        managed_kind(action).is_none_or(|kind| self.members().runs_here(kind))
    }

    /// Whether `node` has said that it cannot run `action`.
    pub(super) fn is_unable(&self, node: NodeId, action: &ResolvedAction) -> bool {
        managed_kind(action).is_some_and(|kind| self.members().peer_kinds().runs(node, kind) == Some(false))
    }

    /// Those of the live `peers` that `action` may be sent to. A peer whose kinds are unknown counts, unless this node
    /// cannot run the action and knows a peer that can.
    pub(super) fn candidates<'a>(
        &self,
        peers: impl Iterator<Item = &'a Member>,
        action: &ResolvedAction,
    ) -> Vec<&'a Member> {
        let Some(kind) = managed_kind(action) else { return peers.collect() };
        let kinds = self.members().peer_kinds();
        let mut candidates: Vec<_> = peers.filter(|peer| kinds.runs(peer.node, kind) != Some(false)).collect();
        if candidates.iter().any(|peer| kinds.knows(peer.node)) && !self.runs_here(action) {
            candidates.retain(|peer| kinds.knows(peer.node));
        }
        candidates
    }

    /// Whether a peer runs `action`, which has been refused in all `attempts`.
    pub(super) async fn support(&self, action: &ResolvedAction, attempts: &Attempts) -> Support {
        // Check this first: a node may publish its kinds in between.
        let may_learn = attempts.since.elapsed() < DISCOVERY_TIMEOUT && self.has_unknown_peer().await;
        match self.members().peer_kinds().all().contains(action.action.exec.kind()) {
            true => Support::Live,
            false if may_learn => Support::Unknown,
            false => Support::None,
        }
    }

    /// Whether the kinds of a running peer are unknown. Gossip alone would miss peers right after this node's start.
    async fn has_unknown_peer(&self) -> bool {
        let groups = &self.0.parts.groups;
        let meta = groups.store().meta();
        let Ok(Ok(sessions)) = task::blocking(move || meta.sessions()).await else { return true };
        let (live, kinds) = (self.members().live(), self.members().peer_kinds());
        let in_session = sessions.iter().filter(|newest| newest.open).map(|newest| newest.session.node);
        in_session.chain(live.iter().map(|peer| peer.node)).any(|node| node != groups.node() && !kinds.knows(node))
    }

    /// Runs the blocking call `job` on a peer, because this node lacks its kind. `permit` covers the arguments' memory.
    pub(super) async fn run_on_peer(
        self,
        job: Box<Job>,
        mut action: Arc<ResolvedAction>,
        permit: Option<OwnedSemaphorePermit>,
        deadline: Instant,
    ) -> Result<Invoked, InvocationError> {
        let (work, mut attempts) = (&job.work, Attempts::new());
        loop {
            if let Some(outcome) = self.run_elsewhere(&job, &action, deadline, None).await {
                return outcome;
            }
            let fail = |response| Ok(self.end_without_run(work, never_ran(work, &action, response)));
            // Peers refuse a revision that was replaced after the call arrived.
            match self.0.parts.entities.action_for(work).await {
                Ok(None) => return fail(failure(ActivationStatus::ApplicationError, messages::ACTION_REMOVED)),
                Ok(Some(latest)) if latest.revision != action.revision => {
                    if self.runs_here(&latest) || latest.action_type != action.action_type {
                        break;
                    }
                    action = latest;
                    continue;
                }
                Ok(Some(_)) | Err(_) => {}
            }
            match self.support(&action, &attempts).await {
                Support::None => return fail(unsupported(&action)),
                _ if is_over(deadline) => break,
                Support::Live if attempts.since.elapsed() >= REFUSAL_TIMEOUT => {
                    return Err(InvocationError::Overloaded);
                }
                Support::Live | Support::Unknown => attempts.pause().await,
            }
        }
        self.accept(*job, action, permit).await
    }

    /// Publishes the kinds of `backend` now, and returns the endless task that keeps them up to date.
    pub(crate) fn publish_kinds(&self, backend: Arc<dyn Backend>) -> impl Future<Output = ()> + use<> {
        let members = self.members().clone();
        members.publish_kinds(&backend.kinds());
        async move {
            let mut before = backend.kinds();
            loop {
                tokio::time::sleep(REFRESH_INTERVAL).await;
                let backend = Arc::clone(&backend);
                let Ok(kinds) = task::blocking(move || backend.kinds()).await else { continue };
                for kind in before.iter().filter(|kind| !kinds.contains(kind)) {
                    tracing::warn!(kind, "the interpreter of a kind was removed; `whisp status` shows the remedy");
                }
                members.publish_kinds(&kinds);
                before = kinds;
            }
        }
    }

    /// Logs [`Self::kind_warnings`] once the peers' kinds are known.
    pub(crate) async fn log_kind_warnings(self) {
        let mut attempts = Attempts::new();
        while attempts.since.elapsed() < DISCOVERY_TIMEOUT && self.has_unknown_peer().await {
            attempts.pause().await;
        }
        for warning in self.kind_warnings().await {
            tracing::warn!("{warning}");
        }
    }

    /// A warning for each kind of stored actions that no live node runs. There is none while a live peer has not said
    /// what it runs.
    pub(crate) async fn kind_warnings(&self) -> Vec<String> {
        let Parts { entities, remote, .. } = &self.0.parts;
        let stored = match entities.stored_kinds().await {
            Ok(stored) => stored,
            Err(error) => return vec![format!("cannot check the kinds of stored actions: {error}")],
        };
        let peers = remote.members.peer_kinds();
        if remote.members.live().iter().any(|peer| !peers.knows(peer.node)) {
            return Vec::new();
        }
        let elsewhere: BTreeSet<&str> = peers.all();
        let is_missing = |kind: &str| {
            !remote.members.runs_here(kind) && !elsewhere.contains(kind) && !entities.kinds().is_deprecated(kind)
        };
        let warnings = stored.iter().filter(|(kind, _)| is_missing(kind)).map(|(kind, usage)| {
            let others = if usage.actions > 1 { format!(" and {} more", usage.actions - 1) } else { String::new() };
            format!(
                "no live node runs {kind}, the kind of the action {}{others}: install its runtime or map the kind in \
                 [runtimes.interpreters] and restart a node, or update the actions to another kind",
                usage.example
            )
        });
        warnings.collect()
    }
}

/// The response of an activation whose kind no node runs.
pub(super) fn unsupported(action: &ResolvedAction) -> Response {
    let text = format!(
        "No live node runs the kind '{}'. Update the action to a kind that GET / lists, or ask the operator to install \
         its runtime or map the kind in [runtimes.interpreters].",
        action.action.exec.kind()
    );
    failure(ActivationStatus::DeveloperError, &text)
}

/// `None` for a blackbox action: every back end offers that kind, and decides by the image. Likewise for a built-in one.
fn managed_kind(action: &ResolvedAction) -> Option<&str> {
    match &action.action.exec {
        Exec::Managed { kind, .. } => (kind != BUILTIN).then_some(kind),
        Exec::Blackbox { .. } | Exec::Sequence { .. } => None,
    }
}
