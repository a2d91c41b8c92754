//! Finds a container for a request, on this node or a peer, and connects to its server.
//!
//! Nothing of the request is sent before a connection exists, so every failure up to then is retried elsewhere.

use std::{
    collections::HashMap,
    sync::Arc,
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use protocol::{NodeId, messages};
use whisp_containers::{
    AcquireError, Lease, PoolKey, min_warm,
    placement::{
        LocalState, Placed, Placement,
        rules::{self, Wish},
    },
};
use whisp_entities::resolved::ResolvedAction;

use super::{
    Apps, Failure, FailureKind, Target, Upstream, api_key,
    start::{self, start},
    start_timeout,
    upstream::{Permits, Slot},
};
use crate::{job::need, scheduler::Scheduler, start::check_limits};

/// Containers that a request tries if their servers refuse the connection.
const MAX_ATTEMPTS: usize = 3;
/// After a failed start, requests fail with its cause for this long instead of each starting a container.
const START_BACKOFF: Duration = Duration::from_secs(1);
/// Lets a server that does not listen fail with its own cause before its request gives up.
const START_MARGIN: Duration = Duration::from_secs(5);

/// Which idle connections a request may use. A server may close one just as the request arrives.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reuse {
    /// The request can be repeated.
    Any,
    /// It cannot, so the connection must be younger than the keep-alive timeout of any common server.
    Recent,
    Never,
}

impl Reuse {
    const fn max_idle(self) -> Option<Duration> {
        match self {
            Self::Any => Some(Duration::MAX),
            Self::Recent => Some(Duration::from_secs(1)),
            Self::Never => None,
        }
    }
}

#[derive(Default)]
pub(super) struct FailedStarts(Mutex<HashMap<PoolKey, (Instant, Failure)>>);

impl FailedStarts {
    fn add(&self, key: PoolKey, failure: Failure) {
        let mut failures = self.0.lock();
        failures.retain(|_, (at, _)| at.elapsed() < START_BACKOFF);
        failures.insert(key, (Instant::now(), failure));
    }

    fn recent(&self, key: &PoolKey) -> Option<Failure> {
        self.0.lock().get(key).filter(|(at, _)| at.elapsed() < START_BACKOFF).map(|(_, failure)| failure.clone())
    }
}

impl Target {
    fn pool_key(&self) -> PoolKey {
        PoolKey {
            namespace: self.owner.namespace.clone(),
            action: self.action.action.fqn(),
            revision: self.action.revision.unpinned(),
            environment: api_key::pool_environment(&self.action, &self.init_env),
        }
    }
}

impl Apps {
    /// Connects to a server of `target`, which is started first if necessary. Cancel safe.
    ///
    /// # Errors
    /// [`Failure`]; no server has received anything.
    pub async fn connect(&self, target: &Target, reuse: Reuse) -> Result<Upstream, Failure> {
        let context = &self.0.context;
        check_limits(&target.action, &context.entities.limits_in_effect(&target.owner.namespace))
            .map_err(|cause| Failure::new(FailureKind::DidNotStart, cause))?;
        let permits = self.permits()?;
        let mut warm = None;
        if !context.is_draining() && !target.app.sticky {
            warm = context.pools.take_warm(&target.pool_key()).map(Slot::new);
            let idle = warm.as_ref().zip(reuse.max_idle()).and_then(|(slot, max_idle)| slot.take_idle(max_idle));
            if let Some(stream) = idle
                && let Some(slot) = warm.take()
            {
                return Ok(Upstream::local(stream, slot, true, permits));
            }
        }
        // Boxed to keep this path out of every request's future.
        Box::pin(self.connect_anywhere(target, warm, reuse, permits)).await
    }

    pub(super) fn permits(&self) -> Result<Permits, Failure> {
        let connection = Arc::clone(&self.0.connections).try_acquire_owned();
        Ok(Permits {
            _connection: connection
                .map_err(|_| Failure::unavailable("The node has no file descriptors left for apps."))?,
            _under_way: self.0.context.enter().map_err(Failure::unavailable)?,
        })
    }

    async fn connect_anywhere(
        &self,
        target: &Target,
        mut warm: Option<Slot>,
        reuse: Reuse,
        permits: Permits,
    ) -> Result<Upstream, Failure> {
        let deadline = Instant::now() + start_timeout(&target.action) + START_MARGIN;
        // The nodes that cannot serve the request, and why this one cannot.
        let (mut unable, mut refusal) = (Vec::new(), None);
        loop {
            let placed = match warm.take() {
                Some(slot) => Ok(Choice::Here(slot)),
                None => self.choose(target, &unable, deadline).await,
            };
            match placed {
                Ok(Choice::Here(slot)) => return self.connect_here(target, Some(slot), reuse, deadline, permits).await,
                Ok(Choice::Peer(node)) => match self.open_tunnel(target, node, deadline).await? {
                    Some(tunnel) => return Ok(Upstream::remote(tunnel, permits)),
                    None => unable.push(node),
                },
                Ok(Choice::Nowhere) => {
                    let kind = target.action.action.exec.kind();
                    let nowhere =
                        || Failure::unavailable(format!("No node that runs the kind '{kind}' took the request."));
                    return Err(refusal.unwrap_or_else(nowhere));
                }
                // A peer may have another backend, or more memory.
                Err(failure) if Instant::now() < deadline => {
                    unable.push(self.0.context.groups.node());
                    refusal = Some(failure);
                }
                Err(failure) => return Err(failure),
            }
        }
    }

    async fn choose(&self, target: &Target, unable: &[NodeId], deadline: Instant) -> Result<Choice, Failure> {
        let (context, scheduler, action) = (&self.0.context, &self.0.scheduler, &target.action);
        let (own, live) = (context.groups.node(), context.members.live());
        let is_able = scheduler.runs_here(action) && !unable.contains(&own);
        let peers = scheduler.candidates(live.iter().filter(|peer| !unable.contains(&peer.node)), action);
        let takes_work = is_able && !context.is_draining();
        if target.app.sticky {
            let willing = peers.iter().filter(|peer| !peer.load.draining).map(|peer| peer.node);
            let nodes: Vec<NodeId> = willing.chain(takes_work.then_some(own)).collect();
            // The home node is the one that keeps a minimum of one container warm.
            let name = action.action.fqn();
            match nodes.iter().find(|node| min_warm::share(&name, 1, **node, &nodes) == 1) {
                Some(home) if *home != own => return Ok(Choice::Peer(*home)),
                Some(_) => return self.acquire(target, deadline, None).await,
                None => {}
            }
        }
        let wish = scheduler.wish(&target.work(), action, None);
        if takes_work {
            let choice = PeerChoice {
                scheduler: Arc::clone(scheduler),
                action: Arc::clone(action),
                wish,
                unable: unable.to_vec(),
            };
            return self.acquire(target, deadline, (!peers.is_empty()).then(|| Box::new(choice) as _)).await;
        }
        let excluded = protocol::peer::gossip::NodeLoad { draining: true, ..Default::default() };
        match scheduler.better_place(&excluded, action, &wish, unable) {
            Some(node) => Ok(Choice::Peer(node)),
            None if is_able => self.acquire(target, deadline, None).await,
            None => Ok(peers.first().map_or(Choice::Nowhere, |peer| Choice::Peer(peer.node))),
        }
    }

    async fn acquire(
        &self,
        target: &Target,
        deadline: Instant,
        placement: Option<Box<dyn Placement>>,
    ) -> Result<Choice, Failure> {
        let pools = &self.0.context.pools;
        if let Some(lease) = pools.take_warm(&target.pool_key()) {
            return Ok(Choice::Here(Slot::new(lease)));
        }
        match pools.place(need(pools, &target.work(), &target.action), Some(deadline), placement).await {
            Ok(Placed::Here(lease)) => Ok(Choice::Here(Slot::new(lease))),
            Ok(Placed::Forward(node)) => Ok(Choice::Peer(node)),
            Err(AcquireError::Create(error)) => Err(start::failure(&target.action, error)),
            Err(AcquireError::ShuttingDown) => Err(Failure::unavailable(messages::NODE_STOPS)),
            Err(error) => Err(Failure::unavailable(format!("The app got no container: {error}."))),
        }
    }

    /// A slot in a container of this node, which may not be started yet.
    pub(super) async fn acquire_here(&self, target: &Target, deadline: Instant) -> Result<Slot, Failure> {
        match self.acquire(target, deadline, None).await? {
            Choice::Here(slot) => Ok(slot),
            Choice::Peer(_) | Choice::Nowhere => unreachable!("only a placement forwards"),
        }
    }

    /// Connects through `slot`, or through another container of this node if that one's server has gone.
    pub(super) async fn connect_here(
        &self,
        target: &Target,
        mut slot: Option<Slot>,
        reuse: Reuse,
        deadline: Instant,
        permits: Permits,
    ) -> Result<Upstream, Failure> {
        let mut attempts = 0;
        loop {
            let mut slot = match slot.take() {
                Some(slot) => slot,
                None => self.acquire_here(target, deadline).await?,
            };
            if !slot.is_started() {
                slot = self.start_detached(target, slot).await?;
            }
            if let Some(stream) = reuse.max_idle().and_then(|max_idle| slot.take_idle(max_idle)) {
                return Ok(Upstream::local(stream, slot, true, permits));
            }
            // A server that is too busy to accept connections keeps its container.
            let timed_out =
                |_| Failure::new(FailureKind::TimedOut, "The app accepted no connection within its timeout.");
            let error = match tokio::time::timeout(target.timeout(), slot.connect()).await.map_err(timed_out)? {
                Ok(stream) => return Ok(Upstream::local(stream, slot, false, permits)),
                Err(error) => error,
            };
            // Containers that died while they were idle do not count.
            attempts += usize::from(slot.start_time().is_some());
            slot.destroy();
            if attempts == MAX_ATTEMPTS || Instant::now() >= deadline {
                return Err(Failure::new(FailureKind::Crashed, format!("The app stopped listening: {error}.")));
            }
        }
    }

    /// Starts the server in a task of its own, because other requests may be waiting for the same container.
    async fn start_detached(&self, target: &Target, slot: Slot) -> Result<Slot, Failure> {
        let mut lease: Lease = slot.into_lease();
        if let Some(failure) = self.0.failed_starts.recent(&target.pool_key()) {
            lease.hand_back();
            return Err(failure);
        }
        let (apps, target, began) = (self.clone(), target.clone(), Instant::now());
        let started = self.0.context.background.spawn(async move {
            match start(&apps.0.context, &target.work(), &target.action, &mut lease).await {
                Ok(()) => Ok(Slot::started(lease, began.elapsed())),
                Err(failure) => {
                    apps.0.failed_starts.add(target.pool_key(), failure.clone());
                    Err(failure)
                }
            }
        });
        started.await.map_err(|_aborted| Failure::unavailable(messages::ABNORMAL_RUN))?
    }
}

#[expect(clippy::large_enum_variant, reason = "short-lived, and boxing would allocate for every lease")]
enum Choice {
    Here(Slot),
    Peer(NodeId),
    Nowhere,
}

/// The placement that an actor consults for a request that found no free slot.
struct PeerChoice {
    scheduler: Arc<Scheduler>,
    action: Arc<ResolvedAction>,
    wish: Wish,
    unable: Vec<NodeId>,
}

impl Placement for PeerChoice {
    /// A peer's container serves light traffic. Once a node has forwarded as much as a start costs, it starts its own
    /// containers while it has memory, as it does for brief actions.
    fn better_peer(&self, local: LocalState) -> Option<NodeId> {
        let is_brief = local.containers > 0 || local.forwarded >= rules::FORWARDS_PER_START;
        let own = self.scheduler.node_load(local.load);
        self.scheduler.better_place(&own, &self.action, &Wish { is_brief, ..self.wish }, &self.unable)
    }
}
