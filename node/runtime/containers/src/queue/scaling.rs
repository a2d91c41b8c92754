//! Decides whether the work of a pool waits, gets more containers, or leaves this node.

use std::time::Duration;

use protocol::NodeId;

use super::{Offer, Redirect};
use crate::spec::WaitCause;

/// Stored work asks for more containers only after this long, because nobody waits for it and a cold start takes the CPU
/// time of hundreds of short calls. Its containers then double at this interval.
pub(super) const BACKLOG_DELAY: Duration = Duration::from_millis(50);
/// Work that admission holds is offered to the peers after this long. Most holds are for a pause, which ends sooner.
pub(super) const RELIEF_DELAY: Duration = Duration::from_millis(100);
/// This many stored entries of a pool may be on their way to other nodes. Each has its payload in memory.
pub(super) const MAX_DETOURS: usize = 16;

/// A pool at one moment.
#[derive(Debug, Clone, Default)]
pub(super) struct Demand {
    /// This node does not run the work, or is being drained.
    pub must_leave: bool,
    /// The action has changed since an entry was queued, and that entry may leave now.
    pub has_outdated_entry: bool,
    /// A call has arrived, and has not been offered to the peers yet.
    pub has_arrival: bool,
    /// No peer has declined work of this pool lately.
    pub may_offer: bool,
    /// The pool has no container, and the next item of a map has waited long enough to try another owner.
    pub may_return_item: bool,
    pub wait_cause: Option<WaitCause>,

    /// The entries for which a task waits, and the wait of the oldest caller.
    pub calls: usize,
    pub call_wait: Duration,
    /// Whether one of those entries may leave the node.
    pub has_movable_call: bool,
    /// The entries that are stored in a shard, and the wait of the oldest.
    pub stored: usize,
    pub stored_wait: Duration,
    /// Whether one of them is not the item of a map.
    pub has_accepted: bool,
    /// The stored entries that have been redirected, and have neither ended nor come back.
    pub detours: usize,
    /// The entries for which no slot is pending.
    pub unserved: usize,

    /// The slots of one container.
    pub slots: usize,
    /// The slots that are free, or will be once their container is initialized.
    pub free_slots: usize,
    /// The containers that are in use, and those of them that have been for the [`BACKLOG_DELAY`].
    pub busy: usize,
    pub settled: usize,
    /// The containers that are being started or resumed for this work.
    pub pending: usize,
    /// The containers that cost less than a start: paused ones and warm-ups.
    pub spare: usize,

    /// The usual time of a call and of a start.
    pub run: Option<Duration>,
    pub start: Duration,
    /// The time since the last start began, and the time that callers have waited for busy containers since then.
    pub since_start: Duration,
    pub waiting_cost: Duration,
    /// No call has arrived for as long as a start takes, and the containers are working through the rest.
    pub is_burst_over: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Decision {
    /// The work waits for the containers that are in use.
    Wait,
    /// This many containers should be pending. Admission decides when the pool gets them.
    Start(usize),
    /// One entry goes to this peer.
    Forward(Offer, NodeId),
    /// One entry goes back to whoever has queued it.
    Return(Redirect),
}

/// `choose_peer` names the peer that suits an offer better than this node, if there is one.
pub(super) fn decide(demand: &Demand, choose_peer: impl Fn(Offer) -> Option<NodeId>) -> Decision {
    let forward = |offer| choose_peer(offer).map(|peer| Decision::Forward(offer, peer));
    let can_move = demand.unserved > 0 && (demand.has_movable_call || demand.can_move_stored());
    if demand.has_outdated_entry && demand.unserved > 0 {
        return Decision::Return(Redirect::Recheck);
    }
    if demand.must_leave && can_move {
        // Without a peer, one stored entry at a time is enough to find out whether the work must fail.
        let may_recheck = demand.has_movable_call || demand.detours == 0;
        if let Some(decision) = forward(Offer::Required).or(may_recheck.then_some(Decision::Return(Redirect::Recheck)))
        {
            return decision;
        }
    }
    if demand.has_arrival
        && let Some(decision) = forward(Offer::Arrival)
    {
        return decision;
    }

    let wanted = demand.containers_wanted();
    if can_move && demand.may_offer {
        // Work that is not worth a start waits for the containers in use, like work that lacks memory.
        let cause =
            demand.wait_cause.or((wanted == 0 && demand.stored_wait >= RELIEF_DELAY).then_some(WaitCause::Memory));
        let relief = cause.filter(|_| demand.call_wait.max(demand.stored_wait) >= RELIEF_DELAY).map(Offer::Relief);
        // A shard spreads the items of a map, so they leave only for a container, and not for another queue.
        let needs_container = demand.has_accepted && demand.can_move_stored() && wanted > demand.pending;
        let backlog = needs_container.then_some(Offer::Backlog { has_followers: demand.stored > 1 });
        // Relief is paced, so it must not take the place of an offer that is not.
        if let Some(decision) = backlog.and_then(forward).or_else(|| relief.and_then(forward)) {
            return decision;
        }
    }
    if demand.may_return_item && demand.can_move_stored() {
        return Decision::Return(Redirect::Shard);
    }
    if wanted == 0 { Decision::Wait } else { Decision::Start(wanted) }
}

impl Demand {
    pub fn can_move_stored(&self) -> bool {
        let limit = if self.stored_wait >= BACKLOG_DELAY { MAX_DETOURS } else { 1 };
        self.stored > 0 && self.detours < limit
    }

    fn containers_wanted(&self) -> usize {
        let waiting = (self.calls + self.stored).saturating_sub(self.free_slots);
        let slots = (self.slots_for_calls() + self.slots_for_stored()).saturating_sub(self.free_slots);
        slots.div_ceil(self.slots).max(self.spare).min(waiting.div_ceil(self.slots))
    }

    /// A call waits if a busy container will be free before a start could end, but only until such waits add up to a start.
    /// Lasting demand therefore gets its containers, and so does a call behind one that hangs.
    fn slots_for_calls(&self) -> usize {
        let uncovered = self.calls.saturating_sub(self.served_during_start());
        let waited = self.waiting_cost + self.call_wait * (self.calls as u32 + 1) / 2;
        let paid_for = if self.is_burst_over { 0 } else { waited.div_duration_f32(self.start) as usize };
        uncovered.max(paid_for).min(self.calls)
    }

    /// Stored work gets one container at once. A backlog doubles them if they could not clear it during a start. It also does
    /// if it has outlasted a start, because a map shows only a window of its inputs.
    fn slots_for_stored(&self) -> usize {
        if self.stored_wait < BACKLOG_DELAY {
            return usize::from(self.busy == 0).min(self.stored);
        }
        let doubling = (2 * self.settled.max(1)).saturating_sub(self.busy) * self.slots;
        let uncovered = self.stored.saturating_sub(self.served_during_start());
        let is_lasting = self.since_start >= self.start || self.pending > 0;
        doubling.min(if is_lasting { self.stored } else { uncovered })
    }

    /// How many entries the busy containers will take before a start could end.
    fn served_during_start(&self) -> usize {
        let run = self.run.filter(|run| self.slots == 1 && *run / 2 < self.start);
        run.map_or(0, |run| (self.start * self.busy as u32).div_duration_f32(run) as usize)
    }
}

#[cfg(test)]
mod tests {
    use super::{Decision::*, *};

    const PEER: NodeId = NodeId(2);

    fn ms(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    /// Two busy containers, whose calls take 10 ms and whose starts take 50.
    fn pool(calls: usize, stored: usize) -> Demand {
        Demand {
            calls,
            stored,
            unserved: calls + stored,
            has_movable_call: calls > 0,
            has_accepted: stored > 0,
            may_offer: true,
            slots: 1,
            busy: 2,
            settled: 2,
            run: Some(ms(10)),
            start: ms(50),
            ..Demand::default()
        }
    }

    fn alone(demand: Demand) -> Decision {
        decide(&demand, |_| None)
    }

    fn with_peer(demand: Demand) -> Decision {
        decide(&demand, |_| Some(PEER))
    }

    #[test]
    fn calls_wait_for_busy_containers_until_that_costs_as_much_as_a_start() {
        assert_eq!(alone(pool(10, 0)), Wait);
        assert_eq!(alone(pool(13, 0)), Start(3));
        assert_eq!(alone(Demand { run: None, ..pool(3, 0) }), Start(3));
        assert_eq!(alone(Demand { waiting_cost: ms(50), ..pool(1, 0) }), Start(1));
        assert_eq!(alone(Demand { call_wait: ms(50), ..pool(1, 0) }), Start(1), "the containers hang");
        assert_eq!(alone(Demand { call_wait: ms(99), is_burst_over: true, ..pool(5, 0) }), Wait);
        assert_eq!(alone(Demand { spare: 2, ..pool(1, 0) }), Start(1), "a resume is cheaper than a start");
    }

    #[test]
    fn a_backlog_gets_one_container_at_once_and_then_doubles_them() {
        assert_eq!(alone(Demand { busy: 0, settled: 0, ..pool(0, 500) }), Start(1));
        assert_eq!(alone(pool(0, 500)), Wait);
        let stale = |stored| Demand { stored_wait: BACKLOG_DELAY, ..pool(0, stored) };
        assert_eq!(alone(stale(500)), Start(2));
        assert_eq!(alone(Demand { busy: 4, ..stale(500) }), Wait, "two containers are new");
        assert_eq!(alone(stale(5)), Wait);
        assert_eq!(alone(Demand { since_start: ms(50), ..stale(5) }), Start(2));
    }

    #[test]
    fn work_is_offered_when_it_arrives_needs_a_start_or_is_held() {
        assert_eq!(with_peer(pool(1, 0)), Wait);
        assert_eq!(with_peer(Demand { has_arrival: true, ..pool(1, 0) }), Forward(Offer::Arrival, PEER));
        let backlog = Demand { stored_wait: BACKLOG_DELAY, ..pool(0, 500) };
        assert_eq!(with_peer(backlog.clone()), Forward(Offer::Backlog { has_followers: true }, PEER));
        let few = Demand { stored_wait: RELIEF_DELAY, ..pool(0, 5) };
        assert_eq!(with_peer(few), Forward(Offer::Relief(WaitCause::Memory), PEER));
        assert_eq!(with_peer(Demand { has_accepted: false, ..backlog.clone() }), Start(2), "items stay");
        let held_backlog = Demand { wait_cause: Some(WaitCause::Memory), stored_wait: RELIEF_DELAY, ..pool(0, 500) };
        assert_eq!(with_peer(held_backlog), Forward(Offer::Backlog { has_followers: true }, PEER));
        assert_eq!(with_peer(Demand { detours: MAX_DETOURS, ..backlog.clone() }), Start(2));
        assert_eq!(with_peer(Demand { may_offer: false, ..backlog }), Start(2));
        let held = Demand { wait_cause: Some(WaitCause::Cpu), call_wait: RELIEF_DELAY, ..pool(1, 0) };
        assert_eq!(with_peer(held), Forward(Offer::Relief(WaitCause::Cpu), PEER));
    }

    #[test]
    fn work_that_no_node_can_run_is_rechecked_one_entry_at_a_time() {
        let stuck = Demand { must_leave: true, stored_wait: ms(999), busy: 0, ..pool(0, 9) };
        assert_eq!(with_peer(Demand { detours: 1, ..stuck.clone() }), Forward(Offer::Required, PEER));
        assert_eq!(alone(stuck.clone()), Return(Redirect::Recheck));
        assert_ne!(alone(Demand { detours: 1, ..stuck }), Return(Redirect::Recheck));
    }
}
