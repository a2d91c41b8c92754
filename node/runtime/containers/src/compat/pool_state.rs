//! The decisions about containers, without a clock, I/O or actors. Work to do is returned as [`Effect`]s.

use std::{
    collections::HashMap,
    sync::Arc,
    time::{Duration, Instant},
};

use protocol::peer::gossip::NodeLoad;
use whisp_admin_api::PoolReport;

use super::need::{Need, PoolKey};
use crate::{
    admission::{Admission, StandaloneScheduler},
    memory::Memory,
    prewarm::{CellId, StemCell},
    queue::{self, Entry, Lane, Origin, Request, Ticket},
    spec::AdmissionTerms,
};
pub use crate::{
    config::Limits,
    held::{ContainerId, Held, Idle, Share},
    queue::{PoolHandle as ActionId, Refusal},
};

/// One call of `acquire`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct WaiterId(pub u64);

/// What the caller of a method of [`PoolState`] has to carry out, in order, after it has released the lock.
#[derive(Debug)]
#[must_use]
pub enum Effect<C, W, E> {
    /// Give the container to the waiter; [`PoolState::hand_back`] if it has gone.
    HandOver {
        reply: W,
        action: ActionId,
        held: Held<C>,
    },
    Refuse {
        reply: W,
        refusal: Refusal<E>,
    },
    /// Then [`PoolState::started`] or [`PoolState::start_failed`].
    Start {
        action: ActionId,
        id: ContainerId,
        need: Arc<Need>,
    },
    /// Then [`PoolState::paused`] or [`PoolState::pause_failed`].
    Pause {
        action: ActionId,
        need: Arc<Need>,
        idle: Idle<C>,
    },
    /// Then [`PoolState::resumed`] or [`PoolState::resume_failed`].
    Resume {
        action: ActionId,
        need: Arc<Need>,
        idle: Idle<C>,
    },
    /// Then [`PoolState::destroyed`].
    Destroy {
        held: Held<C>,
        evicted: bool,
    },
    /// Then [`PoolState::cell_created`] or [`PoolState::cell_failed`].
    CreateCell {
        cell: CellId,
        id: ContainerId,
        config: StemCell,
    },
    /// Call [`PoolState::retry_cell`] after a while.
    RetryCell {
        cell: CellId,
        after: Duration,
        /// The error to log; `None` if it repeats the previous one.
        news: Option<String>,
    },
    /// Log that a stem cell was skipped for lack of memory.
    CellDoesNotFit {
        config: StemCell,
    },
    /// The action has no containers or waiters, so its actor may stop.
    ActionGone {
        need: Arc<Need>,
    },
}

/// What one event leads to.
pub type Effects<C, W, E> = Vec<Effect<C, W, E>>;

/// Node-wide admission for the pools of all actions. `C` is the container type, `W` a waiter's reply channel, and `E`
/// the creation error.
#[derive(Debug)]
pub struct PoolState<C, W, E> {
    scheduler: StandaloneScheduler<C, (WaiterId, W), E>,
    tickets: HashMap<WaiterId, Ticket>,
    /// The time of the latest event that had one.
    now: Instant,
}

impl<C: Share, W, E> PoolState<C, W, E> {
    pub fn new(limits: Limits, cells: Vec<StemCell>) -> Self {
        let now = Instant::now();
        Self {
            scheduler: StandaloneScheduler::new(Admission::new(limits, None, cells, now)),
            tickets: HashMap::new(),
            now,
        }
    }

    /// Creates the first stem cells.
    pub fn open(&mut self) -> Effects<C, W, E> {
        self.decide(self.now, Admission::open)
    }

    /// The warm path: leases a container of `key`. `None` if there is none, or if admission must decide.
    pub fn take_warm(&mut self, key: &PoolKey) -> Option<(ActionId, Held<C>)> {
        self.scheduler.take_warm(&key.id(), self.now)
    }

    /// Handles a request that missed the warm path, creating the action's pool if it has none.
    pub fn acquire(&mut self, need: Need, waiter: WaiterId, reply: W, now: Instant) -> Effects<C, W, E> {
        let entry = Entry::new(Lane::Callers, Origin::Local, now);
        let request = Request { spec: need.spec(), terms: AdmissionTerms::default(), entry, router: None };
        let (ticket, effects) = self.scheduler.submit(request, (waiter, reply), now);
        self.tickets.extend(ticket.map(|ticket| (waiter, ticket)));
        self.convert(now, effects)
    }

    /// Cancels a waiter. No effect if it was already served.
    pub fn cancel(&mut self, key: &PoolKey, waiter: WaiterId) -> Effects<C, W, E> {
        let effects = self.tickets.remove(&waiter).map(|ticket| self.scheduler.cancel(&key.id(), ticket, self.now));
        self.convert(self.now, effects.unwrap_or_default())
    }

    /// Ends a lease whose container is initialized and can be reused.
    pub fn give_back(&mut self, id: ActionId, held: Held<C>, now: Instant) -> Effects<C, W, E> {
        let effects = self.scheduler.release(id, held, now);
        self.convert(now, effects)
    }

    /// Returns a container unused because its waiter was cancelled.
    pub fn hand_back(&mut self, id: ActionId, held: Held<C>, now: Instant) -> Effects<C, W, E> {
        self.decide(now, |admission| admission.release(id, held))
    }

    /// Opens an initialized shared container to other activations. `held` is an extra handle from the initializing lease.
    pub fn opened(&mut self, id: ActionId, held: Held<C>) -> Effects<C, W, E> {
        self.decide(self.now, |admission| admission.opened(id, held))
    }

    /// Ends a lease whose container must not be reused. Other activations in it may finish first.
    pub fn discard(&mut self, id: ActionId, held: Held<C>) -> Effects<C, W, E> {
        self.decide(self.now, |admission| admission.discard(id, held))
    }

    pub fn started(&mut self, id: ActionId, container: ContainerId, value: C, now: Instant) -> Effects<C, W, E> {
        self.decide(now, |admission| {
            admission.started(id, container, value);
            admission.booted(container);
        })
    }

    pub fn start_failed(&mut self, id: ActionId, container: ContainerId, error: E) -> Effects<C, W, E> {
        self.decide(self.now, |admission| admission.start_failed(id, container, error))
    }

    /// Exempts a slow creation, such as one waiting for a registry, from the concurrency limit.
    pub fn takes_long(&mut self, container: ContainerId) -> Effects<C, W, E> {
        self.decide(self.now, |admission| admission.booted(container))
    }

    /// Releases the memory of a destroyed container.
    pub fn destroyed(&mut self, bytes: u64) -> Effects<C, W, E> {
        self.decide(self.now, |admission| admission.destroyed(bytes))
    }

    /// Pauses and removes the containers of `key` that have been idle for long enough.
    pub fn tick(&mut self, key: &PoolKey, now: Instant) -> Effects<C, W, E> {
        let effects = self.scheduler.run_actor(&key.id(), now);
        self.convert(now, effects)
    }

    /// When [`PoolState::tick`] may have something to do for `key`; `None`: not before the next request.
    pub fn next_tick(&mut self, key: &PoolKey, now: Instant) -> Option<Instant> {
        self.scheduler.next_wake(&key.id(), now)
    }

    /// The container's `bytes` are lower than before if the backend has lowered its limit.
    pub fn paused(&mut self, id: ActionId, idle: Idle<C>, now: Instant) -> Effects<C, W, E> {
        self.decide(now, |admission| admission.paused(id, idle))
    }

    /// Records a failed pause. `held` is the container to destroy, or `None` if it is already gone.
    pub fn pause_failed(&mut self, id: ActionId, held: Option<Held<C>>) -> Effects<C, W, E> {
        self.decide(self.now, |admission| admission.pause_failed(id, held))
    }

    pub fn resumed(&mut self, id: ActionId, idle: Idle<C>, now: Instant) -> Effects<C, W, E> {
        self.decide(now, |admission| admission.resumed(id, idle.held))
    }

    /// `held`: as in [`PoolState::pause_failed`]. Its waiter finds another container.
    pub fn resume_failed(&mut self, id: ActionId, held: Option<Held<C>>) -> Effects<C, W, E> {
        self.decide(self.now, |admission| admission.resume_failed(id, held))
    }

    pub fn cell_created(
        &mut self,
        cell: CellId,
        id: ContainerId,
        bytes: u64,
        value: C,
        now: Instant,
    ) -> Effects<C, W, E> {
        self.decide(now, |admission| admission.cell_created(cell, id, bytes, value))
    }

    /// Cancels a stem cell whose creation has not begun.
    pub fn cell_called_off(&mut self, cell: CellId, id: ContainerId, bytes: u64) -> Effects<C, W, E> {
        self.decide(self.now, |admission| admission.cell_called_off(cell, id, bytes))
    }

    /// Records a failed stem cell creation. `reason` is logged.
    pub fn cell_failed(&mut self, cell: CellId, id: ContainerId, reason: String) -> Effects<C, W, E> {
        self.decide(self.now, |admission| admission.cell_failed(cell, id, reason))
    }

    pub fn retry_cell(&mut self, cell: CellId) -> Effects<C, W, E> {
        self.decide(self.now, |admission| admission.retry_cell(cell))
    }

    /// Resizes reactive stem cell pools from the cold starts since the last call, and removes expired cells.
    pub fn adjust_cells(&mut self, now: Instant) -> Effects<C, W, E> {
        self.decide(now, Admission::adjust_cells)
    }

    /// Whether [`PoolState::adjust_cells`] must be called periodically.
    pub fn cells_are_reactive(&self) -> bool {
        self.scheduler.admission.cells_are_reactive()
    }

    /// Stops accepting new requests. Afterwards no lease begins or ends on the warm path.
    pub fn drain(&mut self) {
        self.scheduler.admission.drain();
    }

    /// Rejects all waiters and destroys unleased containers. Leased ones are destroyed when returned.
    pub fn close(&mut self) -> Effects<C, W, E> {
        self.decide(self.now, Admission::close)
    }

    pub fn is_open(&self) -> bool {
        self.scheduler.admission.is_open()
    }

    pub fn is_closed(&self) -> bool {
        self.scheduler.admission.is_closed()
    }

    /// Whether `key` has any containers or waiters.
    pub fn knows(&self, key: &PoolKey) -> bool {
        self.scheduler.admission.find(&key.id()).is_some()
    }

    /// Whether `key` has a waiter that is not admitted yet.
    pub fn lacks_memory(&mut self, key: &PoolKey) -> bool {
        self.scheduler.pool(&key.id()).is_some_and(|pool| pool.cause().is_some())
    }

    /// The numbers of leases and of waiters.
    pub fn in_use(&self) -> (usize, usize) {
        self.scheduler.admission.in_use()
    }

    pub fn memory(&self) -> &Memory {
        self.scheduler.admission.memory()
    }

    /// How busy the pools are, on a node with `cores`. Visits every action.
    pub fn load(&self, cores: u16) -> NodeLoad {
        self.scheduler.load(cores)
    }

    /// The state, for people and tests. Visits every action.
    pub fn report(&self) -> PoolReport {
        self.scheduler.admission.report()
    }

    fn decide(&mut self, now: Instant, event: impl FnOnce(&mut Admission<C, (WaiterId, W), E>)) -> Effects<C, W, E> {
        let effects = self.scheduler.decide(now, event);
        self.convert(now, effects)
    }

    fn convert(&mut self, now: Instant, effects: Vec<queue::Effect<C, (WaiterId, W), E>>) -> Effects<C, W, E> {
        use queue::Effect as Current;
        self.now = now;
        let mut answer = |(waiter, reply): (WaiterId, W)| {
            self.tickets.remove(&waiter);
            reply
        };
        let converted = effects.into_iter().filter_map(|effect| {
            Some(match effect {
                Current::HandOver { reply, pool, held } => {
                    Effect::HandOver { reply: answer(reply), action: pool.handle, held }
                }
                Current::Refuse { reply, refusal } => Effect::Refuse { reply: answer(reply), refusal },
                Current::Start { pool, id, spec } => Effect::Start { action: pool, id, need: Need::of(&spec).into() },
                Current::Pause { pool, spec, idle } => {
                    Effect::Pause { action: pool, need: Need::of(&spec).into(), idle }
                }
                Current::Resume { pool, spec, idle } => {
                    Effect::Resume { action: pool, need: Need::of(&spec).into(), idle }
                }
                Current::Destroy { held, evicted } => Effect::Destroy { held, evicted },
                Current::CreateCell { cell, id, config } => Effect::CreateCell { cell, id, config },
                Current::RetryCell { cell, after, news } => Effect::RetryCell { cell, after, news },
                Current::CellDoesNotFit { config } => Effect::CellDoesNotFit { config },
                Current::PoolEmptied { spec } => Effect::ActionGone { need: Need::of(&spec).into() },
                // The scheduler has run the actor, and waiters without a router cause neither of the others.
                Current::Wake { .. } | Current::Redirect { .. } | Current::RefreshTerms { .. } => return None,
            })
        });
        converted.collect()
    }
}
