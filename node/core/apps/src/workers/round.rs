//! What one round of reconciliation does for one app: start the claimed workers, give some up, and claim more.

use std::{
    collections::{BTreeSet, HashMap},
    sync::Arc,
    time::{Duration, Instant},
};

use protocol::{NodeId, SessionId, peer::gossip::NodeLoad};
use whisp_containers::min_warm;
use whisp_entities::scales::Scale;

use super::{
    Worker, WorkerSpec, Workers,
    budget::WorkerBudget,
    claims::{Claimant, adds_second_zone, is_vacant},
};
use whisp_invoke::{context::Context, scheduler::Scheduler};

/// How long the nodes have to claim their shares before others take the rest.
const SHARE_TIMEOUT: Duration = Duration::from_secs(1);
/// The same, before nodes without a share take it.
const LAST_RESORT_TIMEOUT: Duration = Duration::from_secs(3);
/// How often a node offers workers that it cannot start to the others.
const HANDOVER_INTERVAL: Duration = Duration::from_secs(30);

/// The workers of one version of an app on this node.
pub(crate) struct ScaledApp {
    pub spec: Arc<WorkerSpec>,
    /// By type and index, without those that were told to stop.
    pub workers: HashMap<(String, usize), Arc<Worker>>,
    /// Since when some worker has had no node.
    vacant_since: Option<Instant>,
    /// When this node last gave up workers that it could not start.
    handed_over: Option<Instant>,
}

/// The facts of one round.
pub(crate) struct Round<'a> {
    pub scheduler: &'a Scheduler,
    pub context: &'a Context,
    pub workers: &'a Arc<Workers>,
    pub open: &'a BTreeSet<SessionId>,
    pub session: SessionId,
    /// The memory of the workers that this node has claimed.
    pub claimed: WorkerBudget,
    /// The memory of those that exist, including those that are stopping.
    pub occupied: WorkerBudget,
}

impl ScaledApp {
    pub fn new(spec: WorkerSpec) -> Self {
        Self { spec: Arc::new(spec), workers: HashMap::new(), vacant_since: None, handed_over: None }
    }

    fn command(&self, worker_type: &str) -> Option<&String> {
        self.spec.action.processes.workers.get(worker_type)
    }

    /// The claims of the types that this version has.
    pub fn runnable_claims(&self, scale: &Scale) -> impl Iterator<Item = Option<SessionId>> {
        let types = scale.workers.iter().filter(|(worker_type, _)| self.command(worker_type).is_some());
        types.flat_map(|(_, claims)| claims.iter().copied())
    }

    fn reserve(&self, budget: &mut WorkerBudget) -> bool {
        budget.try_add(&self.spec.work.namespace, self.spec.pool.memory)
    }

    fn fits(&self, load: &NodeLoad) -> bool {
        u64::from(load.memory_free_mb + load.memory_reclaimable_mb) >= self.spec.pool.memory.as_mib()
    }
}

impl Round<'_> {
    /// Starts the workers that this session has claimed, renews the claims of the node's earlier sessions, and releases
    /// those that it cannot fulfil.
    pub fn start_claimed(&mut self, app: &mut ScaledApp, scale: &mut Scale) {
        let is_able = self.scheduler.forwarder.runs_here(&app.spec.action);
        for (worker_type, claims) in &mut scale.workers {
            for (index, claim) in claims.iter_mut().enumerate() {
                let Some(holder) = claim.filter(|holder| holder.node == self.session.node) else { continue };
                *claim = Some(self.session);
                let id = (worker_type.clone(), index);
                if app.workers.contains_key(&id) {
                    continue;
                }
                let Some(command) = app.command(worker_type).filter(|_| is_able && app.reserve(&mut self.claimed))
                else {
                    *claim = None;
                    continue;
                };
                // The claim of an earlier session may be stale state, so its renewal must commit first.
                if holder == self.session && app.reserve(&mut self.occupied) {
                    let process = format!("{worker_type}.{}", index + 1);
                    let worker = Worker::spawn(self.workers, Arc::clone(&app.spec), process, command.clone());
                    app.workers.insert(id, worker);
                }
            }
        }
    }

    /// Releases the workers that this node fails to start, if a peer has memory for them.
    pub fn hand_over(&self, app: &mut ScaledApp, scale: &mut Scale) {
        // At first, a release is repeated, because its write may have met a conflict.
        if app.handed_over.is_some_and(|at| (SHARE_TIMEOUT..HANDOVER_INTERVAL).contains(&at.elapsed())) {
            return;
        }
        let stuck: Vec<_> = app.workers.iter().filter(|(_, worker)| worker.is_node_at_fault()).collect();
        if stuck.is_empty() || self.able_peers(app).is_empty() {
            return;
        }
        for ((worker_type, index), _) in stuck {
            scale.workers.entry(worker_type.clone()).and_modify(|claims| claims[*index] = None);
        }
        app.handed_over = Some(Instant::now());
    }

    pub fn claim_more(&mut self, app: &mut ScaledApp, scale: &mut Scale) {
        let (context, session, open) = (self.context, self.session, self.open);
        let has_vacancy = app.runnable_claims(scale).any(|it| is_vacant(it, open));
        app.vacant_since = has_vacancy.then(|| app.vacant_since.unwrap_or_else(Instant::now));
        if !open.contains(&session) || !self.scheduler.forwarder.runs_here(&app.spec.action) {
            return;
        }
        let load = self.scheduler.forwarder.node_load(context.pools.load_of(&app.spec.pool.id));
        let has_share = app.handed_over.is_none() && load.takes_work() && app.fits(&load);
        let timeout = if has_share { SHARE_TIMEOUT } else { LAST_RESORT_TIMEOUT };
        let takes_leftovers = app.vacant_since.is_some_and(|since| since.elapsed() >= timeout);
        let mut nodes = self.able_peers(app);
        nodes.push(session.node);
        let roster = context.groups.roster();
        for (worker_type, claims) in scale.workers.iter_mut().filter(|(name, _)| app.command(name).is_some()) {
            let key = min_warm::ShareKey::workers(&app.spec.work.action, worker_type);
            let share = has_share
                .then(|| min_warm::share_of(key, claims.len(), session.node, &nodes, |node| roster.zone(node)));
            let adds_zone = adds_second_zone(claims, session.node, |node| roster.zone(node));
            Claimant { session, open, share, takes_leftovers, adds_zone }
                .claim(claims, || app.reserve(&mut self.claimed));
        }
    }

    /// The peers that can start a worker of `app` now, as far as gossip knows.
    fn able_peers(&self, app: &ScaledApp) -> Vec<NodeId> {
        let live = self.context.members.live();
        let willing = live.iter().filter(|peer| peer.load.takes_work() && app.fits(&peer.load));
        self.scheduler.forwarder.candidates(willing, &app.spec.action).iter().map(|peer| peer.node).collect()
    }
}
