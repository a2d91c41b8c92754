//! Runs the workloads of the `full-node` benchmark, and compares their cold starts with a lower bound.
//!
//! ```sh
//! ./dev test simulation::full_node::print --run-ignored only --no-capture
//! ```

use std::{
    collections::{BTreeMap, HashMap},
    rc::Rc,
};

use whisp_testkit::full_node::{FullNode, FunctionProfile, Traffic};

use super::{
    cluster::simulate,
    seeds,
    statistics::Completion,
    workload::{Demand, Lane, Program, RandomClient, Step::Sleep, Workload},
};

/// The clients call for this long, of which the first part only fills the node.
const CALLING_MS: u64 = 40_000;
const WARM_UP_MS: u64 = 10_000;
const CORES: usize = 2;
const MAP_WINDOW: usize = 32;
const SEEDS: u64 = 1;
/// Other clients make other calls, so their goodput may be lower by this factor through chance alone.
const CHANCE: f64 = 0.9;

type WithClients<'a> = &'a dyn Fn(usize) -> FullNode;

struct Outcome {
    /// The blocking calls that ended per second after the warm-up, the part of them that was cold, and their p99.
    goodput: f64,
    cold: f64,
    p99_ms: u64,
    /// Each namespace's part of their time in containers.
    shares: BTreeMap<String, f64>,
    /// How often a top level ran in all, and how often it must at least.
    loads: usize,
    fewest_loads: usize,
    end_ms: u64,
}

fn program(profile: &FunctionProfile) -> Rc<Program> {
    let name = format!("{}/{}", profile.namespace, profile.name);
    let mut program = Program::function(&name, profile.memory_mb, [Sleep(profile.run_ms)]);
    program.spec.forks = profile.forks;
    program.paused_mb = profile.resident_mb;
    Rc::new(program.with_start(Sleep(profile.start_ms)))
}

fn run(full_node: &FullNode) -> Outcome {
    let programs: Rc<[Rc<Program>]> = full_node.functions.iter().map(program).collect();
    let mut work = Workload::on_one_node(full_node.memory_mb, CORES);
    for traffic in full_node.traffic.iter().cloned() {
        match traffic {
            Traffic::Client(choices) => {
                work.clients.push(RandomClient { choices, programs: Rc::clone(&programs), until_ms: CALLING_MS });
            }
            Traffic::Accepted { function, calls } => work.add(0, 0, Demand::Accepted(calls), &programs[function]),
            Traffic::Map { function, inputs } => {
                work.add(0, 0, Demand::Map { inputs, window: MAP_WINDOW }, &programs[function]);
            }
        }
    }
    let statistics = simulate(&work);
    assert_eq!(statistics.faults, [].into());

    let all = &statistics.completions;
    let is_measured = |it: &&Completion| it.job.lane == Lane::Caller && (WARM_UP_MS..CALLING_MS).contains(&it.ended_ms);
    let calls: Vec<&Completion> = all.iter().filter(is_measured).collect();
    let mut latencies: Vec<u64> = calls.iter().map(|call| call.ended_ms - call.job.arrived_ms).collect();
    latencies.sort_unstable();
    let total_ms: u64 = calls.iter().map(|call| call.ended_ms - call.began_ms).sum();
    let mut shares = BTreeMap::new();
    for call in &calls {
        let share = shares.entry(call.job.program.namespace().to_owned()).or_default();
        *share += (call.ended_ms - call.began_ms) as f64 / total_ms as f64;
    }
    let mut in_order: Vec<&Completion> = all.iter().collect();
    in_order.sort_by_key(|it| it.began_ms);
    let pools: Vec<u32> = in_order.iter().map(|it| it.job.pool).collect();
    Outcome {
        goodput: 1000.0 * calls.len() as f64 / (CALLING_MS - WARM_UP_MS) as f64,
        cold: calls.iter().filter(|call| call.has_loaded).count() as f64 / calls.len().max(1) as f64,
        p99_ms: latencies.get(latencies.len() * 99 / 100).copied().unwrap_or(0),
        shares,
        loads: all.iter().filter(|it| it.has_loaded).count(),
        fewest_loads: fewest_loads(&pools, most_resident(full_node)),
        end_ms: statistics.end_ms,
    }
}

/// How many functions can have a container at once: the smallest ones, of which one runs while the others are paused.
fn most_resident(full_node: &FullNode) -> usize {
    let functions = &full_node.functions;
    let mut used_mb = functions.iter().map(|it| it.memory_mb - it.resident_mb).min().unwrap();
    let mut sizes: Vec<u64> = functions.iter().map(|it| it.resident_mb).collect();
    sizes.sort_unstable();
    let fitting = sizes.into_iter().take_while(|size| {
        used_mb += size;
        used_mb <= full_node.memory_mb
    });
    fitting.count()
}

/// The starts that `calls` need in this order, if the node always evicts the function whose next call is the latest.
///
/// Source: "A Study of Replacement Algorithms for a Virtual-Storage Computer" (Belady, 1966).
fn fewest_loads(calls: &[u32], capacity: usize) -> usize {
    let (mut next_calls, mut seen) = (vec![usize::MAX; calls.len()], HashMap::new());
    for (at, function) in calls.iter().enumerate().rev() {
        next_calls[at] = seen.insert(function, at).unwrap_or(usize::MAX);
    }
    let (mut resident, mut loads) = (BTreeMap::new(), 0);
    for (function, next_call) in calls.iter().zip(next_calls) {
        if !resident.contains_key(function) {
            loads += 1;
            if resident.len() == capacity {
                let (&latest, _) = resident.iter().max_by_key(|(_, next_call)| **next_call).unwrap();
                resident.remove(&latest);
            }
        }
        resident.insert(*function, next_call);
    }
    loads
}

#[test]
fn the_bound_is_that_of_a_cache_which_knows_the_future() {
    let calls = [1, 2, 3, 4, 1, 2, 5, 1, 2, 3, 4, 5];
    assert_eq!([1, 3, 4, 5].map(|capacity| fewest_loads(&calls, capacity)), [12, 7, 6, 5]);
    assert_eq!([FullNode::zipf(1, 0), FullNode::two_models(false)].map(|it| most_resident(&it)), [39, 1]);
}

#[test]
fn goodput_does_not_drop_when_clients_are_added() {
    for seed in seeds(SEEDS) {
        let series: [(&str, WithClients<'_>, &[usize]); 3] = [
            ("ten functions", &|clients| FullNode::ten_functions(clients, seed), &[3, 8, 32]),
            ("Zipf", &|clients| FullNode::zipf(clients, seed), &[2, 8, 32]),
            ("mixed", &|clients| FullNode::mixed(clients, 2 + seed % 9, seed), &[1, 8]),
        ];
        for (name, workload, clients) in series {
            let goodputs: Vec<f64> = clients.iter().map(|clients| run(&workload(*clients)).goodput).collect();
            let holds = goodputs.windows(2).all(|pair| pair[1] >= CHANCE * pair[0]);
            assert!(holds, "seed {seed}, {name}: {goodputs:.0?} calls a second with {clients:?} clients");
        }
    }
}

#[test]
fn functions_that_fit_when_they_are_paused_stay_warm() {
    for workload in [FullNode::ten_functions(8, whisp_testkit::seed()), FullNode::three_functions()] {
        let cold = run(&workload).cold;
        assert!(cold <= 0.02, "{cold:.2} of the calls of {} functions were cold", workload.functions.len());
    }
}

#[test]
fn two_models_that_do_not_fit_together_load_once_each_with_and_without_forks() {
    assert_eq!([false, true].map(|forks| run(&FullNode::two_models(forks)).loads), [2, 2]);
}

#[test]
#[ignore = "prints a table"]
fn print() {
    let seed = whisp_testkit::seed();
    let mut workloads = Vec::new();
    for clients in [1, 2, 3, 8, 32, 128] {
        workloads.push((format!("ten functions, {clients} clients"), FullNode::ten_functions(clients, seed)));
    }
    for clients in [1, 2, 3, 8, 32, 128] {
        workloads.push((format!("Zipf, {clients} clients"), FullNode::zipf(clients, seed)));
    }
    for (shortage, clients) in [2, 4, 10].into_iter().flat_map(|shortage| [1, 3, 8].map(|it| (shortage, it))) {
        let name = format!("mixed in 1/{shortage}, {} clients", 3 * clients);
        workloads.push((name, FullNode::mixed(clients, shortage, seed)));
    }
    workloads.push(("three functions".to_owned(), FullNode::three_functions()));
    workloads.push(("two models".to_owned(), FullNode::two_models(false)));
    workloads.push(("two forked models".to_owned(), FullNode::two_models(true)));

    println!("\n{:<28} calls/s  cold %  p99 ms  loads  bound  end ms  shares", "workload");
    for (name, workload) in workloads {
        let Outcome { goodput, cold, p99_ms, shares, loads, fewest_loads, end_ms } = run(&workload);
        let percent = 100.0 * cold;
        println!(
            "{name:<28}{goodput:>8.1}{percent:>8.1}{p99_ms:>8}{loads:>7}{fewest_loads:>7}{end_ms:>8}  {shares:.2?}"
        );
    }
}
