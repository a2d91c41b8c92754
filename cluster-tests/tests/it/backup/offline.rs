//! Recovery from one surviving node. `upgrade::level_2` does the same with a directory of the previous release.

use std::{collections::BTreeMap, os::unix::fs::MetadataExt, path::PathBuf};

use sha2::{Digest, Sha256};

use super::*;
use crate::state;

/// The change time, mode and hash of everything below `path`.
fn contents(path: &Path) -> BTreeMap<PathBuf, String> {
    let metadata = path.symlink_metadata().expect("it exists");
    // The reserve is large and has no content.
    let is_read = metadata.is_file() && !path.ends_with("reserve");
    let hash = is_read.then(|| Sha256::digest(fs::read(path).expect("a file")));
    let described = format!("{:?}", (metadata.ctime(), metadata.ctime_nsec(), metadata.mode(), hash));
    let children = metadata.is_dir().then(|| fs::read_dir(path).expect("a directory")).into_iter().flatten();
    children
        .flat_map(|child| contents(&child.expect("an entry").path()))
        .chain([(path.to_owned(), described)])
        .collect()
}

fn members(node: &TestNode) -> Vec<String> {
    let listed: Value = serde_json::from_str(&node.command(&["node", "list", "--json"])).expect("JSON");
    listed.as_array().expect("a list").iter().map(|member| member["name"].to_string()).collect()
}

#[test]
fn an_interrupted_backup_leaves_no_file() {
    let mut node = TestNode::start(program(), Default::default());
    let digest = Sha256::digest(put_large(&node.api(), "large", 100));
    node.stop();
    // Reading the code from a pipe without a writer blocks the backup while its files exist.
    let blob = node.data_dir().join("blobs").join(format!("{digest:x}"));
    fs::remove_file(&blob).expect("the code");
    assert!(Command::new("mkfifo").arg(&blob).status().expect("mkfifo runs").success());
    let folder = tempfile::tempdir().expect("a folder");
    let files = || fs::read_dir(folder.path()).expect("a folder").count();
    for signal in ["-INT", "-TERM"] {
        let mut command = Command::new(program());
        command.args(["cluster", "backup", text(&folder.path().join("backup")), "--offline", "--data-dir"]);
        let mut backup = command.arg(node.data_dir()).env("TMPDIR", folder.path()).spawn().expect("whisp runs");
        wait::until(TIMEOUT, "the partial file and the temporary directory", || files() == 2);
        assert!(Command::new("kill").args([signal, &backup.id().to_string()]).status().expect("kill runs").success());
        assert_eq!((backup.wait().expect("it exits").code(), files()), (Some(130), 0));
    }
}

mod cluster {
    use super::*;

    #[test]
    fn a_survivor_becomes_a_new_cluster_that_old_members_cannot_disturb() {
        let mut cluster = Cluster::start(program(), 3);
        // The restored node gets id 1 too, so old members will call it by its own id, address and token.
        cluster.nodes.sort_by_key(|node| node.status()["node"].as_u64());
        // A follower learns of commits late, and cannot put records into its log.
        cluster.drain(0);
        let [survivor, second, third] = &mut cluster.nodes[..] else { unreachable!("there are three") };
        let (old_id, data_dir) = (survivor.status()["cluster_id"].take(), survivor.data_dir());

        // From now on, the survivor is in every quorum.
        third.stop();
        let api = second.api();
        let code = put_large(&api, "large", 1500);
        let lost = Sha256::digest(put_large(&api, "damaged", 100));
        api.put("/secrets/ANSWER", &json!({ "value": "hunter2" })).expect(200);
        // A simulated action returns the variable `ANSWER`.
        let annotations = Some(json!([{ "key": "whisp-secrets", "value": ["ANSWER"] }]));
        api.put_action("answer", "nodejs:20", "echo", ActionOptions { annotations, ..ActionOptions::default() });
        let early = survivor.api().invoke_to_record("answer", &json!({}));
        assert!(early["response"]["result"].to_string().contains("hunter2"), "{early}");
        put(&api, "newest", 7);
        api.put(&state::at("n"), &json!(41)).expect(200);
        second.kill();
        survivor.command(&["node", "undrain"]);
        // Without a quorum, this record waits in the survivor's outbox.
        let isolated = survivor.api().invoke("answer", &json!({})).expect(200);
        wait::until(TIMEOUT, "the record to be on disk", || {
            let id = hex::decode(isolated["activationId"].as_str().expect("an id")).expect("hexadecimal");
            let key = |shard: u16| [b"outbox/".as_slice(), &shard.to_be_bytes(), &id].concat();
            let files =
                fs::read_dir(data_dir.join("store")).expect("a store").map(|file| file.expect("an entry").path());
            let logs = files.filter(|file| file.extension().is_some_and(|extension| extension == "log"));
            let has = |log: &[u8], key: &[u8]| log.windows(key.len()).rev().take(1 << 16).any(|window| window == key);
            logs.flat_map(fs::read).any(|log| (0..4).any(|shard| has(&log, &key(shard))))
        });

        let folder = tempfile::tempdir().expect("a folder");
        let file = folder.path().join("backup");
        let backup = ["cluster", "backup", text(&file), "--offline"];
        assert!(refused(&backup, &data_dir).contains("a node is running"));
        survivor.kill();
        fs::write(data_dir.join("blobs").join(hex::encode(lost)), "bit rot").expect("a file");
        let before = contents(&data_dir);
        assert!(refused(&backup, &folder.path().join("absent")).contains("is not a node's data directory"));
        assert!(
            refused(&["cluster", "backup", text(&data_dir.join("b")), "--offline"], &data_dir).contains("is inside")
        );
        assert!(
            refused(&[&backup[..], &["--without-shards", "4"]].concat(), &data_dir).contains("there is no shard 4")
        );
        let output = survivor.try_command(&backup);
        let (report, warning) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
        assert!(output.status.success() && warning.contains("may run again"), "{output:?}");
        let missing: Vec<&str> = report.lines().filter(|line| line.contains("MISSING")).collect();
        assert!(matches!(missing[..], [line] if line.starts_with("code of /tester/damaged:")), "{report}");
        assert_eq!(contents(&data_dir), before);
        assert_eq!(fs::read_dir(folder.path()).expect("a folder").count(), 1, "nothing else is left");

        fs::remove_dir_all(&data_dir).expect("a directory");
        survivor.command(&["cluster", "restore", text(&file)]);
        survivor.start_again();
        let new_id = survivor.status()["cluster_id"].take();
        assert_ne!(new_id, old_id);
        let api = survivor.api();
        assert_eq!(api.get("/actions/large?code=true").expect(200)["exec"]["code"], code);
        assert_eq!(api.get("/actions/newest").expect(200)["parameters"][0]["value"], 7);
        assert_eq!(api.post(&state::at("n?increment=1"), &json!({})).expect(200)["value"], 42);
        assert_eq!(api.invoke("answer", &json!({})).expect(200)["response"], early["response"]);
        for record in [&early, &isolated] {
            let stored =
                api.get(&format!("/activations/{}", record["activationId"].as_str().expect("an id"))).expect(200);
            assert_eq!(stored["response"], record["response"]);
        }

        // The old members return with a quorum of their own, and write.
        second.launch();
        third.start_again();
        second.wait_ready();
        assert_eq!(third.status()["cluster_id"], old_id);
        put(&third.api(), "newest", 8);
        wait::until(TIMEOUT, "the new cluster to refuse them", || survivor.log().contains("belongs to cluster"));
        assert_eq!(api.get("/actions/newest").expect(200)["parameters"][0]["value"], 7);
        put(&api, "after", 1);
        third.api().get("/actions/after").expect(404);
        assert_eq!(members(survivor).len(), 1);

        // One of them is emptied and joins the new cluster, although the other is among its join addresses.
        second.kill();
        fs::remove_dir_all(second.data_dir()).expect("a directory");
        second.start_again();
        assert_eq!(second.status()["cluster_id"], new_id);
        assert_eq!(second.api().get("/actions/large?code=true").expect(200)["exec"]["code"], code);
        put_large(&second.api(), "damaged", 100);
        assert_eq!(api.record(&api.fire("damaged", &json!({})), TIMEOUT)["response"]["success"], true);
        assert_eq!(members(second).len(), 2);
        assert_eq!(survivor.different_copies(), [Value::Null; 0]);
    }
}

mod slow {
    use super::*;

    #[test]
    fn the_shards_that_a_survivor_lacks_are_listed_and_begin_empty() {
        let mut old = Cluster::start(program(), 4);
        let (api, key, group) = (old.nodes[0].api(), old.nodes[0].key().to_owned(), old.shard_of("tester"));
        put(&api, "work", 7);
        api.put(&state::at("n"), &json!(41)).expect(200);
        let survivor = old.nodes.iter().position(|node| !node.holds(&group)).expect("a shard has three replicas");
        old.nodes[survivor].api().get("/actions/work").expect(200);
        old.nodes.swap(0, survivor);
        old.nodes.iter_mut().for_each(TestNode::kill);

        let folder = tempfile::tempdir().expect("a folder");
        let file = folder.path().join("backup");
        let report = old.nodes[0].command(&["cluster", "backup", text(&file), "--offline", "--json"]);
        let report: Value = serde_json::from_str(&report).expect("JSON");
        let missing = report["missing_shards"].as_array().expect("a list");
        let listed = missing.iter().find(|missing| format!("shard {}", missing["shard"]) == group);
        let namespaces = listed.and_then(|missing| missing["namespaces"].as_array());
        assert!(namespaces.is_some_and(|namespaces| namespaces.contains(&json!("tester"))), "{report}");

        let new = Cluster::begin_with(program(), &key, |data_dir| {
            whisp(&["cluster", "restore", text(&file), "--data-dir", text(data_dir)]);
        });
        let api = new.nodes[0].api();
        assert_eq!(api.post(&state::at("n?increment=1"), &json!({})).expect(200)["value"], 1);
        assert_eq!(api.record(&api.fire("work", &json!({})), TIMEOUT)["response"]["result"]["version"], 7);
    }
}
