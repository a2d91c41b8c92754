//! A cluster on a machine that has no IPv4 address except on loopback. `helm::slow::pods` runs one in IPv6 pods.

use std::{fs, process::Command, time::Duration};

use cluster_tests::{
    client::{ActionOptions, Api},
    cluster::RELAXED,
    machine,
    node::program,
    servers::ServerProcess,
    wait,
};
use serde_json::{Value, json};

use crate::packages::output;

const TIMEOUT: Duration = Duration::from_secs(120);
/// The IPv4 address has no route.
const HOSTS: &str = "192.0.2.1 seed.test\nfd00::1 seed.test\nfd00::1 a.test\n";
const PING_API: &str = "
import os, urllib.request
def main(args):
    return {'status': urllib.request.urlopen(os.environ['__OW_API_HOST'] + '/ping', timeout=60).status}
";

fn whisp(node: &ServerProcess, arguments: &str) -> Command {
    let mut command = Command::new(program());
    command.args(arguments.split_whitespace()).env("WHISP_DATA_DIR", node.dir().join("data"));
    command
}

/// Starts a node, and waits until `api` is ready.
fn start(name: &'static str, api: &str, arguments: &str) -> ServerProcess {
    let mut node = ServerProcess::new(name);
    let mut command = whisp(&node, &format!("start --node-name {name} --backend process --memory 1GB {arguments}"));
    command.env("WHISP_CONFIG", node.write("whisp.toml", RELAXED)).env("WHISP_TOKEN", "0123456789abcdef");
    node.spawn(&mut command);
    let api = Api::new(api.parse().unwrap(), "");
    node.wait_until(|| {
        let reply = api.request("GET", "//ready", None).map_err(|error| error.to_string())?;
        if reply.status == 200 { Ok(()) } else { Err(reply.text) }
    });
    node
}

#[test]
fn nodes_with_only_ipv6_addresses_form_a_cluster_and_run_actions() {
    machine::own(|| {
        machine::run("ip", &["address", "flush", "dev", "lo", "scope", "global"]);
        for address in ["fd00::1", "fd00::2"] {
            machine::run("ip", &["address", "add", address, "dev", "lo", "nodad"]);
        }
        fs::write("/run/hosts", HOSTS).unwrap();
        machine::run("mount", &["--bind", "/run/hosts", "/etc/hosts"]);
        // Containers have only IPv4, so `[::]` must accept it in spite of this setting.
        fs::write("/proc/sys/net/ipv6/bindv6only", "1").unwrap();

        let apis = ["[fd00::1]:3231", "[fd00::2]:3232", "[::1]:3233"];
        let nodes = [
            start("a", apis[0], "--api-addr [::]:3231 --cluster-addr [::]:7231 --advertise-addr a.test:7231"),
            start("b", apis[1], "--api-addr [fd00::2]:3232 --cluster-addr [fd00::2]:7232 --join [fd00::1]:7231"),
            start("c", apis[2], "--api-addr [::1]:3233 --cluster-addr auto:7233 --join seed.test:7231"),
        ];
        let key = output(&mut whisp(&nodes[2], "user create alice"));
        let apis = apis.map(|address| Api::new(address.parse().unwrap(), &key));
        apis[0].put_action("ping", "python:default", PING_API, ActionOptions::default());
        for (node, api) in nodes.iter().zip(&apis) {
            wait::eventually(TIMEOUT, "gossip to list all nodes", || {
                let listed: Vec<Value> = serde_json::from_str(&output(&mut whisp(node, "node list --json"))).unwrap();
                let live = listed.iter().filter(|node| node["state"] != "silent").map(|node| &node["address"]);
                let live = json!(live.collect::<Vec<_>>());
                if live == json!(["a.test:7231", "[fd00::2]:7232", "[fd00::1]:7233"]) { Ok(()) } else { Err(live) }
            });
            assert_eq!(api.invoke("ping", &json!({})).expect(200)["response"]["result"], json!({ "status": 200 }));
        }
        Api::new("127.0.0.1:3231".parse().unwrap(), "").get("//ping").expect(200);
        let join = output(&mut whisp(&nodes[0], "token --join-command"));
        assert!(join.contains("--join 'a.test:7231,[fd00::2]:7232,[fd00::1]:7233'"), "{join}");
    });
}
