//! `./dev` and `.ci/run`, with stand-ins for the programs that compile and install.

mod fake_host;
mod gate;
mod host_check;
mod prerequisites;

use std::process::Command;

use raft_store::mistakes;

use crate::packages::{output, repository};

/// Both commands start their nodes with `start_node`. In place of a node, it prints the environment that one would get.
const SCRIPT: &str = "source .ci/dev/common.sh; source .ci/dev/nodes.sh
    print_environment() { env; }
    whisp=print_environment
    start_node
    await_exit";

#[test]
fn its_nodes_get_no_injected_bug_and_no_test_hook() {
    let mut bash = Command::new("bash");
    bash.args(["-euc", SCRIPT]).current_dir(repository(""));
    bash.env(mistakes::VARIABLE, "ChecksOnlyOuterRole");
    bash.env("WHISP_TEST_RETENTION_INTERVAL_SECONDS", "60");
    bash.env("WHISP_MEMORY", "1GB");
    let environment = output(&mut bash);

    let has = |prefix: &str| environment.lines().any(|line| line.starts_with(prefix));
    assert!(has("WHISP_MEMORY=1GB"), "settings reach the node");
    assert!(!has(mistakes::VARIABLE));
    assert!(!has("WHISP_TEST_"));
}
