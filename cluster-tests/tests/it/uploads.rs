//! The storage of large files: replication, repair, backups, deleted users, low disks and upgrades.

use std::{
    fs,
    io::{Cursor, Read, Write},
    ops::Range,
    time::Duration,
};

use base64::{Engine, engine::general_purpose::STANDARD};
use cluster_tests::{
    client::{Api, Reply},
    client_command::ClientCommand,
    cluster::{Cluster, RELAXED, USUAL, with_config},
    node::{TestNode, program},
    proc, wait,
};
use protocol::large_file::{CHUNK_SIZE, ChunkHash, LargeFile};
use serde_json::json;
use zip::{CompressionMethod, ZipWriter, write::SimpleFileOptions};

const TIMEOUT: Duration = Duration::from_secs(60);

fn chunk(number: u32) -> Vec<u8> {
    format!("{number:04}").repeat(CHUNK_SIZE / 4).into_bytes()
}

/// Returns the status.
fn send(node: &TestNode, chunk: &[u8]) -> u16 {
    let url = format!("http://{}/api/v1/namespaces/_/uploads/{}", node.address(), ChunkHash::of(chunk));
    let request = ureq::put(url).header("Authorization", format!("Basic {}", STANDARD.encode(node.key())));
    request.config().http_status_as_error(false).build().send(chunk).unwrap().status().as_u16()
}

/// Repeats a chunk after 503, as clients do.
fn upload(node: &TestNode, numbers: Range<u32>) -> LargeFile {
    let mut file = LargeFile::default();
    for chunk in numbers.map(chunk) {
        let status =
            wait::eventually(TIMEOUT, "a quorum", || Some(send(node, &chunk)).filter(|it| *it != 503).ok_or(503));
        assert_eq!(status, 204);
        file.push(&chunk);
    }
    file
}

fn deploy(api: &Api, name: &str, file: &LargeFile) -> Reply {
    let list = json!({ "files": [{ "path": "model", "size": file.size, "chunks": file.chunks }] });
    let mut zip = ZipWriter::new(Cursor::new(Vec::new()));
    for (path, text) in [(".whisp-files", list.to_string()), ("index.js", "echo".to_owned())] {
        zip.start_file(path, SimpleFileOptions::default().compression_method(CompressionMethod::Stored)).unwrap();
        zip.write_all(text.as_bytes()).unwrap();
    }
    let exec = json!({ "kind": "nodejs:20", "code": STANDARD.encode(zip.finish().unwrap().into_inner()) });
    let annotations = json!([{ "key": "keep-versions", "value": 1 }]);
    api.put(&format!("/actions/{name}?overwrite=true"), &json!({ "exec": exec, "annotations": annotations }))
}

#[track_caller]
fn missing(api: &Api, file: &LargeFile) -> usize {
    api.post("/uploads", &json!({ "chunks": file.chunks })).expect(200)["missing"].as_array().unwrap().len()
}

#[track_caller]
fn assert_readable(api: &Api, file: &LargeFile) {
    for hash in &file.chunks {
        let reply = api.get(&format!("/uploads/{hash}"));
        assert_eq!((reply.status, ChunkHash::of(reply.text.as_bytes())), (200, *hash));
    }
}

fn is_on_disk(node: &TestNode, file: &LargeFile) -> bool {
    file.chunks.iter().all(|hash| node.data_dir().join("blobs").join(hash.to_string()).exists())
}

fn restored(old: &TestNode, backup_flags: &[&str]) -> TestNode {
    let operator = ClientCommand::unconfigured(program());
    let backup = operator.home().join("backup").display().to_string();
    old.command(&[&["cluster", "backup", backup.as_str()], backup_flags].concat());
    let mut node = TestNode::start_on(program(), with_config(USUAL), |data_dir| {
        operator.ok(&["cluster", "restore", &backup, "--data-dir", data_dir.to_str().unwrap()]);
    });
    node.use_key(old.key());
    node
}

mod cluster {
    use super::*;

    #[test]
    fn large_files_outlive_their_node_and_their_cluster() {
        let mut cluster = Cluster::start_like(program(), 3, with_config(RELAXED));
        let first = upload(&cluster.nodes[0], 0..2);
        cluster.nodes[0].kill();
        let (second, unused) = (upload(&cluster.nodes[1], 1..3), upload(&cluster.nodes[1], 3..4));
        let api = cluster.nodes[2].api();
        assert_eq!(missing(&api, &first), 0);
        deploy(&api, "a", &first).expect(200);
        deploy(&api, "a", &second).expect(200);
        assert_eq!(api.get("/uploads").expect(200)["bytes"], unused.size);

        cluster.nodes[0].start_again();
        cluster.settle();
        cluster.nodes[1].command(&["cluster", "verify"]);
        assert!(is_on_disk(&cluster.nodes[0], &second) && is_on_disk(&cluster.nodes[0], &unused));

        let node = restored(&cluster.nodes[2], &[]);
        let api = node.api();
        assert_eq!(api.get("/uploads").expect(200)["chunks"], 0, "the backup has no unused chunks");
        assert_readable(&api, &second);
        api.post("/versions/a", &json!({ "version": "0.0.1" })).expect(200);
        api.delete("/versions/a").expect(200);
        assert_readable(&api, &first);
        assert_eq!(missing(&api, &second), 1);
    }

    mod slow {
        use super::*;

        #[test]
        fn uploads_through_a_voter_and_a_learner_at_once_are_all_kept() {
            let cluster = Cluster::start_like(program(), 2, with_config(RELAXED));
            let (one, other) = (&cluster.nodes[0], &cluster.nodes[1]);
            let files = std::thread::scope(|scope| {
                let concurrent = scope.spawn(|| upload(one, 0..12));
                [upload(other, 12..24), concurrent.join().unwrap()]
            });
            for (node, file) in [one, other].into_iter().zip(&files) {
                assert_eq!(missing(&node.api(), file), 0);
                deploy(&node.api(), "a", file).expect(200);
                assert_readable(&node.api(), file);
            }
        }
    }
}

mod slow {
    use super::*;

    #[test]
    fn a_gigabyte_adds_at_most_50_mb_to_the_node() {
        let node = TestNode::start(program(), with_config(USUAL));
        let before = proc::resident(node.pid());
        // Resets the peak.
        fs::write(format!("/proc/{}/clear_refs", node.pid()), "5").unwrap();
        deploy(&node.api(), "a", &upload(&node, 0..256)).expect(200);
        let status = fs::read_to_string(format!("/proc/{}/status", node.pid())).unwrap();
        let peak_kb: u64 =
            status.split_whitespace().skip_while(|word| *word != "VmHWM:").nth(1).unwrap().parse().unwrap();
        assert!(peak_kb << 10 <= before + (50 << 20), "from {} kB to {peak_kb} kB", before >> 10);
    }

    #[test]
    fn a_failed_rollout_keeps_its_upload_and_an_apps_history_yields_to_the_next() {
        let node = TestNode::start(program(), Default::default());
        let (user, api) = (ClientCommand::new(&node), node.api());
        node.command(&["limits", "quota", "tester", "--storage", "100MB"]);
        user.write("shop/package.json", r#"{"scripts": {"start": "node server.js"}}"#);
        user.write("shop/server.js", "require('http').createServer((_, r) => r.end()).listen(process.env.PORT)");
        for (release, unused_mb) in [("true", 0), ("true", 0), ("false", 40)] {
            let mut model = vec![0; 40 << 20];
            fs::File::open("/dev/urandom").unwrap().read_exact(&mut model).unwrap();
            user.write("shop/model", model);
            let deployed = user.run(&["app", "deploy", "shop", "shop", "--release", release]);
            assert_eq!(deployed.stderr.contains("The release command failed"), release == "false", "{deployed:#?}");
            assert_eq!(api.get("/uploads").expect(200)["bytes"], unused_mb << 20, "{deployed:#?}");
        }
    }

    #[test]
    fn the_next_user_of_a_name_has_none_of_its_chunks() {
        let node = TestNode::start(program(), with_config(USUAL));
        let (used, unused) = (upload(&node, 0..1), upload(&node, 1..2));
        assert!(!node.api().get("/audit").text.contains("uploads"), "chunks would flood the audit trail");
        deploy(&node.api(), "a", &used).expect(200);
        node.command(&["user", "delete", "tester"]);
        let leftovers = String::from_utf8(node.try_command(&["user", "purge", "tester"]).stdout).unwrap();
        assert!(leftovers.contains("action") && !leftovers.contains("upload"), "{leftovers}");
        node.command(&["user", "purge", "tester", "--yes"]);
        let next = Api::new(node.address(), &node.create_user("tester"));
        for file in [used, unused] {
            assert!(is_on_disk(&node, &file));
            assert_eq!(missing(&next, &file), 1);
            deploy(&next, "a", &file).expect(409);
        }
    }

    #[test]
    fn a_low_disk_refuses_chunks_and_collects_only_discarded_ones() {
        let mut node = TestNode::start(program(), with_config(USUAL));
        let (used, deleted, unused) = (upload(&node, 0..1), upload(&node, 1..2), upload(&node, 2..3));
        deploy(&node.api(), "a", &used).expect(200);
        deploy(&node.api(), "b", &deleted).expect(200);
        node.stop();
        assert_readable(&restored(&node, &["--offline"]).api(), &used);
        // Half of the minimum is still free, so removals are accepted.
        let disk = rustix::fs::statvfs(node.data_dir()).unwrap();
        let free_mb = (disk.f_bavail * disk.f_frsize) >> 20;
        node.configure(&format!("min_free_disk = '{}MB'\n{USUAL}", free_mb * 7 / 5));
        node.launch();
        let api = node.api();
        wait::until(TIMEOUT, "the API", || api.request("GET", "/uploads", None).is_ok_and(|reply| reply.status == 200));

        assert_eq!(send(&node, b"more"), 503);
        api.delete("/actions/b").expect(200);
        wait::until(3 * TIMEOUT, "a collection", || !is_on_disk(&node, &deleted));
        assert_readable(&api, &unused);
        let said = ClientCommand::new(&node).ok(&["namespace", "uploads", "--discard"]);
        assert_eq!(said.trim(), "ok: discarded 4.0 MB of unused uploads");
        wait::until(3 * TIMEOUT, "the next collection", || !is_on_disk(&node, &unused));
        assert_readable(&api, &used);
    }
}
