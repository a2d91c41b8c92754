//! Maps on migrated data, and beside the previous release.

use cluster_tests::maps;

use super::*;

const INPUTS: u64 = 10;

#[track_caller]
fn assert_a_map_keeps_version_1(api: &Api) {
    let folder = tempfile::tempdir().expect("a folder");
    let gate = folder.path().join("gate");
    let id = maps::start(api, &json!({ "action": "mapped", "inputs": maps::inputs(INPUTS, 0, &gate), "parallel": 1 }));
    maps::deploy(api, "mapped", 2);
    File::create(&gate).expect("the gate opens");
    maps::assert_completes(api, &id, INPUTS, 1);
}

#[test]
fn a_map_runs_on_data_of_level_1() {
    let node = Fixture::of_level(1).start_on_data_dir();
    maps::deploy(&node.api(), "mapped", 1);
    assert_a_map_keeps_version_1(&node.api());
}

mod slow {
    use cluster_tests::cluster::{Cluster, RELAXED};

    use super::*;
    use crate::upgrade::slow::{previous, restart_as};

    #[test]
    fn both_releases_apply_a_map_alike_and_it_finishes_after_finalize() {
        let Some(previous) = previous() else { return };
        let mut cluster = Cluster::start_like(previous, 3, with_config(RELAXED));
        maps::deploy(&cluster.nodes[0].api(), "mapped", 1);
        restart_as(&mut cluster.nodes[0], &current());
        let api = cluster.nodes[0].api();
        let folder = tempfile::tempdir().expect("a folder");
        let gate = folder.path().join("gate");
        let inputs = maps::inputs(INPUTS, 5, &gate);
        let request =
            json!({ "action": "mapped", "inputs": inputs, "parallel": 2, "parameters": { "a": 1 }, "then": "mapped" });
        let running = maps::start(&api, &request);
        // An echo is no list of results, so each batch fails as a whole.
        let failing = maps::start(&api, &json!({ "action": "mapped", "inputs": [1, 2, 3], "batch": 2, "retries": 1 }));
        assert_eq!(maps::wait_for_end(&api, &failing)["failed"], 3);
        api.post(&format!("/maps/{failing}/rerun"), &json!({})).expect(202);
        api.post(&format!("/maps/{failing}/cancel"), &json!({})).expect(200);
        maps::wait_for_outcomes(&api, &running, 5);
        assert_eq!(cluster.nodes[0].different_copies(), [Value::Null; 0]);

        // A graceful stop would wait for the running items.
        for node in &mut cluster.nodes[1..] {
            node.kill();
            node.set_program(current());
            node.start_again();
        }
        finalize(&cluster.nodes[0]);
        File::create(&gate).expect("the gate opens");
        maps::assert_completes(&api, &running, INPUTS, 1);
        api.post(&format!("/maps/{failing}/rerun"), &json!({ "parameters": { "simulateBatch": true } })).expect(202);
        assert_eq!(maps::wait_for_end(&api, &failing)["succeeded"], 3);
        assert_eq!(cluster.nodes[0].different_copies(), [Value::Null; 0]);
    }
}
