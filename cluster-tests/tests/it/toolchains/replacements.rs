//! A node whose host has lost an interpreter. `packages/slow/system_upgrade.rs` upgrades a real system, with apps.

use cluster_tests::{client::ActionOptions, client_command::ClientCommand, node::TestNode, wait};
use serde_json::{Value, json};
use whisp_testkit::channel::Channel;

use super::{TIMEOUT, downloaded, start};
use crate::libraries::default_runtime;

const FUNCTION: &str = "function main() { return { version: process.env.TOOLCHAIN_VERSION ?? 'host' } }";

fn restart(node: &mut TestNode, config: &str) {
    node.stop();
    node.configure(config);
    node.start_again();
}

fn warnings(node: &TestNode) -> String {
    node.status()["backend"]["warnings"].to_string()
}

fn function_version(node: &TestNode) -> Value {
    node.api().invoke("version", &json!({})).expect(200)["response"]["result"]["version"].take()
}

#[test]
fn a_lost_interpreter_is_downloaded_and_stays_while_actions_need_it() {
    let (channel, runtime) = (Channel::start(), default_runtime("/nonexistent".as_ref(), "nodejs"));
    let upgraded = format!("{}keep_unused = '0s'\n", channel.config());
    let mut node = start(format!("{upgraded}[runtimes.interpreters]\n'nodejs:98' = {}", runtime["program"]));
    node.api().put_action("version", "nodejs:98", FUNCTION, ActionOptions::default());
    assert_eq!((function_version(&node), channel.downloads()), (json!("host"), 0));

    channel.set_online(false);
    restart(&mut node, &upgraded);
    wait::until(TIMEOUT, "the failure to be reported", || warnings(&node).contains("the channel answered 503"));
    channel.set_online(true);
    wait::until(TIMEOUT, "the replacement", || !warnings(&node).contains("nodejs:98"));
    assert_eq!(function_version(&node), "98.2.0");

    // From now on, the node has it at its start.
    channel.set_online(false);
    restart(&mut node, &upgraded);
    assert_eq!(function_version(&node), "98.2.0");

    let client = ClientCommand::new(&node);
    client.ok(&["action", "delete", "version"]);
    restart(&mut node, &upgraded);
    wait::until(TIMEOUT, "its removal", || downloaded(&node).is_empty());
}
