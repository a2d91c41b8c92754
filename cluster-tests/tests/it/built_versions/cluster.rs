//! A built version outlives the node that built it.

use cluster_tests::{cluster::Cluster, node::program};

use super::*;

#[test]
fn peers_run_a_version_without_its_builder_and_without_the_channel() {
    let channel = channel();
    let mut cluster = Cluster::start_like(program(), 3, options(&channel.config()));
    let api = api_of(&cluster.nodes[0]);
    let project = Project::new(&api, "1.0.0").with_downloaded_node();
    let record = build(&api, "a?", &project.action("one"));
    cluster.nodes[0].kill();
    channel.set_online(false);

    let blobs = blobs_of(&record);
    assert!(blobs.len() > 1, "{record:?}");
    for blob in &blobs {
        assert!(cluster.nodes[1..].iter().any(|node| has_blob(node, blob)), "only the builder had {blob}");
    }
    let api = api_of(&cluster.nodes[1]);
    wait::until(TIMEOUT, "a leader", || api.get("/actions/a?code=false").status == 200);
    let result = api.invoke("a", &json!({})).expect(200)["response"]["result"].take();
    assert_eq!(result["got"], json!(["one", "1.0.0", DOWNLOADED]));
}

mod slow {
    use super::*;

    #[test]
    fn a_node_that_replaces_a_lost_one_gets_layers_and_packages_from_its_peers() {
        let channel = channel();
        let mut cluster = Cluster::start_like(program(), 3, options(&channel.config()));
        let api = api_of(&cluster.nodes[0]);
        let record = Project::new(&api, "1.0.0").with_downloaded_node().deploy(&api, "one");
        channel.set_online(false);
        cluster.join();
        cluster.nodes[0].kill();
        wait::until(TIMEOUT, "the removal", || {
            cluster.nodes[1].try_command(&["node", "remove", "n1"]).status.success()
        });
        cluster.settle();
        let newcomer = &cluster.nodes[3];
        wait_for_blobs(newcomer, &record);
        assert_serves(newcomer, ["one", "1.0.0", DOWNLOADED]);

        let files: Vec<_> = blobs_of(&record).iter().map(|blob| newcomer.data_dir().join("blobs").join(blob)).collect();
        let contents = || files.iter().map(|file| fs::read(file).unwrap()).collect::<Vec<_>>();
        let intact = contents();
        for (file, bytes) in files.iter().zip(&intact) {
            fs::write(file, vec![0; bytes.len()]).unwrap();
        }
        cluster.nodes[1].command(&["cluster", "verify"]);
        assert!(contents() == intact);
    }
}
