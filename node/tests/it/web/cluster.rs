//! Web requests in a cluster: the read barrier applies to every method.

use std::{
    net::SocketAddr,
    thread,
    time::{Duration, Instant},
};

use serde_json::json;

use super::{MISSING, Site};
use crate::{TestNode, client::Client};

const STALE: &str = "x-whisp-stale";

fn start_cluster() -> Vec<TestNode> {
    let addresses: Vec<SocketAddr> = (0..3).map(|_| whisp_testkit::free_address()).collect();
    let start = |at: usize| {
        TestNode::start(&format!("web-{at}"), |config| {
            config.cluster.addr = Some(addresses[at]);
            config.cluster.advertise_addr = addresses[at].to_string();
            config.cluster.join = addresses.iter().map(SocketAddr::to_string).collect();
            config.cluster.bootstrap_expect = addresses.len();
            config.cluster.token = Some("web".to_owned());
            config.raft.shards = 1;
        })
    };
    thread::scope(|scope| {
        let starting = [0, 1, 2].map(|at| scope.spawn(move || start(at)));
        starting.into_iter().map(|node| node.join().unwrap()).collect()
    })
}

#[test]
fn every_node_sees_a_change_at_once_or_marks_its_response_stale() {
    let nodes = start_cluster();
    let owner = nodes[0].user("web-cluster");
    let site = Site { namespace: "web-cluster".into(), owner, visitor: Client::new(nodes[2].addr, None) };
    for round in 0..5 {
        site.export_with("echo", json!({}), json!({"round": round}));
        let answer = site.get("default/echo.json");
        assert!(answer.header(STALE).is_some() || answer.ok()["round"] == round);
        site.export("echo", json!({"web-export": false}));
        let answer = site.get("default/echo.json");
        assert!(answer.header(STALE).is_some() || answer.json()["error"] == MISSING, "{answer:?}");
    }

    let cut = |cut: bool| {
        for other in &nodes[..2] {
            other.groups.peers().cut(nodes[2].groups.node(), cut);
            nodes[2].groups.peers().cut(other.groups.node(), cut);
        }
    };
    let until_stale = |expected: bool| {
        let deadline = Instant::now() + Duration::from_secs(60);
        while site.send("OPTIONS", "default/echo", &[], None).header(STALE).is_some() != expected {
            assert!(Instant::now() < deadline, "the stale header never became {expected}");
            thread::sleep(Duration::from_millis(20));
        }
    };
    site.export("echo", json!({}));
    // A stale node may not have this change yet, and could not get it after the cut.
    until_stale(false);
    site.get("default/echo.json").ok();
    cut(true);
    until_stale(true);
    for method in ["GET", "HEAD", "PUT", "DELETE"] {
        let answer = site.send(method, "default/echo.json", &[], None);
        assert_eq!((answer.status, answer.header(STALE).as_deref()), (200, Some("true")), "{method}");
    }
    cut(false);
    until_stale(false);
}
