//! Maps keep their inputs, results and versions in a restored cluster.

use cluster_tests::{cluster::with_config, maps};
use raft_store::backup::{Part, Reader, Writer};

use super::*;

const INPUTS: u64 = 20;

/// A backup whose `meta` and blobs are those of `earlier`, and whose shards are those of `later`. A single backup has
/// that form if the cluster changes while it is read.
fn splice(earlier: &Path, later: &Path) -> Vec<u8> {
    let open = |path: &Path| Reader::open(fs::File::open(path).unwrap()).unwrap();
    let ((about, earlier), (_, later)) = (open(earlier), open(later));
    let (mut writer, mut bytes) = Writer::begin_at(earlier.level(), &about);
    for (mut reader, gives_shards) in [(earlier, false), (later, true)] {
        while let Some(part) = reader.next_part().unwrap() {
            if matches!(part, Part::State { group: 1.., .. }) == gives_shards {
                bytes.extend(writer.part(&part));
            }
        }
    }
    bytes.extend(writer.part(&Part::End));
    bytes
}

#[test]
fn maps_continue_in_their_version_unless_they_began_during_the_backup() {
    let folder = tempfile::tempdir().unwrap();
    let [gate, earlier, later, file] = ["gate", "earlier", "later", "backup"].map(|name| folder.path().join(name));
    let mut old = TestNode::start(program(), with_config(""));
    let api = old.api();
    let start = |gated_from| {
        let inputs = maps::inputs(INPUTS, gated_from, &gate);
        let id = maps::start(&api, &json!({ "action": "work", "inputs": inputs, "parallel": 2 }));
        maps::wait_for_outcomes(&api, &id, gated_from);
        id
    };
    maps::deploy(&api, "work", 1);
    let (ended, running) = (start(INPUTS), start(5));
    let (status, first_results) = (maps::wait_for_end(&api, &ended), maps::results(&api, &running));
    maps::deploy(&api, "work", 2);
    old.command(&["cluster", "backup", text(&earlier)]);
    maps::deploy(&api, "work", 3);
    let too_new = start(0);
    old.command(&["cluster", "backup", text(&later)]);
    old.kill();

    fs::write(&file, splice(&earlier, &later)).unwrap();
    fs::write(&gate, "").unwrap();
    let mut new = TestNode::start_on(program(), with_config(""), |data_dir| {
        whisp(&["cluster", "restore", text(&file), "--data-dir", text(data_dir)]);
    });
    new.use_key(old.key());
    let api = new.api();
    assert_eq!(maps::status(&api, &ended), status);
    maps::assert_completes(&api, &ended, INPUTS, 1);
    maps::assert_completes(&api, &running, INPUTS, 1);
    assert_eq!(maps::results(&api, &running)[..5], first_results[..]);

    let stopped = maps::wait_for_end(&api, &too_new);
    assert!(stopped["error"].as_str().is_some_and(|error| error.contains("backup")), "{stopped}");
    api.post(&format!("/maps/{too_new}/rerun"), &json!({})).expect(202);
    maps::assert_completes(&api, &too_new, INPUTS, 2);
}
