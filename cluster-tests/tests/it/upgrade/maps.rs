//! Maps need feature level 5, and then hold versions that an earlier release has stored.

use cluster_tests::maps;

use super::*;

const INPUTS: u64 = 10;

#[track_caller]
fn assert_maps_are_refused(api: &Api) {
    let reply = api.post("/maps", &json!({ "action": "mapped", "inputs": [{}] }));
    assert!(reply.status == 400 && reply.text.contains("finalize"), "{reply:?}");
}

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
fn maps_begin_with_finalize() {
    let node = Fixture::of_level(1).start_on_data_dir();
    maps::deploy(&node.api(), "mapped", 1);
    assert_maps_are_refused(&node.api());
    finalize(&node);
    assert_a_map_keeps_version_1(&node.api());
}

mod slow {
    use cluster_tests::cluster::RELAXED;

    use super::*;
    use crate::upgrade::slow::{previous, restart_as};

    #[test]
    fn a_mixed_cluster_refuses_maps_and_stores_equal_bytes() {
        let Some(previous) = previous() else { return };
        let mut cluster = level_3::start_cluster(previous, 3, with_config(RELAXED));
        maps::deploy(&cluster.nodes[0].api(), "mapped", 1);
        restart_as(&mut cluster.nodes[0], &current());
        let api = cluster.nodes[0].api();
        assert_maps_are_refused(&api);
        // A deletion looks for holds, also below level 5.
        for name in ["with-history", "with-history", "without"] {
            put_annotated(&api, name, "keep-versions", json!(1));
        }
        api.delete("/actions/with-history").expect(200);
        api.delete("/actions/without").expect(200);
        assert_eq!(cluster.nodes[0].different_copies(), [Value::Null; 0]);

        cluster.nodes[1..].iter_mut().for_each(|node| restart_as(node, &current()));
        finalize(&cluster.nodes[0]);
        assert_a_map_keeps_version_1(&api);
        assert_eq!(cluster.nodes[0].different_copies(), [Value::Null; 0]);
    }
}
