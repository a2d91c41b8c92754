//! Seeded mixes of work, and fixed scenarios that scale with their nodes.

use rand::{Rng, SeedableRng, rngs::StdRng, seq::IndexedRandom};

use super::{Demand::*, NodeSize, Program, Step::*, Workload};

pub const SMALL_NODE: &[NodeSize] = &[node(512, 2)];
pub const LARGE_NODE: &[NodeSize] = &[node(4096, 2)];
pub const EQUAL_NODES: &[NodeSize] = &[node(1024, 2); 3];
pub const UNEQUAL_NODES: &[NodeSize] = &[node(512, 1), node(1024, 2), node(2048, 4)];

/// The default window of a map on a small cluster.
const WINDOW: usize = 128;

pub type Scenario = fn(&[NodeSize]) -> Workload;

pub const ALL: [(&str, Scenario); 10] = [
    ("callers beside a map", callers_beside_map),
    ("second map", second_map),
    ("callers beside 202s", callers_beside_accepted_work),
    ("recovery", recovery),
    ("stream of 202s", stream_of_accepted_work),
    ("CPU batch", cpu_batch),
    ("every third sleeps", every_third_item_sleeps),
    ("100 ms function", |nodes| closed_loop(nodes, &Program::function("a/fetch", 128, [Sleep(100)]))),
    ("5 ms function", |nodes| closed_loop(nodes, &Program::function("a/short", 128, [Compute(5)]))),
    ("three namespaces", three_namespaces),
];

const fn node(memory_mb: u64, cores: usize) -> NodeSize {
    NodeSize { memory_mb, cores }
}

/// How many containers of 256 MB fit.
fn slots(nodes: &[NodeSize]) -> usize {
    nodes.iter().map(|node| node.memory_mb as usize / 256).sum()
}

fn cores(nodes: &[NodeSize]) -> usize {
    nodes.iter().map(|node| node.cores).sum()
}

/// Functions, apps, tasks and workers on one node. Each kind of work takes part in half of the mixes.
pub fn admission_mix(seed: u64) -> Workload {
    let random = &mut StdRng::seed_from_u64(seed);
    let memory_mb = *[256, 576, 1024, 2048, 8192].choose(random).unwrap();
    let mut work = Workload::on_one_node(memory_mb, *[1, 2, 4].choose(random).unwrap());
    let request = Program::request("a/shop", [Compute(5)]);
    (0..50).for_each(|n| work.call(n * 200, 1, &request));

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
            work.call(random.random_range(500..5000), count, &program);
        }
    }
    // These never end, so other work must not depend on a quiet moment.
    for (count, program) in [(3, Program::function("e/steady", 256, [Sleep(150)])), (2, Program::task("a/shop", 900))] {
        if random.random_bool(0.5) {
            work.call(1000, count, &program.repeating());
        }
    }
    work
}

/// Callers, accepted work and maps, some of them of one action, on one to three nodes. Each takes part in half of the mixes.
pub fn queue_mix(seed: u64) -> Workload {
    let random = &mut StdRng::seed_from_u64(seed);
    let count = random.random_range(1..=3);
    let size = |_| node(*[512, 576, 1024, 2048].choose(random).unwrap(), *[1, 2, 4].choose(random).unwrap());
    let mut work = Workload::new(&Vec::from_iter((0..count).map(size)));

    let start_ms = *[30, 300, 1500].choose(random).unwrap();
    let model = Program::function("a/model", 256, [Sleep(100)]).with_start(Sleep(start_ms));
    let crunch = Program::function("b/crunch", 128, [Compute(200)]).with_timeout(5000);
    let fetch = Program::function("c/fetch", 128, [Sleep(50)]);
    let capped = Program::function("c/capped", 128, [Sleep(100)]).with_cap(2);
    work.add(0, 0, Map { inputs: 200, window: *[8, 32, WINDOW].choose(random).unwrap() }, &model);
    let kinds = [
        (Map { inputs: 10, window: WINDOW }, &model),
        (Calls(3), &model),
        (ClosedLoop { clients: 2, calls_each: 3 }, &model),
        (Accepted(40), &model),
        (Recovered(10), &model),
        (Map { inputs: 30, window: 16 }, &crunch),
        (Accepted(80), &fetch),
        (ClosedLoop { clients: 4, calls_each: 5 }, &fetch),
        (Accepted(20), &capped),
    ];
    for (demand, program) in kinds {
        if random.random_bool(0.5) {
            work.add(random.random_range(0..4000), random.random_range(0..count), demand, program);
        }
    }
    work
}

/// An action that loads a small model is called during its map.
pub fn callers_beside_map(nodes: &[NodeSize]) -> Workload {
    let model = Program::function("a/model", 256, [Sleep(100)]).with_start(Sleep(1500));
    let mut work = Workload::new(nodes);
    work.add(0, 0, Map { inputs: 400 + 100 * slots(nodes), window: WINDOW }, &model);
    (0..6).for_each(|n| work.add(4000 + 1000 * n as u64, n, Calls(1), &model));
    work
}

/// A map of one input starts during a longer map of the same action.
pub fn second_map(nodes: &[NodeSize]) -> Workload {
    let slow = Program::function("a/slow", 256, [Sleep(1000)]);
    let mut work = Workload::new(nodes);
    work.add(0, 0, Map { inputs: WINDOW + 10 * slots(nodes), window: WINDOW }, &slow);
    work.add(3000, 0, Map { inputs: 1, window: WINDOW }, &slow);
    work
}

fn callers_beside_accepted_work(nodes: &[NodeSize]) -> Workload {
    let job = Program::function("a/job", 256, [Sleep(100)]).with_start(Compute(200));
    let mut work = Workload::new(nodes);
    work.add(0, 0, Accepted(200 * slots(nodes)), &job);
    (0..20).for_each(|n| work.add(2000 + 500 * n as u64, n, Calls(1), &job));
    work
}

fn recovery(nodes: &[NodeSize]) -> Workload {
    let job = Program::function("a/job", 256, [Sleep(100)]);
    let mut work = Workload::new(nodes);
    for node in 0..nodes.len() {
        work.add(0, node, Accepted(200), &job);
        work.add(1000, node, Recovered(50), &job);
    }
    work
}

/// Short accepted work arrives at about half the rate that the cores allow.
fn stream_of_accepted_work(nodes: &[NodeSize]) -> Workload {
    let short = Program::function("a/short", 128, [Compute(5)]);
    let mut work = Workload::new(nodes);
    (0..500 * cores(nodes)).for_each(|n| work.add((10 * n / cores(nodes)) as u64, n, Accepted(1), &short));
    work
}

fn cpu_batch(nodes: &[NodeSize]) -> Workload {
    let crunch = Program::function("a/crunch", 128, [Compute(200)]).with_timeout(5000);
    let mut work = Workload::new(nodes);
    work.add(0, 0, Map { inputs: 100 * cores(nodes), window: WINDOW }, &crunch);
    work
}

fn every_third_item_sleeps(nodes: &[NodeSize]) -> Workload {
    let uneven = Program::function("a/uneven", 128, [SleepSometimes { period: 3, ms: 300 }, Compute(5)]);
    let mut work = Workload::new(nodes);
    work.add(0, 0, Map { inputs: 200 * slots(nodes), window: WINDOW }, &uneven);
    work
}

/// All clients call the first node.
fn closed_loop(nodes: &[NodeSize], program: &Program) -> Workload {
    let mut work = Workload::new(nodes);
    work.add(0, 0, ClosedLoop { clients: 32, calls_each: 50 }, program);
    work
}

/// The namespaces have equal amounts of work: as three maps, as accepted work and as blocking calls.
fn three_namespaces(nodes: &[NodeSize]) -> Workload {
    let job = |name| Program::function(name, 256, [Sleep(200)]);
    let (mut work, slots) = (Workload::new(nodes), slots(nodes));
    for name in ["a/first", "a/second", "a/third"] {
        work.add(0, 0, Map { inputs: 20 * slots, window: WINDOW }, &job(name));
    }
    work.add(0, 1, Accepted(60 * slots), &job("b/accepted"));
    work.add(0, 2, ClosedLoop { clients: 2 * slots, calls_each: 30 }, &job("c/called"));
    work
}
