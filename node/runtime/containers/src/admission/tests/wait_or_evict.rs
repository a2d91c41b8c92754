//! A request compares its wait with the cost of the starts that it would cause.

use super::*;
use crate::queue::LeaseEnd;

const START_MS: u64 = 200;

fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

impl Node {
    /// Ends a call that has taken `run_ms`, in a container whose start has taken `start_ms`.
    fn end_call(&mut self, waiter: u32, run_ms: u64, start_ms: u64) {
        let (pool, held) = self.take_lease(waiter);
        let observation = Some(Observation { run: ms(run_ms), start: ms(start_ms) });
        let end = LeaseEnd { began: None, observation, start_took: ms(start_ms) };
        self.scheduler.admission.pool(pool).lock().lease_ended(held.id, end, self.now);
        self.release_held(pool, held);
    }

    fn call_once(&mut self, spec: &PoolSpec, run_ms: u64) {
        self.acquire(spec);
        self.started();
        self.end_call(self.waiters, run_ms, START_MS);
    }

    fn review_after(&mut self, millis: u64) {
        self.now += ms(millis);
        let now = self.now;
        self.decide(|admission| admission.review(Vec::new(), now));
    }

    fn accept(&mut self, spec: &PoolSpec) {
        self.submit(spec, Entry::new(Lane::Accepted, Origin::Shard, self.now), None);
    }

    fn evictions(&mut self) -> usize {
        self.log().iter().filter(|line| line.starts_with("evict")).count()
    }
}

fn of_class(name: &str, workload: Workload) -> PoolSpec {
    let mut spec = spec(name, 256);
    spec.id.workload = workload;
    spec
}

/// A node of 512 MB with ten paused containers, which have been unused for `unused_ms`. The eleventh runs a call
/// of the pool `running`, which usually takes `run_ms`.
fn full_node(workload: Workload, run_ms: u64, unused_ms: u64) -> Node {
    let mut node = Node::new(Limits { run_buffer: 100, ..limits(512) }).shrinking();
    for number in 0..10 {
        let paused = of_class(&format!("paused{number}"), workload);
        node.call_once(&paused, 10);
        node.acquire(&paused);
        node.end_call(node.waiters, 10, START_MS);
        let now = node.now;
        node.decide(|admission| admission.pause_idle(now));
        node.paused_with(16);
    }
    node.now += ms(unused_ms);
    let running = of_class("running", workload);
    node.call_once(&running, run_ms);
    node.acquire(&running);
    node.log();
    node
}

#[test]
fn a_brief_overlap_evicts_neither_functions_nor_apps() {
    for workload in [Workload::Function, Workload::Server] {
        let mut node = full_node(workload, 10, 0);
        node.acquire(&of_class("paused0", workload));
        node.review_after(10);
        node.release(node.leases[0].0);
        node.paused_with(16);
        assert_eq!(node.log(), ["pause 10", "resume 0"]);
    }
}

#[test]
fn a_request_evicts_at_once_if_the_wait_is_longer_or_the_victims_are_forgotten() {
    for (run_ms, unused_ms, evictions) in [(1700, 0, 0), (1900, 0, 9), (50, 60_000, 0), (50, 600_000, 9)] {
        let mut node = full_node(Workload::Function, run_ms, unused_ms);
        node.acquire(&spec("paused0", 256));
        assert_eq!(node.evictions(), evictions, "calls of {run_ms} ms, unused for {unused_ms} ms");
    }
}

#[test]
fn a_call_that_hangs_delays_a_request_by_no_more_than_the_starts_cost() {
    let mut node = full_node(Workload::Function, 10, 0);
    node.acquire(&spec("paused0", 256));
    node.review_after(9 * START_MS - 1);
    assert_eq!(node.evictions(), 0);
    node.review_after(2);
    assert_eq!(node.evictions(), 9);
}

#[test]
fn a_burst_of_short_calls_evicts_nobody() {
    let (short, mut node) = (spec("running", 256), full_node(Workload::Function, 1, 60_000));
    (0..32).for_each(|_| _ = node.acquire(&short));
    for _ in 0..1000 {
        node.review_after(1);
        node.end_call(node.leases[0].0, 1, START_MS);
        node.acquire(&short);
    }
    assert_eq!(node.evictions(), 0);
}

#[test]
fn a_backlog_with_a_container_evicts_only_what_is_not_in_steady_use() {
    let (job, mut node) = (spec("running", 256), full_node(Workload::Function, 60_000, 0));
    node.accept(&job);
    node.tick(&job, ms(3000));
    assert_eq!(node.evictions(), 0, "each is charged a sixteenth of its memory, which is worth 16 starts");
    node.review_after(300);
    assert_eq!(node.evictions(), 10);
}

#[test]
fn a_turn_begins_after_the_start_and_serves_callers_and_accepted_work_alike() {
    for (lane, origin) in [(Lane::Callers, Origin::Local), (Lane::Accepted, Origin::Shard)] {
        let (model, mut node) = (spec("model", 256), Node::new(Limits { run_buffer: 100, ..limits(256) }));
        node.submit(&model, Entry::new(lane, origin, node.now), None);
        node.acquire(&spec("other", 256));
        (0..9).for_each(|_| _ = node.submit(&model, Entry::new(lane, origin, node.now), None));
        node.started();
        node.now += ms(10_000);
        let mut served = 0;
        while let Some(&(waiter, ..)) = node.leases.first() {
            node.now += ms(1000);
            node.end_call(waiter, 1000, 10_000);
            served += 1;
        }
        assert_eq!(served, 5, "{lane:?}: no turn lasts longer than 5 s");
    }
}
