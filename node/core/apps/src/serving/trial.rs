//! Trials: one process of an app runs briefly in a container of its own, to show whether it starts. A trial gets no requests,
//! and does not count toward the app's health.
//!
//! This file finds a node for one, and `run` runs it. `workers` and `variables` decide which trials a change needs.

mod run;
mod variables;
mod workers;

use std::{sync::Arc, time::Duration};

use protocol::{
    FullyQualifiedName, NodeId, Revision,
    peer::{Call, PeerCall},
};
use serde::{Deserialize, Serialize};
use whisp_entities::{resolved::ResolvedAction, secrets::ProposedVariables, versions::Selector};

use super::{Apps, Failure, FailureKind, Target};
use whisp_invoke::context::Context;

/// What a peer may take besides its wait for memory: it fetches code and toolchains, and starts the process.
const PEER_MARGIN: Duration = Duration::from_secs(600);

/// Runs trials on this node and its peers. Cheap to clone.
#[derive(Clone)]
pub struct Trials(Apps);

#[derive(Clone, Serialize, Deserialize)]
struct AppVersion {
    app: FullyQualifiedName,
    revision: Revision,
}

#[derive(Clone, Serialize, Deserialize)]
enum Process {
    Server,
    /// With the name of its type.
    Worker(String),
}

#[derive(Clone, Serialize, Deserialize)]
struct Trial {
    version: AppVersion,
    process: Process,
    variables: ProposedVariables,
}

impl PeerCall for Trial {
    const CALL: Call = Call::TRIAL;
    type Answer = Result<(), Failure>;
}

impl AppVersion {
    fn of(action: &ResolvedAction) -> Self {
        Self { app: action.action.fqn(), revision: action.revision }
    }
}

impl Apps {
    pub fn trials(&self) -> Trials {
        Trials(self.clone())
    }
}

impl Trials {
    pub(super) fn serve(&self) {
        let (context, trials) = (self.context(), self.clone());
        context.groups.peers().serve(&context.background, move |_, trial: Trial| {
            let trials = trials.clone();
            async move { trials.run_here(trial).await }
        });
        self.serve_capacities();
    }

    /// Runs a trial on the first of `nodes` that can.
    ///
    /// # Errors
    /// [`FailureKind::Unavailable`] says nothing about the app.
    async fn run_on(
        &self,
        nodes: &[NodeId],
        action: &ResolvedAction,
        process: Process,
        variables: &ProposedVariables,
    ) -> Result<(), Failure> {
        let groups = &self.context().groups;
        let trial = Trial { version: AppVersion::of(action), process, variables: variables.clone() };
        let mut refusal = self.no_node(action);
        for &node in nodes {
            let outcome = if node == groups.node() {
                self.run_here(trial.clone()).await
            } else {
                let answer = groups.peers().call(node, &trial, run::memory_timeout(action) + PEER_MARGIN).await;
                answer.unwrap_or_else(|_| Err(unanswered()))
            };
            match outcome {
                Err(failure) if failure.kind == FailureKind::Unavailable => refusal = failure,
                outcome => return outcome,
            }
        }
        Err(refusal)
    }

    /// The nodes that take work, beginning with the one that has the most memory to spare.
    fn willing_nodes(&self, target: &Target) -> Vec<NodeId> {
        let context = self.context();
        let mut loads: Vec<_> = context.members.live().iter().map(|peer| (peer.node, peer.load.clone())).collect();
        loads.retain(|(_, load)| !load.draining);
        if !context.is_drained() {
            loads.insert(0, (context.groups.node(), context.pools.load_of(&target.pool_id())));
        }
        loads.sort_by_key(|(_, load)| std::cmp::Reverse(load.memory_free_mb + load.memory_reclaimable_mb));
        loads.into_iter().map(|(node, _)| node).collect()
    }

    fn no_node(&self, action: &ResolvedAction) -> Failure {
        let obstacle = self.context().hosts(action).obstacle();
        Failure::unavailable(obstacle.as_deref().unwrap_or("No node that can run the app takes work."))
    }

    /// Catches up first, because the node that asks may have stored the version just now.
    async fn target(&self, version: &AppVersion) -> Result<Target, Failure> {
        self.context().entities.up_to_date().await.map_err(Failure::unavailable)?;
        self.0.target(&version.app, Some(Selector::Revision(version.revision))).await
    }

    fn context(&self) -> &Arc<Context> {
        &self.0.0.context
    }
}

fn unanswered() -> Failure {
    Failure::unavailable("A node that should try the app did not answer.")
}

#[cfg(test)]
mod tests {
    #[test]
    fn messages_are_frozen() {
        whisp_testkit::frozen::assert_call::<super::Trial>();
        whisp_testkit::frozen::assert_sample::<Vec<super::Process>>("trial-processes");
    }
}
