//! Lithops refuses storage on loopback, so its guide runs in a network namespace that has the page's address. That
//! namespace has no internet, and gets a package index of its own.

use std::{net::SocketAddr, process::Command};

use cluster_tests::{
    machine, packages,
    servers::{self, ServerProcess},
};
use whisp_testkit::skip;

use super::{node, suite::Suite};

const HOST: &str = "10.0.0.5";
/// A directory's listing is a valid page of an index.
const FILL_INDEX: &str = r#"python3 -m pip wheel --quiet 'lithops[redis]==3.9.0' async-timeout boto3 numpy uv &&
for wheel in *.whl; do
  name=$(echo "${wheel%%-*}" | tr A-Z_ a-z-) && mkdir "$name" && mv "$wheel" "$name" || exit
done"#;

pub fn run() {
    if !whisp_testkit::host::require_privileges() {
        return;
    }
    let Some(redis) = servers::program("redis-server") else { return };
    let wheels = match packages::generated("lithops-index", FILL_INDEX) {
        Ok(folder) => folder,
        Err(why) => return skip(&why),
    };
    machine::own(move || {
        machine::run("ip", &["address", "add", HOST, "dev", "lo"]);
        let (mut redis, mut index) = (Command::new(redis), Command::new("python3"));
        redis.args(["--bind", HOST, "--save", "", "--requirepass", "PASSWORD"]);
        index.args(["-m", "http.server", "--bind", HOST, "--directory"]).arg(wheels);
        let (_redis, redis_address) = start("redis", redis, 6379);
        let (_index, index_address) = start("index", index, 8000);
        Suite::load("lithops").run(|guide| node::follow_with(guide, vec![redis_address, index_address]));
    });
}

fn start(name: &'static str, mut command: Command, port: u16) -> (ServerProcess, SocketAddr) {
    let address = SocketAddr::new(HOST.parse().unwrap(), port);
    let mut server = ServerProcess::new(name);
    server.spawn(&mut command);
    server.wait_for_port(address);
    (server, address)
}
