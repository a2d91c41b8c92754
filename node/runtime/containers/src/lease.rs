//! A container in use by one activation.

use std::{
    ops::{Deref, DerefMut},
    sync::Arc,
    time::{Duration, Instant},
};

use serde::{Deserialize, Serialize};
use tokio::sync::OwnedSemaphorePermit;

use crate::{
    container::Live,
    pool::{Pool, Pools},
    pool_state::{ActionId, ContainerId, Held, Observation, Share},
};

/// How an activation obtained its container.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum StartKind {
    /// The container was created for the activation.
    Cold,
    /// The container existed but was not initialized.
    Prewarmed,
    /// The container was already initialized.
    Warm,
}

/// One activation's use of a container, which may be shared. Dereferences to [`Live`]; for disjoint borrows write
/// `let Live { container, connection, .. } = &mut *lease;`.
///
/// Dropping a lease destroys the container once its other users finish; [`Lease::give_back`] returns it for reuse.
/// Neither blocks, and both work on any thread.
#[derive(Debug)]
pub struct Lease {
    /// Whether this was a cold, prewarmed or warm start.
    pub start: StartKind,
    owner: Owner,
    /// `None` once it was passed on.
    live: Option<Live>,
}

#[derive(Debug)]
enum Owner {
    Pool(Slot),
    /// The container is being initialized for a minimum, and the pool may evict it meanwhile.
    WarmUp(Slot),
    /// The container ends with the lease.
    Lease {
        _permit: OwnedSemaphorePermit,
    },
}

/// A container's entry in the pools.
#[derive(Debug)]
struct Slot {
    pools: Pools,
    pool: Arc<Pool>,
    action: ActionId,
    id: ContainerId,
    bytes: u64,
    /// When the lease began, and the container's `start_took` at that time.
    since: (Instant, Duration),
}

impl Slot {
    fn observe(&self, live: &Live, now: Instant) -> Observation {
        let (began, start_before) = self.since;
        let initialization = live.start_took.saturating_sub(start_before);
        Observation { run: (now - began).saturating_sub(initialization), start: live.start_took }
    }

    fn held(&self, start: StartKind, container: Live) -> Held<Live> {
        Held { id: self.id, bytes: self.bytes, start, container }
    }

    /// Like [`Self::held`], for the handle with which the lease ends.
    fn end(&self, start: StartKind, container: Live) -> Held<Live> {
        self.pool.lease_ended(self.id, self.since.0);
        self.held(start, container)
    }

    /// Tells the policy what the start has cost, and where the container's calls come from.
    fn initialized(&self, live: &Live) {
        if let Some(address) = live.container.source_address() {
            self.pools.inner.addresses.insert(address, &self.pool, self.id);
        }
        if let Some(meter) = live.container.cpu_meter() {
            let used = meter.initialization_lap(self.since.0.elapsed());
            self.pool.initialized(self.id, used, Instant::now());
        }
    }
}

impl Lease {
    pub(crate) fn new(pools: Pools, pool: Arc<Pool>, action: ActionId, held: Held<Live>) -> Self {
        let Held { id, bytes, start, container } = held;
        let since = (Instant::now(), container.start_took);
        pool.lease_began(id, container.container.cpu_meter(), since.0);
        Self { start, owner: Owner::Pool(Slot { pools, pool, action, id, bytes, since }), live: Some(container) }
    }

    /// The lease for an [`Initialization`](crate::pool_state::Initialization). Dropping it reports a failure.
    pub(crate) fn warm_up(pools: Pools, pool: Arc<Pool>, action: ActionId, held: Held<Live>) -> Self {
        let Held { id, bytes, start, container } = held;
        let since = (Instant::now(), container.start_took);
        // A concurrent action's container is always reached through a shared handle, whose owner task reads its output.
        let live = if pool.need.slots > 1 { container.split().1 } else { container };
        Self { start, owner: Owner::WarmUp(Slot { pools, pool, action, id, bytes, since }), live: Some(live) }
    }

    /// Returns the container of a successful [`Lease::warm_up`] to its pool.
    pub(crate) fn finish_warm_up(mut self) {
        (self.initialized, self.boot_permit) = (true, None);
        if let Owner::WarmUp(slot) = &self.owner
            && let Some(live) = self.live.take()
        {
            slot.initialized(&live);
            slot.pools.decide(|state| state.warmed_up(slot.action, slot.held(self.start, live), Instant::now()));
        }
    }

    pub(crate) fn unpooled(container: Live, permit: OwnedSemaphorePermit) -> Self {
        Self { start: StartKind::Cold, owner: Owner::Lease { _permit: permit }, live: Some(container) }
    }

    /// Records that `/init` succeeded. A shared container now accepts other activations.
    pub fn set_initialized(&mut self) {
        (self.initialized, self.boot_permit) = (true, None);
        let Owner::Pool(slot) = &self.owner else { return };
        slot.initialized(self);
        if let Some(live) = self.live.take_if(|live| live.is_shared()) {
            let (mine, more) = live.split();
            self.live = Some(mine);
            slot.pools.decide(|state| state.opened(slot.action, slot.held(self.start, more)));
        }
    }

    /// Tells the policy that a call has ended. Returns the container's CPU time since its previous call, if it is measured.
    #[doc(hidden)]
    pub fn end_call(&self) -> Option<Duration> {
        let used = self.container.cpu_meter()?.lap();
        if let Owner::Pool(slot) = &self.owner {
            slot.pool.call_ended(slot.id, used, Instant::now());
        }
        Some(used)
    }

    /// Returns a healthy container for reuse. An uninitialized container is destroyed instead.
    ///
    /// As in OpenWhisk's `ContainerProxy.scala`, a container may be reused after a success or an application error, but
    /// not after a developer or platform error.
    pub fn give_back(mut self) {
        if self.initialized
            && let Owner::Pool(slot) = &self.owner
            && let Some(live) = self.live.take()
        {
            let now = Instant::now();
            let observation = Some(slot.observe(&live, now));
            if let Some(held) = slot.pool.put_warm(slot.end(StartKind::Warm, live), observation, now) {
                slot.pools.decide(|state| state.hand_back(slot.action, held, now));
            }
        }
    }

    /// Whether the container should be given back instead of being kept for more work: the next call needs a CPU permit, or
    /// a namespace with fewer containers waits for memory. Takes no lock unless an activation waits.
    #[doc(hidden)]
    pub fn exceeds_share(&self) -> bool {
        let Owner::Pool(Slot { pools, pool, .. }) = &self.owner else { return false };
        pools.inner.counters.is_contended()
            && (pool.needs_cpu_permit() || pools.inner.state.lock().exceeds_share(&pool.need.key.namespace))
    }

    /// Destroys the container in the background.
    pub fn destroy(self) {
        drop(self);
    }

    /// Returns a container that was not used.
    pub fn hand_back(self) {
        if let Some((pools, action, held)) = self.into_parts() {
            pools.decide(|state| state.hand_back(action, held, Instant::now()));
        }
    }

    /// `None` for an unpooled container, which is dropped.
    pub(crate) fn into_parts(mut self) -> Option<(Pools, ActionId, Held<Live>)> {
        let Owner::Pool(slot) = &self.owner else { return None };
        let live = self.live.take().expect(PRESENT);
        Some((slot.pools.clone(), slot.action, slot.end(self.start, live)))
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        let Some(live) = self.live.take() else { return };
        match &self.owner {
            Owner::Pool(slot) => slot.pools.decide(|state| state.discard(slot.action, slot.end(self.start, live))),
            Owner::WarmUp(slot) => {
                slot.pools.decide(|state| state.warm_up_failed(slot.action, slot.held(self.start, live)));
            }
            Owner::Lease { .. } => drop(live),
        }
    }
}

const PRESENT: &str = "a lease has its container until it is consumed";

impl Deref for Lease {
    type Target = Live;

    fn deref(&self) -> &Live {
        self.live.as_ref().expect(PRESENT)
    }
}

impl DerefMut for Lease {
    fn deref_mut(&mut self) -> &mut Live {
        self.live.as_mut().expect(PRESENT)
    }
}
