//! Takes one accepted activation to its start or its end, as a state machine without I/O or a clock.
//!
//! ```text
//!            ┌───────── Place or Acquire a container ◄──┐
//!            ▼                                          │ it has none that fits
//! queue → Decide ──► may run ───────────────────────────┤
//!          ▲ │                                          ├─ not granted → Grant ─┐
//!          │ ├─────► is a flow → Expand                 └─ granted → Run        │
//!          │ └─────► rejected → Grant → End                                     │
//!          └────────────────────────────────────────────────────────────────────┘
//! ```
//!
//! Every wait is followed by a new decision, so `Run` comes only directly after one. Work that leaves the machine
//! without running or ending stays in its shard, for another node or session.

use std::sync::Arc;

use whisp_entities::resolved::ResolvedAction;

use crate::{
    job::is_unchanged,
    start::{Rejection, Verdict},
};

/// `S` is the session in which the shard has granted the start.
pub(super) struct Machine<S> {
    grant: Option<S>,
    /// Set for work that another node owns: the action for which that node prepared the arguments.
    offered: Option<Arc<ResolvedAction>>,
    /// The end that waits for the grant. A peer may be running the work, so ending it needs a grant too.
    rejection: Option<Box<Rejection>>,
}

/// What has happened.
pub(super) enum Event<S> {
    /// `has_container`: the held container suits the action of the verdict.
    Decided {
        verdict: Verdict,
        has_container: bool,
    },
    /// A wait for a container has ended, with one or because the decision is out of date.
    Waited,
    /// The work cannot get a container, or its flow cannot continue.
    Failed(Box<Rejection>),
    Granted(S),
    /// The work is no longer this process's to start: it has moved on, or the node is stopping.
    Gone,
}

/// What to do next.
pub(super) enum Effect<S> {
    Decide,
    /// Find a container here, or start the work on a peer.
    Place(Arc<ResolvedAction>),
    /// Find a container here, because no other node may run the work now.
    Acquire(Arc<ResolvedAction>),
    /// Ask the shard for the start.
    Grant,
    Expand(Arc<ResolvedAction>),
    Run(Arc<ResolvedAction>, S),
    End(Box<Rejection>, S),
    Leave,
}

impl<S: Clone> Machine<S> {
    /// For work of this node. It has a `grant` if its acceptance has started it.
    pub fn owned(grant: Option<S>) -> Self {
        Self { grant, offered: None, rejection: None }
    }

    /// For work that its owner has offered to this node, to run as `action`.
    pub fn offered(action: Arc<ResolvedAction>) -> Self {
        Self { grant: None, offered: Some(action), rejection: None }
    }

    pub fn is_granted(&self) -> bool {
        self.grant.is_some()
    }

    pub fn on(&mut self, event: Event<S>) -> Effect<S> {
        match event {
            // Only the owner has the caller's own input, so it takes the work back.
            Event::Decided { verdict, has_container } if self.returns_to_owner(&verdict, has_container) => {
                Effect::Leave
            }
            Event::Decided { verdict: Verdict::Run(action), has_container } => match (&self.grant, has_container) {
                (Some(session), true) => Effect::Run(action, session.clone()),
                (Some(_), false) => Effect::Acquire(action),
                (None, true) => Effect::Grant,
                (None, false) => Effect::Place(action),
            },
            Event::Decided { verdict: Verdict::Expand(action), .. } => Effect::Expand(action),
            Event::Decided { verdict: Verdict::Reject(rejection), .. } | Event::Failed(rejection) => {
                match &self.grant {
                    Some(session) => Effect::End(rejection, session.clone()),
                    None => {
                        self.rejection = Some(rejection);
                        Effect::Grant
                    }
                }
            }
            Event::Waited => Effect::Decide,
            Event::Granted(session) => {
                self.grant = Some(session.clone());
                self.rejection.take().map_or(Effect::Decide, |rejection| Effect::End(rejection, session))
            }
            Event::Gone => Effect::Leave,
        }
    }

    fn returns_to_owner(&self, verdict: &Verdict, has_container: bool) -> bool {
        let Some(offered) = self.offered.as_ref().filter(|_| !self.is_granted()) else { return false };
        !matches!(verdict, Verdict::Run(action) if has_container && is_unchanged(offered, action))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        backlog::payload::record_if_lost,
        job::fixtures::{action, work},
    };

    fn event(name: &str) -> Event<()> {
        let rejection = || record_if_lost(&work(), None, 0).into();
        let decided = |verdict, has_container| Event::Decided { verdict, has_container };
        match name {
            "fits" => decided(Verdict::Run(action("[]")), true),
            "needs container" => decided(Verdict::Run(action("[]")), false),
            "new parameters" => decided(Verdict::Run(action(r#"[{"key":"a","value":1}]"#)), true),
            "flow" => decided(Verdict::Expand(action("[]")), false),
            "rejected" => decided(Verdict::Reject(rejection()), false),
            "waited" => Event::Waited,
            "failed" => Event::Failed(rejection()),
            "granted" => Event::Granted(()),
            "gone" => Event::Gone,
            _ => panic!("unknown event {name}"),
        }
    }

    fn effects(mut machine: Machine<()>, events: &[&str]) -> String {
        let names = events.iter().map(|name| match machine.on(event(name)) {
            Effect::Decide => "decide",
            Effect::Place(_) => "place",
            Effect::Acquire(_) => "acquire",
            Effect::Grant => "grant",
            Effect::Expand(_) => "expand",
            Effect::Run(..) => "run",
            Effect::End(..) => "end",
            Effect::Leave => "leave",
        });
        names.collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn work_is_decided_again_after_every_wait_and_ends_only_with_a_grant() {
        for (events, expected) in [
            (&["needs container", "waited", "fits", "granted", "fits"][..], "place decide grant decide run"),
            (&["needs container", "waited", "needs container", "gone"], "place decide place leave"),
            (&["fits", "granted", "needs container", "waited", "fits"], "grant decide acquire decide run"),
            (&["fits", "granted", "rejected"], "grant decide end"),
            (&["rejected", "granted"], "grant end"),
            (&["rejected", "gone"], "grant leave"),
            (&["flow", "failed", "granted"], "expand grant end"),
        ] {
            assert_eq!(effects(Machine::owned(None), events), expected);
        }
        assert_eq!(effects(Machine::owned(Some(())), &["fits"]), "run");
    }

    #[test]
    fn offered_work_that_has_changed_returns_to_its_owner_until_its_start_is_granted() {
        let offered = || Machine::offered(action("[]"));
        for change in ["new parameters", "needs container", "flow", "rejected"] {
            assert_eq!(effects(offered(), &[change]), "leave");
        }
        assert_eq!(effects(offered(), &["fits", "granted", "new parameters"]), "grant decide run");
        assert_eq!(effects(offered(), &["fits", "granted", "rejected"]), "grant decide end");
    }
}
