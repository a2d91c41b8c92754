//! Claims this node's share of the apps' workers, and runs those that it has claimed.
//!
//! The share is derived as for `min-warm`. A warm container may move at any time but a worker should not, so a node also
//! records in `meta` which workers it has taken. A node that is cut off can thus take no others.

use std::{
    collections::{HashMap, HashSet},
    sync::Arc,
    time::Duration,
};

use futures_util::future::join_all;
use prometheus_client::{metrics::gauge::Gauge, registry::Registry};
use protocol::{ByteSize, FullyQualifiedName, NodeId, SessionId, document::Document};
use raft_store::mistakes::{self, Mistake};
use whisp_base::{background::loops::WORKER_CLAIMS, metrics::list};
use whisp_entities::{EntityError, scales::Scale};

use crate::{
    runner::AppRunner,
    workers::{
        Worker, WorkerSpec, WorkerState,
        budget::WorkerBudget,
        claims::is_vacant,
        index::ScaleIndex,
        round::{Round, ScaledApp},
    },
};
use whisp_invoke::context::Context;

/// Interval between rounds while any app has workers. A changed count, claim or session begins a round at once.
const INTERVAL: Duration = Duration::from_millis(500);
/// Workers outlast an election even if `cluster.isolated_serving` is shorter.
const MIN_ISOLATION: Duration = Duration::from_secs(3);

struct Reconciler {
    runner: Arc<AppRunner>,
    index: ScaleIndex,
    max_isolation: Duration,
    /// The memory that workers share with requests.
    memory: ByteSize,
    /// The apps that have a count and a version that their namespace can run.
    apps: HashMap<FullyQualifiedName, ScaledApp>,
    running: Gauge,
    missing: Gauge,
}

impl AppRunner {
    /// Returns the endless task that runs this node's workers. They stop once the node has been cut off for `isolated`.
    pub fn keep_workers(
        self: &Arc<Self>,
        isolated: Duration,
        registry: &mut Registry,
    ) -> impl Future<Output = ()> + use<> {
        let reconciler = Reconciler {
            runner: Arc::clone(self),
            index: ScaleIndex::observe(&self.launcher.context.groups),
            max_isolation: isolated.max(MIN_ISOLATION),
            memory: self.launcher.context.pools.memory_limit(),
            apps: HashMap::new(),
            running: Gauge::default(),
            missing: Gauge::default(),
        };
        list::APP_WORKERS.register(registry, reconciler.running.clone());
        list::APP_WORKERS_MISSING.register(registry, reconciler.missing.clone());
        // The reconciler survives a panic, or it would start its running workers a second time.
        WORKER_CLAIMS.supervise_with(reconciler, |reconciler| Box::pin(reconciler.run()))
    }
}

impl Reconciler {
    async fn run(&mut self) {
        let context = Arc::clone(&self.runner.launcher.context);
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
        let stop = |app: ScaledApp| app.workers.values().for_each(|worker| worker.stop());
        let scaled: HashSet<&FullyQualifiedName> = self.index.scales.iter().map(|(name, _)| name).collect();
        self.apps.extract_if(|name, _| !scaled.contains(name)).for_each(|(_, app)| stop(app));
        for name in scaled {
            // A failed read is no reason to stop anything.
            let Some(Ok(spec)) = WORKER_CLAIMS.isolate(name, self.spec_of(context, name)).await else { continue };
            let is_current = self.apps.get(name).zip(spec.as_ref()).is_some_and(|(app, spec)| {
                app.spec.pool.id == spec.pool.id || mistakes::makes(Mistake::KeepsReplacedWorkers)
            });
            if !is_current {
                self.apps.remove(name).into_iter().for_each(stop);
                self.apps.extend(spec.map(|spec| (name.clone(), ScaledApp::new(spec))));
            }
        }
    }

    /// `None` if the app has no version that its namespace can run.
    async fn spec_of(&self, context: &Context, name: &FullyQualifiedName) -> Result<Option<WorkerSpec>, EntityError> {
        let Some(action) = context.entities.serving_app(name).await? else { return Ok(None) };
        let action = Arc::new(action.for_worker());
        let Some(work) = context.warm_up_work(&action) else { return Ok(None) };
        let pool = context.pool_spec(&work, &action);
        Ok(Some(WorkerSpec { action, work, pool }))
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
        for worker in self.runner.workers.all() {
            if worker.state() == WorkerState::Stopping && matches!(context.keys.owner(worker.namespace()), Ok(None)) {
                worker.shorten_grace();
            }
        }
    }

    /// Returns the index's documents as this node wants them. Without a `session`, it gives up all of its claims.
    fn start_and_claim(&mut self, context: &Context, session: Option<SessionId>) -> Vec<Scale> {
        let mut scales: Vec<Scale> = self.index.scales.iter().map(|(_, scale)| scale.value.clone()).collect();
        let node = context.groups.node();
        let Some(session) = session else {
            scales.iter_mut().for_each(|scale| release_all(scale, node));
            return scales;
        };
        let mut round = Round {
            scheduler: &self.runner.scheduler,
            context,
            workers: &self.runner.workers,
            open: &self.index.open,
            session,
            claimed: budget(self.memory, self.apps.values().flat_map(|app| app.workers.values())),
            occupied: budget(self.memory, self.runner.workers.all().iter()),
        };
        // Existing claims get their memory before any new one.
        for ((name, _), scale) in self.index.scales.iter().zip(&mut scales) {
            match self.apps.get_mut(name) {
                Some(app) => _ = WORKER_CLAIMS.isolate_sync(name, || round.start_claimed(app, scale)),
                None => release_all(scale, node),
            }
        }
        for ((name, _), scale) in self.index.scales.iter().zip(&mut scales) {
            if let Some(app) = self.apps.get_mut(name) {
                WORKER_CLAIMS.isolate_sync(name, || {
                    round.hand_over(app, scale);
                    round.claim_more(app, scale);
                });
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
            tracing::warn!(%error, "failed to store this node's claims of workers; retrying");
        }
    }

    /// Returns whether this node has any workers.
    fn update_gauges(&self, context: &Context) -> bool {
        let states: Vec<WorkerState> = self.runner.workers.all().iter().map(|worker| worker.state()).collect();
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
    workers.for_each(|worker| budget.add(worker.namespace(), worker.spec.pool.memory));
    budget
}

fn release_all(scale: &mut Scale, node: NodeId) {
    for claim in scale.workers.values_mut().flatten() {
        claim.take_if(|holder| holder.node == node);
    }
}
