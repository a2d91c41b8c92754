//! Drives the real queues, admission and placement rules with seeded mixes of work, on a simulated clock and cores.
//!
//! | module | job |
//! | --- | --- |
//! | `workload` | programs, how they are submitted, and the mixes and scenarios |
//! | `cluster`, `network` | the clock, clients and maps; gossip and messages |
//! | `invoker`, `router` | the part of `whisp-invoke`: queueing and forwarding work; naming a peer |
//! | `node` | one [`StandaloneScheduler`](super::StandaloneScheduler), and its containers on shared cores |
//! | `statistics`, `order` | waits, shares and broken rules; who overtakes whom |
//! | `full_node` | the workloads that the `full-node` benchmark runs too, and a lower bound on their cold starts |
//! | `report` | a table for comparing schedulers |
//!
//! `WHISP_SIMULATION_SEEDS` sets the number of seeds for each kind of mix.

mod cluster;
mod full_node;
mod invoker;
mod network;
mod node;
mod order;
mod report;
mod router;
mod statistics;
mod workload;

use std::collections::BTreeSet;

use self::{
    cluster::{Cluster, simulate},
    node::Rules,
    statistics::Fault,
    workload::{Demand, Program, Step::*, Workload, scenarios},
};
use crate::spec::WaitCause;

const ADMISSION_SEEDS: u64 = 40;
/// These mixes have more jobs and nodes, so each takes longer.
const QUEUE_SEEDS: u64 = 10;

fn seeds(default_count: u64) -> impl Iterator<Item = u64> {
    let count = std::env::var("WHISP_SIMULATION_SEEDS")
        .map_or(default_count, |count| count.parse().expect("WHISP_SIMULATION_SEEDS is a number"));
    let first = whisp_testkit::seed();
    (0..count).map(move |offset| first.wrapping_add(offset))
}

#[test]
fn no_mix_of_work_breaks_a_rule_or_starves() {
    for seed in seeds(ADMISSION_SEEDS) {
        let faults = simulate(&scenarios::admission_mix(seed)).faults;
        assert!(faults.is_empty(), "seed {seed}: {faults:?}");
    }
}

#[test]
fn no_mix_of_queued_work_breaks_a_rule_or_starves() {
    for seed in seeds(QUEUE_SEEDS) {
        let faults = simulate(&scenarios::queue_mix(seed)).faults;
        assert!(faults.is_empty(), "seed {seed}: {faults:?}");
    }
}

#[test]
fn a_map_with_a_slow_start_starves_neither_its_callers_nor_its_first_inputs() {
    for nodes in [scenarios::SMALL_NODE, scenarios::UNEQUAL_NODES] {
        assert_eq!(simulate(&scenarios::callers_beside_map(nodes)).faults, [].into());
    }
}

#[test]
fn a_second_map_takes_turns_with_the_first() {
    assert_eq!(simulate(&scenarios::second_map(scenarios::SMALL_NODE)).faults, [].into());
}

#[test]
fn a_lowered_cap_reaches_the_running_map_of_an_older_version() {
    const INPUTS: usize = 200;
    // The small window keeps queueing items. The large one has queued them all before the update.
    for window in [16, INPUTS] {
        let old = Program::function("a/job", 128, [Sleep(500)]).with_cap(8);
        let new = old.clone().next_version().with_cap(2);
        let mut work = Workload::on_one_node(4096, 2);
        work.add(0, 0, Demand::Map { inputs: INPUTS, window }, &old);
        work.call(6000, 3, &new);
        work.updates.push((3000, new));
        let statistics = simulate(&work);
        assert_eq!(statistics.totals["job"].peak, 8, "window {window}");
        assert_eq!(statistics.faults, [].into(), "window {window}");
    }
}

#[test]
fn a_node_without_memory_forwards_its_calls_and_its_accepted_work() {
    for demand in [Demand::Calls(4), Demand::Accepted(4)] {
        let mut work = Workload::new(scenarios::UNEQUAL_NODES);
        work.add(1000, 0, demand, &Program::function("b/job", 512, [Sleep(5000)]));
        let statistics = simulate(&work);
        assert!(statistics.forwards >= 3, "{} forwards", statistics.forwards);
        assert!(statistics.totals["job"].longest_wait_ms <= 1000);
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
    let has_seen_all = (0..ADMISSION_SEEDS).any(|seed| {
        let faults = Cluster::new(&scenarios::admission_mix(seed), Rules::MemoryOnly).run().faults;
        unseen.retain(|fault| !faults.contains_key(fault));
        unseen.is_empty()
    });
    assert!(has_seen_all, "{unseen:?}");
}

#[test]
fn a_first_batch_fills_the_cores_and_a_short_call_overtakes_it() {
    for cores in [1, 2, 8] {
        let mut work = Workload::on_one_node(8192, cores);
        work.call(0, 64, &Program::function("a/crunch", 128, [Compute(400)]));
        work.call(1000, 1, &Program::function("a/short", 128, [Compute(30)]));
        let node = simulate(&work);
        assert_eq!(node.totals["crunch"].peak, cores);
        assert!(node.end_ms <= 64 * 440 / cores as u64, "{} ms on {cores} cores", node.end_ms);
        assert!(node.totals["short"].longest_wait_ms <= 10);
    }
}

#[test]
fn a_batch_of_long_calls_leaves_its_namespace_a_site_and_turns_for_other_work() {
    const JOB_MS: u64 = 3000;
    // The site has traffic before the batch, or gets its first visitor during it.
    for (first_visit_ms, allowed_ms) in [(0, 50), (5000, JOB_MS)] {
        let mut work = Workload::on_one_node(576, 1);
        work.call(1000, 16, &Program::function("a/batch", 256, [Sleep(JOB_MS)]).repeating());
        (0..40).for_each(|n| work.call(first_visit_ms + n * 500, 1, &Program::request("a/shop", [Compute(5)])));
        work.call(30_000, 1, &Program::task("a/cron", 100));
        work.call(70_000, 1, &Program::function("a/other", 256, [Compute(5)]));
        let totals = simulate(&work).totals;
        let waits = ["shop", "cron", "other"].map(|name| totals[name].longest_wait_ms);
        assert!(waits[0] <= allowed_ms && waits.iter().all(|wait| *wait <= 2 * JOB_MS), "{waits:?}");
    }
}

#[test]
fn a_worker_stops_for_the_tasks_of_its_namespace_and_for_no_others() {
    for (app, stops) in [("a/shop", true), ("a/blog", true), ("b/blog", false)] {
        let task = Program::task(app, 100);
        let mut work = Workload::on_one_node(576, 1);
        work.call(0, 1, &Program::request("a/shop", [Compute(5)]));
        work.call(0, 1, &Program::worker("a/shop", 20_000));
        work.call(1000, 1, &task);
        let mut node = Cluster::new(&work, Rules::Current);
        node.run_until(3000);
        assert_eq!(node.wait_cause(&task).is_none(), stops, "{app}");
    }
}

#[test]
fn a_site_that_shares_one_container_with_a_batch_answers_all_its_requests_between_two_jobs() {
    for batch in ["a/batch", "b/batch"] {
        let mut work = Workload::on_one_node(576, 2);
        work.call(0, 1, &Program::worker("a/shop", 30_000));
        work.call(1000, 40, &Program::function(batch, 256, [Sleep(500)]));
        (0..200).for_each(|n| work.call(n * 100, 1, &Program::request("a/shop", [Compute(5)])));
        let wait_ms = simulate(&work).totals["shop"].longest_wait_ms;
        assert!(wait_ms <= 1200, "{wait_ms} ms beside {batch}");
    }
}

#[test]
fn a_worker_stops_for_a_deadlocked_child_of_its_namespace() {
    let mut work = Workload::on_one_node(576, 1);
    work.call(0, 1, &Program::worker("a/shop", 20_000));
    work.call(1000, 1, &Program::parent("a/parent", 100, Program::function("a/child", 256, [Compute(5)])));
    assert!(simulate(&work).totals["child"].longest_wait_ms <= 3000);
}

#[test]
fn calls_that_wait_keep_their_concurrency() {
    let mut work = Workload::on_one_node(8192, 2);
    work.call(0, 60, &Program::function("a/fetch", 128, [Sleep(5000)]));
    assert_eq!(simulate(&work).totals["fetch"].peak, 60);
}

#[test]
fn a_batch_does_not_time_out_if_it_waits_first_or_follows_a_cheap_call() {
    let job = |steps| Program::function("a/job", 128, steps).with_timeout(5000);
    for (cheap_calls, batch) in [(0, job([Sleep(500), Compute(400)])), (3, job([Sleep(5), Compute(400)]))] {
        let mut work = Workload::on_one_node(6144, 1);
        work.call(0, cheap_calls, &job([Sleep(5), Sleep(5)]));
        work.call(1000, 64, &batch);
        assert_eq!(simulate(&work).faults, [].into(), "after {cheap_calls} cheap calls");
    }
}

#[test]
fn a_child_that_cannot_fit_beside_its_parent_is_named_a_deadlock() {
    let child = Program::function("a/child", 256, [Compute(5)]);
    let mut work = Workload::on_one_node(384, 1);
    work.call(0, 1, &Program::parent("a/parent", 100, child.clone()));
    let mut node = Cluster::new(&work, Rules::Current);
    node.run_until(1000);
    assert_eq!(node.wait_cause(&child), Some(WaitCause::Memory));
    node.run_until(3000);
    assert_eq!(node.wait_cause(&child), Some(WaitCause::Deadlock));
}

#[test]
fn a_function_in_steady_use_stays_warm_beside_a_backlog_and_a_map() {
    for demand in [Demand::Accepted(100), Demand::Map { inputs: 100, window: 32 }] {
        let mut work = Workload::on_one_node(1024, 2);
        work.add(0, 0, demand, &Program::function("a/job", 128, [Sleep(2000)]));
        let page = Program::function("b/page", 128, [Sleep(5)]).with_start(Sleep(500));
        (0..10).for_each(|n| work.call(5000 + n * 1500, 1, &page));
        let completions = simulate(&work).completions;
        assert_eq!(completions.iter().filter(|it| it.has_loaded && it.job.program.name() == "page").count(), 1);
    }
}

#[test]
fn a_new_or_short_function_waits_a_second_for_the_cores_of_long_jobs() {
    let job = |name| Program::function(name, 128, [Compute(12_000)]);
    for (cores, earlier_calls) in [(1, 0), (2, 0), (2, 3)] {
        let page = Program::function("a/page", 128, [Compute(20)]);
        let mut work = Workload::on_one_node(4096, cores);
        (0..earlier_calls).for_each(|n| work.call(n * 200, 1, &page));
        work.add(1000, 0, Demand::Accepted(cores), &job("a/first"));
        work.add(1500, 0, Demand::Accepted(1), &job("a/second"));
        work.call(3000, 5, &page);
        let wait_ms = simulate(&work).totals["page"].longest_wait_ms;
        assert!((1000..2000).contains(&wait_ms), "{wait_ms} ms on {cores} cores");
    }
}

#[test]
fn slow_calls_of_a_quick_function_hold_up_its_other_calls_for_a_second() {
    let function = |name, ms| Program::function(name, 128, [Compute(ms)]);
    let mut work = Workload::on_one_node(4096, 2);
    (0..5).for_each(|n| work.call(n * 100, 1, &function("a/search", 5)));
    work.call(1000, 2, &function("a/search", 20_000));
    work.call(3000, 3, &function("a/search", 5));
    assert!(simulate(&work).totals["search"].longest_wait_ms < 2000);
}

#[test]
fn new_actions_that_compute_take_at_most_three_times_the_cores() {
    let mut work = Workload::on_one_node(8192, 2);
    (0..20).for_each(|n| work.call(0, 1, &Program::function(&format!("a/job{n}"), 128, [Compute(4000)])));
    let all = simulate(&work).completions;
    let running_at = |ms| all.iter().filter(|it| (it.began_ms..it.ended_ms).contains(&ms)).count();
    assert_eq!(all.iter().map(|it| running_at(it.began_ms)).max(), Some(6));
}
