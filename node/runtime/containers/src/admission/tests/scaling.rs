//! Decisions that depend on an action's run time.

use super::*;

/// A node whose one container of `a` is busy, and has run and started in so many milliseconds.
fn busy(memory_mb: u64, a: &PoolSpec, run: u64, start: u64) -> Node {
    let mut node = Node::new(limits(memory_mb));
    node.acquire(a);
    node.started();
    node.release_after(1, run, start);
    node.acquire(a);
    node.log();
    node
}

#[test]
fn a_brief_action_starts_a_container_once_the_waits_add_up_to_a_start() {
    let a = spec("a", 100);
    let mut node = busy(1000, &a, 10, 45);
    for waiter in 2..6 {
        node.acquire(&a);
        node.wait(Duration::from_millis(9));
        node.release_after(waiter, 10, 45);
        assert_eq!(node.log(), [format!("{} gets 0 Warm", waiter + 1)]);
    }
    node.acquire(&a);
    node.tick(&a, Duration::from_millis(4));
    assert!(node.log().is_empty());
    node.tick(&a, Duration::from_millis(2));
    assert_eq!(node.log(), ["start 1 for a"]);

    let mut node = busy(1000, &a, 100, 45);
    node.acquire(&a);
    assert_eq!(node.log(), ["start 1 for a"], "a long action does not wait");
}

#[test]
fn a_call_gets_a_start_if_the_container_that_it_waits_for_hangs_or_fails() {
    let a = spec("a", 100);
    let mut node = busy(1000, &a, 5, 45);
    node.acquire(&a);
    (0..44).for_each(|_| node.wait(Duration::from_millis(1)));
    assert!(node.log().is_empty());
    (44..50).for_each(|_| node.wait(Duration::from_millis(1)));
    assert_eq!(node.log(), ["start 1 for a"]);

    let mut node = busy(1000, &a, 5, 45);
    node.acquire(&a);
    node.discard(2);
    assert_eq!(node.log(), ["destroy 0", "start 1 for a"]);
}

#[test]
fn the_last_starts_of_a_burst_are_dropped() {
    let a = spec("a", 100);
    let mut node = Node::new(limits(1000));
    (0..6).for_each(|_| _ = node.acquire(&a));
    node.started();
    node.started();
    node.now += Duration::from_millis(200);
    node.release_after(1, 100, 150);
    node.wait(Duration::ZERO);
    node.started();
    assert!(!node.log().contains(&"start 4 for a".to_owned()));
    node.started();
    node.release_after(2, 100, 150);
    assert_eq!(node.log(), ["5 gets 3 Cold", "6 gets 1 Warm"]);
}

#[test]
fn brief_calls_pass_a_waiter_only_while_long_activations_hold_its_memory() {
    let (brief, long, large) = (spec("brief", 100), spec("long", 200), spec("large", 250));
    let mut node = busy(300, &brief, 1, 0);
    let long_call = node.acquire(&long);
    node.started();
    node.acquire(&large);
    node.release_after(2, 1, 0);
    node.log();
    node.acquire(&brief);
    assert_eq!(node.log(), ["5 gets 0 Warm"]);

    node.release_after(long_call, 1000, 0);
    node.acquire(&brief);
    node.now += TURN;
    node.release_after(5, 1, 0);
    node.end_destructions();
    let log = node.log();
    assert!(log.contains(&"start 2 for large".to_owned()) && !log.iter().any(|line| line.contains("gets")), "{log:?}");
}

/// Whether the current thread has used the container last.
#[derive(Debug)]
struct Local(bool);

impl Share for Local {
    fn split(self) -> (Self, Self) {
        (Self(self.0), self)
    }

    fn join(self, _: Self) -> Self {
        self
    }

    fn is_local(&self) -> bool {
        self.0
    }
}

#[test]
fn a_thread_takes_its_own_container_only_if_that_is_recent() {
    let (a, now) = (spec("a", 100), Instant::now());
    let taken = ["a", "b", "c", "d"].map(|thread| {
        let mut scheduler = StandaloneScheduler::<_, (), ()>::new(Admission::new(limits(1000), None, Vec::new(), now));
        let queue = scheduler.queue_or_new(&a.id);
        let mut pool = queue.pool_or_new(a.clone(), now);
        assert_eq!(pool.preferred_idle(), None);
        for (user, ms) in [("a", 0), ("b", 90), ("b", 95), ("c", 100)] {
            let held = Held { id: ContainerId(ms), bytes: 1, start: StartKind::Warm, container: Local(user == thread) };
            pool.containers
                .insert(crate::queue::Container::Idle(Idle { held, last_used: now + Duration::from_millis(ms) }));
        }
        pool.preferred_idle()
    });
    assert_eq!(taken, [3, 2, 3, 3].map(Some));
}
