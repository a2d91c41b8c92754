//! The events in the life of a container that a call has asked for.

use std::sync::Arc;

use super::{Admission, Resources};
use crate::{
    held::{ContainerId, Held, Idle, Share, StartKind},
    memory::SharedMemory,
    queue::{Claim, Container, Effect, Left, Pool, PoolHandle, Refusal},
};

impl<C: Share, W, E> Admission<C, W, E> {
    /// The container counts as a concurrent creation until [`Self::booted`].
    pub fn started(&mut self, handle: PoolHandle, id: ContainerId, container: C) {
        self.update(handle, |node, pool| {
            let held = Held { id, bytes: pool.bytes(), start: StartKind::Cold, container };
            if pool.warm_up(id).is_some() {
                return node.warm_up_succeeded(pool, held);
            }
            pool.containers.take(|container| matches!(container, Container::Creating));
            node.deliver(pool, held);
        });
    }

    /// A container no longer counts against the concurrency limit, because it is initialized or waits for something else.
    pub fn booted(&mut self, id: ContainerId) {
        self.node.creating.remove(&id);
        self.finish();
    }

    /// Fails the next work, unless enough other containers are on their way.
    pub fn start_failed(&mut self, handle: PoolHandle, id: ContainerId, error: E) {
        self.node.creating.remove(&id);
        self.update(handle, |node, pool| {
            let is_needed = match node.end_warm_up(pool, id) {
                Some(Claim::Evicted) => return node.memory.vacate(pool.bytes()),
                Some(claim) => {
                    claim == Claim::Claimed && pool.containers.count(|it| it.is_warm_up(Claim::Unclaimed)) == 0
                }
                None => pool.containers.take(|container| matches!(container, Container::Creating)).is_some(),
            };
            if is_needed
                && pool.unserved() > 0
                && let Some((_, reply)) = pool.lanes.serve(pool.next_ticket(node.now))
            {
                node.effects.push(Effect::Refuse { reply, refusal: Refusal::Create(error) });
            }
            node.lose(pool, None);
        });
    }

    /// Opens an initialized shared container to other calls. `held` is an extra handle from the initializing lease.
    pub fn opened(&mut self, handle: PoolHandle, held: Held<C>) {
        self.update(handle, |node, pool| {
            pool.open(held);
            node.fill_slots(pool);
        });
    }

    /// The leased container `id` has become a fork, which may leave room for other containers.
    pub(crate) fn forked(&mut self, id: ContainerId, shared: SharedMemory) {
        self.node.memory.add_fork(id, shared);
        self.finish();
    }

    /// Ends a lease whose container can be reused. During its turn, the container goes on to the pool's next work.
    pub fn release(&mut self, handle: PoolHandle, held: Held<C>) {
        let is_in_turn = self.is_in_turn(handle, held.id);
        let turn = self.with_pool(handle, |node, pool| {
            let turn = pool.containers.leased_mut(held.id).map(|leased| leased.turn);
            pool.add_waiting_cost(node.now);
            match pool.leave(held, false) {
                Left::Free(held) => node.make_idle(pool, held),
                Left::InUse => {}
                Left::Condemned(held) => node.lose(pool, Some(held)),
            }
            turn.filter(|_| is_in_turn && !pool.lanes.is_empty())
        });
        let turn = turn.filter(|_| self.check_limiters(handle, &mut None).is_ok());
        self.update(handle, |node, pool| {
            if let Some(turn) = turn.filter(|_| pool.accepts_work()) {
                node.lend_ready(pool, turn);
            }
        });
    }

    /// Whether the container `id` may keep its memory for more work, although other pools may be waiting for it.
    pub(crate) fn is_in_turn(&self, handle: PoolHandle, id: ContainerId) -> bool {
        let reference = self.pool(handle);
        let is_early = reference.lock().is_in_turn(id, self.node.now);
        is_early && !self.exceeds_share(&reference.queue.namespace)
    }

    /// Ends a lease whose container must not be reused. Other calls in it may finish first.
    pub fn discard(&mut self, handle: PoolHandle, held: Held<C>) {
        self.update(handle, |node, pool| {
            if let Left::Free(held) | Left::Condemned(held) = pool.leave(held, true) {
                node.lose(pool, Some(held));
            }
        });
    }

    /// The container's `bytes` are lower than before if the backend has lowered its limit.
    pub fn paused(&mut self, handle: PoolHandle, mut idle: Idle<C>) {
        self.update(handle, |node, pool| {
            if node.end_pause(pool, true) {
                idle.held.bytes = pool.bytes();
                return node.resume(pool, idle);
            }
            node.free(pool.bytes() - idle.held.bytes);
            if pool.retired.contains(idle.held.id) {
                return node.lose(pool, Some(idle.held));
            }
            node.memory.idle(idle.held.bytes);
            pool.history.paused_bytes = Some(idle.held.bytes);
            pool.containers.insert(Container::Paused { idle, since: node.now });
        });
    }

    /// `held` is the container to destroy, or `None` if it is already gone.
    pub fn pause_failed(&mut self, handle: PoolHandle, held: Option<Held<C>>) {
        self.update(handle, |node, pool| {
            node.end_pause(pool, false);
            node.lose_started(pool, held);
        });
    }

    pub fn resumed(&mut self, handle: PoolHandle, held: Held<C>) {
        self.update(handle, |node, pool| {
            pool.containers.take(|container| matches!(container, Container::Resuming));
            node.deliver(pool, held);
        });
    }

    /// `held` is as in [`Self::pause_failed`].
    pub fn resume_failed(&mut self, handle: PoolHandle, held: Option<Held<C>>) {
        self.update(handle, |node, pool| {
            pool.containers.take(|container| matches!(container, Container::Resuming));
            node.lose_started(pool, held);
        });
    }

    /// Vacates the memory of a destroyed container.
    pub fn destroyed(&mut self, bytes: u64) {
        self.node.memory.vacate(bytes);
        self.finish();
    }
}

impl<C: Share, W, E> Resources<C, W, E> {
    pub(super) fn make_idle(&mut self, pool: &mut Pool<C, W>, mut held: Held<C>) {
        if pool.retired.contains(held.id) {
            return self.lose(pool, Some(held));
        }
        if held.start == StartKind::Cold {
            held.start = StartKind::Prewarmed;
        }
        self.memory.idle(held.bytes);
        pool.containers.insert(Container::Idle(Idle { held, last_used: self.now }));
    }

    /// Destroys `held`, or frees the memory of a container that is already gone.
    pub(super) fn lose(&mut self, pool: &mut Pool<C, W>, held: Option<Held<C>>) {
        match held {
            Some(held) => self.destroy(held),
            None => self.free(pool.bytes()),
        }
        if !pool.lanes.is_empty() {
            self.effects.push(Effect::Wake { spec: Arc::clone(&pool.spec) });
        }
    }

    /// Like [`Self::lose`], for a container that may be a fork.
    fn lose_started(&mut self, pool: &mut Pool<C, W>, held: Option<Held<C>>) {
        if held.is_none() && pool.spec.forks {
            self.memory.forget_forks();
        }
        self.lose(pool, held);
    }

    /// Ends one pause, and returns whether it was claimed. A claim is not tied to a container: the first pause that `succeeds`
    /// serves it, and a failure ends it only if no other pause remains.
    fn end_pause(&mut self, pool: &mut Pool<C, W>, succeeds: bool) -> bool {
        self.pausing_bytes -= pool.bytes();
        let mut take =
            |claim| pool.containers.take(|it| matches!(it, Container::Pausing { is_claimed } if *is_claimed == claim));
        let ended = take(succeeds).or_else(|| take(!succeeds));
        matches!(ended, Some(Container::Pausing { is_claimed: true }))
    }

    /// Refuses all work of the pool, and stops its initializations, which can take as long as the action's timeout.
    pub(super) fn close(&mut self, pool: &mut Pool<C, W>) {
        pool.minimum = 0;
        pool.close(&mut self.effects);
        while pool.containers.take(|it| matches!(it, Container::Pausing { is_claimed: true })).is_some() {
            pool.containers.insert(Container::Pausing { is_claimed: false });
        }
        for container in pool.containers.iter() {
            if let Container::WarmUp(warm_up) = container
                && warm_up.is_created
            {
                warm_up.cancel.cancel();
            }
        }
    }
}
