//! Minimums of warm containers, under memory pressure and without calls.

use super::*;

impl Node {
    /// Sets the minimum of `spec`, and starts and initializes the containers that fit.
    fn keep_warm(&mut self, spec: &PoolSpec, minimum: usize) {
        self.set_minimum(spec, minimum);
        while self.grow(spec) {
            let initialization = self.begin_initialization(spec);
            self.warmed_up(initialization);
        }
    }

    fn set_minimum(&mut self, spec: &PoolSpec, minimum: usize) {
        let pool = {
            let queue = self.scheduler.queue_or_new(&spec.id);
            let mut pool = queue.pool_or_new(spec.clone(), self.now);
            pool.minimum = minimum;
            pool.reference()
        };
        self.decide(|admission| admission.visit(&pool));
    }

    /// Raises the minimum of `spec` to `minimum`, and leaves the new container initializing.
    fn initializing(&mut self, spec: &PoolSpec, minimum: usize) -> Initialization<&'static str, u32> {
        self.set_minimum(spec, minimum);
        assert!(self.grow(spec));
        self.log();
        self.begin_initialization(spec)
    }

    /// Ends the first start, and begins to initialize its container.
    fn begin_initialization(&mut self, spec: &PoolSpec) -> Initialization<&'static str, u32> {
        self.started();
        self.decide(|admission| admission.begin_initialization(&spec.id)).expect("the new container is idle")
    }

    fn warmed_up(&mut self, Initialization { pool, held, .. }: Initialization<&'static str, u32>) {
        self.decide(|admission| admission.warmed_up(pool.handle, held));
    }

    fn warm_up_failed(&mut self, Initialization { pool, held, .. }: Initialization<&'static str, u32>) {
        self.decide(|admission| admission.warm_up_failed(pool.handle, held));
    }

    /// Whether a start has begun.
    fn grow(&mut self, spec: &PoolSpec) -> bool {
        self.decide(|admission| admission.grow(&spec.id));
        !self.starting.is_empty()
    }
}

#[test]
fn only_containers_above_the_minimum_time_out() {
    let a = spec("a", 100);
    let mut node = Node::new(Limits { pause_grace: None, ..limits(1000) });
    node.keep_warm(&a, 3);
    assert_eq!(node.log(), ["start 0 for a", "start 1 for a", "start 2 for a"]);
    assert_eq!(node.next_wake(&a), None);
    node.keep_warm(&a, 2);
    node.tick(&a, Duration::from_secs(600));
    assert_eq!(node.log(), ["destroy 0"]);
    node.keep_warm(&a, 0);
    node.tick(&a, Duration::ZERO);
    assert_eq!(node.log(), ["destroy 1", "destroy 2", "a is gone"]);
}

#[test]
fn a_minimum_is_paused_but_not_removed() {
    let a = spec("a", 100);
    let mut node = with_a_paused_one(&a);
    node.keep_warm(&a, 1);
    node.tick(&a, Duration::from_secs(6000));
    assert_eq!((node.log(), node.next_wake(&a)), (vec![], None));
}

#[test]
fn a_minimum_is_evicted_last_but_starves_no_call() {
    let (kept, other, small, large) = (spec("kept", 100), spec("other", 100), spec("small", 100), spec("large", 200));
    let mut node = Node::new(limits(200));
    node.keep_warm(&kept, 1);
    node.warm_up(&[&other]);
    node.acquire(&small);
    assert_eq!(node.log(), ["evict 1", "other is gone"], "although the minimum was used less recently");
    node.end_destructions();
    node.started();
    node.release(2);
    node.log();
    node.acquire(&large);
    assert_eq!(node.log(), ["evict 2", "evict 0", "small is gone"]);
    node.end_destructions();
    node.started();
    assert_eq!(node.log(), ["start 3 for large", "3 gets 3 Cold"]);
}

#[test]
fn a_minimum_displaces_only_containers_that_are_not_in_regular_use() {
    let (kept, rival, other) = (spec("kept", 100), spec("rival", 100), spec("other", 100));
    let mut node = Node::new(limits(100));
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
    let (kept, large) = (spec("kept", 100), spec("large", 200));
    let mut node = Node::new(limits(300));
    node.acquire(&large);
    node.started();
    let waiter = node.acquire(&large);
    node.log();
    node.keep_warm(&kept, 1);
    assert_eq!(node.log(), [""; 0], "although 100 MB are free");
    node.cancel(waiter);
    assert!(node.grow(&kept));
}

#[test]
fn a_call_evicts_an_initializing_minimum() {
    // The initialization may succeed before its task sees the cancellation.
    for end in [Node::warm_up_failed, Node::warmed_up] {
        let (kept, other) = (spec("kept", 100), spec("other", 100));
        let mut node = Node::new(limits(100));
        let initialization = node.initializing(&kept, 1);
        node.acquire(&other);
        assert!(
            initialization.cancel.is_cancelled()
                && node.scheduler.pool(&other.id).is_some_and(|pool| pool.cause().is_none())
        );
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
    let (kept, other) = (spec("kept", 100), spec("other", 100));
    let mut node = Node::new(limits(100));
    node.set_minimum(&kept, 1);
    node.grow(&kept);
    let (pool, id, _) = node.starting.remove(0);
    let token = node.scheduler.admission.pool(pool).lock().warm_up(id).expect("a warm-up").cancel.clone();
    node.acquire(&other);
    assert!(token.is_cancelled());
    assert_eq!(node.log(), ["start 0 for kept"], "the memory is occupied until the task has stopped");
    node.decide(|admission| admission.start_failed(pool, id, "cancelled"));
    assert_eq!(node.log(), ["start 1 for other"]);
}

#[test]
fn an_initializing_minimum_is_evicted_after_other_actions_and_before_its_initialized_siblings() {
    let (kept, other, busy) = (spec("kept", 100), spec("other", 100), spec("busy", 100));
    let mut node = Node::new(limits(300));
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
        let (kept, large) = (PoolSpec { slots, ..spec("kept", 100) }, spec("large", 200));
        let mut node = Node::new(limits(200));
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
    let (kept, other) = (spec("kept", 100), spec("other", 100));
    let mut node = Node::new(limits(100));
    let initialization = node.initializing(&kept, 1);
    let waiter = node.acquire(&kept);
    node.acquire(&other);
    assert!(!initialization.cancel.is_cancelled());
    node.cancel(waiter);
    assert!(initialization.cancel.is_cancelled());
}

#[test]
fn a_call_starts_its_own_container_if_the_minimum_fails_to_initialize() {
    let kept = spec("kept", 100);
    let mut node = Node::new(limits(200));
    let initialization = node.initializing(&kept, 1);
    node.acquire(&kept);
    node.warm_up_failed(initialization);
    assert_eq!(node.log(), ["destroy 0", "start 1 for kept"]);
}

#[test]
fn a_call_prefers_a_paused_container_to_an_initializing_minimum() {
    let a = spec("a", 100);
    let mut node = with_a_paused_one(&a);
    node.initializing(&a, 2);
    node.acquire(&a);
    assert_eq!(node.log(), ["resume 0"]);
}
