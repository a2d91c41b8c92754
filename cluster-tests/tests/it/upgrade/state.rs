//! `ttl=keep` is refused until the cluster reaches level 8, and then works through every node.

use cluster_tests::cluster::RELAXED;

use super::*;
use crate::state::at;

/// The value and the expiry of the key `k`.
fn entry(node: &TestNode) -> (String, String) {
    let reply = node.api().get(&at("k"));
    assert_eq!(reply.status, 200, "{}", reply.text);
    (reply.text, reply.headers["x-key-expires-ms"].clone())
}

/// Writes a key that expires, and returns its [`entry`], which no node may have changed.
fn assert_refused_everywhere(nodes: &[TestNode]) -> (String, String) {
    nodes[0].api().put(&at("k?ttl=600"), &json!("first")).expect(200);
    let written = entry(&nodes[0]);
    for node in nodes {
        // The state clients fall back to a number of seconds on this status.
        node.api().put(&at("k?ttl=keep"), &json!("refused")).expect(400);
        assert_eq!(entry(node), written);
    }
    written
}

fn assert_kept_everywhere(nodes: &[TestNode], expiry: &str) {
    for (number, node) in nodes.iter().enumerate() {
        node.api().put(&at("k?ttl=keep"), &json!(number)).expect(200);
        nodes.iter().for_each(|reader| assert_eq!(entry(reader), (number.to_string(), expiry.to_owned())));
    }
    assert_eq!(nodes[0].different_copies(), [Value::Null; 0]);
}

mod cluster {
    use super::*;

    /// The fourth node has no replica of some shards.
    #[test]
    fn a_write_keeps_an_expiry_through_every_node_from_finalize_on() {
        let options = with_config(&format!("activations.retention = '15000d'\ncontainers.prewarm = []\n{RELAXED}"));
        let mut cluster = Fixture::of_level(7).opened_with(options).start_cluster();
        cluster.shards = cluster.nodes[0].status()["preferred_leaders"].as_object().expect("the shards").len();
        (0..3).for_each(|_| cluster.join());
        cluster.settle();
        let (_, expiry) = assert_refused_everywhere(&cluster.nodes);
        finalize(&cluster.nodes[0]);
        assert_kept_everywhere(&cluster.nodes, &expiry);
    }
}

mod slow {
    use super::*;
    use crate::upgrade::slow::{previous, restart_as};

    #[test]
    fn both_releases_refuse_to_keep_an_expiry_in_a_mixed_cluster() {
        let Some(previous) = previous() else { return };
        let mut cluster = Cluster::start(previous, 3);
        restart_as(&mut cluster.nodes[0], &current());
        let (_, expiry) = assert_refused_everywhere(&cluster.nodes);
        cluster.nodes[1..].iter_mut().for_each(|node| restart_as(node, &current()));
        wait_for_stage(&cluster.nodes[0], 7, "finalize");
        finalize(&cluster.nodes[0]);
        assert_kept_everywhere(&cluster.nodes, &expiry);
    }
}
