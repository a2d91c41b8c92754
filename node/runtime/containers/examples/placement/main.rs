//! Simulates a cluster that places activations by [`whisp_containers::placement`], and schedulers to compare it
//! with. The program prints the results for 10 and 100 nodes as JSON, for `./dev bench capacity`.
//!
//! The rules and each node's decisions about its containers are real. Processors, messages, callers and time are
//! simulated.
//!
//! | module | what it is |
//! | --- | --- |
//! | [`cluster`] | calls, messages between nodes, gossip |
//! | `schedulers` | who decides where an activation runs |
//! | `host` | a node: its containers and what runs in them |
//! | `processor` | the cores of a node |
//! | `work` | which actions there are, how often each is called, how long it runs |
//! | [`report`] | how it went |
//! | `random` | random numbers by seed |

mod cluster;
mod host;
mod processor;
mod random;
mod report;
mod schedulers;
#[cfg(test)]
mod tests;
mod work;

use serde_json::{Value, json};

use self::{
    cluster::{Run, simulate},
    host::CORES,
    schedulers::Scheduler,
};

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
