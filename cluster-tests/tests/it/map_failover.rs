//! A map survives the loss of its client and of each node: its output is complete, in order and from one version.

use std::{fs, path::PathBuf};

use cluster_tests::{
    background::Background, client::Api, client_command::ClientCommand, cluster::Cluster, maps, node::program,
};
use rustix::process::Signal;
use serde_json::{Value, json};

/// One for the client's loss, and one for each node's.
const PHASES: u64 = 4;
/// Each wait covers at most this many items, so that its timeout detects a stall whatever the map's size.
const STRIDE: usize = 1000;

/// Items of a phase cannot end before its gate exists, so that every loss meets an unfinished map.
fn gate(client: &ClientCommand, phase: u64) -> PathBuf {
    client.home().join(format!("gate-{phase}"))
}

/// The complete lines of results in the `output` of a command, which also has its messages.
fn result_lines(output: &str) -> Vec<Value> {
    let lines = output.split_inclusive('\n').filter(|line| line.starts_with('{') && line.ends_with('\n'));
    lines.map(|line| serde_json::from_str(line).expect("a result")).collect()
}

/// `parallel` must be far below the items of a phase, or those of the next could occupy every container.
fn kill_the_client_and_each_node(items: u64, parallel: &str) {
    let mut cluster = Cluster::start(program(), 3);
    let client = ClientCommand::new(&cluster.nodes[0]);
    let hosts: Vec<_> = cluster.nodes.iter().map(|node| format!("http://{}", node.address())).collect();
    client.ok(&["property", "set", "--apihost", &hosts.join(",")]);
    maps::deploy(&cluster.nodes[0].api(), "work", 1);
    // The last share has no loss, and keeps the map running through the phase before it.
    let share = items / (PHASES + 1);
    let input = |n: u64| format!("{}\n", json!({ "n": n, "simulate": { "until": gate(&client, n / share) } }));
    client.write("inputs.jsonl", (0..items).map(input).collect::<String>());
    let open = |phase| fs::write(gate(&client, phase), "").expect("the gate opens");

    open(0);
    let mut first =
        Background::start(&mut client.command(&["action", "map", "work", "inputs.jsonl", "--parallel", parallel]));
    first.wait_until("a result", |output| result_lines(output).pop());
    first.end_with(Signal::KILL);
    let mut output = result_lines(&first.output());
    let id = cluster.nodes[0].api().get("/maps").expect(200)[0]["id"].as_str().expect("an id").to_owned();
    maps::deploy(&cluster.nodes[0].api(), "work", 2);
    let from = output.len().to_string();
    let mut second = Background::start(&mut client.command(&["map", "results", &id, "--follow", "--from", &from]));

    let progress = |api: &Api, count: u64| {
        for step in (0..count).step_by(STRIDE).chain([count]) {
            maps::wait_for_outcomes(api, &id, step);
        }
    };
    for (victim, phase) in (0..3).zip(1..) {
        let survivor = cluster.nodes[(victim + 1) % 3].api();
        open(phase);
        progress(&survivor, phase * share + share / 4);
        println!("n{} is killed at {}", victim + 1, maps::status(&survivor, &id));
        cluster.nodes[victim].kill();
        progress(&survivor, phase * share + share / 2);
        cluster.nodes[victim].start_again();
        cluster.settle();
    }
    open(PHASES);
    let api = cluster.nodes[0].api();
    progress(&api, items);

    assert!(second.wait().success(), "{:?}", second.output().lines().last());
    output.extend(result_lines(&second.output()));
    assert_eq!(output.len() as u64, items);
    for (n, result) in (0u64..).zip(&output) {
        assert!(result["n"] == n && result["version"] == 1, "line {n} is {result}");
    }
    assert_eq!(maps::status(&api, &id)["succeeded"], items);
    assert_eq!(api.get("/dead-letters").expect(200), json!([]));
    assert_eq!(cluster.nodes[0].different_copies(), [Value::Null; 0]);
}

mod cluster {
    #[test]
    fn a_map_survives_its_client_and_each_node() {
        super::kill_the_client_and_each_node(500, "12");
    }
}

mod slow {
    #[test]
    fn a_map_of_100_000_items_survives_its_client_and_each_node() {
        super::kill_the_client_and_each_node(100_000, "128");
    }
}
