//! Grows pools to their minimum, with memory that no call needs.
//!
//! No call has asked for such a *warm-up*, so its memory counts as idle and can be evicted. A request of the same pool can
//! *claim* a warm-up instead of starting another container, which protects it for as long as the pool wants it.

use std::sync::Arc;

use tokio_util::sync::CancellationToken;

use super::{Admission, Resources, reclaim::Purpose};
use crate::{
    held::{ContainerId, Held, Share, StartKind},
    queue::{Claim, Container, Effect, Pool, PoolHandle, PoolRef, WarmUp},
    spec::PoolId,
};

/// A container to initialize. Report the outcome with [`Admission::warmed_up`] or [`Admission::warm_up_failed`].
#[derive(Debug)]
pub(crate) struct Initialization<C, W> {
    pub pool: PoolRef<C, W>,
    pub held: Held<C>,
    /// An eviction or a shutdown cancels this token.
    pub cancel: CancellationToken,
}

impl<C: Share, W, E> Admission<C, W, E> {
    /// Starts the containers that `id` lacks for its minimum, unless a request waits for memory or for a start. Half of the
    /// concurrent creations are left to calls.
    pub(crate) fn grow(&mut self, id: &PoolId) {
        let Some(&handle) = self.handles.get(id) else { return };
        let bytes = self.pool(handle).lock().bytes();
        while self.node.is_uncontended()
            && self.node.creating.len() < self.node.counters.limits.creations.div_ceil(2)
            && self.with_pool(handle, |_, pool| pool.containers.planned() < pool.minimum && !pool.is_obsolete)
            && self.make_room(bytes, Purpose::Minimum, None).is_ok()
            && self.node.memory.has_room(bytes)
        {
            self.with_pool(handle, |node, pool| {
                let (id, cancel) = (node.begin_creation(bytes), CancellationToken::new());
                node.memory.commit(bytes);
                node.memory.idle(bytes);
                let warm_up = WarmUp { id, is_created: false, since: node.now, claim: Claim::Unclaimed, cancel };
                pool.containers.insert(Container::WarmUp(warm_up));
                node.effects.push(Effect::Start { pool: handle, id, spec: Arc::clone(&pool.spec) });
            });
        }
    }

    /// Turns an idle container of `id` that still needs its code into a warm-up, unless a request waits for memory.
    pub(crate) fn begin_initialization(&mut self, id: &PoolId) -> Option<Initialization<C, W>> {
        let handle = *self.handles.get(id).filter(|_| self.is_open() && !self.node.is_memory_awaited())?;
        self.with_pool(handle, |_, pool| {
            let idle = pool.containers.take(|it| it.idle().is_some_and(|idle| !idle.has_code()))?.into_idle();
            let (id, since, cancel) = (idle.held.id, idle.last_used, CancellationToken::new());
            let warm_up = WarmUp { id, is_created: true, since, claim: Claim::Unclaimed, cancel: cancel.clone() };
            pool.containers.insert(Container::WarmUp(warm_up));
            Some(Initialization { pool: pool.reference(), held: idle.held, cancel })
        })
    }

    pub(crate) fn warmed_up(&mut self, handle: PoolHandle, held: Held<C>) {
        self.update(handle, |node, pool| node.warm_up_succeeded(pool, Held { start: StartKind::Warm, ..held }));
    }

    /// Ends an [`Initialization`] that has failed or was cancelled.
    pub(crate) fn warm_up_failed(&mut self, handle: PoolHandle, held: Held<C>) {
        self.update(handle, |node, pool| match node.end_warm_up(pool, held.id) {
            Some(Claim::Evicted) => node.effects.push(Effect::Destroy { held, evicted: true }),
            _ => node.lose(pool, Some(held)),
        });
    }
}

impl<C: Share, W, E> Resources<C, W, E> {
    /// Ends the creation or initialization of a warm-up. An eviction that came first still applies.
    pub(super) fn warm_up_succeeded(&mut self, pool: &mut Pool<C, W>, held: Held<C>) {
        match self.end_warm_up(pool, held.id) {
            Some(Claim::Evicted) => self.effects.push(Effect::Destroy { held, evicted: true }),
            Some(Claim::Claimed) => self.deliver(pool, held),
            Some(Claim::Unclaimed) | None => self.make_idle(pool, held),
        }
    }

    /// Removes the warm-up `id`, if that is one.
    pub(super) fn end_warm_up(&mut self, pool: &mut Pool<C, W>, id: ContainerId) -> Option<Claim> {
        let claim = pool.containers.take_warm_up(|warm_up| warm_up.id == id)?.claim;
        if claim == Claim::Unclaimed {
            self.memory.not_idle(pool.bytes());
        }
        Some(claim)
    }

    /// Evicts the unclaimed warm-up that has made the least progress. Returns false if there is none.
    pub(super) fn evict_warm_up(&mut self, pool: &mut Pool<C, W>) -> bool {
        let mut take =
            |is_created| pool.containers.take_warm_up(|it| it.claim == Claim::Unclaimed && it.is_created == is_created);
        let Some(warm_up) = take(false).or_else(|| take(true)) else { return false };
        warm_up.cancel.cancel();
        pool.containers.insert(Container::WarmUp(WarmUp { claim: Claim::Evicted, ..warm_up }));
        self.memory.not_idle(pool.bytes());
        self.memory.uncommit(pool.bytes());
        true
    }
}
