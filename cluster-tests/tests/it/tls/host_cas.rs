//! Running code trusts a CA that the operator has added to the host.

use std::{fs, os::unix::fs::PermissionsExt, path::Path};

use cluster_tests::{
    client::ActionOptions,
    client_command::ClientCommand,
    node::{Options, TestNode, program},
    servers::TestCa,
};
use serde_json::json;

const BUNDLE: &str = "/etc/ssl/certs/ca-certificates.crt";

/// Calls its own HTTPS server, directly and from a child process.
const MAIN: &str = "
async function main() {
    const server = require('https').createServer(identity, (_, response) => response.end('trusted'));
    await new Promise(resolve => server.listen(0, '127.0.0.1', resolve));
    const call = `fetch('https://127.0.0.1:${server.address().port}').then(response => response.text())`;
    const run = require('util').promisify(require('child_process').execFile);
    const child = await run(process.execPath, ['-e', `${call}.then(console.log)`]);
    return { own: await eval(call), child: child.stdout.trim() };
}";

/// Starts a node in a mount namespace where the host trusts only `ca`.
fn start_trusting(ca: &TestCa, folder: &Path) -> TestNode {
    let (bundle, wrapper) = (folder.join("bundle"), folder.join("whisp"));
    let mount = format!(r#"mount --bind {bundle:?} {BUNDLE} && exec "$0" "$@""#);
    let script = format!("#!/bin/sh\nexec unshare --mount sh -c '{mount}' {:?} \"$@\"\n", program());
    for (path, text) in [(&bundle, ca.pem()), (&wrapper, script)] {
        fs::write(path, text).unwrap();
        fs::set_permissions(path, fs::Permissions::from_mode(0o755)).unwrap();
    }
    TestNode::start(wrapper, Options::default())
}

#[test]
fn functions_apps_and_their_children_trust_the_hosts_cas() {
    if !whisp_testkit::host::is_privileged() || !Path::new(BUNDLE).exists() {
        whisp_testkit::skip("replacing the CA bundle needs root and Debian's layout");
        return;
    }
    let (ca, folder) = (TestCa::generate(), tempfile::tempdir().unwrap());
    let node = start_trusting(&ca, folder.path());
    let identity = ca.issue(&["127.0.0.1"]);
    let code = format!("const identity = {};{MAIN}", json!({ "cert": identity.certificate, "key": identity.key }));
    node.api().put_action("call", "nodejs:default", &code, ActionOptions::default());
    let record = node.api().invoke_to_record("call", &json!({}));
    assert_eq!(record["response"]["result"], json!({ "own": "trusted", "child": "trusted" }), "{record}");

    // The app listens, and so its deployment succeeds, only after both calls.
    let listen = "require('http').createServer((_, response) => response.end()).listen(process.env.PORT)";
    let user = ClientCommand::new(&node);
    user.write("shop/server.js", format!("{code}\nmain().then(() => {listen});"));
    user.write("shop/package.json", r#"{"scripts": {"start": "node server.js"}}"#);
    user.json(&["app", "deploy", "shop", "shop"]);
    user.json(&["app", "deploy", "shop", "shop", "--env", "NODE_OPTIONS=--no-warnings"]);
}
