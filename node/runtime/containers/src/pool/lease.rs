//! A container in use by one activation.

use std::{
    fmt,
    ops::{Deref, DerefMut},
    sync::Arc,
    time::{Duration, Instant},
};

use tokio::sync::OwnedSemaphorePermit;

use super::{PoolRef, Pools};
use crate::{
    backend::IdleWatch,
    container::Live,
    cpu_meter::CpuLap,
    held::{ContainerId, Held, Share, StartKind},
    logs::{IdleLog, OutputSink},
    queue::{LeaseEnd, Observation, Pool, Released},
    runtime::proxy_client::ProxyConnection,
    template::TemplatePermit,
};
use protocol::call::Parentage;

/// A shorter call is too short for a container's resources to change much.
const QUICK_CALL: Duration = Duration::from_millis(2);

/// One activation's use of a container, which may be shared. Dereferences to [`Live`]; for disjoint borrows write
/// `let Live { container, connection, .. } = &mut *lease;`.
///
/// Dropping a lease destroys the container once its other users finish; releasing it returns it for reuse.
/// Neither blocks, and both work on any thread.
pub struct Lease {
    /// Whether this was a cold, prewarmed or warm start.
    pub start: StartKind,
    owner: Owner,
    /// The container. It is `None` once it has been passed on.
    live: Option<Live>,
}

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
struct Slot {
    pools: Pools,
    pool: PoolRef,
    id: ContainerId,
    bytes: u64,
    /// When the holder received the lease, and the container's `start_took` at that time.
    since: Option<(Instant, Duration)>,
}

impl Slot {
    fn held(&self, start: StartKind, container: Live) -> Held<Live> {
        Held { id: self.id, bytes: self.bytes, start, container }
    }

    /// Enters a container into the census at its first use.
    fn register(&self, live: &mut Live) {
        if live.census_entry.is_none() {
            let spec = Arc::clone(&self.pool.lock().spec);
            live.census_entry = Some(self.pools.inner.census.register(spec, live.container.app()));
        }
    }

    /// Tells the pool what the start has cost, and where the container's calls come from.
    fn initialized(&self, live: &Live) {
        self.pools.inner.addresses.insert(&*live.container, &self.pool, self.id);
        if let Some(meter) = live.container.cpu_meter() {
            let used = meter.initialization_lap(self.since.map_or(Duration::ZERO, |(began, _)| began.elapsed()));
            let mut pool = self.pool.lock();
            pool.initialized(self.id, used, Instant::now());
            // A fork may have taken the container's place since the lease began.
            if let Some(leased) = pool.containers.leased_mut(self.id) {
                leased.meter = Some(Arc::clone(meter));
            }
        }
        if let Some(template) = live.template() {
            self.pools.decide(|admission| admission.forked(self.id, template.shared_memory()));
        }
    }
}

impl Lease {
    /// Creates a lease, whose holder must call [`Self::begin`].
    pub(super) fn new(pools: Pools, pool: PoolRef, held: Held<Live>) -> Self {
        let Held { id, bytes, start, container } = held;
        Self { start, owner: Owner::Pool(Slot { pools, pool, id, bytes, since: None }), live: Some(container) }
    }

    /// The lease for an [`Initialization`](crate::admission::Initialization). Dropping it reports a failure.
    pub(super) fn warm_up(pools: Pools, pool: PoolRef, held: Held<Live>) -> Self {
        let Held { id, bytes, start, container } = held;
        let (since, is_shared) = (Some((Instant::now(), container.start_took)), pool.lock().spec.slots > 1);
        // A concurrent action's container is always reached through a shared handle, whose owner task reads its output.
        let mut live = if is_shared { container.split().1 } else { container };
        let slot = Slot { pools, pool, id, bytes, since };
        slot.register(&mut live);
        Self { start, owner: Owner::WarmUp(slot), live: Some(live) }
    }

    /// Returns the container of a successful [`Lease::warm_up`] to its pool.
    pub(super) fn finish_warm_up(mut self) {
        (self.initialized, self.boot_permit) = (true, None);
        if let Owner::WarmUp(slot) = &self.owner
            && let Some(live) = self.live.take()
        {
            slot.initialized(&live);
            slot.pools.decide(|admission| admission.warmed_up(slot.pool.handle, slot.held(self.start, live)));
        }
    }

    pub(super) fn unpooled(container: Live, permit: OwnedSemaphorePermit) -> Self {
        Self { start: StartKind::Cold, owner: Owner::Lease { _permit: permit }, live: Some(container) }
    }

    /// Tells the pool that the task which will use the container has received it. Only the first call counts.
    pub fn begin(&mut self) {
        if let (Owner::Pool(slot), Some(live)) = (&mut self.owner, &mut self.live)
            && slot.since.is_none()
        {
            let now = Instant::now();
            slot.since = Some((now, live.start_took));
            slot.register(live);
            slot.pool.lock().lease_began(slot.id, live.container.cpu_meter(), now);
            slot.pools.inner.metrics.handed_out(self.start);
        }
    }

    /// Records that `/init` succeeded. A shared container now accepts other activations.
    pub fn set_initialized(&mut self) {
        (self.initialized, self.boot_permit) = (true, None);
        let Owner::Pool(slot) = &self.owner else { return };
        slot.initialized(self);
        if let Some(live) = self.live.take_if(|live| live.is_shared()) {
            let (mine, more) = live.split();
            self.live = Some(mine);
            slot.pools.decide(|admission| admission.opened(slot.pool.handle, slot.held(self.start, more)));
        }
    }

    /// Makes a container without code a fork of its pool's template, and waits for one that is being loaded. Without a
    /// template, it returns the permit to become that.
    pub async fn join_template(&mut self) -> Option<TemplatePermit> {
        let (Owner::Pool(slot) | Owner::WarmUp(slot)) = &self.owner else { return None };
        let spec = Arc::clone(&slot.pool.lock().spec);
        if !spec.forks || self.is_fork() || self.container.fork_obstacle().is_some() {
            return None;
        }
        let slot = slot.pools.inner.templates.slot(&spec.id);
        Live::join_template(self, slot).await
    }

    /// If the container is a fork, replaces its template and the other forks. Those in use finish their calls first.
    pub fn replace_template(&self) {
        if let (Owner::Pool(slot), Some(template)) = (&self.owner, self.template()) {
            slot.pools.replace_template(template);
        }
    }

    /// The [generation](crate::PoolId::generation) of its pool, if it has one.
    pub fn generation(&self) -> Option<u64> {
        let (Owner::Pool(slot) | Owner::WarmUp(slot)) = &self.owner else { return None };
        Some(slot.pool.lock().spec.id.generation)
    }

    /// Whether the container ends with the lease.
    pub fn is_unpooled(&self) -> bool {
        matches!(self.owner, Owner::Lease { .. })
    }

    /// Looks after the initialized container between its calls: `output` gets what it writes, and its exit removes it.
    pub async fn watch_idle(&mut self, output: OutputSink) {
        let (Owner::Pool(slot) | Owner::WarmUp(slot)) = &self.owner else { return };
        let (pools, spec, id) = (Arc::downgrade(&slot.pools.inner), Arc::clone(&slot.pool.lock().spec), slot.id);
        let on_exit = Box::new(move || {
            if let Some(inner) = pools.upgrade() {
                Pools { inner }.decide(|admission| admission.remove_dead(&spec.id, |held| held.id == id));
            }
        });
        let watch = IdleWatch { log: IdleLog::new(output), on_exit, runtime: slot.pools.inner.runtime.clone() };
        self.container.watch_idle(watch).await;
    }

    /// Tells the pool that the next call has been made by another activation.
    pub fn begin_child(&self, parentage: Parentage) {
        if let Owner::Pool(Slot { pool, id, since: Some((began, _)), .. }) = &self.owner {
            pool.lock().child_began(*id, *began, parentage);
        }
    }

    /// Tells the pool that a call has ended. Returns the container's CPU time since the previous lap, unless it is not
    /// measured or is left to a later call.
    pub fn end_call(&self) -> Option<CpuLap> {
        let (meter, now) = (self.container.cpu_meter(), Instant::now());
        let Owner::Pool(slot) = &self.owner else { return Some(meter?.end_call(false, now)?.0) };
        let measured = meter.and_then(|meter| meter.end_call(self.was_quick(), now));
        slot.pool.lock().call_ended(slot.id, measured.map(|(_, used)| used), now);
        Some(measured?.0)
    }

    /// Whether the container has answered its last call too soon for its resources to have changed much.
    pub fn was_quick(&self) -> bool {
        self.connection.as_ref().and_then(ProxyConnection::last_run).is_some_and(|took| took < QUICK_CALL)
    }

    /// Returns a container that is healthy or unused. It goes to the pool's next work, or becomes idle.
    ///
    /// As in OpenWhisk's `ContainerProxy.scala`, a container may be reused after a success or an application error, but
    /// not after a developer or platform error.
    pub fn release(mut self) {
        let Owner::Pool(slot) = &self.owner else { return };
        let (live, now) = (self.live.take().expect(PRESENT), Instant::now());
        let observation = slot.since.filter(|_| live.initialized).map(|(began, start_before)| {
            let initialization = live.start_took.saturating_sub(start_before);
            Observation { run: (now - began).saturating_sub(initialization), start: live.next_start() }
        });
        let end = LeaseEnd { began: slot.since.map(|(began, _)| began), observation, start_took: live.start_took };
        let held = slot.held(if live.initialized { StartKind::Warm } else { self.start }, live);
        let released = slot.pool.lock().release(held, end, now);
        match released {
            Released::Idle => {}
            Released::HandedOver(effect) => slot.pools.perform_all([effect]),
            Released::NeedsAdmission(held) => slot.pools.decide(|admission| admission.release(slot.pool.handle, held)),
        }
    }

    /// Whether the holder may use the container for more work without releasing it: no work waits in its pool, its turn lasts,
    /// and no other pool needs its core or has a better claim on its memory.
    pub fn may_continue(&self) -> bool {
        let Owner::Pool(Slot { pools, pool: reference, id, .. }) = &self.owner else { return false };
        let pool = reference.lock();
        let (is_free, needs_core) =
            (pool.lanes.is_empty() && pool.is_in_turn(*id, Instant::now()), pool.cpu.needs_permit());
        drop(pool);
        is_free
            && (!pools.has_queue()
                || !needs_core && pools.decide(|admission| admission.is_in_turn(reference.handle, *id)))
    }

    /// Tells the pool that work which was queued for it has resolved to another, as its remaining work may do too.
    pub fn report_outdated(&self) {
        if let Owner::Pool(slot) = &self.owner {
            slot.pools.update_pool(&slot.pool, Pool::refresh_terms);
        }
    }

    /// Destroys the container in the background.
    pub fn destroy(self) {
        drop(self);
    }

    /// The handle of a lease that has not begun. Returns `None` for an unpooled container, which is dropped.
    pub(super) fn into_held(mut self) -> Option<Held<Live>> {
        let Owner::Pool(slot) = &self.owner else { return None };
        Some(slot.held(self.start, self.live.take()?))
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        let Some(mut live) = self.live.take() else { return };
        live.note_discard();
        match &self.owner {
            Owner::Pool(slot) => {
                let end = LeaseEnd { began: slot.since.map(|(began, _)| began), ..LeaseEnd::default() };
                slot.pool.lock().lease_ended(slot.id, end, Instant::now());
                slot.pools.decide(|admission| admission.discard(slot.pool.handle, slot.held(self.start, live)));
            }
            Owner::WarmUp(slot) => {
                slot.pools.decide(|admission| admission.warm_up_failed(slot.pool.handle, slot.held(self.start, live)));
            }
            Owner::Lease { .. } => drop(live),
        }
    }
}

impl fmt::Debug for Lease {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Lease").field("start", &self.start).field("live", &self.live).finish_non_exhaustive()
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
