//! Claims this node's share of the apps' workers, and runs those that it has claimed.
//!
//! The share is derived as for `min-warm`. A warm container may move at any time but a worker should not, so a node also
//! records in `meta` which workers it has taken. A node that is cut off can thus take no others.

use std::{collections::HashMap, sync::Arc, time::Duration};

use futures_util::future::join_all;
use prometheus_client::{metrics::gauge::Gauge, registry::Registry};
use protocol::{ByteSize, FullyQualifiedName, NodeId, SessionId, document::Document};
use raft_store::mistakes::{self, Regression};
use whisp_base::{metrics::list, task::boxed};
use whisp_entities::scales::Scale;

use super::Invoker;
use crate::{
    apps::start::command_need,
    context::Context,
    workers::{
        Worker, WorkerSpec, WorkerState,
        budget::WorkerBudget,
        claims::is_vacant,
        index::ScaleIndex,
        round::{Round, ScaledApp},
    },
};

const LOG_TARGET: &str = "node::invoke::workers";

/// Interval between rounds while any app has workers. A changed count, claim or session begins a round at once.
const INTERVAL: Duration = Duration::from_millis(500);
/// Workers outlast an election even if `cluster.isolated_serving` is shorter.
const MIN_ISOLATION: Duration = Duration::from_secs(3);

struct Reconciler {
    invoker: Invoker,
    index: ScaleIndex,
    max_isolation: Duration,
    /// The memory that workers share with requests.
    memory: ByteSize,
    /// The apps that have a count and a version that their namespace can run.
    apps: HashMap<FullyQualifiedName, ScaledApp>,
    running: Gauge,
    missing: Gauge,
}

impl Invoker {
    /// Returns the endless task that runs this node's workers. They stop once the node has been cut off for `isolated`.
    #[doc(hidden)]
    pub fn keep_workers(&self, isolated: Duration, registry: &mut Registry) -> impl Future<Output = ()> + use<> {
        let reconciler = Reconciler {
            invoker: self.clone(),
            index: ScaleIndex::observe(&self.0.context.groups),
            max_isolation: isolated.max(MIN_ISOLATION),
            memory: self.0.context.pools.memory_limit(),
            apps: HashMap::new(),
            running: Gauge::default(),
            missing: Gauge::default(),
        };
        list::APP_WORKERS.register(registry, reconciler.running.clone());
        list::APP_WORKERS_MISSING.register(registry, reconciler.missing.clone());
        reconciler.run()
    }
}

impl Reconciler {
    #[boxed]
    async fn run(mut self) {
        let context = Arc::clone(&self.invoker.0.context);
        loop {
            // Read first, so that a node whose isolation has just ended also sees what has moved meanwhile.
            let isolation = context.groups.isolated_for();
            self.index.refresh().await;
            self.resolve_apps(&context).await;
            let session = context.groups.session().filter(|_| !context.is_drained() && isolation < self.max_isolation);
            self.stop_unwanted(&context, session.map(|session| session.node));
            let scales = self.start_and_claim(&context, session);
            let has_workers = self.update_gauges(&context);
            // Without a leader, a write would only delay the next round.
            if isolation < INTERVAL {
                self.store(&context, &scales).await;
            }
            let is_idle = scales.is_empty() && !has_workers && !self.index.is_outdated;
            tokio::select! {
                () = self.index.changed() => {}
                () = tokio::time::sleep(INTERVAL), if !is_idle => {}
            }
        }
    }

    /// Finds each app's serving version with its secrets, and stops the workers of any other.
    async fn resolve_apps(&mut self, context: &Context) {
        let mut previous = std::mem::take(&mut self.apps);
        for (name, _) in &self.index.scales {
            let Ok(serving) = context.entities.serving_app(name).await else {
                // A failed read is no reason to stop anything.
                self.apps.extend(previous.remove_entry(name));
                continue;
            };
            let Some(action) = serving else { continue };
            let Some(work) = self.invoker.warm_up_work(&action) else { continue };
            let need = command_need(&context.pools, &work, &action);
            let is_current =
                |app: &ScaledApp| app.spec.need.key == need.key || mistakes::has(Regression::KeepsReplacedWorkers);
            if previous.get(name).is_some_and(is_current) {
                self.apps.extend(previous.remove_entry(name));
            } else {
                self.apps.insert(name.clone(), ScaledApp::new(WorkerSpec { action, work, need }));
            }
        }
        previous.values().flat_map(|app| app.workers.values()).for_each(|worker| worker.stop());
    }

    /// Stops the workers that are not claimed by `node`, or all of them without one.
    fn stop_unwanted(&mut self, context: &Context, node: Option<NodeId>) {
        for (name, scale) in &self.index.scales {
            let Some(app) = self.apps.get_mut(name) else { continue };
            let is_wanted = |(worker_type, index): &(String, usize)| {
                let claim = scale.value.workers.get(worker_type).and_then(|claims| *claims.get(*index)?);
                claim.is_some_and(|claim| Some(claim.node) == node)
            };
            app.workers.extract_if(|id, _| !is_wanted(id)).for_each(|(_, worker)| worker.stop());
        }
        // A blocked or deleted user does not get to choose the grace period.
        for worker in context.workers.all() {
            if worker.state() == WorkerState::Stopping && matches!(context.keys.owner(worker.namespace()), Ok(None)) {
                worker.shorten_grace();
            }
        }
    }

    /// Returns the index's documents as this node wants them. Without a `session`, it gives up all of its claims.
    fn start_and_claim(&mut self, context: &Arc<Context>, session: Option<SessionId>) -> Vec<Scale> {
        let mut scales: Vec<Scale> = self.index.scales.iter().map(|(_, scale)| scale.value.clone()).collect();
        let node = context.groups.node();
        let Some(session) = session else {
            scales.iter_mut().for_each(|scale| release_all(scale, node));
            return scales;
        };
        let mut round = Round {
            scheduler: &self.invoker.0.scheduler,
            context,
            open: &self.index.open,
            session,
            claimed: budget(self.memory, self.apps.values().flat_map(|app| app.workers.values())),
            occupied: budget(self.memory, context.workers.all().iter()),
        };
        // Existing claims get their memory before any new one.
        for ((name, _), scale) in self.index.scales.iter().zip(&mut scales) {
            match self.apps.get_mut(name) {
                Some(app) => round.start_claimed(app, scale),
                None => release_all(scale, node),
            }
        }
        for ((name, _), scale) in self.index.scales.iter().zip(&mut scales) {
            if let Some(app) = self.apps.get_mut(name) {
                round.hand_over(app, scale);
                round.claim_more(app, scale);
            }
        }
        scales
    }

    /// Writes the documents that have changed. After a conflict or an error, the next round decides again.
    async fn store(&self, context: &Context, scales: &[Scale]) {
        let mut writes = Vec::new();
        for ((name, stored), scale) in self.index.scales.iter().zip(scales) {
            if stored.value != *scale {
                let key = name.to_string();
                let unchanged = Scale::unchanged(&key, Some(stored.revision));
                writes.push(context.groups.write_if(vec![unchanged], vec![scale.put(&key)]));
            }
        }
        let error = join_all(writes).await.into_iter().find_map(Result::err);
        // The claims of a stopping node end with its session.
        if let Some(error) = error.filter(|_| !context.is_stopping()) {
            tracing::warn!(target: LOG_TARGET, %error, "failed to store this node's claims of workers; retrying");
        }
    }

    /// Returns whether this node has any workers.
    fn update_gauges(&self, context: &Context) -> bool {
        let states: Vec<WorkerState> = context.workers.all().iter().map(|worker| worker.state()).collect();
        let running = states.iter().filter(|state| **state == WorkerState::Running).count();
        let mut wanted = 0;
        for (name, scale) in &self.index.scales {
            let claims = self.apps.get(name).into_iter().flat_map(|app| app.runnable_claims(&scale.value));
            wanted += claims
                .filter(|claim| *claim == context.groups.session() || is_vacant(*claim, &self.index.open))
                .count();
        }
        self.running.set(running as i64);
        self.missing.set(wanted.saturating_sub(running) as i64);
        !states.is_empty()
    }
}

fn budget<'a>(memory: ByteSize, workers: impl Iterator<Item = &'a Arc<Worker>>) -> WorkerBudget {
    let mut budget = WorkerBudget::new(memory);
    workers.for_each(|worker| budget.add(worker.namespace(), worker.spec.need.memory));
    budget
}

fn release_all(scale: &mut Scale, node: NodeId) {
    for claim in scale.workers.values_mut().flatten() {
        claim.take_if(|holder| holder.node == node);
    }
}
