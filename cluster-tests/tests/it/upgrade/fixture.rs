//! `fixtures/level-N.zip`: a data directory and a backup that a release wrote, with what a test should find in them.
//!
//! The module `level_N` describes the content. Its keys protect nothing.

use std::{
    fs::{self, File, Permissions},
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    process::Command,
};

use cluster_tests::{
    archive::Zip,
    client::Api,
    clock::FakeClock,
    cluster::{Cluster, with_config},
    node::{Options, TestNode},
};
use serde_json::Value;
use tempfile::TempDir;

use super::{current, restore, text};

/// Records and idempotency keys outlast the fixture, and without a disk reserve the directory stays small.
pub const CONFIG: &str = r#"
min_free_disk = "0MB"
activations.retention = "15000d"
idempotency.ttl = "15000d"
containers.prewarm = []
raft.shards = 2
"#;

/// These describe the machine or expire, and a node creates them again.
const LOCAL_DIRECTORIES: [&str; 7] = ["containers", "egress", "images", "logs", "runtimes", "sandbox", "toolchains"];

/// A node with memory for one container of the action `work`.
pub fn options() -> Options {
    Options { memory: "512MB", ..with_config(CONFIG) }
}

/// An unpacked fixture.
pub struct Fixture {
    folder: TempDir,
    /// `key` is that of the user `tester`, and `reads` has responses by path. The other members depend on the level.
    pub expected: Value,
    /// The binary that opens it.
    program: PathBuf,
    options: Options,
}

impl Fixture {
    pub fn of_level(level: u32) -> Self {
        let (folder, expected) = unpack(&archive_path(level), &["data"]);
        Self { folder, expected, program: current(), options: options() }
    }

    /// The fixture of `level`, for nodes whose clock shows `age_seconds` after it was written. Keep the clock while they run.
    pub fn at_age(level: u32, options: Options, age_seconds: i64) -> (Self, FakeClock) {
        let fixture = Self::of_level(level);
        let written = fixture.expected["written"].as_i64().expect("a time");
        let clock = FakeClock::new(written + age_seconds - jiff::Timestamp::now().as_second());
        (fixture.opened_with(Options { environment: clock.variables(), ..options }), clock)
    }

    /// Takes a backup of `node`, kills it and copies its data directory.
    pub fn capture(node: TestNode, expected: Value) -> Self {
        Self::capture_with(node, expected, &[])
    }

    pub fn capture_with(mut node: TestNode, expected: Value, backup_flags: &[&str]) -> Self {
        let folder = tempfile::tempdir().expect("a folder");
        node.command(&[&["cluster", "backup", text(&folder.path().join("backup"))], backup_flags].concat());
        node.kill();
        remove_local_files(&node.data_dir());
        copy_directory(&node.data_dir(), &folder.path().join("data"));
        Self { folder, expected, program: current(), options: options() }
    }

    pub fn commit_as_level(&self, level: u32) {
        let zip = Zip::default().folder("data", &self.folder.path().join("data"));
        let zip = zip.file("backup", 0o600, fs::read(self.backup()).expect("a backup"));
        let zip = zip.file("expected.json", 0o644, format!("{:#}\n", self.expected));
        fs::write(archive_path(level), zip.bytes()).expect("the fixture is writable");
    }

    pub fn opened_by(self, program: PathBuf) -> Self {
        Self { program, ..self }
    }

    pub fn opened_with(self, options: Options) -> Self {
        Self { options, ..self }
    }

    pub fn start_on_data_dir(&self) -> TestNode {
        let mut node = self.stopped_on_data_dir();
        node.start_again();
        node
    }

    pub fn stopped_on_data_dir(&self) -> TestNode {
        let mut node = TestNode::new(self.program.clone(), self.options.clone());
        copy_directory(&self.folder.path().join("data"), &node.data_dir());
        node.use_key(self.text("key"));
        node
    }

    /// The first node of a cluster, restored from the backup, since the data directory has a token of its own.
    pub fn start_cluster(&self) -> Cluster {
        let fill = |data_dir: &Path| self.restore_into(data_dir);
        Cluster::begin_like(self.program.clone(), self.options.clone(), self.text("key"), fill)
    }

    pub fn start_on_backup(&self) -> TestNode {
        let mut node = TestNode::start_on(self.program.clone(), self.options.clone(), |it| self.restore_into(it));
        node.use_key(self.text("key"));
        node
    }

    fn restore_into(&self, data_dir: &Path) {
        let output = restore(&self.program, &self.backup(), data_dir);
        assert!(output.status.success(), "{output:?}");
    }

    /// Replaces the backup with one that this build takes from the data directory.
    pub fn with_offline_backup(self) -> Self {
        fs::remove_file(self.backup()).expect("a backup");
        let mut command = Command::new(&self.program);
        command.args(["cluster", "backup", text(&self.backup()), "--offline", "--data-dir"]);
        let output = command.arg(self.folder.path().join("data")).output().expect("the program can be run");
        assert!(output.status.success(), "{output:?}");
        self
    }

    pub fn backup(&self) -> PathBuf {
        self.folder.path().join("backup")
    }

    pub fn text(&self, name: &str) -> &str {
        self.expected[name].as_str().expect("a member of expected.json")
    }

    /// Checks that `api` responds as the binary that wrote the fixture did.
    #[track_caller]
    pub fn assert_reads(&self, api: &Api) {
        let reads = self.expected["reads"].as_object().expect("responses by path");
        assert!(!reads.is_empty());
        for (path, response) in reads {
            assert_eq!(api.get(path).expect(200), *response, "{path}");
        }
    }
}

/// Returns the content of `archive`, which has `data_dirs`, and its `expected.json`.
pub fn unpack(archive: &str, data_dirs: &[&str]) -> (TempDir, Value) {
    let folder = tempfile::tempdir().expect("a folder");
    let archive = zip::ZipArchive::new(File::open(archive).expect("the fixture exists"));
    archive.and_then(|mut archive| archive.extract(folder.path())).expect("a valid archive");
    // The archive does not keep the mode, and a node refuses a key that others can read.
    for key in data_dirs.iter().map(|name| folder.path().join(name).join("data.key")) {
        fs::set_permissions(key, Permissions::from_mode(0o600)).expect("a data key");
    }
    let expected = fs::read(folder.path().join("expected.json")).expect("the expected responses");
    (folder, serde_json::from_slice(&expected).expect("JSON"))
}

/// Removes what describes the machine from the data directory of a killed node.
pub fn remove_local_files(data_dir: &Path) {
    fs::remove_file(data_dir.join("admin.sock")).expect("the socket");
    fs::remove_file(data_dir.join("store/LOG")).expect("RocksDB's diagnostic log");
    for path in LOCAL_DIRECTORIES.iter().map(|name| data_dir.join(name)).filter(|path| path.exists()) {
        fs::remove_dir_all(path).expect("a directory of the node");
    }
}

pub fn archive_path(level: impl std::fmt::Display) -> String {
    format!("{}/fixtures/level-{level}.zip", env!("CARGO_MANIFEST_DIR"))
}

pub fn copy_directory(from: &Path, to: &Path) {
    let status = Command::new("cp").arg("-aT").arg(from).arg(to).status().expect("cp runs");
    assert!(status.success(), "cp ended with {status}");
}
