//! Minimums of warm containers, under memory pressure and without calls.

use super::*;

impl Node {
    /// Sets the minimum of `need`, and starts and initializes the containers that fit.
    fn keep_warm(&mut self, need: &Need, minimum: usize) {
        self.set_minimum(need, minimum);
        while self.grow(need) {
            let initialization = self.begin_initialization(need);
            self.warmed_up(initialization);
        }
    }

    fn set_minimum(&mut self, need: &Need, minimum: usize) {
        let pool = match self.state.actions.find(&need.key) {
            Some(id) => Arc::clone(self.state.actions.pool(id)),
            None => ActionPool::new(need.clone(), self.state.counters()),
        };
        let effects = self.state.set_minimum(&pool, minimum);
        self.did(effects);
    }

    /// Raises the minimum of `need` to `minimum`, and leaves the new container initializing.
    fn initializing(&mut self, need: &Need, minimum: usize) -> Initialization<&'static str> {
        self.set_minimum(need, minimum);
        assert!(self.grow(need));
        self.log();
        self.begin_initialization(need)
    }

    /// Ends the first start, and begins to initialize its container.
    fn begin_initialization(&mut self, need: &Need) -> Initialization<&'static str> {
        self.started();
        self.state.begin_initialization(&need.key).expect("the new container is idle")
    }

    fn warmed_up(&mut self, Initialization { action, held, .. }: Initialization<&'static str>) {
        let effects = self.state.warmed_up(action, held, self.now);
        self.did(effects);
    }

    fn warm_up_failed(&mut self, Initialization { action, held, .. }: Initialization<&'static str>) {
        let effects = self.state.warm_up_failed(action, held);
        self.did(effects);
    }

    /// Whether a start has begun.
    fn grow(&mut self, need: &Need) -> bool {
        let effects = self.state.grow(&need.key, self.now);
        self.did(effects);
        !self.starting.is_empty()
    }
}

#[test]
fn only_containers_above_the_minimum_time_out() {
    let a = need("a", 100);
    let mut node = Node::new(PoolState::new(Limits { pause_grace: None, ..limits(1000) }, Vec::new()));
    node.keep_warm(&a, 3);
    assert_eq!(node.log(), ["start 0 for a", "start 1 for a", "start 2 for a"]);
    assert_eq!(node.state.next_tick(&a.key, node.now), None);
    node.keep_warm(&a, 2);
    node.tick(&a, Duration::from_secs(600));
    assert_eq!(node.log(), ["destroy 0"]);
    node.keep_warm(&a, 0);
    node.tick(&a, Duration::ZERO);
    assert_eq!(node.log(), ["destroy 1", "destroy 2", "a is gone"]);
}

#[test]
fn a_minimum_is_paused_but_not_removed() {
    let a = need("a", 100);
    let mut node = with_a_paused_one(&a);
    node.keep_warm(&a, 1);
    node.tick(&a, Duration::from_secs(6000));
    assert_eq!((node.log(), node.state.next_tick(&a.key, node.now)), (vec![], None));
}

#[test]
fn a_minimum_is_evicted_last_but_starves_no_call() {
    let (kept, other, small, large) = (need("kept", 100), need("other", 100), need("small", 100), need("large", 200));
    let mut node = Node::new(state(200));
    node.keep_warm(&kept, 1);
    node.warm_up(&[&other]);
    node.acquire(&small);
    assert_eq!(node.log(), ["evict 1", "other is gone"], "although the minimum was used less recently");
    node.end_destructions();
    node.started();
    node.give_back(2);
    node.log();
    node.acquire(&large);
    assert_eq!(node.log(), ["evict 2", "small is gone", "evict 0"]);
    node.end_destructions();
    node.started();
    assert_eq!(node.log(), ["start 3 for large", "3 gets 3 Cold"]);
}

#[test]
fn a_minimum_displaces_only_containers_that_are_not_in_regular_use() {
    let (kept, rival, other) = (need("kept", 100), need("rival", 100), need("other", 100));
    let mut node = Node::new(state(100));
    node.warm_up(&[&other]);
    node.keep_warm(&kept, 1);
    assert_eq!(node.log(), [""; 0]);
    node.now += Duration::from_secs(10);
    node.grow(&kept);
    node.end_destructions();
    node.keep_warm(&kept, 1);
    assert_eq!(node.log(), ["evict 0", "other is gone", "start 1 for kept"]);
    node.now += Duration::from_secs(60);
    node.keep_warm(&rival, 1);
    assert_eq!(node.log(), [""; 0], "minimums do not evict each other");
}

#[test]
fn a_minimum_does_not_grow_while_a_call_waits_for_memory() {
    let (kept, large) = (need("kept", 100), need("large", 200));
    let mut node = Node::new(state(300));
    node.acquire(&large);
    node.started();
    let waiter = node.acquire(&large);
    node.log();
    node.keep_warm(&kept, 1);
    assert_eq!(node.log(), [""; 0], "although 100 MB are free");
    let effects = node.state.cancel(&large.key, waiter);
    node.did(effects);
    assert!(node.grow(&kept));
}

#[test]
fn a_call_evicts_an_initializing_minimum() {
    // The initialization may succeed before its task sees the cancellation.
    for end in [Node::warm_up_failed, Node::warmed_up] {
        let (kept, other) = (need("kept", 100), need("other", 100));
        let mut node = Node::new(state(100));
        let initialization = node.initializing(&kept, 1);
        node.acquire(&other);
        assert!(initialization.cancel.is_cancelled() && !node.state.lacks_memory(&other.key));
        end(&mut node, initialization);
        assert_eq!(node.log(), ["evict 0"]);
        node.end_destructions();
        node.started();
        assert_eq!(node.log(), ["start 1 for other", "1 gets 1 Cold"]);
        assert!(!node.grow(&kept));
    }
}

#[test]
fn a_call_evicts_a_minimum_that_is_being_created() {
    let (kept, other) = (need("kept", 100), need("other", 100));
    let mut node = Node::new(state(100));
    node.set_minimum(&kept, 1);
    node.grow(&kept);
    let (action, id, _) = node.starting.remove(0);
    let token = node.state.actions.pool(action).warm_up_token(id).expect("a warm-up");
    node.acquire(&other);
    assert!(token.is_cancelled());
    assert_eq!(node.log(), ["start 0 for kept"], "the memory is occupied until the task has stopped");
    let effects = node.state.start_failed(action, id, "cancelled");
    node.did(effects);
    assert_eq!(node.log(), ["start 1 for other"]);
}

#[test]
fn an_initializing_minimum_is_evicted_after_other_actions_and_before_its_initialized_siblings() {
    let (kept, other, busy) = (need("kept", 100), need("other", 100), need("busy", 100));
    let mut node = Node::new(state(300));
    node.keep_warm(&kept, 1);
    let initialization = node.initializing(&kept, 2);
    node.warm_up(&[&other]);
    node.acquire(&busy);
    assert_eq!(node.log(), ["evict 2", "other is gone"]);
    assert!(!initialization.cancel.is_cancelled());
    node.acquire(&busy);
    assert!(initialization.cancel.is_cancelled());
    assert_eq!(node.log(), [""; 0]);
}

#[test]
fn calls_of_the_action_get_its_initializing_minimum() {
    for slots in [1, 2] {
        let (kept, large) = (Need { slots, ..need("kept", 100) }, need("large", 200));
        let mut node = Node::new(state(200));
        let initialization = node.initializing(&kept, 1);
        for _ in 0..slots {
            node.acquire(&kept);
        }
        node.acquire(&large);
        assert!(!initialization.cancel.is_cancelled(), "calls are waiting for it");
        node.warmed_up(initialization);
        assert_eq!(node.log(), ["1 gets 0 Warm", "2 gets 0 Warm"][..slots], "nothing else was started");
    }
}

#[test]
fn a_cancelled_call_no_longer_protects_an_initializing_minimum() {
    let (kept, other) = (need("kept", 100), need("other", 100));
    let mut node = Node::new(state(100));
    let initialization = node.initializing(&kept, 1);
    let waiter = node.acquire(&kept);
    node.acquire(&other);
    assert!(!initialization.cancel.is_cancelled());
    let effects = node.state.cancel(&kept.key, waiter);
    node.did(effects);
    assert!(initialization.cancel.is_cancelled());
}

#[test]
fn a_call_starts_its_own_container_if_the_minimum_fails_to_initialize() {
    let kept = need("kept", 100);
    let mut node = Node::new(state(200));
    let initialization = node.initializing(&kept, 1);
    node.acquire(&kept);
    node.warm_up_failed(initialization);
    assert_eq!(node.log(), ["destroy 0", "start 1 for kept"]);
}

#[test]
fn a_call_prefers_a_paused_container_to_an_initializing_minimum() {
    let a = need("a", 100);
    let mut node = with_a_paused_one(&a);
    node.initializing(&a, 2);
    node.acquire(&a);
    assert_eq!(node.log(), ["resume 0"]);
}
