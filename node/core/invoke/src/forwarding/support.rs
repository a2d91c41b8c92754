//! Finds out which nodes can run an action's kind.

use std::time::{Duration, Instant};

use protocol::{ActivationStatus, activation::Response};
use whisp_base::task;
use whisp_containers::kinds::labels;
use whisp_entities::resolved::ResolvedAction;
use whisp_transport::liveness::Member;

use super::Forwarder;
use crate::{FULL_PAUSE, job::failure};

/// How long to wait for a node of the cluster whose kinds are unknown, before concluding that no node runs a kind.
const DISCOVERY_TIMEOUT: Duration = Duration::from_secs(10);
/// A refusal takes less time than this.
const MIN_QUEUED_TIME: Duration = Duration::from_millis(100);
/// The longest pause between two attempts to forward, and so the delay until work finds a node that has joined.
const MAX_PAUSE: Duration = Duration::from_secs(1);

/// Whether another node runs a kind.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Support {
    /// A live peer does.
    Live,
    /// A peer may, because its kinds are unknown.
    Unknown,
    /// No live node meets the action's requirements, for this reason.
    Unplaceable(String),
    None,
}

/// Repeated attempts to forward work, which began at this time.
#[derive(Clone, Copy)]
pub struct Attempts(pub Instant);

impl Attempts {
    pub fn begin() -> Self {
        Self(Instant::now())
    }

    pub fn elapsed(self) -> Duration {
        self.0.elapsed()
    }

    /// Sleeps until the next attempt. The pauses double.
    pub async fn pause(self) {
        tokio::time::sleep(self.elapsed().clamp(FULL_PAUSE, MAX_PAUSE)).await;
    }
}

impl Forwarder {
    /// Whether this node can start a container for `action`.
    pub fn runs_here(&self, action: &ResolvedAction) -> bool {
        self.context.hosts(action).include_this_node()
    }

    /// Those of the live `peers` that `action` may be sent to.
    pub fn candidates<'a>(&self, peers: impl Iterator<Item = &'a Member>, action: &ResolvedAction) -> Vec<&'a Member> {
        self.context.hosts(action).among(peers)
    }

    /// The `attempts` after one that `began` at that time. Work that has waited in a queue until a share of `instances`
    /// moved was not refused meanwhile, so its attempts begin again.
    pub fn attempts_after(&self, attempts: Attempts, began: Instant, action: &ResolvedAction) -> Attempts {
        let has_waited = began.elapsed() >= MIN_QUEUED_TIME && self.context.hosts(action).cap().is_some();
        if has_waited { Attempts::begin() } else { attempts }
    }

    /// Whether a peer runs `action`, which has been refused in all `attempts`.
    pub async fn support(&self, action: &ResolvedAction, attempts: Attempts) -> Support {
        let hosts = self.context.hosts(action);
        if hosts.has_kind_here() && hosts.obstacle().is_none() {
            // This node has left it to a peer with more memory, or with a share of its instances.
            return Support::Live;
        }
        // Check this first: a node may publish its kinds in between.
        let may_learn = attempts.elapsed() < DISCOVERY_TIMEOUT && self.has_unknown_peer().await;
        if let Some(reason) = hosts.obstacle() {
            return if may_learn { Support::Unknown } else { Support::Unplaceable(reason) };
        }
        match hosts.has_kind_here() || self.context.members.peer_kinds().all().contains(label(action)) {
            true => Support::Live,
            false if may_learn => Support::Unknown,
            false => Support::None,
        }
    }

    /// Whether the kinds of a running peer are unknown. Gossip alone would miss peers right after this node's start.
    async fn has_unknown_peer(&self) -> bool {
        let groups = &self.context.groups;
        let meta = groups.store().meta();
        let Ok(Ok(sessions)) = task::blocking(move || meta.sessions()).await else { return true };
        let (live, kinds) = (self.context.members.live(), self.context.members.peer_kinds());
        let in_session = sessions.iter().filter(|newest| newest.open).map(|newest| newest.session.node);
        in_session.chain(live.iter().map(|peer| peer.node)).any(|node| node != groups.node() && !kinds.knows(node))
    }

    /// Waits until the kinds of all running peers are known, or the wait for them times out.
    pub(crate) async fn discover_kinds(&self) {
        let attempts = Attempts::begin();
        while attempts.elapsed() < DISCOVERY_TIMEOUT && self.has_unknown_peer().await {
            attempts.pause().await;
        }
    }
}

/// The response of an activation whose kind no node runs.
pub(crate) fn unsupported(action: &ResolvedAction) -> Response {
    if let Some(needed) = labels::requirement(label(action)) {
        let text = format!(
            "No live node runs this build of the action, which needs {needed}. Update the action with its code to build \
             it again, or ask the operator to provide that."
        );
        return failure(ActivationStatus::DeveloperError, &text);
    }
    let text = format!(
        "No live node runs the kind '{}'. Update the action to a kind that GET / lists, or ask the operator to install \
         its runtime or map the kind in [runtimes.interpreters].",
        action.action.exec.kind()
    );
    failure(ActivationStatus::DeveloperError, &text)
}

/// The response of an activation that cannot wait for a node that meets its requirements.
pub(crate) fn unplaceable(reason: &str) -> Response {
    failure(ActivationStatus::WhiskError, reason)
}

/// What a node gossips if it runs `action`.
pub fn label(action: &ResolvedAction) -> &str {
    action.built_label.as_deref().unwrap_or_else(|| action.action.exec.kind())
}
