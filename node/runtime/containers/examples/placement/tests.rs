//! How well nodes place activations that know of each other what gossip told up to a second ago, and what answers tell.

use std::thread;

use super::{Run, Scheduler, report::Report, simulate};

const NODES: [usize; 3] = [25, 50, 100];
const LOADS: [f64; 3] = [0.5, 0.8, 0.9];
/// All that the cores can do, and more with the starts of containers: what is done depends on who places it.
const FULL: f64 = 1.0;

/// As many activations a second as with a scheduler that knows the state of all nodes, which take as long, within a
/// tenth; and no more containers are started than if each action had its home.
fn matches_an_omniscient_scheduler([rules, knowing, home]: &[Report; 3]) -> bool {
    let is_as_fast = |part| rules.time(part) <= 1.1 * knowing.time(part);
    let does_as_much = rules.per_second >= 0.9 * knowing.per_second;
    does_as_much && is_as_fast(0.5) && is_as_fast(0.99) && rules.cold() <= home.cold()
}

fn matches_its_throughput([rules, knowing, _]: &[Report; 3]) -> bool {
    rules.per_second >= 0.9 * knowing.per_second
}

#[test]
fn twenty_five_nodes_place_almost_as_well_as_an_omniscient_scheduler() {
    all(&[25], &[0.8], matches_an_omniscient_scheduler);
    all(&[25], &[FULL], matches_its_throughput);
}

mod slow {
    use super::*;

    #[test]
    fn nodes_that_know_little_place_almost_as_well_as_one_who_knows_all() {
        all(&NODES, &LOADS, matches_an_omniscient_scheduler);
    }

    #[test]
    fn full_nodes_do_as_much_as_under_one_who_knows_all() {
        all(&NODES, &[FULL], matches_its_throughput);
    }
}

/// Simulates each of `sizes` at each of `loads`. `is_good` gets the reports of the real, omniscient and home schedulers.
fn all(sizes: &[usize], loads: &[f64], is_good: fn(&[Report; 3]) -> bool) {
    // So long that all numbers of nodes get equally many calls.
    let run = |nodes, load| Run { nodes, load, growth: 2.0, measured: 200.0 / nodes as f64, seed: 1 };
    let runs = sizes.iter().flat_map(|nodes| loads.iter().map(move |load| run(*nodes, *load)));
    let failures: Vec<String> = thread::scope(|scope| {
        let judged: Vec<_> = runs.map(|run| scope.spawn(move || judge(run, is_good))).collect();
        judged.into_iter().filter_map(|judged| judged.join().expect("a simulation ends")).collect()
    });
    assert!(failures.is_empty(), "{}", failures.concat());
}

/// What happened, if it is not good enough.
fn judge(run: Run, is_good: fn(&[Report; 3]) -> bool) -> Option<String> {
    let reports = [Scheduler::Rules, Scheduler::Knowing, Scheduler::Home].map(|by| simulate(run, by));
    let [rules, knowing, home] = &reports;
    let Run { nodes, load, .. } = run;
    let text = format!("{nodes} nodes, load {load}\n  rules    {rules}\n  knowing  {knowing}\n  home     {home}\n");
    print!("{text}");
    (!is_good(&reports)).then_some(text)
}
