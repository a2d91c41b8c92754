//! `fixtures/level-1.zip`: a data directory and a backup that commit e7e25c8 wrote, with its responses to [`READS`].
//!
//! Regenerate it only to add content: `UPDATE_FIXTURES=1 ./dev test upgrade::slow::fresh_data`. Its keys protect nothing.

use std::{
    fs::{self, File, Permissions},
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    process::Command,
};

use cluster_tests::{
    archive::Zip,
    client::{ActionOptions, Api},
    cluster::{Cluster, with_config},
    node::{Options, TestNode},
    wait,
};
use serde_json::{Map, Value, json};
use tempfile::TempDir;

use super::{TIMEOUT, current, put_annotated, restore, start_restored, text};

const ARCHIVE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/fixtures/level-1.zip");
/// The retention outlasts the fixture, and without a disk reserve the directory stays small.
pub const CONFIG: &str = r#"
min_free_disk = "0MB"
activations.retention = "15000d"
containers.prewarm = []
raft.shards = 2
"#;
pub const PUBLIC_ACTIONS: [&str; 2] = ["tester/page", "tester/tools/page"];
const READS: [&str; 9] = [
    "/packages",
    "/packages/tools",
    "/packages/bound",
    "/actions/tools/",
    "/actions/bound/inside",
    "/actions/work?code=true",
    "/actions/large?code=true",
    "/actions/page",
    "/actions/private",
];

/// A node with memory for one container of the action `work`.
pub fn options() -> Options {
    Options { memory: "512MB", ..with_config(CONFIG) }
}

/// An unpacked fixture.
pub struct Fixture {
    folder: TempDir,
    expected: Value,
}

impl Fixture {
    pub fn committed() -> Self {
        let folder = tempfile::tempdir().expect("a folder");
        let archive = zip::ZipArchive::new(File::open(ARCHIVE).expect("the fixture exists"));
        archive.and_then(|mut archive| archive.extract(folder.path())).expect("a valid archive");
        // The archive does not keep the mode, and a node refuses a key that others can read.
        fs::set_permissions(folder.path().join("data/data.key"), Permissions::from_mode(0o600)).expect("a data key");
        let expected = fs::read(folder.path().join("expected.json")).expect("the expected responses");
        Self { folder, expected: serde_json::from_slice(&expected).expect("JSON") }
    }

    /// Has `program` write the content, take a backup and crash.
    pub fn written_by(program: PathBuf) -> Self {
        let folder = tempfile::tempdir().expect("a folder");
        let mut node = TestNode::start(program, options());
        let api = node.api();
        let [other_key, blocked_key] = ["other", "blocked"].map(|name| node.create_user(name));
        node.command(&["user", "block", "blocked"]);
        node.command(&["limits", "set", "tester", "--invocationsPerMinute", "1", "--maxActionTimeout", "200000"]);
        create_entities(&api);

        let actions = ["work", "large", "bound/inside"];
        let records = actions.map(|action| {
            let record = api.invoke_to_record(action, &json!({ "from": action }));
            assert_eq!(record["response"]["result"]["from"], action);
            format!("/activations/{}", record["activationId"].as_str().expect("an id"))
        });
        let paths = READS.map(str::to_owned).into_iter().chain(records);
        let reads: Map<String, Value> = paths.map(|path| (path.clone(), api.get(&path).expect(200))).collect();

        // The first activation never ends and takes all memory, so the second is accepted but cannot start.
        let started = folder.path().join("started");
        let running = api.fire("work", &json!({ "simulate": { "noted_in": started, "then": "hang" } }));
        wait::until(TIMEOUT, "the first activation to start", || started.exists());
        let queued = api.fire("work", &json!({ "queued": true }));
        node.command(&["cluster", "backup", text(&folder.path().join("backup"))]);
        node.kill();

        fs::remove_file(started).expect("the marker");
        fs::remove_file(node.data_dir().join("admin.sock")).expect("the socket");
        // RocksDB's diagnostic log describes the machine.
        fs::remove_file(node.data_dir().join("store/LOG")).expect("the log");
        copy_directory(&node.data_dir(), &folder.path().join("data"));
        let expected = json!({
            "key": node.key(),
            "other_key": other_key,
            "blocked_key": blocked_key,
            "reads": reads,
            "running": running,
            "queued": queued,
        });
        fs::write(folder.path().join("expected.json"), format!("{expected:#}\n")).expect("a file");
        Self { folder, expected }
    }

    pub fn replace_committed(&self) {
        let read = |name: &str| fs::read(self.folder.path().join(name)).expect("a part of the fixture");
        let zip = Zip::default().folder("data", &self.folder.path().join("data"));
        let zip = zip.file("backup", 0o600, read("backup")).file("expected.json", 0o644, read("expected.json"));
        fs::write(ARCHIVE, zip.bytes()).expect("the fixture is writable");
    }

    pub fn start_on_data_dir(&self) -> TestNode {
        let fill = |data_dir: &Path| copy_directory(&self.folder.path().join("data"), data_dir);
        let mut node = TestNode::start_on(current(), options(), fill);
        node.use_key(self.text("key"));
        node
    }

    /// The first node of a cluster, restored from the backup, since the data directory has a token of its own.
    pub fn start_cluster(&self) -> Cluster {
        let fill = |data_dir: &Path| {
            let output = restore(&current(), &self.folder.path().join("backup"), data_dir);
            assert!(output.status.success(), "{output:?}");
        };
        Cluster::begin_like(current(), options(), self.text("key"), fill)
    }

    pub fn start_on_backup(&self) -> TestNode {
        start_restored(&current(), &self.folder.path().join("backup"), self.text("key"))
    }

    fn text(&self, name: &str) -> &str {
        self.expected[name].as_str().expect("a member of expected.json")
    }

    #[track_caller]
    pub fn assert_content(&self, node: &TestNode) {
        let api = node.api();
        let reads = self.expected["reads"].as_object().expect("responses by path");
        assert_eq!(reads.len(), READS.len() + 3);
        for (path, response) in reads {
            assert_eq!(api.get(path).expect(200), *response, "{path}");
        }
        let namespaces = |key| Api::new(node.address(), self.text(key)).get("//api/v1/namespaces");
        assert_eq!(namespaces("other_key").expect(200), json!(["other"]));
        namespaces("blocked_key").expect(401);
        assert_eq!(node.command(&["user", "get", "other"]), self.text("other_key"));
        let limits = api.get("/limits").expect(200);
        assert_eq!((&limits["invocationsPerMinute"], &limits["maxActionTimeout"]), (&json!(1), &json!(200_000)));

        let queued = api.record(self.text("queued"), TIMEOUT);
        assert_eq!(queued["response"]["result"], json!({ "queued": true }));
        let lost = api.record(self.text("running"), TIMEOUT);
        assert_eq!(lost["response"]["status"], "whisk internal error", "{lost}");
        // These calls also show that the stored rate of one per minute stays unenforced.
        for _ in 0..2 {
            api.invoke("large", &json!({})).expect(200);
            let merged = api.invoke("bound/inside", &json!({})).expect(200);
            assert_eq!(merged["response"]["result"], json!({ "package": 1, "binding": 2, "action": 3 }));
        }
    }
}

fn create_entities(api: &Api) {
    let parameter = |key: &str, value: u32| json!([{ "key": key, "value": value }]);
    api.put("/packages/tools", &json!({ "parameters": parameter("package", 1) })).expect(200);
    let binding = json!({ "namespace": "tester", "name": "tools" });
    api.put("/packages/bound", &json!({ "binding": binding, "parameters": parameter("binding", 2) })).expect(200);
    let inside = ActionOptions { parameters: Some(parameter("action", 3)), ..Default::default() };
    api.put_action("tools/inside", "nodejs:20", "echo", inside);
    api.put_action("work", "nodejs:20", "echo", ActionOptions { memory_mb: Some(512), ..Default::default() });
    // Code above 64 KiB is stored as a blob.
    api.put_action("large", "nodejs:20", &"echo; ".repeat(12_000), ActionOptions::default());
    put_annotated(api, "page", "web-export", json!(true));
    put_annotated(api, "tools/page", "web-export", json!(true));
    put_annotated(api, "private", "web-export", json!("true"));
}

fn copy_directory(from: &Path, to: &Path) {
    let status = Command::new("cp").arg("-aT").arg(from).arg(to).status().expect("cp runs");
    assert!(status.success(), "cp ended with {status}");
}
