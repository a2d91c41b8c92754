//! Nodes unpack a new version before its first call.

use cluster_tests::{cluster::Cluster, node::program};
use rand::{RngCore, SeedableRng, rngs::StdRng};

use super::*;

fn prefetches(node: &TestNode, outcome: &str) -> usize {
    node.metric(&format!("node_code_prefetches_total{{outcome=\"{outcome}\"}}")) as usize
}

#[track_caller]
fn wait_for(node: &TestNode, outcome: &str, count: usize) {
    wait::until(TIMEOUT, &format!("{count} {outcome} prefetches"), || prefetches(node, outcome) == count);
}

/// How many archives and toolchains `node` has unpacked.
fn unpacked(node: &TestNode) -> [usize; 2] {
    ["added code to the cache", "toolchain installed"].map(|message| node.log().matches(message).count())
}

/// An archive just above the size from which nodes prefetch. Its function returns `seed`.
fn large_zip(seed: u64) -> Zip {
    let mut noise = vec![0; 1100 << 10];
    StdRng::seed_from_u64(seed).fill_bytes(&mut noise);
    let index = format!("exports.main = () => ({{ seed: {seed} }});");
    Zip::default().file("index.js", 0o644, index).file("noise", 0o644, noise)
}

fn put(node: &TestNode, name: &str, code: &str) {
    api_of(node).put_action(name, "nodejs:default", code, ActionOptions::default());
}

fn response(node: &TestNode, name: &str) -> Value {
    api_of(node).invoke_to_record(name, &json!({}))["response"].take()
}

#[test]
fn a_large_archive_is_unpacked_without_a_container_and_its_call_reports_a_failure() {
    let node = TestNode::start(program(), Options::default());
    put(&node, "small", &Zip::default().file("index.js", 0o644, "exports.main = () => ({});").code());
    put(&node, "large", &large_zip(1).code());
    wait_for(&node, "done", 1);
    assert_eq!(unpacked(&node), [1, 0]);
    assert_eq!(node.status()["containers"]["actions"], json!([]));
    assert_eq!(response(&node, "large")["result"]["seed"], 1);
    assert_eq!(unpacked(&node), [1, 0]);

    put(&node, "truncated", &STANDARD.encode(&large_zip(2).bytes()[..1 << 20]));
    wait_for(&node, "failed", 1);
    assert!(node.log().contains("failed to prefetch code"));
    assert_eq!(response(&node, "truncated")["status"], "action developer error");
}

mod cluster {
    use super::*;

    #[test]
    fn every_node_has_the_code_the_layer_and_the_toolchain_before_the_first_call() {
        let channel = channel();
        let cluster = Cluster::start_like(program(), 3, options(&channel.config()));
        let api = api_of(&cluster.nodes[0]);
        let project = Project::new(&api, "1.0.0").with_downloaded_node();
        build(&api, "a?", &project.action("one"));
        cluster.nodes.iter().for_each(|node| wait_for(node, "done", 1));
        let on_all_nodes = || cluster.nodes.iter().map(unpacked).collect::<Vec<_>>();
        assert_eq!(on_all_nodes(), [[2, 1]; 3]);
        assert_runs(&api_of(&cluster.nodes[1]), "a", ["one", "1.0.0", DOWNLOADED]);
        assert_eq!(on_all_nodes(), [[2, 1]; 3]);

        build(&api, "shop?", &project.app("two"));
        cluster.nodes.iter().for_each(|node| wait_for(node, "done", 2));
    }
}

mod slow {
    use super::*;

    #[test]
    fn code_in_use_keeps_its_place_and_the_skipped_version_still_runs() {
        let node = TestNode::start(program(), options("[containers]\ncode_cache = '5MB'"));
        put(&node, "held", &large_zip(1).code());
        assert_eq!(response(&node, "held")["result"]["seed"], 1);
        put(&node, "next", &large_zip(2).code());
        wait_for(&node, "skipped", 1);
        assert_eq!(unpacked(&node), [1, 0]);
        assert_eq!(response(&node, "next")["result"]["seed"], 2);
    }

    mod cluster {
        use super::*;

        #[test]
        fn a_restarted_node_ignores_the_versions_that_it_missed() {
            let mut cluster = Cluster::start_like(program(), 3, options(""));
            cluster.nodes[2].stop();
            put(&cluster.nodes[0], "missed", &large_zip(1).code());
            cluster.nodes[2].start_again();
            put(&cluster.nodes[0], "new", &large_zip(2).code());
            let restarted = &cluster.nodes[2];
            wait::until(TIMEOUT, "the new version", || restarted.log().contains("prefetched code action=tester/new"));
            assert_eq!(unpacked(restarted), [1, 0]);
        }
    }
}
