//! An npm registry and a Python index without TLS. They are a web action, because the node's API is the only port of
//! this machine that a sandbox can reach.

use std::{fs, process::Command};

use super::*;

const SERVER: &str = "function main({ files, __ow_path }) {
    const [type, body] = files[__ow_path.replace(/\\/$/, '')] ?? [];
    return type ? { headers: { 'content-type': type }, body } : { statusCode: 404 };
}";
const BINARY: &str = "application/octet-stream";
const NPM_PACKAGES: [(&str, &[&str]); 4] =
    [("tiny", &["1.0.0", "1.1.0"]), ("tool", &["1.0.0"]), ("stamped", &["1.0.0"]), ("uuid", &["8.4.0", "8.5.0"])];

/// A node with the further `config`, whose registries have `tiny` and, for npm, `tool`, `stamped` and `uuid`.
/// Deleting the action `registry` takes them away.
pub fn start(config: &str) -> TestNode {
    let mut node = TestNode::start(program(), Options::default());
    let source = "function main() { return { url: process.env.__OW_API_HOST, namespace: process.env.__OW_NAMESPACE } }";
    node.api().put("/actions/host", &action("nodejs", source)).expect(200);
    let host = result(&node.api(), "host");
    let (url, namespace) = (host["url"].as_str().unwrap(), host["namespace"].as_str().unwrap());
    let base = format!("{url}/api/v1/web/{namespace}/default/registry");

    let link = r#"<!DOCTYPE html><a href="tiny-1-py3-none-any.whl">tiny</a>"#;
    let mut files = json!({
        "/pip/tiny": ["text/html", link],
        "/pip/tiny/tiny-1-py3-none-any.whl": [BINARY, STANDARD.encode(crate::code_cache::wheel())],
    });
    for (name, versions) in NPM_PACKAGES {
        let mut document = json!({ "name": name, "dist-tags": { "latest": versions.last() } });
        for version in versions {
            let path = format!("/npm/{name}/-/{name}-{version}.tgz");
            let dist = json!({ "tarball": format!("{base}{path}") });
            document["versions"][version] = manifest(name, version);
            document["versions"][version]["dist"] = dist;
            files[path] = json!([BINARY, STANDARD.encode(tarball(name, version))]);
        }
        files[format!("/npm/{name}")] = json!(["application/json", document]);
    }
    let mut body = action("nodejs", SERVER);
    body["parameters"] = json!([{ "key": "files", "value": files }]);
    body["annotations"] = json!([{ "key": "web-export", "value": true }]);
    node.api().put("/actions/registry", &body).expect(200);

    node.stop();
    node.configure(&format!(
        "[containers]\nnpm_registry_url = '{base}/npm/'\npip_index_url = '{base}/pip'\n{config}\n"
    ));
    node.start_again();
    node
}

/// `stamped` writes a random `stamp` and 1 MB of `data` whenever it is installed.
fn manifest(name: &str, version: &str) -> Value {
    let mut manifest = json!({ "name": name, "version": version });
    if name == "stamped" {
        manifest["scripts"] = json!({ "install": "head -c 1000000 /dev/urandom > data && sha256sum data > stamp" });
    }
    manifest
}

/// A package that exports its version.
fn tarball(name: &str, version: &str) -> Vec<u8> {
    let folder = tempfile::tempdir().unwrap();
    let package = folder.path().join("package");
    fs::create_dir(&package).unwrap();
    fs::write(package.join("package.json"), manifest(name, version).to_string()).unwrap();
    fs::write(package.join("index.js"), format!("module.exports = '{version}';")).unwrap();
    let tar = Command::new("tar").args(["-czf", "-", "package"]).current_dir(folder.path()).output().unwrap();
    assert!(tar.status.success(), "{tar:?}");
    tar.stdout
}
