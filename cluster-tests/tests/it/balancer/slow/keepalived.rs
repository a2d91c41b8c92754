//! The manual's keepalived configuration, unchanged. Clients and VRRP use a bridge, and the cluster a network of its
//! own that the test can cut.

use std::{net::Ipv4Addr, path::Path, time::Duration};

use cluster_tests::{
    client::{ActionOptions, Api},
    cluster::{RELAXED, TOKEN, with_config},
    machine,
    network::{Host, Link, Network},
    node::{Options, TestNode, program},
    servers::{self, ServerProcess},
    wait,
};
use serde_json::json;

use crate::{
    balancer::{TIMEOUT, manual::ManualConfig},
    packages::output,
};

const FLOATING: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 100);

#[test]
fn the_address_leaves_a_node_that_is_killed_or_cut_off() {
    let Some(keepalived) = servers::program("keepalived") else { return };
    machine::own(move || {
        let network = Network::new(3);
        shell("ip link add segment up address 02:00:00:00:00:01 type bridge; ip address add 10.0.0.50/24 dev segment");
        let mut servers = [0, 1, 2].map(|index| Server::start(&network, index, &keepalived));
        let first = wait_for_holder(&servers, &[]);
        let key = servers[first].node.create_user("tester");
        // A new connection each time, because a move breaks the open ones.
        let api = || Api::new((FLOATING, 3233).into(), &key);
        let write = |name| api().put_action(name, "nodejs:20", "echo", ActionOptions::default());
        write("first");

        println!("the holder is killed");
        servers[first].node.kill();
        wait_for_holder(&servers, &[first]);
        write("second");
        servers[first].node.launch();
        wait::until(TIMEOUT, "the node to return", || answers(servers[first].host.address, "//invokers/ready"));

        println!("the holder is cut off from its peers, and still ready");
        let second = wait_for_holder(&servers, &[]);
        for peer in (0..3).filter(|peer| *peer != second) {
            network.set(second + 1, peer + 1, Link { is_cut: true, ..Link::default() });
            network.set(peer + 1, second + 1, Link { is_cut: true, ..Link::default() });
        }
        let third = wait_for_holder(&servers, &[second]);
        assert!(answers(servers[second].host.address, "//ready"));
        write("third");

        println!("no node has a quorum");
        servers[third].node.kill();
        let last = (0..3).find(|index| ![second, third].contains(index)).unwrap();
        servers[last].node.kill();
        wait_for_holder(&servers, &[third, last]);
        api().invoke("first", &json!({})).expect(200);
    });
}

/// A machine with a node and keepalived.
struct Server {
    host: Host,
    node: TestNode,
    _keepalived: ServerProcess,
}

impl Server {
    fn start(network: &Network, index: usize, keepalived: &Path) -> Self {
        let (host, number) = (network.hosts()[index].clone(), index + 1);
        let here = rustix::thread::gettid().as_raw_nonzero();
        let connect = format!(
            "ip link add eth0 type veth peer name port{number} netns {here}
             ip address add 10.0.0.{number}/24 dev eth0
             ip link set eth0 up"
        );
        output(host.command(Path::new("sh")).args(["-ec", &connect]));
        shell(&format!("ip link set port{number} master segment up"));

        let peers: Vec<String> = network.hosts().iter().map(|peer| format!("{}:7233", peer.address)).collect();
        let config = format!(
            "{RELAXED}[cluster]\naddr = {:?}\njoin = {peers:?}\nbootstrap_expect = 3\ntoken = {TOKEN:?}",
            peers[index]
        );
        let mut every_address = host.clone();
        every_address.address = Ipv4Addr::UNSPECIFIED;
        let options = Options { name: format!("n{number}"), host: Some(every_address), ..with_config(&config) };
        let mut node = TestNode::new(program(), options);
        node.launch();

        let mut process = ServerProcess::new("keepalived");
        let mut command = host.command(keepalived);
        command.args(["--dont-fork", "--log-console", "--no-syslog", "--vrrp"]);
        command.arg("--use-file").arg(process.write("keepalived.conf", ManualConfig::of("keepalived").text));
        command.arg("--pid").arg(process.dir().join("pid")).arg("--vrrp_pid").arg(process.dir().join("vrrp.pid"));
        process.spawn(&mut command);
        Self { host, node, _keepalived: process }
    }

    fn holds_address(&self) -> bool {
        output(self.host.command(Path::new("ip")).arg("address")).contains(&format!(" {FLOATING}/"))
    }
}

/// Waits until exactly one server has the address and answers at it, and is none of `failed`.
#[track_caller]
fn wait_for_holder(servers: &[Server], failed: &[usize]) -> usize {
    wait::eventually(TIMEOUT, "one healthy node to hold the address", || {
        let holders: Vec<usize> = (0..servers.len()).filter(|index| servers[*index].holds_address()).collect();
        match holders[..] {
            [only] if !failed.contains(&only) && answers(FLOATING, "//ready") => Ok(only),
            _ => Err(format!("the holders are {holders:?}")),
        }
    })
}

fn answers(address: Ipv4Addr, path: &str) -> bool {
    let api = Api::with_timeout((address, 3233).into(), "", Duration::from_secs(2));
    api.request("GET", path, None).is_ok_and(|reply| reply.status == 200)
}

fn shell(script: &str) {
    machine::run("sh", &["-ec", script]);
}
