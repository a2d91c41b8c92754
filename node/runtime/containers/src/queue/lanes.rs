//! The order in which waiting work gets containers.
//!
//! 1. Recovered work goes first, because it has already waited for its previous owner.
//! 2. Callers are next.
//! 3. Accepted work and each map take turns.
//!
//! If the action may call others, its [children](super::parents) go before all of these.
//!
//! Each priority leaves every fourth container to the lower ones, so that no lane starves.
//!
//! Each lane goes oldest first. Callers that are overloaded alternate between the oldest and the newest (decision 0009).

use std::{
    cmp::Reverse,
    collections::{BTreeMap, VecDeque},
    sync::Arc,
    time::{Duration, Instant},
};

use protocol::ActivationId;

use super::parents::{MAX_DEPTH, ParentLink, RunningParents};

/// After this many containers for one priority, a lower one gets a container. A caller thus waits for at most one more item
/// than it must.
const MAX_IN_A_ROW: u8 = 3;
/// Callers are overloaded once the oldest has waited this long. A legitimate burst is over sooner.
const OVERLOAD_WAIT: Duration = Duration::from_secs(1);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Lane {
    /// Work of a failed node, retries that are due, and work whose start is already committed.
    Recovered,
    /// Blocking calls, requests to apps, and workers.
    Callers,
    Accepted,
    /// The items of the map with this ID.
    Map(ActivationId),
}

impl Lane {
    /// Returns the priority of the lane, where 0 is the highest.
    fn priority(self) -> usize {
        match self {
            Self::Recovered => 0,
            Self::Callers => 1,
            Self::Accepted | Self::Map(_) => 2,
        }
    }
}

/// Where work comes from, which determines where it may go.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Origin {
    /// The work must run on this node.
    Local,
    /// This node has received the call, and may forward it.
    Client,
    /// A peer has forwarded the work. It can only go back to that peer, so no chains form.
    Peer,
    /// The work is stored in its shard, and the queue has only its ID. No task waits for it.
    Shard,
}

/// What the queue knows about waiting work.
#[derive(Debug, Clone, Copy)]
pub struct Entry {
    pub lane: Lane,
    pub origin: Origin,
    /// The position in the lane, which is the same on every node. Work with equal positions goes by `since`.
    pub position: u128,
    /// When the work first reached this node.
    pub since: Instant,
    /// The number of activations above the work.
    pub depth: u8,
    pub parent: Option<ParentLink>,
    /// How many owners the work has had before this node.
    pub attempt: u32,
    /// The work was redirected, and has come back.
    pub is_returned: bool,
}

impl Entry {
    pub fn new(lane: Lane, origin: Origin, since: Instant) -> Self {
        Self { lane, origin, position: 0, since, depth: 0, parent: None, attempt: 0, is_returned: false }
    }

    pub(crate) fn is_recursive(&self) -> bool {
        self.parent.is_some_and(|parent| parent.is_recursive)
    }
}

/// Finds an entry in its pool.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Ticket {
    lane: Lane,
    key: SortKey,
}

impl Ticket {
    /// Orders the entries of all pools by their arrival.
    pub(crate) fn arrival(self) -> (Instant, u64) {
        (self.key.1, self.key.2)
    }
}

/// The position, the arrival, and a serial number.
type SortKey = (u128, Instant, u64);
type LaneEntries<W> = BTreeMap<SortKey, (Entry, W)>;

#[derive(Debug)]
pub(crate) struct Lanes<W> {
    /// The lanes that have entries. The one that was served last is at the back.
    lanes: VecDeque<(Lane, LaneEntries<W>)>,
    /// The number of entries of each [`Origin`].
    by_origin: [usize; 4],
    /// The entries outside the callers' lane for which a task waits, by arrival. Finding them must not scan a backlog.
    other_calls: BTreeMap<(Instant, u64), Ticket>,
    /// The children, the deepest first. Those whose parents have ended are dropped when they reach the front.
    children: BTreeMap<(Reverse<u8>, SortKey), Ticket>,
    parents: Arc<RunningParents>,
    /// The number of entries that are [recursive](ParentLink::is_recursive).
    recursive: usize,
    /// The number of containers that each priority has had since a lower priority last had one.
    in_a_row: [u8; 3],
    is_newest_next: bool,
}

impl<W> Lanes<W> {
    pub fn new(parents: Arc<RunningParents>) -> Self {
        let (lanes, by_origin, other_calls, children, in_a_row) = Default::default();
        Self { lanes, by_origin, other_calls, children, parents, recursive: 0, in_a_row, is_newest_next: true }
    }

    pub fn push(&mut self, mut entry: Entry, serial: u64, reply: W) -> Ticket {
        entry.depth = entry.depth.min(MAX_DEPTH);
        let at = self.position(entry.lane).unwrap_or_else(|| {
            self.lanes.push_back((entry.lane, BTreeMap::new()));
            self.lanes.len() - 1
        });
        let ticket = Ticket { lane: entry.lane, key: (entry.position, entry.since, serial) };
        self.lanes[at].1.insert(ticket.key, (entry, reply));
        if entry.lane != Lane::Callers && entry.origin != Origin::Shard {
            self.other_calls.insert(ticket.arrival(), ticket);
        }
        self.by_origin[entry.origin as usize] += 1;
        self.recursive += usize::from(entry.is_recursive());
        if self.depth_of(&entry) > 0 {
            self.children.insert((Reverse(entry.depth), ticket.key), ticket);
        }
        ticket
    }

    /// The entry that gets the next container. If the action `is_parent`, its own children go first, the deepest before
    /// the others, because the activations above them hold containers while they wait.
    pub fn next(&self, is_parent: bool, now: Instant) -> Option<(Ticket, &Entry)> {
        if is_parent && let Some(child) = self.children().next() {
            return Some(child);
        }
        let first_of = |lane| self.entries_of(lane).next();
        let in_turn =
            self.lanes.iter().map(|(lane, _)| *lane).find(|lane| lane.priority() == Lane::Accepted.priority());
        let candidates = [first_of(Lane::Recovered), self.next_caller(now), in_turn.and_then(first_of)];
        let by_priority = || candidates.into_iter().flatten();
        let has_turn = |(ticket, _): &(Ticket, &Entry)| self.in_a_row[ticket.lane.priority()] < MAX_IN_A_ROW;
        by_priority().find(has_turn).or_else(|| by_priority().next_back())
    }

    fn next_caller(&self, now: Instant) -> Option<(Ticket, &Entry)> {
        let mut callers = self.entries_of(Lane::Callers);
        let oldest = callers.next()?;
        let is_overloaded = now.saturating_duration_since(oldest.1.since) >= OVERLOAD_WAIT;
        let newest = if is_overloaded && self.is_newest_next { callers.next_back() } else { None };
        newest.or(Some(oldest))
    }

    /// Removes an entry that gets a container, which ends the turn of its lane.
    pub fn serve(&mut self, ticket: Ticket) -> Option<(Entry, W)> {
        self.forget_orphans();
        let priority = ticket.lane.priority();
        self.in_a_row[..priority].fill(0);
        self.in_a_row[priority] = self.in_a_row[priority].saturating_add(1);
        if ticket.lane == Lane::Callers {
            self.is_newest_next = !self.is_newest_next;
        } else {
            let lane = self.position(ticket.lane).and_then(|at| self.lanes.remove(at));
            self.lanes.extend(lane);
        }
        self.remove(ticket)
    }

    pub fn remove(&mut self, ticket: Ticket) -> Option<(Entry, W)> {
        let at = self.position(ticket.lane)?;
        let (entry, reply) = self.lanes[at].1.remove(&ticket.key)?;
        if self.lanes[at].1.is_empty() {
            self.lanes.remove(at);
        }
        if self.lanes.is_empty() {
            // Only the entries that have passed other work count.
            self.in_a_row = [0; 3];
        }
        self.other_calls.remove(&ticket.arrival());
        self.by_origin[entry.origin as usize] -= 1;
        self.recursive -= usize::from(entry.is_recursive());
        self.children.remove(&(Reverse(entry.depth), ticket.key));
        Some((entry, reply))
    }

    pub fn remove_all(&mut self, is_wanted: impl Fn(&Entry) -> bool) -> Vec<W> {
        let entries = self.calls().chain(self.stored());
        let tickets: Vec<Ticket> = entries.filter(|(_, entry)| is_wanted(entry)).map(|(ticket, _)| ticket).collect();
        tickets.into_iter().filter_map(|ticket| self.remove(ticket)).map(|(_, reply)| reply).collect()
    }

    /// The entries for which a task waits. Callers go before other work.
    pub fn calls(&self) -> impl Iterator<Item = (Ticket, &Entry)> {
        let others = self.other_calls.values().filter_map(|ticket| Some((*ticket, self.get(*ticket)?)));
        self.entries_of(Lane::Callers).chain(others)
    }

    /// The entries that are stored in a shard, beginning with the lane whose turn is next.
    pub fn stored(&self) -> impl Iterator<Item = (Ticket, &Entry)> {
        let lanes = self.lanes.iter().map(|(lane, _)| *lane).filter(|lane| *lane != Lane::Callers);
        lanes.flat_map(|lane| self.entries_of(lane)).filter(|(_, entry)| entry.origin == Origin::Shard)
    }

    /// The first stored entry that is not the item of a map.
    pub fn first_accepted(&self) -> Option<Ticket> {
        let mut accepted = self.entries_of(Lane::Recovered).chain(self.entries_of(Lane::Accepted));
        accepted.find(|(_, entry)| entry.origin == Origin::Shard).map(|(ticket, _)| ticket)
    }

    /// The newest entry for which a task waits. Callers are chosen before other work.
    pub fn newest_call(&self) -> Option<Ticket> {
        let caller = self.entries_of(Lane::Callers).next_back().map(|(ticket, _)| ticket);
        caller.or_else(|| self.other_calls.values().next_back().copied())
    }

    /// The children, the deepest first.
    pub fn children(&self) -> impl Iterator<Item = (Ticket, &Entry)> {
        let entries = self.children.values().filter_map(|ticket| Some((*ticket, self.get(*ticket)?)));
        entries.filter(|(_, entry)| self.depth_of(entry) > 0)
    }

    /// The depth of `entry`, which is 0 once it is no longer a child. Only the sender of forwarded work can tell that.
    pub fn depth_of(&self, entry: &Entry) -> u8 {
        let is_child = entry.lane == Lane::Callers
            || entry.origin == Origin::Peer
            || self.parents.contains(entry.parent.map(|parent| parent.id));
        if is_child { entry.depth } else { 0 }
    }

    /// Drops the entries that are no longer children from the front of the index, so that later searches need not skip
    /// them.
    pub fn forget_orphans(&mut self) {
        while let Some((_, ticket)) = self.children.first_key_value()
            && self.get(*ticket).is_none_or(|entry| self.depth_of(entry) == 0)
        {
            self.children.pop_first();
        }
    }

    pub fn recursive_calls(&self) -> usize {
        self.recursive
    }

    /// The first entry of each lane, with its serial number.
    pub fn heads(&self) -> impl Iterator<Item = (&Entry, u64)> {
        self.lanes.iter().filter_map(|(_, entries)| entries.first_key_value()).map(|(key, (entry, _))| (entry, key.2))
    }

    pub fn get(&self, ticket: Ticket) -> Option<&Entry> {
        self.lanes[self.position(ticket.lane)?].1.get(&ticket.key).map(|(entry, _)| entry)
    }

    /// The channel of the first stored entry.
    pub fn first_stored_reply(&self) -> Option<&W> {
        let (ticket, _) = self.stored().next()?;
        self.lanes[self.position(ticket.lane)?].1.get(&ticket.key).map(|(_, reply)| reply)
    }

    pub fn count(&self, origin: Origin) -> usize {
        self.by_origin[origin as usize]
    }

    pub fn len(&self) -> usize {
        self.by_origin.iter().sum()
    }

    pub fn is_empty(&self) -> bool {
        self.lanes.is_empty()
    }

    fn position(&self, lane: Lane) -> Option<usize> {
        self.lanes.iter().position(|(other, _)| *other == lane)
    }

    fn entries_of(&self, lane: Lane) -> impl DoubleEndedIterator<Item = (Ticket, &Entry)> {
        let entries = self.position(lane).into_iter().flat_map(|at| &self.lanes[at].1);
        entries.map(move |(key, (entry, _))| (Ticket { lane, key: *key }, entry))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn map(id: u8) -> Lane {
        Lane::Map(ActivationId::from_bytes([id; 16]))
    }

    /// Queues each letter of each text in its lane, at the position of the letter in the alphabet.
    fn lanes(work: &[(Lane, &str)], now: Instant) -> Lanes<char> {
        let mut lanes = Lanes::new(Arc::default());
        for (lane, name) in work.iter().flat_map(|(lane, names)| names.chars().map(move |name| (*lane, name))) {
            lanes.push(Entry { position: name.into(), ..Entry::new(lane, Origin::Client, now) }, name.into(), name);
        }
        lanes
    }

    fn order(mut lanes: Lanes<char>, is_parent: bool, now: Instant) -> String {
        std::iter::from_fn(|| lanes.serve(lanes.next(is_parent, now)?.0)).map(|(_, name)| name).collect()
    }

    #[test]
    fn recovered_work_goes_first_and_callers_leave_every_fourth_container_to_the_rest() {
        let now = Instant::now();
        let work = [(map(1), "mn"), (Lane::Callers, "1234567"), (Lane::Recovered, "RS")];
        assert_eq!(order(lanes(&work, now), false, now), "RS123m456n7");
    }

    #[test]
    fn a_recovered_backlog_starves_no_lane() {
        let now = Instant::now();
        let work = [(map(1), "m"), (Lane::Callers, "1234"), (Lane::Recovered, "ABCDEFGHIJKLMNOP")];
        assert_eq!(order(lanes(&work, now), false, now), "ABC1DEF2GHI3JKLmMNO4P");
    }

    #[test]
    fn maps_and_accepted_work_take_turns_each_with_its_oldest_item() {
        let now = Instant::now();
        let work = [(map(1), "dbca"), (map(2), "x"), (Lane::Accepted, "12")];
        assert_eq!(order(lanes(&work, now), false, now), "ax1b2cd");
    }

    #[test]
    fn only_overloaded_callers_alternate_between_the_newest_and_the_oldest() {
        let now = Instant::now();
        assert_eq!(order(lanes(&[(Lane::Callers, "12345")], now), false, now + OVERLOAD_WAIT), "51423");
        assert_eq!(order(lanes(&[(map(1), "12345")], now), false, now + OVERLOAD_WAIT), "12345");
    }

    #[test]
    fn the_children_of_a_parent_go_before_its_other_callers() {
        let now = Instant::now();
        for (is_parent, expected) in [(true, "21a"), (false, "a12")] {
            let mut lanes = Lanes::new(Arc::default());
            for (depth, name) in [(0, 'a'), (1, '1'), (2, '2')] {
                lanes.push(Entry { depth, ..Entry::new(Lane::Callers, Origin::Client, now) }, depth.into(), name);
            }
            assert_eq!(order(lanes, is_parent, now), expected);
        }
    }

    #[test]
    fn a_non_blocking_child_goes_first_in_every_lane_but_only_while_its_parent_runs() {
        let (now, parents) = (Instant::now(), Arc::new(RunningParents::default()));
        for lane in [Lane::Accepted, Lane::Recovered, map(1)] {
            for (is_running, expected) in [(true, "cb"), (false, "bc")] {
                let (parent, mut lanes) = (parents.register(), Lanes::new(Arc::clone(&parents)));
                let link = ParentLink { id: parent.id, is_waiting: false, is_recursive: false };
                lanes.push(Entry::new(lane, Origin::Shard, now), 0, 'b');
                lanes.push(Entry { depth: 1, parent: Some(link), ..Entry::new(lane, Origin::Shard, now) }, 1, 'c');
                let _parent = is_running.then_some(parent);
                assert_eq!(order(lanes, true, now), expected, "{lane:?}");
            }
        }
    }
}
