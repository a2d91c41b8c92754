//! Changes an action's cap on this node by the instances that it borrows from peers, or lends to them.
//!
//! Each call of a capped action passes admission, so an instance that is withdrawn here cannot be taken at the same time.

use std::{sync::Arc, time::Duration};

use protocol::FullyQualifiedName;

use super::Admission;
use crate::{
    held::Share,
    queue::{Effect, Pool},
    spec::WaitCause,
};

impl<C: Share, W, E> Admission<C, W, E> {
    /// Lowers the cap of `action` by one, if that instance is not in use, and if the node either lacks the memory for it or has
    /// not run the action for `unused_for`. Visits every pool.
    pub(crate) fn withdraw_instance(&mut self, action: &FullyQualifiedName, unused_for: Duration) -> bool {
        let now = self.node.now;
        let of_action = |pool: &Pool<C, W>| pool.spec.id.action == *action && !pool.workload().is_command();
        let pools = self.collect(|pool| {
            let is_unused =
                pool.lanes.is_empty() && pool.history.last_return.is_none_or(|last| last + unused_for <= now);
            let cap = pool.cap().filter(|_| !pool.terms.must_leave);
            of_action(pool).then(|| (pool.committed(), cap, is_unused, pool.cause() == Some(WaitCause::Memory)))
        });
        let in_use: usize = pools.iter().map(|(committed, ..)| committed).sum();
        let cap = pools.iter().filter_map(|(_, cap, ..)| *cap).min();
        let is_spare = in_use == 0 || Some(in_use) < cap;
        let is_unused = pools.iter().all(|(_, _, is_unused, _)| *is_unused);
        let lacks_memory = pools.iter().any(|(.., lacks_memory)| *lacks_memory);
        let may_withdraw = is_spare && (is_unused || lacks_memory);
        if may_withdraw {
            self.change_cap(action, -1);
        }
        may_withdraw
    }

    /// Adds `change` to the cap of `action` on this node. Visits every pool.
    pub(crate) fn change_cap(&mut self, action: &FullyQualifiedName, change: isize) {
        self.node.counters.add_borrowed_instances(action, change);
        for handle in self.collect(|pool| (pool.spec.id.action == *action).then_some(pool.handle)) {
            self.update(handle, |node, pool| {
                pool.refresh_terms(node.now);
                node.effects.push(Effect::Wake { spec: Arc::clone(&pool.spec) });
            });
        }
    }
}
