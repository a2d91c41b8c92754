//! Minimums of warm containers, under memory pressure and without calls.

use super::*;

impl Node {
    /// Sets the minimum of `need`, and starts and initializes the containers that fit.
    fn keep_warm(&mut self, need: &Need, minimum: usize) {
        let pool = match self.state.actions.find(&need.key) {
            Some(id) => Arc::clone(self.state.actions.pool(id)),
            None => ActionPool::new(need.clone(), self.state.counters()),
        };
        let effects = self.state.set_minimum(&pool, minimum);
        self.did(effects);
        while self.grow(need) {
            self.started();
            let (action, held) = pool.take_uninitialized().expect("the new container is idle");
            let effects = self.state.give_back(action, held, self.now);
            self.did(effects);
        }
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
