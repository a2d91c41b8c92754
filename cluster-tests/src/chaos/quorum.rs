//! A majority of the nodes is killed: the remaining node must refuse every write, and promptly.

use std::{
    thread,
    time::{Duration, Instant},
};

use serde_json::{Value, json};

use super::failover::Times;
use crate::{client::Api, cluster::Cluster, wait};

/// Requests of each kind, which span the time before and after the node notices the loss.
const ATTEMPTS: usize = 4;

/// Leaves first the leader and then a follower without a quorum. Returns the latency of each refusal.
///
/// # Panics
/// If a write is answered with another status than 503, or the cluster does not recover.
pub fn lose_majority(cluster: &mut Cluster) -> Times {
    let size = cluster.nodes.len();
    let mut times = Times::default();
    for offset in [0, 1] {
        // A write that was refused in the previous round may have committed since.
        for path in ["/actions/work?overwrite=true", "/actions/old?overwrite=true"] {
            wait::eventually(Duration::from_secs(60), "the cluster to take writes", || {
                let reply = cluster.nodes[0].api().put(path, &action("x"));
                if reply.status == 503 { Err(reply.text) } else { Ok(reply.expect(200)) }
            });
        }
        let survivor = (cluster.leader_of("meta").expect("it has settled") + offset) % size;
        let others = || (0..size).filter(|index| *index != survivor);
        others().for_each(|index| cluster.nodes[index].kill());
        times.0.extend(refusals(&cluster.nodes[survivor].api()));
        others().for_each(|index| cluster.nodes[index].launch());
        others().for_each(|index| cluster.nodes[index].wait_ready());
        cluster.settle();
    }
    times
}

fn action(code: &str) -> Value {
    json!({ "exec": { "kind": "nodejs:20", "code": code } })
}

fn refusals(api: &Api) -> Vec<Duration> {
    let writes = [
        ("PUT", "/actions/new?overwrite=true", action("")),
        ("PUT", "/actions/work?overwrite=true", action("")),
        ("PUT", "/actions/large?overwrite=true", action(&"x".repeat(200 << 10))),
        ("DELETE", "/actions/old", json!({})),
        ("POST", "/actions/work", json!({})),
    ];
    let refusal = |(method, path, body): &(&str, &str, Value)| {
        let sent = Instant::now();
        let reply = api.request(method, path, Some(body)).expect("an answer");
        assert_eq!(reply.status, 503, "{method} {path}: {}", reply.text);
        sent.elapsed()
    };
    thread::scope(|scope| {
        let clients = writes.each_ref().map(|write| scope.spawn(move || [write; ATTEMPTS].map(refusal)));
        clients.into_iter().flat_map(|client| client.join().expect("every write is refused")).collect()
    })
}
