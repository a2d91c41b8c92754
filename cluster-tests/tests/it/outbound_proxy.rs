//! A node without outside DNS, behind Tinyproxy with a password.

use std::{
    net::{Ipv4Addr, SocketAddr, TcpListener},
    process::Command,
};

use cluster_tests::{
    archive::Zip,
    background::Background,
    client_command::ClientCommand,
    node::{Options, TestNode, program},
    notifications::NotificationReceiver,
    servers::{self, ServerProcess, free_address},
};
use serde_json::{Value, json};

const PASSWORD: &str = "made-up-password";

/// Posts the build's variables to a URL, through the build's proxy even if the URL names loopback.
const POST_VARIABLES: &str = "const headers = { 'content-length': Buffer.byteLength(JSON.stringify(process.env)) };
    const options = { method: 'POST', path: process.argv[2], headers };
    require('http').request(process.env.HTTP_PROXY, options, response => process.exit(response.statusCode == 200 ? 0 : 1))
        .end(JSON.stringify(process.env));";

/// Only this proxy knows the names below `outside.test`, which are all on loopback.
fn start_proxy(address: SocketAddr) -> Option<ServerProcess> {
    let tinyproxy = servers::program("tinyproxy")?;
    if !whisp_testkit::host::require_privileges() {
        return None;
    }
    let mut server = ServerProcess::new("tinyproxy");
    server.write("hosts", "127.0.0.1 mirror.outside.test hook.outside.test ca.outside.test other.outside.test\n");
    server.write("config", format!("Listen {}\nPort {}\nBasicAuth node {PASSWORD}\n", address.ip(), address.port()));
    let script = "mount --bind hosts /etc/hosts && exec \"$0\" -d -c config";
    server.spawn(Command::new("unshare").args(["--mount", "sh", "-c", script]).arg(tinyproxy));
    server.wait_for_port(address);
    Some(server)
}

fn action_that_posts_to(url: &str) -> Value {
    let code = Zip::default().file("index.js", 0o644, "").file("post.js", 0o644, POST_VARIABLES).code();
    let build = json!({ "key": "whisp-build", "value": { "command": format!("node post.js {url}") } });
    json!({ "exec": { "kind": "nodejs:default", "code": code }, "annotations": [build] })
}

#[test]
fn builds_workers_and_the_node_use_the_proxy_within_their_rules() {
    let address = free_address();
    let Some(mut proxy) = start_proxy(address) else { return };
    let receiver = NotificationReceiver::start(Ipv4Addr::LOCALHOST);
    let [mirror, hook, other] =
        ["mirror", "hook", "other"].map(|name| receiver.url.replace("127.0.0.1", &format!("{name}.outside.test")));
    let silent_ca = TcpListener::bind("127.0.0.1:0").unwrap();
    let ca = format!("ca.outside.test:{}", silent_ca.local_addr().unwrap().port());
    let (hook_host, tls) = (hook.split('/').nth(2).unwrap(), free_address());
    let config = format!(
        "[containers]\npip_index_url = '{mirror}'\n[egress]\nproxy_hosts = ['{hook_host}']\n[tls]\naddr = '{tls}'\n\
         [tls.acme]\naccept_terms = true\ndomains = ['fn.example.com']\ndirectory = 'https://{ca}/'\n"
    );
    // With no attempts, the C library fails each lookup without sending a query.
    let no_dns = ("RES_OPTIONS", "attempts:0".to_owned());
    let environment = vec![("HTTPS_PROXY", format!("http://node:{PASSWORD}@{address}")), no_dns];
    let node = TestNode::start(program(), Options { config, environment, ..Options::default() });
    let build = |url: &str| node.api().put("/actions/a?build=true&overwrite=true", &action_that_posts_to(url));

    build(&mirror).expect(200);
    let variables = receiver.messages()[0].to_string();
    assert!(variables.contains("HTTPS_PROXY") && !variables.contains(PASSWORD), "{variables}");

    // The proxy itself could reach both.
    for (url, cause) in [(&other, "egress.proxy_hosts does not list it"), (&receiver.url, "direct connection failed")] {
        let failure = build(url).expect(400);
        assert!(failure["error"].as_str().unwrap().contains(cause), "{failure}");
    }
    assert_eq!(receiver.messages().len(), 1);

    ClientCommand::new(&node).ok(&["notify", "add", &hook, "--test"]);
    assert_eq!(receiver.messages().len(), 2);

    proxy.wait_for_log(&format!("CONNECT {ca}"));
    assert!(!node.log().contains(PASSWORD));
}

#[test]
fn a_node_does_not_start_if_its_containers_would_reach_the_wrong_server() {
    let start = |user: &ClientCommand, flags: &[&str], cause: &str| {
        let mut node = Background::start(user.command(&["start", "--config", "whisp.toml"]).args(flags));
        node.wait_for(cause);
        assert!(!node.wait().success());
    };
    let mut user = ClientCommand::unconfigured(program());
    // With no attempts, the C library fails each lookup without sending a query.
    user.set_variable("RES_OPTIONS", "attempts:0");
    user.write("whisp.toml", "data_dir = 'a'\n[egress]\nproxy = 'http://proxy.invalid:3128'\n");
    start(&user, &["--api-addr", "127.0.0.1:0", "--backend", "simulated"], "which containers must be kept from");

    // Containers on the host's network call the API at 127.0.0.1.
    let stranger = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    let address = format!("127.0.0.2:{}", stranger.local_addr().unwrap().port());
    user.write("whisp.toml", "data_dir = 'b'\n[development]\nhost_network = true\n");
    start(&user, &["--dev", "--api-addr", &address], "where actions call the API");
}
