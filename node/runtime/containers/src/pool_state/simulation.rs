//! Drives the real admission policy with seeded mixes of work, on a simulated clock and simulated cores.

mod node;
mod workload;

use std::collections::BTreeSet;

use rand::{Rng, SeedableRng, rngs::StdRng, seq::IndexedRandom};

use self::{
    node::{Fault, Rules, SimulatedNode},
    workload::{Program, Step::*},
};
use super::WaitCause;

const SEEDS: u64 = 40;

/// Each kind of work takes part in half of the mixes.
fn run_mix(seed: u64, rules: Rules) -> SimulatedNode {
    let random = &mut StdRng::seed_from_u64(seed);
    let memory_mb = *[256, 576, 1024, 2048, 8192].choose(random).unwrap();
    let mut node = SimulatedNode::new(memory_mb, *[1, 2, 4].choose(random).unwrap(), rules);
    let request = Program::request("a/shop", [Compute(5)]);
    (0..50).for_each(|n| node.submit(n * 200, 1, &request));

    let leaf = Program::function("b/leaf", 256, [Compute(20)]);
    let child = if memory_mb >= 1024 { Program::parent("b/middle", 100, leaf) } else { leaf };
    let kinds = [
        (40, Program::function("b/crunch", 128, [Compute(400)]).with_timeout(5000)),
        (20, Program::function("c/fetch", 128, [Sleep(300)])),
        (12, Program::function("c/capped", 128, [Sleep(200)]).with_cap(2)),
        (1, Program::function("c/large", memory_mb.min(512), [Compute(50)])),
        (1, Program::request("a/shop", [Sleep(8000)])),
        (1, Program::request("d/chat", [Sleep(6000)])),
        (1, request.next_version()),
        (5, Program::task("a/shop", 2000)),
        (usize::from(memory_mb >= 576), Program::worker("a/shop", 15_000)),
        (if memory_mb >= 576 { 8 } else { 0 }, Program::parent("b/parent", 1000, child)),
    ];
    for (count, program) in kinds {
        if random.random_bool(0.5) {
            node.submit(random.random_range(500..5000), count, &program);
        }
    }
    // These never end, so other work must not depend on a quiet moment.
    for (count, program) in [(3, Program::function("e/steady", 256, [Sleep(150)])), (2, Program::task("a/shop", 900))] {
        if random.random_bool(0.5) {
            node.submit(1000, count, &program.repeating());
        }
    }
    node.run()
}

#[test]
fn no_mix_of_work_breaks_a_rule_or_starves() {
    let first = whisp_testkit::seed();
    for seed in (0..SEEDS).map(|offset| first.wrapping_add(offset)) {
        let node = run_mix(seed, Rules::Current);
        assert!(node.faults.is_empty(), "seed {seed}: {:?}", node.faults);
    }
}

#[test]
fn admission_by_memory_alone_breaks_every_rule() {
    let mut unseen = BTreeSet::from([
        Fault::Timeout,
        Fault::HeldRequest,
        Fault::NoRoomForServer,
        Fault::CapExceeded,
        Fault::Starvation,
    ]);
    let has_seen_all = (0..SEEDS).any(|seed| {
        let faults = run_mix(seed, Rules::MemoryOnly).faults;
        unseen.retain(|fault| !faults.contains_key(fault));
        unseen.is_empty()
    });
    assert!(has_seen_all, "{unseen:?}");
}

#[test]
fn a_first_batch_fills_the_cores_and_a_short_call_overtakes_it() {
    for cores in [1, 2, 8] {
        let mut node = SimulatedNode::new(8192, cores, Rules::Current);
        node.submit(0, 64, &Program::function("a/crunch", 128, [Compute(400)]));
        node.submit(1000, 1, &Program::function("a/short", 128, [Compute(30)]));
        let node = node.run();
        assert_eq!(node.totals["crunch"].peak, cores);
        assert!(node.now_ms <= 64 * 440 / cores as u64, "{} ms on {cores} cores", node.now_ms);
        assert!(node.totals["short"].longest_wait_ms <= 10);
    }
}

#[test]
fn a_batch_of_long_calls_leaves_its_namespace_a_site_and_turns_for_other_work() {
    const JOB_MS: u64 = 3000;
    // The site has traffic before the batch, or gets its first visitor during it.
    for (first_visit_ms, allowed_ms) in [(0, 50), (5000, JOB_MS)] {
        let mut node = SimulatedNode::new(576, 1, Rules::Current);
        node.submit(1000, 16, &Program::function("a/batch", 256, [Sleep(JOB_MS)]).repeating());
        (0..40).for_each(|n| node.submit(first_visit_ms + n * 500, 1, &Program::request("a/shop", [Compute(5)])));
        node.submit(30_000, 1, &Program::task("a/cron", 100));
        node.submit(70_000, 1, &Program::function("a/other", 256, [Compute(5)]));
        let totals = node.run().totals;
        let waits = ["shop", "cron", "other"].map(|name| totals[name].longest_wait_ms);
        assert!(waits[0] <= allowed_ms && waits.iter().all(|wait| *wait <= 2 * JOB_MS), "{waits:?}");
    }
}

#[test]
fn a_worker_stops_for_the_tasks_of_its_namespace_and_for_no_others() {
    for (app, stops) in [("a/shop", true), ("a/blog", true), ("b/blog", false)] {
        let task = Program::task(app, 100);
        let mut node = SimulatedNode::new(576, 1, Rules::Current);
        node.submit(0, 1, &Program::request("a/shop", [Compute(5)]));
        node.submit(0, 1, &Program::worker("a/shop", 20_000));
        node.submit(1000, 1, &task);
        node.run_until(3000);
        assert_eq!(node.wait_cause(&task).is_none(), stops, "{app}");
    }
}

#[test]
fn a_site_that_shares_one_container_with_a_batch_answers_all_its_requests_between_two_jobs() {
    for batch in ["a/batch", "b/batch"] {
        let mut node = SimulatedNode::new(576, 2, Rules::Current);
        node.submit(0, 1, &Program::worker("a/shop", 30_000));
        node.submit(1000, 40, &Program::function(batch, 256, [Sleep(500)]));
        (0..200).for_each(|n| node.submit(n * 100, 1, &Program::request("a/shop", [Compute(5)])));
        let wait_ms = node.run().totals["shop"].longest_wait_ms;
        assert!(wait_ms <= 1200, "{wait_ms} ms beside {batch}");
    }
}

#[test]
fn a_worker_stops_for_a_deadlocked_child_of_its_namespace() {
    let mut node = SimulatedNode::new(576, 1, Rules::Current);
    node.submit(0, 1, &Program::worker("a/shop", 20_000));
    node.submit(1000, 1, &Program::parent("a/parent", 100, Program::function("a/child", 256, [Compute(5)])));
    assert!(node.run().totals["child"].longest_wait_ms <= 3000);
}

#[test]
fn calls_that_wait_keep_their_concurrency() {
    let mut node = SimulatedNode::new(8192, 2, Rules::Current);
    node.submit(0, 60, &Program::function("a/fetch", 128, [Sleep(5000)]));
    assert_eq!(node.run().totals["fetch"].peak, 60);
}

#[test]
fn a_batch_does_not_time_out_if_it_waits_first_or_follows_a_cheap_call() {
    let job = |steps| Program::function("a/job", 128, steps).with_timeout(5000);
    for (cheap_calls, batch) in [(0, job([Sleep(500), Compute(400)])), (3, job([Sleep(5), Compute(400)]))] {
        let mut node = SimulatedNode::new(6144, 1, Rules::Current);
        node.submit(0, cheap_calls, &job([Sleep(5), Sleep(5)]));
        node.submit(1000, 64, &batch);
        assert_eq!(node.run().faults, [].into(), "after {cheap_calls} cheap calls");
    }
}

#[test]
fn a_child_that_cannot_fit_beside_its_parent_is_named_a_deadlock() {
    let child = Program::function("a/child", 256, [Compute(5)]);
    let mut node = SimulatedNode::new(384, 1, Rules::Current);
    node.submit(0, 1, &Program::parent("a/parent", 100, child.clone()));
    node.run_until(1000);
    assert_eq!(node.wait_cause(&child), Some(WaitCause::Memory));
    node.run_until(3000);
    assert_eq!(node.wait_cause(&child), Some(WaitCause::Deadlock));
}
