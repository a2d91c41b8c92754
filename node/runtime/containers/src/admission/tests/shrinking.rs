//! Paused containers are charged what they use, and the least valuable are evicted.

use super::*;

const SECOND: Duration = Duration::from_secs(1);

fn shrinking(memory_mb: u64) -> Node {
    Node::new(limits(memory_mb)).shrinking()
}

fn charged_mb(node: &Node) -> u64 {
    assert_eq!(node.scheduler.admission.memory().committed(), node.scheduler.admission.memory().occupied());
    node.scheduler.admission.memory().occupied() >> 20
}

#[test]
fn a_start_pauses_the_least_recently_used_container_and_a_resume_needs_its_memory_back() {
    let (a, b, c) = (spec("a", 200), spec("b", 200), spec("c", 200));
    let mut node = shrinking(450);
    node.warm_up(&[&a, &b]);
    node.acquire(&c);
    assert_eq!(node.log(), ["pause 0"]);
    node.paused_with(10);
    assert_eq!((node.log(), charged_mb(&node)), (vec!["start 2 for c".to_owned()], 410));
    node.acquire(&a);
    assert_eq!(node.log(), ["pause 1"]);
    node.paused_with(10);
    assert_eq!((node.log(), charged_mb(&node)), (vec!["resume 0".to_owned()], 410));
    assert_eq!(node.resuming[0].1.held.bytes, 200 << 20);
}

#[test]
fn a_container_that_cannot_shrink_is_evicted_and_one_is_not_evicted_for_its_own_resume() {
    let (a, b) = (spec("a", 200), spec("b", 200));
    let mut node = shrinking(200);
    node.warm_up(&[&a]);
    node.tick(&a, 10 * SECOND);
    node.paused_with(10);
    node.acquire(&a);
    assert_eq!(node.log(), ["pause 0", "resume 0"]);

    let mut node = shrinking(300);
    node.warm_up(&[&a]);
    node.acquire(&b);
    node.paused_with(200);
    assert_eq!(node.log(), ["pause 0", "evict 0", "a is gone"]);
}

#[test]
fn a_shrunk_container_is_advertised_only_while_it_could_resume() {
    let (a, b) = (spec("a", 200), spec("b", 200));
    let mut node = shrinking(300);
    node.warm_up(&[&a]);
    node.acquire(&b);
    node.paused_with(10);
    node.started();
    assert!(!node.scheduler.load(1).has_idle(a.id.hash32()));
    node.release(node.waiters);
    assert!(node.scheduler.load(1).has_idle(a.id.hash32()));
}

#[test]
fn without_pausing_nothing_shrinks() {
    let mut node = Node::new(Limits { pause_grace: None, ..limits(300) }).shrinking();
    node.warm_up(&[&spec("a", 200)]);
    node.acquire(&spec("b", 200));
    assert_eq!(node.log(), ["evict 0", "a is gone"]);
}

/// Pauses `a` and then `b`, each with its calls, start cost in milliseconds and size, and returns which one makes way.
fn evicted_of(a: [u64; 3], b: [u64; 3]) -> String {
    let mut node = shrinking(300);
    for (name, [calls, start, memory_mb]) in [("a", a), ("b", b)] {
        let spec = spec(name, 100);
        for call in 0..calls {
            node.acquire(&spec);
            if call == 0 {
                node.started();
            }
            node.release_after(node.waiters, 100, start);
        }
        node.tick(&spec, 10 * SECOND);
        node.paused_with(memory_mb);
    }
    node.log();
    node.acquire(&spec("large", 300 - a[2] - b[2] + 5));
    node.log()[1].clone()
}

#[test]
fn eviction_weighs_frequency_start_cost_and_size_against_age() {
    assert_eq!(evicted_of([1, 50, 20], [1, 50, 20]), "a is gone");
    for worth_more in [[5, 50, 20], [1, 500, 20], [1, 50, 10]] {
        assert_eq!(evicted_of(worth_more, [1, 50, 20]), "b is gone", "{worth_more:?}");
    }
}

#[test]
fn a_container_in_constant_use_is_not_paused_for_a_forgotten_one() {
    let (forgotten, hot, new) = (spec("forgotten", 200), spec("hot", 200), spec("new", 200));
    for (idle_for, expected) in [(Duration::ZERO, "evict 0"), (SECOND, "pause 1")] {
        let mut node = shrinking(450);
        node.warm_up(&[&forgotten]);
        node.tick(&forgotten, 10 * SECOND);
        node.paused_with(60);
        node.now += 3600 * SECOND;
        node.warm_up(&[&hot]);
        node.now += idle_for;
        node.acquire(&new);
        assert_eq!(node.log()[0], expected);
    }
}

#[test]
fn a_full_node_evicts_ahead_so_that_starts_wait_for_no_destruction() {
    let mut node = shrinking(1280);
    for number in 0..300 {
        node.acquire(&spec(&format!("a{number}"), 1000));
        if !node.pausing.is_empty() {
            node.paused_with(8);
        }
        assert_eq!(node.starting.len(), 1, "{:?}", node.log());
        node.started();
        node.release(node.waiters);
        node.end_destructions();
    }
    assert_eq!(node.scheduler.admission.report().actions.len(), 1 + (1280 - 1000 - 20) / 8);
}
