//! The dashboard: its listener, the JSON that its pages read, and the pages in Chromium.

mod browser;
mod listener;
mod records;

use std::net::SocketAddr;

use cluster_tests::{
    client::Api,
    node::{Options, TestNode, program},
};

/// Starts a node with the dashboard on a free port, and the user `tester`.
fn start(options: Options) -> TestNode {
    TestNode::start(program(), with_dashboard(options))
}

fn with_dashboard(mut options: Options) -> Options {
    options.environment.push(("WHISP_DASHBOARD_ADDR", "127.0.0.1:0".to_owned()));
    options
}

fn url(node: &TestNode) -> String {
    node.status()["dashboard_url"].as_str().expect("the node serves the dashboard").to_owned()
}

fn address(node: &TestNode) -> SocketAddr {
    url(node).split('/').nth(2).and_then(|authority| authority.parse().ok()).expect("a URL with an IP address")
}

/// A client of the dashboard's listener. An empty `key` sends no credentials.
fn client(node: &TestNode, key: &str) -> Api {
    Api::new(address(node), key)
}
