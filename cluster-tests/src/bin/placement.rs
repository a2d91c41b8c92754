//! Prints the placement simulation of 10 and 100 nodes as JSON, for `./dev bench capacity`.

use cluster_tests::placement::{CORES, Run, Scheduler, simulate};
use serde_json::{Value, json};

const NODES: [usize; 2] = [10, 100];
const LOAD: f64 = 0.8;

fn main() {
    println!("{}", Value::from(NODES.map(summary).to_vec()));
}

fn summary(nodes: usize) -> Value {
    let run = Run { nodes, load: LOAD, growth: 2.0, measured: 10.0, seed: 1 };
    let [whisp, oracle] = [Scheduler::Rules, Scheduler::Knowing].map(|scheduler| simulate(run, scheduler));
    json!({
        "nodes": nodes,
        "cores_per_node": CORES,
        "load": LOAD,
        "forwards_per_call": whisp.forwarded as f64 / whisp.calls as f64,
        "cold_fraction": whisp.cold(),
        "throughput_ratio": whisp.per_second / oracle.per_second,
        "p99_ratio": whisp.time(0.99) / oracle.time(0.99),
    })
}
