//! Streams through TLS, the gateway and a forwarding node, and to the command-line client.

use std::path::PathBuf;

use cluster_tests::{
    client_command::ClientCommand,
    cluster::{Cluster, RELAXED},
};

use super::*;
use crate::{
    gateway,
    libraries::{default_runtime, text},
};

/// A kind that a node has only if it is mapped.
const RARE: &str = "python:3.99";

/// Three nodes, of which only the last can run the web action `action`. It is the gateway operation `/live/feed`.
fn forwarding_cluster() -> Cluster {
    let config = format!("{RELAXED}{CONFIG}{}", https::LISTENER);
    let like = Options { config: config.clone(), ..Options::default() };
    let mut cluster = Cluster::start_like(program(), 3, like);
    let python = PathBuf::from(text(&default_runtime("/nonexistent".as_ref(), "python")["program"]));
    let runner = &mut cluster.nodes[2];
    runner.stop();
    runner.configure(&format!("{config}[runtimes.interpreters]\n'{RARE}' = {python:?}\n"));
    runner.start_again();
    cluster.settle();
    for node in &cluster.nodes {
        wait::until(TIMEOUT, "the kind to be listed", || node.api().get("//").text.contains(RARE));
    }
    let owner = cluster.nodes[0].api();
    put(&owner, "action", RARE, 300_000);
    gateway::add(&owner, "/live", "GET /feed", "action", "http").expect(200);
    cluster
}

fn through_everything<'a>(entry: &TestNode, runner: &'a TestNode) -> Viewer<'a> {
    Viewer::at(entry, runner, format!("https://{}/api/tester/live/feed", https::address(entry)))
}

#[test]
fn the_client_prints_a_stream_and_reports_a_broken_one() {
    let node = start();
    put(&node.api(), "action", NODEJS, 300_000);
    let client = ClientCommand::new(&node);
    let stream = |arguments: &[&str]| client.run(&[&["action", "stream"], arguments].concat());

    let words = stream(&["action", "-p", "mode", "words"]);
    assert_eq!((words.code, &*words.stdout), (0, "one two"), "{words:?}");

    let broken = stream(&["action", "-p", "mode", "fail", "--json"]);
    let lines: Vec<Value> = broken.stdout.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    assert_eq!((broken.code, &lines[1..]), (1, &[json!({ "data": "partial" }), json!({ "complete": false })][..]));
    let id = lines[0]["activationId"].as_str().unwrap();
    assert!(broken.stderr.contains("broke off") && broken.stderr.contains(id), "{broken:?}");

    assert_eq!(stream(&["missing"]).code, 148);
    assert_eq!(stream(&["action", "-p", "mode", "words", "-H", "Accept: image/png"]).code, 150);
    let protected = ["web-export", "require-whisk-auth"].map(|key| json!({ "key": key, "value": true }));
    node.api().put("/actions/action?overwrite=true", &json!({ "annotations": protected })).expect(200);
    assert_eq!(stream(&["action", "-p", "mode", "words"]).code, 145, "the key is not sent unasked");
    assert_eq!(stream(&["action", "-p", "mode", "words", "--send-key"]).stdout, "one two");
}

mod slow {
    use super::*;

    #[test]
    fn a_stalled_stream_lives_as_long_as_the_node_with_its_client() {
        let mut cluster = forwarding_cluster();
        let (entry, others) = cluster.nodes.split_first_mut().unwrap();
        let viewer = through_everything(entry, &others[1]);
        let (mut response, id) = viewer.get("mode=blocks&count=1000000");
        // Longer than a node keeps a stream that nobody pulls.
        std::thread::sleep(Duration::from_secs(15));
        response.read_exact(&mut vec![0; max_buffered() * BLOCK]).unwrap();

        entry.kill();
        let record = others[0].api().record(&id, TIMEOUT);
        assert!(stream(&record)["ended"] == "disconnected" && produced(&record) >= max_buffered(), "{record}");
    }

    #[test]
    fn a_stream_passes_through_tls_the_gateway_and_a_forwarding_node() {
        let mut cluster = forwarding_cluster();
        let viewer = through_everything(&cluster.nodes[0], &cluster.nodes[2]);
        viewer.assert_incremental();
        viewer.assert_backpressure();
        viewer.assert_breaks("fail", "application error", "failed", "it failed");
        assert_eq!(viewer.get("mode=blocks&count=100").0.bytes().unwrap().len(), 100 * BLOCK);
        assert_eq!(cluster.nodes[0].metric("whisp_stream_bytes_total"), 0.0);
        wait::until(TIMEOUT, "one record for each stream", || viewer.owner.all_activations().len() == 4);

        let (mut response, id) = viewer.get("mode=hang");
        assert_reads(&mut response, "partial");
        cluster.nodes[2].kill();
        read_to_string(response).expect_err("the response is broken");
        assert_eq!(cluster.nodes[0].api().record(&id, TIMEOUT)["response"]["status"], "whisk internal error");
    }
}
