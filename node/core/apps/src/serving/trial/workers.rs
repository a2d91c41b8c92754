//! Decides whether the workers of a version fit and start.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures_util::{StreamExt, TryStreamExt, future::join_all, stream};
use protocol::{
    ByteSize, NodeId,
    peer::{Call, PeerCall},
};
use serde::{Deserialize, Serialize};
use whisp_base::{clock, task::boxed};
use whisp_entities::{resolved::ResolvedAction, secrets::ProposedVariables};

use super::{AppVersion, Process, Trials, run::worker_uptime, unanswered};
use crate::{
    serving::{Failure, FailureKind, Target},
    workers::{WorkerState, budget::WorkerBudget},
};

const PEER_TIMEOUT: Duration = Duration::from_secs(5);
const CONCURRENT_TYPES: usize = 4;

#[derive(Serialize, Deserialize)]
struct GetCapacity(AppVersion);

impl PeerCall for GetCapacity {
    const CALL: Call = Call::GET_CAPACITY;
    type Answer = Result<Capacity, Failure>;
}

/// How many workers of one app a node can run beside those of other apps.
#[derive(Serialize, Deserialize)]
struct Capacity {
    of_version: usize,
    of_serving_version: usize,
    /// The app's workers that have run here for longer than a trial, such as `worker.1`.
    steady: Vec<String>,
}

/// The types of workers to try, and the nodes that have room for one.
#[derive(Default)]
struct Plan {
    types: Vec<String>,
    nodes: Vec<NodeId>,
}

impl Trials {
    /// # Errors
    /// [`FailureKind::DidNotStart`] if workers that have room now would have none in the version `target`.
    pub async fn check_fit(&self, target: &Target) -> Result<(), Failure> {
        self.plan(target).await.map(drop)
    }

    /// [`Self::check_fit`], and then a trial of each type of worker that would run.
    #[boxed]
    pub(in crate::serving) async fn try_workers(
        &self,
        target: &Target,
        variables: &ProposedVariables,
    ) -> Result<(), Failure> {
        let Plan { types, nodes } = self.plan(target).await?;
        let trials: Vec<_> = types.iter().map(|name| self.try_worker(&nodes, target, name, variables)).collect();
        stream::iter(trials).buffer_unordered(CONCURRENT_TYPES).try_collect::<()>().await
    }

    #[boxed]
    async fn plan(&self, target: &Target) -> Result<Plan, Failure> {
        if target.action.processes.workers.is_empty() {
            return Ok(Plan::default());
        }
        let is_first = self.serving(target).await?.is_none();
        let mut counts = BTreeMap::new();
        let scale = self.context().entities.scale(target.action.action.fqn()).await.map_err(Failure::unavailable)?;
        for name in target.action.processes.workers.keys() {
            let count = scale.workers.get(name).map_or(0, |workers| workers.count);
            // A new app has no counts yet, and without a server nothing else shows that it starts.
            if count > 0 || (is_first && target.app.no_web) {
                counts.insert(name.clone(), count);
            }
        }
        if counts.is_empty() {
            return Ok(Plan::default());
        }

        let (capacities, error) = self.capacities(target).await;
        let available: usize = capacities.iter().map(|(_, capacity)| capacity.of_version).sum();
        let before: usize = capacities.iter().map(|(_, capacity)| capacity.of_serving_version).sum();
        let wanted = counts.values().sum::<usize>().max(1);
        // Workers that lack room already do not block an update.
        let needed = if is_first { wanted } else { wanted.min(before) };
        if available < needed.max(1) {
            return match error {
                Some(error) => Err(error),
                None if needed == 0 => Ok(Plan::default()),
                None => Err(self.no_room(&target.action.for_worker(), available, wanted)),
            };
        }
        let nodes = capacities.iter().filter(|(_, capacity)| capacity.of_version > 0).map(|(node, _)| *node).collect();
        Ok(Plan { types: counts.into_keys().collect(), nodes })
    }

    fn no_room(&self, worker: &ResolvedAction, available: usize, wanted: usize) -> Failure {
        if let Some(obstacle) = self.context().hosts(worker).obstacle() {
            return Failure::unavailable(format!("The app's workers cannot run. {obstacle}"));
        }
        let cause = format!(
            "The app's workers do not fit: at {} MB each, the nodes have room for {available} of {wanted}. A namespace's \
             workers may use half of a node's memory, and leave room for a server. Lower --worker-memory or --memory, or run \
             fewer workers with `whisp app scale`.",
            worker.action.limits.memory_mb
        );
        Failure::new(FailureKind::DidNotStart, cause)
    }

    async fn try_worker(
        &self,
        nodes: &[NodeId],
        target: &Target,
        worker_type: &str,
        variables: &ProposedVariables,
    ) -> Result<(), Failure> {
        let outcome = self.run_on(nodes, &target.action, Process::Worker(worker_type.to_owned()), variables).await;
        if has_crashed(&outcome) && self.is_singleton(nodes, target, worker_type).await? {
            return Ok(());
        }
        outcome
    }

    /// Whether a second copy of the worker that runs now fails too, as it does if the first holds a lock. A failed trial then
    /// says nothing about the change.
    async fn is_singleton(&self, nodes: &[NodeId], target: &Target, worker_type: &str) -> Result<bool, Failure> {
        let Some(serving) = self.serving(target).await? else { return Ok(false) };
        let (capacities, _) = self.capacities(target).await;
        let prefix = format!("{worker_type}.");
        let running =
            capacities.iter().flat_map(|(_, capacity)| &capacity.steady).filter(|it| it.starts_with(&prefix)).count();
        if running != 1 {
            return Ok(false);
        }
        let copy = Process::Worker(worker_type.to_owned());
        Ok(has_crashed(&self.run_on(nodes, &serving, copy, &ProposedVariables::default()).await))
    }

    /// The answers of the nodes, and an error if some are missing.
    async fn capacities(&self, target: &Target) -> (Vec<(NodeId, Capacity)>, Option<Failure>) {
        let (nodes, call) = (self.willing_nodes(target), GetCapacity(AppVersion::of(&target.action)));
        let mut error = nodes.is_empty().then(|| self.no_node(&target.action));
        let questions: Vec<_> = nodes.iter().map(|node| self.capacity_of(*node, &call)).collect();
        let answers = join_all(questions).await;
        let mut capacities = Vec::new();
        for (node, answer) in nodes.into_iter().zip(answers) {
            match answer {
                Ok(capacity) => capacities.push((node, capacity)),
                Err(failure) => error = Some(failure),
            }
        }
        (capacities, error)
    }

    async fn capacity_of(&self, node: NodeId, call: &GetCapacity) -> Result<Capacity, Failure> {
        let groups = &self.context().groups;
        if node == groups.node() {
            return self.own_capacity(&call.0).await;
        }
        groups.peers().call(node, call, PEER_TIMEOUT).await.map_err(|_| unanswered())?
    }

    pub(super) fn serve_capacities(&self) {
        let (context, trials) = (self.context(), self.clone());
        context.groups.peers().serve(&context.background, move |_, call: GetCapacity| {
            let trials = trials.clone();
            async move { trials.own_capacity(&call.0).await }
        });
    }

    async fn own_capacity(&self, version: &AppVersion) -> Result<Capacity, Failure> {
        let (context, target) = (self.context(), self.target(version).await?);
        let serving = self.serving(&target).await?;
        let mut others = WorkerBudget::new(context.pools.memory_limit());
        let mut steady = Vec::new();
        for worker in self.0.0.workers.all().iter().filter(|worker| worker.state() != WorkerState::Stopping) {
            let report = worker.report();
            let uptime = Duration::from_millis(clock::unix_ms().saturating_sub(report.since_ms));
            if report.app != version.app {
                others.add(worker.namespace(), worker.spec.pool.memory);
            } else if report.state == WorkerState::Running && uptime >= worker_uptime() {
                steady.push(report.process);
            }
        }
        let capacity = |app: &ResolvedAction| {
            let worker = app.for_worker();
            let [each, server] = [&worker, app].map(|it| ByteSize::mib(it.action.limits.memory_mb.into()));
            let is_able = context.hosts(&worker).include_this_node();
            if is_able { others.capacity(&target.owner.namespace, each, server) } else { 0 }
        };
        Ok(Capacity {
            of_version: capacity(&target.action),
            of_serving_version: serving.as_deref().map_or(0, capacity),
            steady,
        })
    }

    async fn serving(&self, target: &Target) -> Result<Option<Arc<ResolvedAction>>, Failure> {
        self.context().entities.serving_app(&target.action.action.fqn()).await.map_err(Failure::unavailable)
    }
}

fn has_crashed(outcome: &Result<(), Failure>) -> bool {
    matches!(outcome, Err(Failure { kind: FailureKind::Crashed, .. }))
}

#[cfg(test)]
mod tests {
    #[test]
    fn messages_are_frozen() {
        whisp_testkit::frozen::assert_call::<super::GetCapacity>();
    }
}
