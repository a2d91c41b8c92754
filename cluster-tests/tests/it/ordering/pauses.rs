//! P12: a node that was paused during a cold start begins no work that the cluster has moved on from.

mod cluster {
    use std::fs;

    use cluster_tests::{client::ActionOptions, cluster::Cluster, node::program, servers::Signal, wait};
    use serde_json::json;

    use crate::retries::fixture::{TIMEOUT, attempts, options};

    #[test]
    fn a_node_that_was_paused_does_not_begin_an_old_ordered_call() {
        let (cluster, folder) = (Cluster::start_like(program(), 3, options("")), tempfile::tempdir().unwrap());
        let [gate, runs] = ["gate", "runs"].map(|name| folder.path().join(name));
        let script = json!({ "init": { "until": gate }, "run": { "noted_in": runs } });
        let annotations = Some(json!([{ "key": "retry", "value": { "max": 3, "backoff": "1ms" } }]));
        let api = cluster.nodes[0].api();
        api.put_action("copy", "nodejs:20", &script.to_string(), ActionOptions { annotations, ..Default::default() });
        let keyed = api.with_header(protocol::ordering::HEADER, "account-7");
        let [old, new] = [0, 1].map(|number| keyed.fire("copy", &json!({ "number": number })));
        wait::until(TIMEOUT, "a container to load the code", || {
            let is_started = api.get(&format!("/lookup?id={old}")).expect(200)["state"] == "running";
            is_started && cluster.nodes.iter().any(|node| node.busy("copy") == 1)
        });
        let (paused, others): (Vec<_>, Vec<_>) = cluster.nodes.iter().partition(|node| node.busy("copy") == 1);

        paused[0].signal(Signal::STOP);
        fs::write(&gate, "").unwrap();
        wait::until(TIMEOUT, "the key to continue", || fs::read_to_string(&runs).is_ok_and(|ids| ids.contains(&new)));
        paused[0].signal(Signal::CONT);
        wait::until(TIMEOUT, "the node to give the call up", || {
            ["activation not begun", "activation aborted"].iter().any(|line| paused[0].log().contains(line))
                || fs::read_to_string(&runs).unwrap().contains(&old)
        });

        let retry = attempts(&others[0].api(), &old).pop().unwrap();
        assert_eq!(fs::read_to_string(&runs).unwrap(), format!("{}\n{new}\n", retry["activationId"].as_str().unwrap()));
    }
}
