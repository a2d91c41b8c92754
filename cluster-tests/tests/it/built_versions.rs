//! The dependency layers and toolchains of built versions are replicated, mounted, backed up and collected.

mod cluster;
mod prefetch;
mod slow;

use std::{fs, process::Command, time::Duration};

use base64::{Engine, engine::general_purpose::STANDARD};
use cluster_tests::{
    apps::{self, Visitor},
    archive::Zip,
    client::{ActionOptions, Api, annotation},
    node::{Options, TestNode},
    wait,
};
use protocol::built::BuildRecord;
use serde_json::{Value, json};
use whisp_testkit::channel::Channel;

const TIMEOUT: Duration = Duration::from_secs(120);
/// A Node.js of the test channel, whose major version the host must lack.
const DOWNLOADED: &str = "26.98.0";

/// Runs as an action or as a server, and tells which code, dependency and toolchain it has.
const INDEX: &str = "exports.main = () => ({ got: [LABEL, require('tiny'), process.env.TOOLCHAIN_VERSION ?? 'host'] });
    if (process.env.PORT) require('http').createServer((_, to) => to.end(JSON.stringify(exports.main()))).listen(process.env.PORT);";

/// A Node.js project with one dependency.
struct Project {
    package: Value,
}

impl Project {
    /// The dependency exports `version`. A web action serves it, because a sandbox reaches no other port of this machine.
    fn new(api: &Api, version: &str) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let package = folder.path().join("package");
        fs::create_dir(&package).unwrap();
        fs::write(package.join("package.json"), json!({ "name": "tiny", "version": version }).to_string()).unwrap();
        fs::write(package.join("index.js"), format!("module.exports = '{version}';")).unwrap();
        let tar = Command::new("tar").args(["-czf", "-", "package"]).current_dir(folder.path()).output().unwrap();
        let server = format!(
            "function main() {{
                return {{ headers: {{ 'content-type': 'application/octet-stream', host: process.env.__OW_API_HOST }}, body: '{}' }};
            }}",
            STANDARD.encode(tar.stdout)
        );
        let annotations = Some(json!([{ "key": "web-export", "value": true }]));
        api.put_action("registry", "nodejs:default", &server, ActionOptions { annotations, ..Default::default() });
        let record = api.invoke("registry", &json!({})).expect(200);
        let host = record["response"]["result"]["headers"]["host"].as_str().unwrap();
        let url = format!("{host}/api/v1/web/tester/default/registry/tiny-{version}.tgz");
        Self { package: json!({ "dependencies": { "tiny": url } }) }
    }

    fn with_downloaded_node(mut self) -> Self {
        self.package["engines"] = json!({ "node": "26" });
        self
    }

    fn files(&self, label: &str) -> Zip {
        let index = INDEX.replace("LABEL", &json!(label).to_string());
        Zip::default().file("package.json", 0o644, self.package.to_string()).file("index.js", 0o644, index)
    }

    fn action(&self, label: &str) -> Value {
        let mut body = self.app(label);
        body["annotations"].as_array_mut().unwrap().remove(0);
        // An action's interpreter is that of its kind.
        if let Some(major) = self.package["engines"]["node"].as_str() {
            body["exec"]["kind"] = json!(format!("nodejs:{major}"));
        }
        body
    }

    fn app(&self, label: &str) -> Value {
        let form = json!({ "form": "server", "command": "node index.js" });
        let mut body = apps::definition("nodejs:default", self.files(label), form);
        body["annotations"].as_array_mut().unwrap().push(json!({ "key": "whisp-plan", "value": {} }));
        body
    }

    /// Deploys the action `a` and the app `shop`, and returns the action's record.
    #[track_caller]
    fn deploy(&self, api: &Api, label: &str) -> BuildRecord {
        build(api, "shop?", &self.app(label));
        api.put("/hosts/shop", &json!({ "action": "shop" })).expect(200);
        build(api, "a?", &self.action(label))
    }
}

/// The API of `node`, with the time for a build on a busy machine.
fn api_of(node: &TestNode) -> Api {
    Api::with_timeout(node.address(), node.key(), TIMEOUT)
}

/// `target` is a name with the beginning of a query.
#[track_caller]
fn build(api: &Api, target: &str, body: &Value) -> BuildRecord {
    record_of(&api.put(&format!("/actions/{target}&build=true&overwrite=true"), body).expect(200))
}

#[track_caller]
fn record_of(action: &Value) -> BuildRecord {
    serde_json::from_value(annotation(action, "whisp-built").expect("a record").clone()).unwrap()
}

#[track_caller]
fn layer_of(record: &BuildRecord) -> String {
    record.layer.as_ref().expect("a layer").sha256.clone()
}

/// The hashes of the layer and of all packages.
#[track_caller]
fn blobs_of(record: &BuildRecord) -> Vec<String> {
    let packages = record.toolchains.iter().flat_map(|pin| &pin.packages);
    packages.map(|package| package.sha256.clone()).chain([layer_of(record)]).collect()
}

fn has_blob(node: &TestNode, sha256: &str) -> bool {
    node.data_dir().join("blobs").join(sha256).exists()
}

#[track_caller]
fn wait_for_blobs(node: &TestNode, record: &BuildRecord) {
    let blobs = blobs_of(record);
    wait::until(TIMEOUT, "the layer and the packages", || blobs.iter().all(|blob| has_blob(node, blob)));
}

#[track_caller]
fn assert_runs(api: &Api, name: &str, expected: [&str; 3]) {
    let record = api.invoke_to_record(name, &json!({}));
    assert_eq!(record["response"]["result"]["got"], json!(expected), "{record}");
}

/// Checks what [`Project::deploy`] has stored.
#[track_caller]
fn assert_serves(node: &TestNode, expected: [&str; 3]) {
    assert_runs(&api_of(node), "a", expected);
    assert_eq!(Visitor::new(node.address(), "shop").json("/")["got"], json!(expected));
}

fn channel() -> Channel {
    let channel = Channel::start();
    channel.publish_node(DOWNLOADED);
    channel
}

fn options(config: &str) -> Options {
    Options { config: format!("{}{config}", cluster_tests::cluster::RELAXED), ..Options::default() }
}
