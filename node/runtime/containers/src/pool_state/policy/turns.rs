//! Lets the actions of one namespace take turns, so that none waits behind another's whole batch.

use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

use crate::{
    memory::Ticket,
    need::WorkClass,
    pool_state::{ActionId, PoolState, action::Action},
};

/// Calls keep their order of arrival for this long, which saves cold starts in a short queue.
const ARRIVAL_ORDER: Duration = Duration::from_secs(1);
/// How many other waiting actions are compared.
const MAX_RIVALS: usize = 16;

impl<C, W> Action<C, W> {
    /// Whether a call fits into a shared container whose turn is just beginning. Otherwise a server that alternates with a
    /// batch would answer one request per job.
    pub fn can_join_turn(&self, now: Instant) -> bool {
        self.has_pending_shared_slot() || self.last_admission == Some(now) && self.with_free_slot() > 0
    }
}

impl<C, W, E> PoolState<C, W, E> {
    /// A waiter of the same namespace that goes before the action `next`, because its own action was served less recently.
    /// A request goes first at once, and other work after `next` has been served during its wait.
    pub(in crate::pool_state) fn waiter_ahead_of(
        &self,
        next: ActionId,
        held: &BTreeSet<ActionId>,
        now: Instant,
    ) -> Option<(Ticket, ActionId)> {
        let pool = self.actions.pool(next);
        let served = pool.lock().last_admission?;
        let mut seen = BTreeSet::new();
        let waiters = self.node.buffer.waiters_of(&pool.need.key.namespace);
        let rivals = waiters.filter(|(_, id, _)| *id != next && !held.contains(id) && seen.insert(*id));
        let ahead = rivals.take(MAX_RIVALS).filter_map(|(ticket, id, since)| {
            let rival = self.actions.pool(id).lock();
            let is_due = rival.class == WorkClass::Server || since <= served && since + ARRIVAL_ORDER <= now;
            (is_due && rival.last_admission < Some(served)).then_some((rival.last_admission, ticket, id))
        });
        ahead.min().map(|(_, ticket, id)| (ticket, id))
    }
}
