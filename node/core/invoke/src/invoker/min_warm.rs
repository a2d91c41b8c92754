//! Tells the actions' actors how many containers to keep warm on this node, and initializes those containers.
//!
//! Every node derives its share from the stored actions and the live nodes, so the nodes need not coordinate.
//! [`whisp_containers::min_warm`] has the rules.

mod health;
mod index;

use std::{
    collections::HashMap,
    sync::{Arc, Weak},
    time::Duration,
};

pub use health::MinWarmHealth;
pub(super) use health::MinimumStates;
use index::Index;
use prometheus_client::{
    metrics::{family::Family, gauge::Gauge},
    registry::Registry,
};
use protocol::{FullyQualifiedName, call::ActionCall};
use whisp_base::{background::loops::MIN_WARM, metrics::list, task::boxed, thread_safe::ThreadSafe};
use whisp_containers::{
    Lease, PoolId, PoolSpec,
    min_warm::{self, Demand},
    pool::Initializer,
};
use whisp_entities::resolved::ResolvedAction;

use super::{Inner, Invoker};
use crate::run;

/// Interval between reconciliations while any action has a minimum.
const INTERVAL: Duration = Duration::from_millis(500);

/// A minimum as an actor gets it.
struct Target {
    pool: PoolSpec,
    count: usize,
    initializer: Arc<dyn Initializer>,
}

struct Reconciler {
    invoker: Invoker,
    index: Index,
    /// This node's shares of the requests that their namespaces can run. Others, such as a deleted user's, get none.
    shares: Vec<(FullyQualifiedName, usize)>,
    /// The shares, cut to the memory that minimums may use.
    granted: Vec<(FullyQualifiedName, usize)>,
    /// What the actors were told.
    targets: HashMap<PoolId, Target>,
    gauges: Family<[(&'static str, &'static str); 1], Gauge>,
}

impl Invoker {
    /// Returns the endless task that applies the actions' `min-warm` annotations.
    pub fn keep_warm(&self, registry: &mut Registry) -> impl Future<Output = ()> + use<> {
        let reconciler = Reconciler {
            invoker: self.clone(),
            index: Index::observe(&self.0.context.groups),
            shares: Vec::new(),
            granted: Vec::new(),
            targets: HashMap::new(),
            gauges: Family::default(),
        };
        ["assigned", "granted", "warm"].into_iter().for_each(|state| reconciler.set_gauge(state, 0));
        list::MIN_WARM.register(registry, reconciler.gauges.clone());
        MIN_WARM.supervise_with(reconciler, |reconciler| Box::pin(reconciler.run()))
    }
}

impl Reconciler {
    async fn run(&mut self) {
        // A panic may have interrupted a round, so read and plan everything again.
        self.index.changes.request_full_pass();
        self.shares.clear();
        self.granted.clear();
        loop {
            if self.index.requests.is_empty() && self.targets.is_empty() {
                self.index.changes.changed().await;
            }
            let requests_changed = self.index.refresh().await;
            let shares = self.current_shares().await;
            if requests_changed || shares != self.shares {
                self.shares = shares;
                self.plan();
            }
            self.tell_actors().await;
            let pools = &self.invoker.0.context.pools;
            let warm = self.targets.iter().map(|(key, target)| pools.warm_count(key).min(target.count)).sum();
            self.set_gauge("warm", warm);
            MinWarmHealth(self.invoker.clone()).observe(self.targets.keys());
            tokio::time::sleep(INTERVAL).await;
        }
    }

    async fn current_shares(&self) -> Vec<(FullyQualifiedName, usize)> {
        let context = &self.invoker.0.context;
        let mut shares = Vec::new();
        for (name, request) in &self.index.requests {
            let share = async {
                let action = context.entities.action(name, None).await.ok()??;
                context.warm_up_work(&action)?;
                Some(context.hosts(&action).warm_share(request.count))
            };
            shares.extend(MIN_WARM.isolate(name, share).await.flatten().map(|share| (name.clone(), share)));
        }
        shares
    }

    fn plan(&mut self) {
        let context = &self.invoker.0.context;
        let demands = self.shares.iter().map(|(action, count)| Demand {
            action: action.clone(),
            count: *count,
            memory: self.index.requests[action].memory,
        });
        let demands: Vec<Demand> = demands.collect();
        let granted = min_warm::grant(&demands, context.pools.memory_limit());
        let (assigned, total): (usize, usize) = (demands.iter().map(|demand| demand.count).sum(), granted.iter().sum());
        if total < assigned {
            tracing::warn!(assigned, granted = total, "`min-warm` asks for more than half of `containers.memory`");
        }
        self.set_gauge("assigned", assigned);
        self.set_gauge("granted", total);
        let actions = demands.into_iter().map(|demand| demand.action);
        self.granted = actions.zip(granted).filter(|(_, count)| *count > 0).collect();
    }

    /// Sends the actors the minimums that have changed. A full mailbox leaves the change to the next round.
    async fn tell_actors(&mut self) {
        let mut wanted = HashMap::new();
        for (action, count) in &self.granted {
            // Resolve in every round, because a package's parameters change the key without changing the action.
            let targets = MIN_WARM.isolate(action, self.targets_of(action, *count)).await.unwrap_or_default();
            wanted.extend(targets.into_iter().map(|target| (target.pool.id.clone(), target)));
        }
        let pools = &self.invoker.0.context.pools;
        let send = |target: &Target, count| pools.set_minimum(&target.pool, count, Arc::clone(&target.initializer));
        self.targets.extract_if(|id, _| !wanted.contains_key(id)).for_each(|(_, target)| send(&target, 0));
        for (key, target) in wanted {
            if self.targets.get(&key).is_none_or(|told| told.count != target.count) {
                send(&target, target.count);
                self.targets.insert(key, target);
            }
        }
    }

    /// The version in service, and an app's candidate that is about to be promoted.
    async fn targets_of(&self, name: &FullyQualifiedName, count: usize) -> Vec<Target> {
        let context = &self.invoker.0.context;
        let Ok(Some(newest)) = context.entities.action(name, None).await else { return Vec::new() };
        let serving = Arc::clone(&newest).kept_warm().and_then(|action| self.target(action, count));
        let candidate = self.target(newest, count);
        let candidate = candidate.filter(|target| self.invoker.0.apps.is_warming(&target.pool.id));
        serving.into_iter().chain(candidate).collect()
    }

    fn target(&self, action: Arc<ResolvedAction>, count: usize) -> Option<Target> {
        let context = &self.invoker.0.context;
        // The share is that of the newest version, and the version in service may have other requirements.
        let is_allowed = context.hosts(&action).is_allowed_on(context.groups.node());
        let work = context.warm_up_work(&action).filter(|_| is_allowed)?;
        let pool = context.pool_spec(&work, &action);
        let warm_up = WarmUp { invoker: Arc::downgrade(&self.invoker.0), action, init_env: work.init_env };
        Some(Target { pool, count, initializer: Arc::new(warm_up) })
    }

    fn set_gauge(&self, state: &'static str, containers: usize) {
        self.gauges.get_or_create(&[("state", state)]).set(containers as i64);
    }
}

/// Initializes containers with one revision of an action.
struct WarmUp {
    /// Weak, because the invoker's pools own the actor that holds this.
    invoker: Weak<ThreadSafe<Inner>>,
    action: Arc<ResolvedAction>,
    /// An app's API key as of the choice of the pool.
    init_env: Vec<(String, String)>,
}

#[boxed]
impl Initializer for WarmUp {
    async fn initialize(&self, lease: &mut Lease) -> Result<(), String> {
        let stopping = || "the node is shutting down".to_owned();
        let invoker = Invoker(self.invoker.upgrade().ok_or_else(stopping)?);
        let work = invoker.0.context.warm_up_work(&self.action).ok_or("the namespace can no longer run the action")?;
        let work = ActionCall { init_env: self.init_env.clone(), ..work };
        let warm_up = run::warm_up(&invoker.0.context, &*invoker.0.apps, &work, &self.action, lease);
        invoker.0.context.stopping.run_until_cancelled(warm_up).await.ok_or_else(stopping)?
    }
}
