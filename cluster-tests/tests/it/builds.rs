//! Dependencies are installed and code is compiled when an action is deployed, or else at its first start.

mod compile_cache;
mod history;
mod imports;
mod layers;
mod registry;
mod slow;
mod small_machine;
mod stock;
mod streaming;

use base64::{Engine, engine::general_purpose::STANDARD};
use cluster_tests::{
    archive::Zip,
    client::{Api, annotation, logs},
    client_command::ClientCommand,
    node::{Options, TestNode, program},
};
use serde_json::{Value, json};

const BUILT: &str = "built action";
const PACKAGE: &str = r#"{"dependencies": {"tiny": "^1.0.0"}, "devDependencies": {"tool": "1.0.0"}}"#;
/// The registry also has tiny 1.1.0.
const LOCKFILE: &str = r#"{"lockfileVersion": 3, "packages": {
    "": {"dependencies": {"tiny": "^1.0.0"}, "devDependencies": {"tool": "1.0.0"}},
    "node_modules/tiny": {"version": "1.0.0"}, "node_modules/tool": {"version": "1.0.0", "dev": true}}}"#;
const NODE_MAIN: &str = "const fs = require('fs');
    exports.main = () => ({ tiny: require('tiny'), hasTool: fs.existsSync('node_modules/tool'),
        made: fs.existsSync('made') ? fs.readFileSync('made', 'utf8').trim() : null });";
const PYTHON_MAIN: &str = "from tiny import main\n";

fn zip(files: &[(&str, &str)]) -> String {
    files.iter().fold(Zip::default(), |zip, (name, text)| zip.file(name, 0o644, text)).code()
}

fn action(kind: &str, code: &str) -> Value {
    json!({ "exec": { "kind": format!("{kind}:default"), "code": code } })
}

/// A Node.js action with a build command, which gets the variable `GREETING`.
fn commanded(code: &str, command: &str, greeting: &str) -> Value {
    let mut body = action("nodejs", code);
    body["annotations"] = json!([{ "key": "whisp-build", "value": { "command": command } }]);
    body["parameters"] = json!([{ "key": "GREETING", "value": greeting, "init": true }]);
    body
}

/// Lets the build of a [`commanded`] action read the secret `TOKEN`.
fn with_token(mut body: Value) -> Value {
    let settings = json!({ "key": "whisp-plan", "value": { "buildSecrets": ["TOKEN"] } });
    body["annotations"].as_array_mut().unwrap().push(settings);
    body
}

fn set_secret(api: &Api, name: &str, value: &str) {
    api.put(&format!("/secrets/{name}"), &json!({ "value": value })).expect(200);
}

#[track_caller]
fn result(api: &Api, name: &str) -> Value {
    let record = api.invoke_to_record(name, &json!({}));
    assert_eq!(record["response"]["success"], true, "{record}");
    record["response"]["result"].clone()
}

#[test]
fn a_build_honours_the_lockfile_runs_once_and_shows_only_its_source() {
    let node = registry::start("[versions]\nkeep = 5");
    let (api, path) = (node.api(), "/actions/a?build=true&overwrite=true");
    let code = zip(&[("package.json", PACKAGE), ("package-lock.json", LOCKFILE), ("index.js", NODE_MAIN)]);
    let body = |greeting| commanded(&code, "echo $GREETING $(node -p \"require('tool')\") > made", greeting);
    assert_eq!(api.put(path, &body("hello")).expect(200)["exec"]["code"], code);

    // Nothing below may need the registry.
    api.delete("/actions/registry").expect(200);
    let expected = json!({ "tiny": "1.0.0", "hasTool": false, "made": "hello 1.0.0" });
    assert_eq!(result(&api, "a"), expected);
    api.put(path, &body("hello")).expect(200);
    let read_back = api.get("/actions/a").expect(200);
    assert_eq!(read_back["exec"]["code"], code);
    let copy = json!({ "exec": read_back["exec"], "annotations": read_back["annotations"] });
    api.put("/actions/a?overwrite=true", &copy).expect(200);
    let update = json!({ "limits": { "memory": 128 }, "delAnnotations": ["whisp-built"] });
    assert_eq!(api.put("/actions/a?overwrite=true", &update).expect(200)["exec"]["code"], code);
    assert_eq!((result(&api, "a"), node.log().matches(BUILT).count()), (expected.clone(), 1));

    // Another variable needs another build, which fails without the registry and stores nothing.
    let failure = api.put(path, &body("bye")).expect(400);
    assert_eq!(failure["error"], "The build failed: `npm ci --include=dev` failed with exit code 1");
    assert!(failure["output"].to_string().contains("npm error"), "{failure}");
    assert_eq!(api.get("/actions/a?code=false").expect(200)["version"], "0.0.4");

    let plain = api.put("/actions/a?overwrite=true", &action("nodejs", "function main() { return {} }")).expect(200);
    assert_eq!(annotation(&plain, "whisp-built"), None);
    api.post("/versions/a", &json!({})).expect(200);
    assert_eq!(result(&api, "a"), expected);
    assert_eq!(api.delete("/actions/a").expect(200)["exec"]["code"], code);
}

#[test]
fn a_build_that_cannot_happen_is_refused_with_its_cause() {
    let node = TestNode::start(program(), Options { backend: "simulated", ..Options::default() });
    let (api, code) = (node.api(), zip(&[("index.js", "")]));
    assert_eq!(api.get("/builds").expect(200)["available"], false);
    let mut native = commanded(&code, "make", "");
    native["exec"] = json!({ "kind": "blackbox", "image": "openwhisk/dockerskeleton", "code": code });
    let mut script = action("python", "def main(args): pass");
    script["annotations"] = json!([]);
    for (body, cause) in [
        (with_token(script), "A build secret needs"),
        (action("nodejs", &code), "builds need the process backend"),
        (commanded(&code, " ", ""), "'whisp-build' must be like"),
        (native, "needs a Node.js kind"),
        (json!({}), "needs the action's code"),
    ] {
        let refusal = api.put("/actions/a?build=true", &body).expect(400);
        assert!(refusal["error"].as_str().unwrap().contains(cause), "{refusal}");
    }
    api.get("/actions/a").expect(404);
}
