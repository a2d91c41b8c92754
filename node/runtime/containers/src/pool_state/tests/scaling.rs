//! Decisions that depend on an action's run time.

use super::*;

/// A node whose one container of `a` is busy, and has run and started in so many milliseconds.
fn busy(memory_mb: u64, a: &Need, run: u64, start: u64) -> Node {
    let mut node = Node::new(state(memory_mb));
    node.acquire(a);
    node.started();
    node.give_back_after(1, run, start);
    node.acquire(a);
    node.log();
    node
}

#[test]
fn a_brief_action_starts_a_container_once_the_waits_add_up_to_a_start() {
    let a = need("a", 100);
    let mut node = busy(1000, &a, 10, 45);
    for waiter in 2..6 {
        node.acquire(&a);
        node.give_back_after(waiter, 10, 45);
        assert_eq!(node.log(), [format!("{} gets 0 Warm", waiter + 1)]);
    }
    node.acquire(&a);
    assert_eq!(node.log(), ["start 1 for a"]);

    let mut node = busy(1000, &a, 100, 45);
    node.acquire(&a);
    assert_eq!(node.log(), ["start 1 for a"], "a long action does not wait");
}

#[test]
fn a_deferred_waiter_gets_a_start_if_the_container_hangs_or_fails() {
    let a = need("a", 100);
    let mut node = busy(1000, &a, 5, 45);
    node.acquire(&a);
    assert_eq!(node.state.next_tick(&a.key, node.now), Some(node.now + Duration::from_millis(50)));
    node.tick(&a, Duration::from_millis(50));
    assert_eq!(node.log(), ["start 1 for a"]);

    let mut node = busy(1000, &a, 5, 45);
    node.acquire(&a);
    node.discard(2);
    assert_eq!(node.log(), ["destroy 0", "start 1 for a"]);
}

#[test]
fn the_last_starts_of_a_burst_are_dropped() {
    let a = need("a", 100);
    let mut node = Node::new(state(1000));
    (0..6).for_each(|_| _ = node.acquire(&a));
    node.started();
    node.started();
    node.now += Duration::from_millis(200);
    node.give_back_after(1, 100, 150);
    node.started();
    assert!(!node.log().contains(&"start 4 for a".to_owned()));
    node.started();
    node.give_back_after(2, 100, 150);
    assert_eq!(node.log(), ["5 gets 3 Cold", "6 gets 1 Warm"]);
}

#[test]
fn brief_calls_pass_a_waiter_only_while_long_activations_hold_its_memory() {
    let (brief, long, large) = (need("brief", 100), need("long", 200), need("large", 250));
    let mut node = busy(300, &brief, 1, 0);
    let long_call = node.acquire(&long).0 as u32;
    node.started();
    node.acquire(&large);
    node.give_back_after(2, 1, 0);
    node.log();
    node.acquire(&brief);
    assert_eq!(node.log(), ["5 gets 0 Warm"]);

    node.give_back_after(long_call, 1000, 0);
    node.acquire(&brief);
    node.give_back_after(5, 1, 0);
    node.end_destructions();
    let log = node.log();
    assert!(log.contains(&"start 2 for large".to_owned()) && !log.iter().any(|line| line.contains("gets")), "{log:?}");
}
