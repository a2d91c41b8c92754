//! Scheduled backups, and the encryption of manual ones.

use std::path::PathBuf;

use cluster_tests::cluster::{RELAXED, with_config};
use tempfile::TempDir;

use super::*;

const LAST_SUCCESS: &str = "whisp_backup_last_success_timestamp_seconds";

/// An operator's key pair and directory for backups.
struct Operator {
    folder: TempDir,
    recipient: String,
}

impl Operator {
    fn new() -> Self {
        let folder = tempfile::tempdir().expect("a folder");
        fs::create_dir(folder.path().join("backups")).expect("a folder");
        Self { recipient: whisp(&["cluster", "backup-key", text(&folder.path().join("key"))]), folder }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    fn config(&self, lines: &str) -> String {
        format!("{RELAXED}[backups]\nrecipients = ['{}']\n{lines}\n", self.recipient)
    }

    fn directory_config(&self, lines: &str) -> String {
        self.config(&format!("directory = {:?}\n{lines}", self.path("backups")))
    }

    fn files(&self) -> Vec<PathBuf> {
        let mut files: Vec<_> =
            fs::read_dir(self.path("backups")).expect("a folder").flatten().map(|file| file.path()).collect();
        files.sort();
        files
    }

    fn restore(&self, file: &Path, key: &str, config: &str) -> Cluster {
        Cluster::begin_like(program(), with_config(config), key, |data_dir| {
            whisp(&[
                "cluster",
                "restore",
                text(file),
                "--identity",
                text(&self.path("key")),
                "--data-dir",
                text(data_dir),
            ]);
        })
    }
}

fn restart_with(node: &mut TestNode, config: &str) {
    node.stop();
    node.configure(config);
    node.start_again();
}

#[track_caller]
fn wait_for_log(node: &TestNode, message: &str, count: usize) {
    wait::eventually(TIMEOUT, message, || {
        let log = node.log();
        if log.matches(message).count() >= count { Ok(()) } else { Err(log) }
    });
}

#[test]
fn backups_are_encrypted_pruned_verified_and_restored() {
    let operator = Operator::new();
    let (key, absent) = (operator.path("key"), operator.path("absent"));
    assert_eq!(key.metadata().expect("a file").permissions().mode() & 0o777, 0o600);
    let mut old = TestNode::start(program(), with_config(RELAXED));
    let code = put_large(&old.api(), "large", 200);

    // The directory is not mounted yet.
    fs::remove_dir(operator.path("backups")).expect("an empty folder");
    restart_with(&mut old, &operator.directory_config("interval = '1s'\nkeep = 2"));
    wait_for_log(&old, "there is no backup yet: the last attempt failed on node node-under-test: cannot write to /", 1);
    assert_eq!([LAST_SUCCESS, "whisp_backup_max_age_seconds"].map(|name| old.metric(name)), [0.0, 2.0]);
    assert_eq!(old.status().get("backups"), None);
    fs::create_dir(operator.path("backups")).expect("a folder");
    wait_for_log(&old, "deleted an old backup", 2);
    assert!(old.metric(LAST_SUCCESS) > 0.0 && old.metric("whisp_backup_size_bytes") > code.len() as f64);
    assert!(old.status()["backups"]["size_bytes"].as_u64() > Some(code.len() as u64));
    let status = old.command(&["status"]);
    assert!(status.contains("\nbackups     last successful: 20"), "{status}");

    // While code is missing, every backup fails. None of them displaces a good one, even with a lower `keep`.
    old.stop();
    let complete = |file: &PathBuf| file.extension().is_some_and(|extension| extension == "age");
    let good: Vec<_> = operator.files().into_iter().filter(complete).collect();
    // The node may have stopped between a backup and its deletions.
    assert!((2..=3).contains(&good.len()), "{good:?}");
    fs::remove_dir_all(old.data_dir().join("blobs")).expect("a folder");
    old.configure(&operator.directory_config("interval = '1s'\nkeep = 1"));
    old.start_again();
    wait_for_log(&old, "the last attempt failed on node node-under-test: failed to read the code of tester/large", 1);
    old.kill();
    assert_eq!(operator.files().into_iter().filter(complete).collect::<Vec<_>>(), good);

    let whole = fs::read(&good[1]).expect("a backup");
    assert!(whole.starts_with(b"age-encryption.org/v1\n") && !whole.windows(16).any(|window| window == [b'x'; 16]));
    let report = whisp(&["cluster", "backup", "--verify", text(&good[1]), "--identity", text(&key), "--json"]);
    let report: Value = serde_json::from_str(&report).expect("JSON");
    assert_eq!((&report["shards"], &report["code_blobs"]), (&json!([0, 1, 2, 3]), &json!(1)));
    let (other_key, damaged) = (operator.path("other"), operator.path("damaged"));
    whisp(&["cluster", "backup-key", text(&other_key)]);
    let mut flipped = whole.clone();
    flipped[whole.len() / 2] ^= 1;
    for (bytes, identity, expected) in [
        (&whole[..], &[][..], "backup is encrypted; pass"),
        (&whole, &["--identity", text(&other_key)], "for another key"),
        (&whole, &["--identity", text(&good[0])], "cannot read a private key"),
        (&whole[..whole.len() - 1], &["--identity", text(&key)], "damaged or truncated"),
        (&flipped, &["--identity", text(&key)], "damaged or truncated"),
    ] {
        fs::write(&damaged, bytes).expect("a file");
        for command in [&["cluster", "backup", "--verify"][..], &["cluster", "restore"]] {
            let error = refused(&[command, &[text(&damaged)], identity].concat(), &absent);
            assert!(error.contains(expected), "{error}");
        }
    }
    assert!(!absent.exists());

    // The restored cluster begins its own backups at once, and deletes none of the old cluster's.
    let new = operator.restore(&good[1], old.key(), &operator.directory_config("keep = 1"));
    assert_eq!(new.nodes[0].api().get("/actions/large?code=true").expect(200)["exec"]["code"], code);
    wait_for_log(&new.nodes[0], "backup completed", 1);
    assert_eq!(operator.files().into_iter().filter(complete).count(), good.len() + 1);
}

mod cluster {
    use super::*;

    #[test]
    fn a_manual_backup_is_encrypted_on_any_node_however_it_is_taken() {
        let operator = Operator::new();
        // Only the second node has recipients, and nothing is scheduled.
        let mut cluster = Cluster::start(program(), 2);
        restart_with(&mut cluster.nodes[1], &operator.config(""));
        cluster.settle();
        let code = put_large(&cluster.nodes[0].api(), "large", 200);
        let (node, key, absent) = (&cluster.nodes[0], operator.path("key"), operator.path("absent"));
        let [local, remote, offline, other, failed] =
            ["local", "remote", "offline", "other", "failed"].map(|name| operator.path(name));

        assert!(cluster.nodes[1].command(&["cluster", "backup", text(&local)]).ends_with(" MB, encrypted"));
        let (token, url) = (node.command(&["admin-token", "create", "ops"]), format!("http://{}", node.address()));
        let mut command = Command::new(program());
        command.args(["cluster", "backup", text(&remote), "--url", &url, "--json"]).env("WHISP_ADMIN_TOKEN", &token);
        let output = command.output().expect("the program can be run");
        let report: Value = serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{output:?}"));
        assert_eq!(
            report,
            json!({ "file": remote, "bytes": remote.metadata().expect("a file").len(), "encrypted": true })
        );

        // This is the request of 0.7.0, which would take ciphertext for a damaged backup.
        let earlier = Api::new(node.address(), "").with_header("Authorization", &format!("Bearer {token}"));
        let refusal = earlier.post("//_admin/v1/backup", &json!({ "without_shards": [] })).expect(409);
        assert!(refusal.to_string().contains("needs whisp 0.8.0"), "{refusal}");

        let (data_dir, api_key) = (node.data_dir(), node.key().to_owned());
        cluster.nodes.iter_mut().for_each(TestNode::kill);
        let take_offline = |file, flags: &[&str]| {
            whisp(&[&["cluster", "backup", file, "--offline", "--data-dir", text(&data_dir)], flags].concat())
        };
        assert!(take_offline(text(&offline), &[]).contains(" MB, encrypted\n"));
        for file in [&local, &remote, &offline] {
            assert!(refused(&["cluster", "restore", text(file)], &absent).contains("private key as --identity"));
            whisp(&["cluster", "backup", "--verify", text(file), "--identity", text(&key)]);
        }
        // An operator who has lost the private key can still rescue a node.
        let new_key = Operator::new();
        take_offline(text(&other), &["--recipient", &new_key.recipient]);
        whisp(&["cluster", "backup", "--verify", text(&other), "--identity", text(&new_key.path("key"))]);

        let mut new = operator.restore(&remote, &api_key, &operator.config(""));
        let node = &mut new.nodes[0];
        assert_eq!(node.api().get("/actions/large?code=true").expect(200)["exec"]["code"], code);

        // The client cannot read the file, and still learns that the backup has failed.
        node.stop();
        fs::remove_dir_all(node.data_dir().join("blobs")).expect("a folder");
        node.start_again();
        let error = refused(&["cluster", "backup", text(&failed)], &node.data_dir());
        assert!(error.contains("no backup was written") && error.contains("the code of tester/large"), "{error}");
        assert!(!failed.exists() && !failed.with_extension("part").exists());
    }
}

mod slow {
    use std::net::TcpListener;

    use cluster_tests::servers::{
        TestCa,
        seaweedfs::{ACCESS_KEY_ID, BUCKET, SECRET_ACCESS_KEY, SeaweedFs},
    };

    use super::*;

    #[test]
    fn a_cluster_takes_one_backup_despite_a_failure_and_restarts() {
        let operator = Operator::new();
        let mut cluster = Cluster::start(program(), 3);
        // The first node's backup hangs, because this server never responds.
        let silent = TcpListener::bind("127.0.0.1:0").expect("a port");
        let endpoint = format!("endpoint = 'http://{}'", silent.local_addr().expect("an address"));
        let bucket = format!("[backups.s3]\nbucket = 'b'\naccess_key_id = 'a'\nsecret_access_key = 's'\n{endpoint}");
        restart_with(&mut cluster.nodes[0], &operator.config(&bucket));
        wait_for_log(&cluster.nodes[0], "backup started", 1);
        let config = operator.directory_config("");
        cluster.nodes[1..].iter_mut().for_each(|node| restart_with(node, &config));
        assert!(operator.files().is_empty() || cluster.nodes[0].log().contains("session expired"), "the others wait");

        cluster.nodes[0].kill();
        wait::until(TIMEOUT, "another node to take over", || cluster.nodes[1].metric(LAST_SUCCESS) > 0.0);
        let (files, taken) = (operator.files(), cluster.nodes[1].metric(LAST_SUCCESS));
        assert_eq!(files.len(), 1, "{files:?}");
        cluster.nodes[0].configure(&config);
        cluster.nodes[0].start_again();
        // Each node loses any leadership in turn.
        cluster.nodes.iter_mut().for_each(|node| restart_with(node, &config));
        assert_eq!(cluster.nodes.iter().map(|node| node.metric(LAST_SUCCESS)).collect::<Vec<_>>(), [taken; 3]);
        assert_eq!(operator.files(), files);
    }

    #[test]
    fn a_bucket_gets_multipart_uploads_and_loses_only_this_clusters_old_ones() {
        let ca = TestCa::generate();
        let Some((s3, address)) = SeaweedFs::start_secure(&ca.issue(&["127.0.0.1"])) else { return };
        let operator = Operator::new();
        fs::write(operator.path("ca"), ca.pem()).expect("a file");
        let config = |secret: &str| {
            operator.config(&format!(
                "keep = 2\n[backups.s3]\nbucket = '{BUCKET}'\nprefix = 'a b+c'\nendpoint = 'https://{address}'\n\
                 ca_file = {:?}\naccess_key_id = '{ACCESS_KEY_ID}'\nsecret_access_key = '{secret}'",
                operator.path("ca")
            ))
        };
        let mut old = TestNode::start(program(), with_config(RELAXED));
        // Together they exceed one part.
        let codes = ["first", "second"].map(|name| (name, put_large(&old.api(), name, 9 << 10)));
        let ours = format!("a b+c/whisp-{}", old.status()["cluster_id"].as_str().expect("an id"));
        let name = |cluster: &str, year| format!("{cluster}-{year}0101T000000Z.backup.age");
        let kept = [name("a b+c/whisp-0", 2020), name(&ours, 2021)];
        kept.iter().chain([&name(&ours, 2020)]).for_each(|key| s3.put(key, "old"));
        s3.begin_upload(&name(&ours, 2022));
        s3.begin_upload(&kept[0]);

        restart_with(&mut old, &config("wrong-secret"));
        wait_for_log(&old, "403 SignatureDoesNotMatch", 1);
        restart_with(&mut old, &config(SECRET_ACCESS_KEY));
        wait_for_log(&old, "backup completed", 1);
        let log = old.log();
        assert!(!log.contains("failed to delete") && !log.contains(SECRET_ACCESS_KEY), "{log}");
        let keys = s3.keys();
        assert!(keys.len() == 3 && keys[..2] == kept, "{keys:?}");
        assert_eq!(s3.unfinished_uploads(), kept[..1]);

        let file = operator.path("downloaded");
        fs::write(&file, s3.get(&keys[2])).expect("a file");
        let new = operator.restore(&file, old.key(), RELAXED);
        for (name, code) in codes {
            assert!(new.nodes[0].api().get(&format!("/actions/{name}?code=true")).expect(200)["exec"]["code"] == code);
        }
    }
}
