//! Per-action queues of accepted work, and the policy for requesting more containers.
//!
//! A container keeps serving its action's queue. Another is requested only if none serves the queue or work has waited
//! for [`STALE`], because a cold start takes the CPU time of hundreds of short activations.

use std::{
    collections::{HashMap, VecDeque},
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use protocol::EntityName;
use whisp_cluster::raft::shard_of;

use crate::job::QueueKey;

/// The queueing delay after which more containers are requested.
const STALE: Duration = Duration::from_millis(50);
/// Maximum concurrent container requests per action. More would only wait in the pool's queue.
const ASKING: usize = 16;
/// Limit on concurrent requests across actions when asking for additional containers. Blocking calls share the pool's
/// queue.
const ASKING_TOGETHER: usize = 64;
/// The same limit for an action's first container, so that a namespace with many actions cannot fill the pool's queue.
const ASKING_FIRST: usize = 256;
/// Requests that a namespace may have although others have used up these limits. The pool serves namespaces round robin,
/// so two keep it in the queue while one is being served.
const ASKING_EACH: usize = 2;
/// The total at which [`ASKING_EACH`] no longer applies, which leaves room in the pool's queue for blocking calls.
const ASKING_ALL: usize = 2 * ASKING_FIRST;

/// This node's queues of work items `W`, by [`QueueKey`].
pub(super) struct Queues<W>(Mutex<State<W>>);

struct State<W> {
    queues: HashMap<QueueKey, Queue<W>>,
    asking: Asking,
    /// Work items in all queues.
    len: usize,
}

/// The numbers of pending container requests.
struct Asking {
    shards: Vec<usize>,
    /// Only those that have some.
    namespaces: HashMap<EntityName, usize>,
}

impl Asking {
    /// How many more containers `namespace`, of `shard`, may request under the total limit `most`. Each shard has a
    /// guaranteed share, because requests for a leaderless shard can block indefinitely. So has each namespace.
    fn capacity(&self, namespace: &EntityName, shard: usize, most: usize) -> usize {
        let total = self.shards.iter().sum();
        let of_shard = most.div_ceil(self.shards.len()).saturating_sub(self.shards[shard]);
        let of_namespace = ASKING_EACH.saturating_sub(self.namespaces.get(namespace).copied().unwrap_or(0));
        most.saturating_sub(total).max(of_shard).max(of_namespace.min(ASKING_ALL.saturating_sub(total)))
    }

    fn add(&mut self, namespace: &EntityName, shard: usize, requests: usize) {
        if requests > 0 {
            self.shards[shard] += requests;
            *self.namespaces.entry(namespace.clone()).or_default() += requests;
        }
    }

    fn end(&mut self, namespace: &EntityName, shard: usize) {
        self.shards[shard] -= 1;
        match self.namespaces.get_mut(namespace) {
            Some(requests) if *requests > 1 => *requests -= 1,
            _ => _ = self.namespaces.remove(namespace),
        }
    }
}

struct Queue<W> {
    /// The queue's shard, as an index into [`Asking::shards`].
    shard: usize,
    waiting: Items<W>,
    /// Tasks that ask for a container.
    asking: usize,
    /// Containers serving this queue.
    serving: usize,
    /// Whether a watcher task is calling [`Queues::look`].
    watched: bool,
}

/// Work items and their enqueue times. Recovered work goes first: it has already waited for its owner's session to end.
struct Items<W> {
    recovered: VecDeque<(W, Instant)>,
    new: VecDeque<(W, Instant)>,
    /// The items of maps. They take turns with new work, so that a call does not wait behind a whole window.
    mapped: VecDeque<(W, Instant)>,
    is_turn_of_maps: bool,
    /// How many containers the newest item of a map can use, if that is known.
    useful_for_maps: Option<usize>,
}

impl<W> Items<W> {
    fn len(&self) -> usize {
        self.recovered.len() + self.new.len() + self.mapped.len()
    }

    fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The earliest enqueue time.
    fn since(&self) -> Option<Instant> {
        [&self.recovered, &self.new, &self.mapped]
            .into_iter()
            .filter_map(VecDeque::front)
            .map(|(_, since)| *since)
            .min()
    }

    /// The limit for maps lapses when other work waits, or when no item has arrived lately: they may have become slower.
    fn useful_containers(&self, now: Instant) -> usize {
        let is_flowing = self.mapped.back().is_some_and(|(_, since)| now < *since + STALE);
        self.useful_for_maps.filter(|_| is_flowing && self.mapped.len() == self.len()).unwrap_or(usize::MAX)
    }

    fn pop(&mut self) -> Option<W> {
        let lanes = if self.is_turn_of_maps {
            [&mut self.recovered, &mut self.mapped, &mut self.new]
        } else {
            [&mut self.recovered, &mut self.new, &mut self.mapped]
        };
        self.is_turn_of_maps = !self.is_turn_of_maps;
        lanes.into_iter().find_map(VecDeque::pop_front).map(|(work, _)| work)
    }
}

impl<W> State<W> {
    fn queue(&mut self, key: &QueueKey) -> (&mut Queue<W>, &mut Asking) {
        let shards = self.asking.shards.len() as u16;
        let new = || Queue {
            shard: shard_of(&key.0, shards).0.into(),
            waiting: Items {
                recovered: VecDeque::new(),
                new: VecDeque::new(),
                mapped: VecDeque::new(),
                is_turn_of_maps: false,
                useful_for_maps: None,
            },
            asking: 0,
            serving: 0,
            watched: false,
        };
        (self.queues.entry(key.clone()).or_insert_with(new), &mut self.asking)
    }
}

/// What the caller must do after enqueueing work.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Pushed {
    /// A task should ask for a container.
    pub ask: bool,
    /// A watcher task should be started.
    pub watch: bool,
}

/// The next step for a queue's watcher.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Look {
    /// Request this many containers and check again at the given time.
    Ask(usize, Instant),
    /// The queue is empty; stop watching.
    Leave,
}

impl<W> Queues<W> {
    pub fn new(shards: usize) -> Self {
        let asking = Asking { shards: vec![0; shards], namespaces: HashMap::new() };
        Self(Mutex::new(State { queues: HashMap::new(), asking, len: 0 }))
    }

    pub fn len(&self) -> usize {
        self.0.lock().len
    }

    pub fn len_of(&self, key: &QueueKey) -> usize {
        self.0.lock().queues.get(key).map_or(0, |queue| queue.waiting.len())
    }

    /// Whether the action has queued work, which new work must not overtake.
    pub fn has_waiting(&self, key: &QueueKey) -> bool {
        self.0.lock().queues.get(key).is_some_and(|queue| !queue.waiting.is_empty())
    }

    pub fn push(&self, key: &QueueKey, waiting: W, now: Instant) -> Pushed {
        self.insert(key, |items| items.new.push_back((waiting, now)))
    }

    /// Enqueues `waiting` behind other recovered work, and ahead of all else.
    pub fn push_recovered(&self, key: &QueueKey, waiting: W, now: Instant) -> Pushed {
        self.insert(key, |items| items.recovered.push_back((waiting, now)))
    }

    /// Enqueues the item of a map, which has no use for more than `useful` containers.
    pub fn push_mapped(&self, key: &QueueKey, waiting: W, useful: Option<usize>, now: Instant) -> Pushed {
        self.insert(key, |items| {
            items.mapped.push_back((waiting, now));
            items.useful_for_maps = useful;
        })
    }

    fn insert(&self, key: &QueueKey, insert: impl FnOnce(&mut Items<W>)) -> Pushed {
        let mut state = self.0.lock();
        state.len += 1;
        let (queue, asking) = state.queue(key);
        insert(&mut queue.waiting);
        let ask = queue.attend(&key.0, asking);
        let watch = !std::mem::replace(&mut queue.watched, true);
        Pushed { ask, watch }
    }

    /// Tells the watcher whether the queue needs more containers.
    pub fn look(&self, key: &QueueKey, now: Instant) -> Look {
        let State { queues, asking, .. } = &mut *self.0.lock();
        let Some(queue) = queues.get_mut(key) else { return Look::Leave };
        let Some(since) = queue.waiting.since() else {
            queue.watched = false;
            forget_if_unused(queues, key);
            return Look::Leave;
        };
        let stale_at = since + STALE;
        if now < stale_at {
            return Look::Ask(0, stale_at);
        }
        let together = if queue.is_unattended() { ASKING_FIRST } else { ASKING_TOGETHER };
        let capacity = ASKING.saturating_sub(queue.asking).min(asking.capacity(&key.0, queue.shard, together));
        let useful = queue.waiting.useful_containers(now).saturating_sub(queue.serving + queue.asking);
        let more = queue.serving.max(1).min(capacity).min(useful);
        queue.asking += more;
        asking.add(&key.0, queue.shard, more);
        Look::Ask(more, now + STALE)
    }

    /// Dequeues the next work item.
    pub fn next(&self, key: &QueueKey) -> Option<W> {
        let mut state = self.0.lock();
        let waiting = state.queues.get_mut(key)?.waiting.pop()?;
        state.len -= 1;
        Some(waiting)
    }

    /// Empties all queues.
    pub fn take_all(&self) -> Vec<W> {
        let state = &mut *self.0.lock();
        state.len = 0;
        state.queues.values_mut().flat_map(|queue| std::iter::from_fn(|| queue.waiting.pop())).collect()
    }

    /// A container begins to run accepted work of this action.
    pub fn serves(&self, key: &QueueKey) {
        self.0.lock().queue(key).0.serving += 1;
    }

    /// A container stopped serving the queue.
    pub fn served(&self, key: &QueueKey) {
        self.leave(key, |queue, _| queue.serving -= 1);
    }

    /// A container request ended.
    pub fn asked(&self, key: &QueueKey) {
        self.leave(key, |queue, asking| {
            queue.asking -= 1;
            asking.end(&key.0, queue.shard);
        });
    }

    /// Returns true if queued work is unattended and the caller must request a container. That request is counted.
    pub fn attend(&self, key: &QueueKey) -> bool {
        let State { queues, asking, .. } = &mut *self.0.lock();
        queues.get_mut(key).is_some_and(|queue| queue.attend(&key.0, asking))
    }

    fn leave(&self, key: &QueueKey, leave: impl FnOnce(&mut Queue<W>, &mut Asking)) {
        let State { queues, asking, .. } = &mut *self.0.lock();
        if let Some(queue) = queues.get_mut(key) {
            leave(queue, asking);
            forget_if_unused(queues, key);
        }
    }
}

impl<W> Queue<W> {
    /// Counts a request if the queue needs its first. Beyond the limit, the watcher makes it later.
    fn attend(&mut self, namespace: &EntityName, asking: &mut Asking) -> bool {
        let ask = !self.waiting.is_empty()
            && self.is_unattended()
            && asking.capacity(namespace, self.shard, ASKING_FIRST) > 0;
        self.asking += usize::from(ask);
        asking.add(namespace, self.shard, usize::from(ask));
        ask
    }

    fn is_unattended(&self) -> bool {
        self.serving == 0 && self.asking == 0
    }
}

fn forget_if_unused<W>(queues: &mut HashMap<QueueKey, Queue<W>>, key: &QueueKey) {
    let unused = |queue: &Queue<W>| queue.waiting.is_empty() && queue.is_unattended() && !queue.watched;
    if queues.get(key).is_some_and(unused) {
        queues.remove(key);
    }
}

#[cfg(test)]
mod tests {
    use protocol::{ActivationId, FullyQualifiedName, ShardId};
    use whisp_cluster::sessions::lifecycle::Waiting;

    use super::*;

    fn key(action: usize) -> QueueKey {
        let name = FullyQualifiedName::parse(&format!("guest/action-{action}")).expect("a name");
        (EntityName::new("guest").expect("a name"), name)
    }

    const WAITING: Waiting = Waiting { id: ActivationId::from_bytes([1; 16]), shard: ShardId(0), attempt: 0 };

    /// Asks and looks until nothing waits; every task that asks finds nothing more.
    fn leave(queues: &Queues<Waiting>, key: &QueueKey, asking: usize, now: Instant) {
        while queues.next(key).is_some() {}
        (0..asking).for_each(|_| assert!(!asked(queues, key), "nothing waits"));
        assert_eq!(queues.look(key, now), Look::Leave);
    }

    /// Ends a request, and returns whether another is needed.
    fn asked(queues: &Queues<Waiting>, key: &QueueKey) -> bool {
        queues.asked(key);
        queues.attend(key)
    }

    /// Ends a turn, and returns whether a request is needed.
    fn served(queues: &Queues<Waiting>, key: &QueueKey) -> bool {
        queues.served(key);
        queues.attend(key)
    }

    fn is_empty(queues: &Queues<Waiting>) -> bool {
        let state = queues.0.lock();
        state.queues.is_empty() && state.asking.shards == [0] && state.asking.namespaces.is_empty() && state.len == 0
    }

    #[test]
    fn brief_items_get_no_further_container_while_they_flow() {
        let (queues, start) = (Queues::new(1), Instant::now());
        let key = crate::job::queue_key(&crate::job::fixtures::work());
        queues.serves(&key);
        queues.push_mapped(&key, "old", Some(1), start);
        queues.push_mapped(&key, "new", Some(1), start + STALE);
        assert!(matches!(queues.look(&key, start + STALE), Look::Ask(0, _)));
        assert!(matches!(queues.look(&key, start + 2 * STALE), Look::Ask(1, _)));
    }

    #[test]
    fn calls_take_turns_with_the_items_of_maps() {
        let queues = Queues::new(1);
        let key = crate::job::queue_key(&crate::job::fixtures::work());
        for item in ["item 1", "item 2", "item 3"] {
            queues.push_mapped(&key, item, None, Instant::now());
        }
        for call in ["call 1", "call 2"] {
            queues.push(&key, call, Instant::now());
        }
        assert_eq!(queues.take_all(), ["call 1", "item 1", "call 2", "item 2", "item 3"]);
    }

    #[test]
    fn recovered_work_overtakes_new_work_and_keeps_its_own_order() {
        let (queues, key, start) = (Queues::new(1), key(0), Instant::now());
        queues.push(&key, "new", start);
        queues.push_recovered(&key, "first", start + STALE);
        queues.push_recovered(&key, "second", start + STALE);
        assert_eq!(queues.look(&key, start + STALE), Look::Ask(1, start + STALE * 2), "the new work is stale");
        assert_eq!(std::iter::from_fn(|| queues.next(&key)).collect::<Vec<_>>(), ["first", "second", "new"]);
    }

    #[test]
    fn what_is_served_in_time_asks_for_no_more_containers() {
        let (queues, key, start) = (Queues::new(1), key(0), Instant::now());
        assert_eq!(queues.push(&key, WAITING, start), Pushed { ask: true, watch: true });
        queues.next(&key).expect("it waits");
        queues.serves(&key);
        assert!(!asked(&queues, &key), "one serves");
        let mut now = start;
        for _ in 0..100 {
            now += STALE / 2;
            assert_eq!(queues.push(&key, WAITING, now), Pushed { ask: false, watch: false });
            assert_eq!(queues.look(&key, now), Look::Ask(0, now + STALE));
            queues.next(&key).expect("it waits");
        }
        assert!(!served(&queues, &key), "nothing waits");
        leave(&queues, &key, 0, now);
        assert!(is_empty(&queues));
    }

    #[test]
    fn what_waits_too_long_asks_for_twice_as_many_again_and_again() {
        let (queues, key, start) = (Queues::new(1), key(0), Instant::now());
        assert_eq!((0..1000).filter(|_| queues.push(&key, WAITING, start).ask).count(), 1);
        let (mut now, mut requests) = (start, Vec::new());
        for _ in 0..6 {
            now += STALE;
            let Look::Ask(more, again) = queues.look(&key, now) else { panic!("work waits") };
            assert_eq!(again, now + STALE);
            requests.push(more);
            for _ in 0..more {
                queues.serves(&key);
                assert!(!asked(&queues, &key), "one serves");
            }
        }
        assert_eq!(requests, [1, 1, 2, 4, 8, 15], "never more than sixteen ask, with the first who still does");
        (0..31).for_each(|_| assert!(!served(&queues, &key), "others serve, or ask"));
        leave(&queues, &key, 1, now);
        assert!(is_empty(&queues));
    }

    #[test]
    fn a_container_is_requested_when_the_last_turn_ends() {
        let (queues, key, now) = (Queues::new(1), key(0), Instant::now());
        queues.serves(&key);
        queues.serves(&key);
        assert_eq!(queues.push(&key, WAITING, now), Pushed { ask: false, watch: true });
        assert!(!served(&queues, &key), "another serves");
        assert!(served(&queues, &key), "nobody would");
        leave(&queues, &key, 1, now);
        assert!(is_empty(&queues));
    }

    #[test]
    fn work_that_arrives_during_the_last_request_gets_another() {
        let (queues, key, now) = (Queues::new(1), key(0), Instant::now());
        assert!(queues.push(&key, WAITING, now).ask);
        queues.next(&key).expect("it waits");
        assert_eq!(queues.push(&key, WAITING, now), Pushed { ask: false, watch: false });
        assert!(asked(&queues, &key), "nobody would");
        leave(&queues, &key, 1, now);
        assert!(is_empty(&queues));
    }

    #[test]
    fn the_watcher_attends_a_queue_whose_turn_was_dropped() {
        let (queues, key, now) = (Queues::new(1), key(0), Instant::now());
        queues.serves(&key);
        assert_eq!(queues.push(&key, WAITING, now), Pushed { ask: false, watch: true });
        queues.served(&key);
        assert_eq!(queues.look(&key, now + STALE), Look::Ask(1, now + STALE * 2));
    }

    #[test]
    fn of_very_many_actions_some_ask_later() {
        let (queues, now) = (Queues::new(1), Instant::now());
        let asking: Vec<bool> =
            (0..ASKING_FIRST + 2).map(|action| queues.push(&key(action), WAITING, now).ask).collect();
        assert_eq!(asking.iter().filter(|ask| **ask).count(), ASKING_FIRST);
        let last = key(ASKING_FIRST + 1);
        assert_eq!(queues.look(&last, now + STALE), Look::Ask(0, now + STALE * 2), "the others come first");
        (0..ASKING_FIRST).for_each(|action| leave(&queues, &key(action), 1, now));
        assert_eq!(queues.look(&last, now + STALE * 2), Look::Ask(1, now + STALE * 3));
        leave(&queues, &last, 1, now);
        leave(&queues, &key(ASKING_FIRST), 0, now);
        assert!(is_empty(&queues));
    }

    #[test]
    fn a_namespace_asks_at_once_behind_5000_actions_of_another_in_its_shard() {
        let (queues, now) = (Queues::new(1), Instant::now());
        assert_eq!((0..5000).filter(|action| queues.push(&key(*action), WAITING, now).ask).count(), ASKING_FIRST);
        let other = (EntityName::new("other").expect("a name"), key(0).1);
        assert!(queues.push(&other, WAITING, now).ask);
        assert_eq!(queues.look(&other, now + STALE), Look::Ask(1, now + STALE * 2));
        assert_eq!(queues.look(&other, now + STALE * 2), Look::Ask(0, now + STALE * 3), "it has its share");
        assert!(!asked(&queues, &other), "one still asks");
        assert!(asked(&queues, &other), "the share is free again");
        leave(&queues, &other, 1, now);
        (0..5000).for_each(|action| leave(&queues, &key(action), usize::from(action < ASKING_FIRST), now));
        assert!(is_empty(&queues));
    }

    #[test]
    fn the_shares_of_many_namespaces_are_bounded_together() {
        let (queues, now) = (Queues::new(1), Instant::now());
        let of = |namespace| (EntityName::new(&format!("n{namespace}")).expect("a name"), key(0).1);
        assert_eq!((0..1000).filter(|namespace| queues.push(&of(*namespace), WAITING, now).ask).count(), ASKING_ALL);
    }

    #[test]
    fn work_that_waits_for_a_leader_leaves_the_other_shards_their_part_of_the_line() {
        let (queues, now) = (Queues::new(8), Instant::now());
        (0..ASKING_FIRST).for_each(|action| assert!(queues.push(&key(action), WAITING, now).ask));
        assert!(!queues.push(&key(ASKING_FIRST), WAITING, now).ask, "the line is full");
        let other = (EntityName::new("other-0").expect("a name"), key(0).1);
        assert_ne!(shard_of(&other.0, 8), shard_of(&key(0).0, 8));
        assert!(queues.push(&other, WAITING, now).ask);
        assert_eq!(queues.look(&other, now + STALE), Look::Ask(1, now + STALE * 2), "and not only one");
    }

    #[test]
    fn accepted_work_of_many_actions_does_not_fill_the_line_for_containers() {
        let (queues, start) = (Queues::new(1), Instant::now());
        let mut asking = [0; 100];
        for (action, asking) in asking.iter_mut().enumerate() {
            *asking += usize::from(queues.push(&key(action), WAITING, start).ask);
        }
        for round in 1..=100 {
            for (action, asking) in asking.iter_mut().enumerate() {
                let Look::Ask(more, _) = queues.look(&key(action), start + STALE * round) else { panic!("work waits") };
                *asking += more;
            }
        }
        assert!(asking.iter().all(|asking| *asking == 1), "each has one, and together they have enough: {asking:?}");
        asking.iter().enumerate().for_each(|(action, asking)| leave(&queues, &key(action), *asking, start));
        assert!(is_empty(&queues));
    }
}
