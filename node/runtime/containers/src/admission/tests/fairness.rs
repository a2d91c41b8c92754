//! Round robin between namespaces.

use super::*;
use crate::queue::Turn;

fn of(namespace: &str, action: &str, memory_mb: u64) -> PoolSpec {
    let mut spec = spec(action, memory_mb);
    spec.id.namespace = EntityName::new(namespace).expect("a legal name");
    spec
}

fn node(memory_mb: u64, run_buffer: usize) -> Node {
    Node::new(Limits { run_buffer, ..limits(memory_mb) })
}

fn settle(node: &mut Node) {
    node.end_destructions();
    while !node.starting.is_empty() {
        node.started();
    }
}

/// Ends the oldest lease `jobs` times, each together with its turn, and returns the waiters that had them.
fn run(node: &mut Node, jobs: usize) -> Vec<u32> {
    let next = |_| {
        settle(node);
        let (waiter, pool, Held { id, .. }) = node.leases[0];
        node.scheduler.admission.pool(pool).lock().containers.leased_mut(id).unwrap().turn = Turn::new(node.now - TURN);
        node.release(waiter);
        waiter
    };
    (0..jobs).map(next).collect()
}

#[test]
fn a_call_waits_for_one_of_5000_jobs_of_another_namespace() {
    for actions in [1, 5000] {
        let mut node = node(256, 10_000);
        for job in 0..5000 {
            node.acquire(&of("busy", &format!("a{}", job % actions), 256));
        }
        node.acquire(&of("other", "a", 256));
        assert_eq!(run(&mut node, 5), [1, 2, 5001, 3, 4], "{actions} actions");
    }
}

#[test]
fn namespaces_alternate_and_each_keeps_its_order() {
    let mut node = node(256, 100);
    for (namespace, calls) in [("a", 5), ("b", 3), ("c", 1)] {
        (0..calls).for_each(|_| _ = node.acquire(&of(namespace, "job", 256)));
    }
    assert_eq!(run(&mut node, 9), [1, 2, 6, 9, 3, 7, 4, 8, 5]);
}

#[test]
fn small_calls_of_another_namespace_do_not_starve_a_large_one() {
    let mut node = node(512, 100);
    let small = of("small", "a", 256);
    (0..2).for_each(|_| _ = node.acquire(&small));
    node.acquire(&of("large", "a", 512));
    (0..10).for_each(|_| _ = node.acquire(&small));
    assert_eq!(run(&mut node, 4), [1, 2, 3, 4]);
}

#[test]
fn a_full_buffer_refuses_the_namespace_with_the_most_waiters() {
    let mut node = node(256, 4);
    (0..5).for_each(|action| _ = node.acquire(&of("busy", &format!("a{action}"), 256)));
    node.log();
    let other = of("other", "a", 256);
    node.acquire(&other);
    assert_eq!(node.log(), ["5 refused Full", "a4 is gone"]);
    node.acquire(&of("busy", "a0", 256));
    assert_eq!(node.log(), ["7 refused Full"]);
    node.acquire(&other);
    assert_eq!(node.log(), ["4 refused Full", "a3 is gone"]);
    node.acquire(&other);
    assert_eq!(node.log(), ["9 refused Full"], "each has half");
    assert_eq!(run(&mut node, 5), [1, 2, 6, 3, 8]);
}

#[test]
fn a_start_waits_for_one_queued_start_of_another_namespace() {
    let mut node = node(100 * 256, 4);
    (0..50).for_each(|action| _ = node.acquire(&of("busy", &format!("a{action}"), 256)));
    node.acquire(&of("other", "a", 256));
    (0..5).for_each(|_| node.started());
    let served: Vec<u32> = node.leases.iter().map(|lease| lease.0).collect();
    assert_eq!(served, [1, 2, 3, 51, 4], "two had begun");
}

#[test]
fn a_namespace_exceeds_its_share_while_one_with_two_containers_fewer_waits() {
    let mut node = node(3 * 256, 100);
    let (busy, other) = (of("busy", "a", 256), of("other", "a", 256));
    let exceeds = |node: &Node| [&busy, &other].map(|spec| node.scheduler.admission.exceeds_share(&spec.id.namespace));
    (0..10).for_each(|_| _ = node.acquire(&busy));
    assert_eq!(exceeds(&node), [false, false], "it is alone");
    (0..10).for_each(|_| _ = node.acquire(&other));
    assert_eq!(exceeds(&node), [true, false]);
    run(&mut node, 2);
    assert_eq!(exceeds(&node), [false, false], "two run, and one is about to start");
}

#[test]
fn a_call_that_needs_the_memory_of_a_task_holds_up_no_other() {
    let mut node = node(512, 100);
    let mut task = of("busy", "app", 256);
    task.id.workload = Workload::Task;
    node.acquire(&task);
    node.started();
    node.initialized(1);
    node.acquire(&of("busy", "large", 512));
    node.log();
    node.acquire(&of("busy", "a", 128));
    node.acquire(&of("other", "b", 128));
    assert_eq!(node.log(), ["start 1 for a", "start 2 for b"]);
    assert_eq!(run(&mut node, 4), [1, 3, 4, 2]);
}
