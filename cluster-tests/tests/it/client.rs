//! The program as a client: the commands of `wsk`, their output and their exit codes.

mod actions;
mod activations;
mod api;
mod client_only;
mod connection;
mod events;
mod host_lists;
mod maps;
mod messages;
pub(crate) mod other_hosts;
mod packages;
mod settings;
mod shell;
mod sources;
mod stats;
mod updates;
mod usability;
mod values;

use cluster_tests::{
    client_command::ClientCommand,
    feeds::dev_options,
    node::{Options, TestNode, program},
};

/// A node whose simulated actions return their arguments, and a user who has the file `echo.js`.
fn start() -> (TestNode, ClientCommand) {
    start_with(dev_options())
}

fn start_with(options: Options) -> (TestNode, ClientCommand) {
    let node = TestNode::start(program(), options);
    let user = ClientCommand::new(&node);
    user.write("echo.js", "function main(args) { return args }\n");
    (node, user)
}

/// Splits a command line at its spaces.
fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

/// Parameters or annotations as one object.
fn object(pairs: &serde_json::Value) -> serde_json::Value {
    let pairs = pairs.as_array().expect("an array of pairs").iter();
    pairs.map(|pair| (pair["key"].as_str().expect("a key"), pair["value"].clone())).collect()
}
