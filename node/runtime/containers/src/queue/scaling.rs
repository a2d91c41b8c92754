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

/// A snapshot of a pool, which has everything that [`decide`] reads.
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

    /// The entries for which a task waits.
    pub queued_calls: usize,
    /// The wait of the oldest call.
    pub call_wait: Duration,
    /// Whether one of the calls may leave the node.
    pub has_movable_call: bool,
    /// The entries that are stored in a shard.
    pub queued_stored: usize,
    /// The wait of the oldest entry at the front of a lane other than the callers'.
    pub stored_wait: Duration,
    /// Whether one of the stored entries is not the item of a map.
    pub has_accepted: bool,
    /// The stored entries that have been redirected, and have neither ended nor come back.
    pub redirected_stored: usize,
    /// The entries for which no slot is pending.
    pub unserved: usize,

    pub slots_per_container: usize,
    /// The slots that are free, or will be once their container is initialized.
    pub free_slots: usize,
    /// The containers that are in use.
    pub busy_containers: usize,
    /// The busy containers that have been in use for at least the [`BACKLOG_DELAY`]. A backlog doubles only this
    /// number, so a container that has just started does not cause further starts at once.
    pub long_busy_containers: usize,
    /// The containers that are being started or resumed for this work.
    pub pending_containers: usize,
    /// The containers that cost less than a start: paused ones and warm-ups.
    pub paused_or_warming: usize,

    /// The moving average of a call's duration. It is `None` until a call has ended.
    pub mean_run_duration: Option<Duration>,
    /// The duration of the pool's fastest start. It is zero until a call has ended.
    pub start_duration: Duration,
    /// The time since the last start began.
    pub since_last_start: Duration,
    /// The sum of the waits of the calls that busy containers have taken since the last start began, up to one start.
    pub waited_since_last_start: Duration,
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

/// Returns the next step for a pool. The actor calls it again after each entry that leaves. `choose_peer` names the
/// peer that suits an offer better than this node, if there is one.
///
/// The first of these rules that applies decides:
///
/// 1. An outdated entry returns to be resolved again.
/// 2. Work that must leave this node goes to a peer, or returns to be checked again if there is none.
/// 3. A new call goes to a peer that suits it better.
/// 4. A peer gets accepted work that needs another container, or work that has been held for the [`RELIEF_DELAY`].
/// 5. The item of a map for which this node has no container returns to its shard.
/// 6. The pool asks for the containers that its work is worth, and waits if that is none.
///
/// # Example
///
/// A pool has two busy containers of one slot each, and no others. Its calls take 10 ms and a start takes 50 ms, so the
/// two containers will serve 2 × 50 / 10 = 10 entries before a new one could be ready. Without a peer, the decisions
/// are:
///
/// | queued work | decision | reason |
/// | --- | --- | --- |
/// | 10 new calls | `Wait` | All ten are served before a start could end. |
/// | 13 new calls | `Start(3)` | Three calls would still be waiting by then. |
/// | 1 call that has waited 50 ms | `Start(1)` | Its wait has cost as much as a start. The containers may hang. |
/// | 500 new stored entries | `Wait` | No caller waits, and the pool has a container. |
/// | the same 500 after 50 ms | `Start(2)` | The backlog has lasted the [`BACKLOG_DELAY`], so the containers double. |
///
/// If the entries of the last row are accepted work and a peer suits them better, rule 4 applies first and one of them
/// is forwarded.
pub(super) fn decide(demand: &Demand, choose_peer: impl Fn(Offer) -> Option<NodeId>) -> Decision {
    let forward = |offer| choose_peer(offer).map(|peer| Decision::Forward(offer, peer));
    let can_move = demand.unserved > 0 && (demand.has_movable_call || demand.can_move_stored());
    if demand.has_outdated_entry && demand.unserved > 0 {
        return Decision::Return(Redirect::Recheck);
    }
    if demand.must_leave && can_move {
        // Without a peer, one stored entry at a time is enough to find out whether the work must fail.
        let may_recheck = demand.has_movable_call || demand.redirected_stored == 0;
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
        let needs_container = demand.has_accepted && demand.can_move_stored() && wanted > demand.pending_containers;
        let backlog = needs_container.then_some(Offer::Backlog { has_followers: demand.queued_stored > 1 });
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
        self.queued_stored > 0 && self.redirected_stored < limit
    }

    /// Returns how many containers should be pending. Paused containers and warm-ups are cheap, so waiting work always
    /// asks for those. The result never exceeds what the waiting entries can fill.
    fn containers_wanted(&self) -> usize {
        let waiting = (self.queued_calls + self.queued_stored).saturating_sub(self.free_slots);
        let slots = (self.slots_for_calls() + self.slots_for_stored()).saturating_sub(self.free_slots);
        slots
            .div_ceil(self.slots_per_container)
            .max(self.paused_or_warming)
            .min(waiting.div_ceil(self.slots_per_container))
    }

    /// A call waits if a busy container will be free before a start could end, but only until such waits add up to a start.
    /// Lasting demand therefore gets its containers, and so does a call behind one that hangs.
    fn slots_for_calls(&self) -> usize {
        let uncovered = self.queued_calls.saturating_sub(self.served_during_start());
        // The queued calls are assumed to have arrived evenly since the oldest, which gives the sum of their waits.
        let waited = self.waited_since_last_start + self.call_wait * (self.queued_calls as u32 + 1) / 2;
        let paid_for = if self.is_burst_over { 0 } else { waited.div_duration_f32(self.start_duration) as usize };
        uncovered.max(paid_for).min(self.queued_calls)
    }

    /// Stored work gets one container at once. After the [`BACKLOG_DELAY`], a backlog doubles the pool's containers if
    /// they could not clear it during a start.
    ///
    /// A map queues only a window of its inputs, so a short queue may hide much more work. A backlog that has outlasted
    /// a start therefore doubles the containers even if they could clear the entries that are queued.
    fn slots_for_stored(&self) -> usize {
        if self.stored_wait < BACKLOG_DELAY {
            return usize::from(self.busy_containers == 0).min(self.queued_stored);
        }
        let doubling =
            (2 * self.long_busy_containers.max(1)).saturating_sub(self.busy_containers) * self.slots_per_container;
        let uncovered = self.queued_stored.saturating_sub(self.served_during_start());
        let is_lasting = self.since_last_start >= self.start_duration || self.pending_containers > 0;
        doubling.min(if is_lasting { self.queued_stored } else { uncovered })
    }

    /// How many entries the busy containers will take before a start could end.
    fn served_during_start(&self) -> usize {
        let run = self.mean_run_duration.filter(|run| self.slots_per_container == 1 && *run / 2 < self.start_duration);
        run.map_or(0, |run| (self.start_duration * self.busy_containers as u32).div_duration_f32(run) as usize)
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
            queued_calls: calls,
            queued_stored: stored,
            unserved: calls + stored,
            has_movable_call: calls > 0,
            has_accepted: stored > 0,
            may_offer: true,
            slots_per_container: 1,
            busy_containers: 2,
            long_busy_containers: 2,
            mean_run_duration: Some(ms(10)),
            start_duration: ms(50),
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
        assert_eq!(alone(Demand { mean_run_duration: None, ..pool(3, 0) }), Start(3));
        assert_eq!(alone(Demand { waited_since_last_start: ms(50), ..pool(1, 0) }), Start(1));
        assert_eq!(alone(Demand { call_wait: ms(50), ..pool(1, 0) }), Start(1), "the containers hang");
        assert_eq!(alone(Demand { call_wait: ms(99), is_burst_over: true, ..pool(5, 0) }), Wait);
        assert_eq!(alone(Demand { paused_or_warming: 2, ..pool(1, 0) }), Start(1), "a resume is cheaper than a start");
    }

    #[test]
    fn a_backlog_gets_one_container_at_once_and_then_doubles_them() {
        assert_eq!(alone(Demand { busy_containers: 0, long_busy_containers: 0, ..pool(0, 500) }), Start(1));
        assert_eq!(alone(pool(0, 500)), Wait);
        let stale = |stored| Demand { stored_wait: BACKLOG_DELAY, ..pool(0, stored) };
        assert_eq!(alone(stale(500)), Start(2));
        assert_eq!(alone(Demand { busy_containers: 4, ..stale(500) }), Wait, "two containers are new");
        assert_eq!(alone(stale(5)), Wait);
        assert_eq!(alone(Demand { since_last_start: ms(50), ..stale(5) }), Start(2));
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
        assert_eq!(with_peer(Demand { redirected_stored: MAX_DETOURS, ..backlog.clone() }), Start(2));
        assert_eq!(with_peer(Demand { may_offer: false, ..backlog }), Start(2));
        let held = Demand { wait_cause: Some(WaitCause::Cpu), call_wait: RELIEF_DELAY, ..pool(1, 0) };
        assert_eq!(with_peer(held), Forward(Offer::Relief(WaitCause::Cpu), PEER));
    }

    #[test]
    fn work_that_no_node_can_run_is_rechecked_one_entry_at_a_time() {
        let stuck = Demand { must_leave: true, stored_wait: ms(999), busy_containers: 0, ..pool(0, 9) };
        assert_eq!(with_peer(Demand { redirected_stored: 1, ..stuck.clone() }), Forward(Offer::Required, PEER));
        assert_eq!(alone(stuck.clone()), Return(Redirect::Recheck));
        assert_ne!(alone(Demand { redirected_stored: 1, ..stuck }), Return(Redirect::Recheck));
    }
}
