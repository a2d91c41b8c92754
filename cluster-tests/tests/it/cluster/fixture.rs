//! Helpers for clusters whose nodes differ.

use std::time::Duration;

use cluster_tests::{cluster::Cluster, node::TestNode, wait};
use serde_json::Value;

pub const TIMEOUT: Duration = Duration::from_secs(60);
pub const COMPUTE: (&str, &str) = ("WHISP_NODE_ROLE", "compute");
pub const DATA: (&str, &str) = ("WHISP_NODE_ROLE", "data");

pub fn set_variables(node: &mut TestNode, variables: &[(&'static str, &str)]) {
    node.set_environment(variables.iter().map(|(name, value)| (*name, value.to_string())).collect());
}

pub fn join_with(cluster: &mut Cluster, variables: &[(&'static str, &str)]) {
    let node = cluster.add_stopped();
    set_variables(node, variables);
    node.start_again();
}

pub fn restart_with(node: &mut TestNode, variables: &[(&'static str, &str)]) {
    node.stop();
    set_variables(node, variables);
    node.start_again();
}

/// One field of each member.
pub fn members(node: &TestNode, field: &str) -> Vec<Value> {
    let list: Vec<Value> = serde_json::from_str(&node.command(&["node", "list", "--json"])).unwrap();
    list.iter().map(|member| member[field].clone()).collect()
}

/// Waits until a problem of `kind` mentions `text`, or with an empty `text`, until there is none.
#[track_caller]
pub fn await_problem(node: &TestNode, kind: &str, text: &str) {
    wait::eventually(TIMEOUT, &format!("{kind} to say {text:?}"), || {
        let problems = node.status()["problems"].take();
        let of_kind = problems.as_array().unwrap().iter().filter(|problem| problem["kind"] == kind);
        let messages: String = of_kind.map(|problem| problem["message"].as_str().unwrap()).collect();
        if messages.contains(text) && messages.is_empty() == text.is_empty() { Ok(()) } else { Err(problems) }
    });
}

/// Whether `node` has a pool for the tester's action `name`.
pub fn has_run(node: &TestNode, name: &str) -> bool {
    let pools = node.status()["containers"]["actions"].take();
    pools.as_array().unwrap().iter().any(|pool| pool["action"] == format!("tester/{name}"))
}
