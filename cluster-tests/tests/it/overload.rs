//! Overload is refused with a reason, in bounded memory and without loss. `./dev chaos` also judges throughput and latency.

use cluster_tests::{chaos::overload, node::program};

#[test]
fn a_node_with_processes_holds_under_ten_times_its_load() {
    overload::run(program(), "process").assert_correct();
}

#[test]
fn a_node_with_simulated_containers_holds_under_ten_times_its_load() {
    overload::run(program(), "simulated").assert_correct();
}
