//! The HTTP API of a whole node whose containers are simulated: one file per collection. `cli` tests the command line.
//!
//! Bodies are compared with `golden/*.json`, in which values that differ from run to run are replaced. With
//! `UPDATE_GOLDEN=1` the tests rewrite those files, to be reviewed in the diff.

mod actions;
mod activations;
mod bounds;
mod cli;
mod client;
mod cluster;
mod compositions;
mod doctor;
mod encodings;
mod frozen;
mod http;
mod invoke;
mod large_payloads;
mod limits;
mod metrics;
mod old_levels;
mod openapi;
mod packages;
mod proxies;
mod reference;
mod removals;
mod sequences;
mod settings;
mod store_levels;
mod subsystems;
mod throttling;
mod triggers;
mod usage;
mod versions;
mod web;

use std::{
    net::SocketAddr,
    path::Path,
    sync::{Arc, Mutex, PoisonError, Weak, mpsc},
    thread::JoinHandle,
    time::Duration,
};

use node::{config::NodeConfig, node::Node};
use serde_json::Value;
use tokio::sync::oneshot;
use whisp_cluster::raft::Groups;
use whisp_entities::auth::{LimitsUpdate, NewUser, Users};

use self::client::Client;

/// A node in this process, which stops when this is dropped.
struct TestNode {
    addr: SocketAddr,
    users: Users,
    groups: Groups,
    runtime: tokio::runtime::Runtime,
    /// Behind all that holds the database open.
    _running: Running,
    _folder: tempfile::TempDir,
}

/// Until it is dropped. It then waits for the end.
struct Running(Option<(oneshot::Sender<()>, JoinHandle<()>)>);

impl Drop for Running {
    fn drop(&mut self) {
        if let Some((running, thread)) = self.0.take() {
            drop(running);
            // A panic of its was told.
            let _ = thread.join();
        }
    }
}

/// The node with default settings, shared by the clients of this process. It ends with the last client: a process that ends
/// while a database is open may be aborted by it.
static NODE: Mutex<Weak<TestNode>> = Mutex::new(Weak::new());

fn node() -> Arc<TestNode> {
    let mut shared = NODE.lock().unwrap_or_else(PoisonError::into_inner);
    shared.upgrade().unwrap_or_else(|| {
        let node = Arc::new(TestNode::start("it", |_| {}));
        *shared = Arc::downgrade(&node);
        node
    })
}

impl TestNode {
    /// `configure` changes the defaults.
    fn start(name: &str, configure: impl FnOnce(&mut NodeConfig)) -> Self {
        // Shown with a test that fails.
        let _ = tracing_subscriber::fmt().with_test_writer().with_ansi(false).try_init();
        let folder = tempfile::tempdir().expect("a folder");
        let (file, data_dir) = (folder.path().join("whisp.toml"), folder.path().join(name));
        // The default memory depends on the machine.
        let settings = format!(
            "data_dir = {data_dir:?}\nnode_name = {name:?}\nhttp.api_addr = '127.0.0.1:0'\n\
             containers.backend = 'simulated'\ncontainers.memory = '2GB'"
        );
        std::fs::write(&file, settings).expect("a file");
        let mut config = NodeConfig::load(&file).expect("a valid configuration");
        configure(&mut config);
        let (started, start) = mpsc::channel();
        let (running, ended) = oneshot::channel();
        let thread = std::thread::spawn(move || {
            let system = actix_web::rt::System::new();
            let store = system.block_on(async {
                let node = Node::launch(config).await.expect("a node");
                let groups = node.groups().clone();
                let store = groups.store().clone();
                started.send((node.api_addr(), node.users().clone(), groups)).expect("the test waits");
                // Until nobody holds the other end; as `Node::serve` does, it follows who the others are meanwhile.
                let followed = node.groups().clone();
                tokio::select! {
                    _ = ended => {}
                    () = followed.follow_table() => {}
                }
                drop(followed);
                node.stop(false).await;
                store
            });
            drop(system);
            store.close(Duration::from_secs(30)).expect("nobody else has it");
        });
        let (addr, users, groups) = start.recv().expect("the node starts");
        let runtime = tokio::runtime::Runtime::new().expect("a runtime");
        Self { addr, users, groups, runtime, _running: Running(Some((running, thread))), _folder: folder }
    }

    /// A client that owns the namespace `name`, which nobody had before.
    fn user(&self, name: &str) -> Client {
        let new = NewUser { subject: name.to_owned(), namespace: None, credentials: None, revoke: false };
        let created = self.runtime.block_on(self.users.create(&new)).expect("a new user");
        Client::new(self.addr, Some(format!("{}:{}", created.credentials.uuid, created.credentials.key)))
    }

    fn set_limits(&self, namespace: &str, limits: &LimitsUpdate) {
        self.runtime.block_on(self.users.set_limits(namespace, limits)).expect("limits are set");
    }
}

/// See [`TestNode::user`].
fn user(name: &str) -> Client {
    let node = node();
    node.user(name).with(node)
}

fn set_limits(namespace: &str, limits: &LimitsUpdate) {
    node().set_limits(namespace, limits);
}

/// Nobody in particular.
fn anonymous() -> Client {
    let node = node();
    Client::new(node.addr, None).with(node)
}

/// Compares `body` with the file `golden/{name}.json`.
#[track_caller]
fn golden(name: &str, body: &Value) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/it/golden").join(format!("{name}.json"));
    let mut found = body.clone();
    normalize(&mut found);
    let found = serde_json::to_string_pretty(&found).expect("JSON") + "\n";
    if std::env::var_os("UPDATE_GOLDEN").is_some() {
        std::fs::write(&path, found).expect("the golden file is written");
        return;
    }
    let expected = std::fs::read_to_string(&path).unwrap_or_default();
    assert_eq!(found, expected, "{}", path.display());
}

/// Replaces what differs from run to run.
fn normalize(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(normalize),
        Value::Object(members) => {
            let measured = ["waitTime", "initTime"];
            if members.get("key").and_then(Value::as_str).is_some_and(|key| measured.contains(&key)) {
                members.insert("value".into(), "<number>".into());
            }
            for (key, value) in members {
                match (key.as_str(), &*value) {
                    ("updated" | "start" | "end" | "duration", Value::Number(_)) => *value = "<number>".into(),
                    ("build", Value::String(date)) if date.starts_with(|c: char| c.is_ascii_digit()) => {
                        *value = "<date>".into();
                    }
                    ("activationId", Value::String(id)) if id.len() == 32 => *value = "<id>".into(),
                    _ => normalize(value),
                }
            }
        }
        _ => {}
    }
}
