//! Builds at their limits, in a cluster, and with packages from the public registries.

use std::{process::Command, time::Duration};

use cluster_tests::{
    apps::{Visitor, definition},
    cluster::{Cluster, RELAXED},
};

use super::*;
use crate::code_cache::assert_is_installed;

const LOCAL_MAIN: &str = "exports.main = () => ({ made: require('fs').readFileSync('made', 'utf8') });";

fn patient(node: &TestNode) -> Api {
    Api::with_timeout(node.address(), node.key(), Duration::from_secs(300))
}

#[test]
fn a_build_ends_at_each_limit() {
    let config = "[builds]\nmemory = '256MB'\nscratch = '256MB'\ntimeout = '15s'\nmax_output = '1MB'\n".to_owned();
    let node = TestNode::start(program(), Options { config, ..Options::default() });
    let (api, code) = (patient(&node), zip(&[("index.js", "")]));
    for (command, cause) in [
        ("sleep 600", "stopped after the time limit of 15 s"),
        ("tail /dev/zero", "stopped at the memory limit"),
        ("cat /dev/zero > large", "No space left on device"),
        ("head -c 2000000 /dev/urandom > large", "exceeds 1 MB zipped (builds.max_output)"),
    ] {
        let failure = api.put("/actions/a?build=true", &commanded(&code, command, "")).expect(400);
        assert!(failure["output"].to_string().contains(cause), "{failure}");
        for (setting, program) in [("builds.memory", "tail"), ("builds.scratch", "cat")] {
            assert_eq!(failure["error"].to_string().contains(setting), command.starts_with(program), "{failure}");
        }
    }
    api.get("/actions/a").expect(404);
}

#[test]
fn every_node_and_a_restored_backup_run_the_same_large_output() {
    let mut cluster = Cluster::start_like(program(), 3, Options { config: RELAXED.to_owned(), ..Options::default() });
    let code = zip(&[("index.js", LOCAL_MAIN)]);
    // The output is larger than any code that a client could send.
    let body = commanded(&code, "head -c 60000000 /dev/urandom > large && sha256sum large > made", "");
    patient(&cluster.nodes[0]).put("/actions/a?build=true", &body).expect(200);
    let made = result(&cluster.nodes[0].api(), "a");
    for node in &cluster.nodes {
        assert_eq!(result(&node.api(), "a"), made);
        assert_eq!(node.api().get("/actions/a").expect(200)["exec"]["code"], code);
    }

    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("backup");
    cluster.nodes[1].command(&["cluster", "backup", file.to_str().unwrap()]);
    cluster.nodes.iter_mut().for_each(TestNode::kill);
    let mut restored = TestNode::start_on(program(), Options::default(), |data_dir| {
        let mut restore = Command::new(program());
        assert!(
            restore.args(["cluster", "restore"]).arg(&file).arg("--data-dir").arg(data_dir).status().unwrap().success()
        );
    });
    restored.use_key(cluster.nodes[0].key());
    assert_eq!(result(&restored.api(), "a"), made);
}

#[test]
fn typescript_runs_with_its_own_line_numbers_and_survives_an_export() {
    let node = TestNode::start(program(), Options::default());
    let (api, user) = (node.api(), ClientCommand::new(&node));
    let single = "interface Result {\n  stack?: string;\n}\nfunction main(): Result {\n  return { stack: new Error().stack };\n}\n";
    user.write("single.ts", single);
    user.ok(&["action", "create", "single", "single.ts"]);
    assert!(result(&api, "single")["stack"].as_str().unwrap().contains("/single.ts:5:"));
    let exec = &api.get("/actions/single").expect(200)["exec"];
    assert_eq!((&exec["code"], &exec["binary"]), (&json!(single), &json!(false)));

    user.write("folder/package.json", r#"{"type": "module", "main": "src/a.ts", "dependencies": {"ms": "2.1.3"}}"#);
    user.write("folder/src/b.ts", "type Text = string;\n\nexport const stack = (): Text => new Error().stack!;");
    let entry = "import ms from 'ms';\nimport { stack } from './b';\nconst day: number = await ms('1d');\n\
                 export const main = () => ({ day, stack: stack() });";
    user.write("folder/src/a.ts", entry);
    user.ok(&["action", "create", "folder", "folder"]);
    let returned = result(&api, "folder");
    assert!(
        returned["day"] == 86_400_000 && returned["stack"].as_str().unwrap().contains("/src/b.ts:3:"),
        "{returned}"
    );

    user.write("wrong.ts", "const a: = 1");
    let failed = user.run(&["action", "update", "single", "wrong.ts"]);
    assert!(failed.code != 0 && failed.stderr.contains("wrong.ts:1:9"), "{failed:#?}");

    user.ok(&["export", "exported"]);
    user.ok(&["action", "delete", "single"]);
    user.ok(&["deploy", "-p", "exported"]);
    assert!(result(&api, "single")["stack"].is_string());
    assert_eq!(user.json(&["deploy", "-p", "exported"])["changes"], json!([]));
}

/// Builds and deploys the app `name`, and returns the size of the output.
fn deploy_app(node: &TestNode, name: &str, kind: &str, files: &[(&str, &str)], app: Value) -> u64 {
    let files = files.iter().fold(Zip::default(), |zip, (name, text)| zip.file(name, 0o644, text));
    let mut body = definition(&format!("{kind}:default"), files, app);
    body["parameters"] = json!([{ "key": "VITE_GREETING", "value": "hello from the build" }]);
    let api = patient(node);
    let stored = api.put(&format!("/actions/{name}?build=true"), &body).expect(200);
    api.post(&format!("/rollouts/{name}?version=0.0.1"), &json!({})).expect(200);
    api.put(&format!("/hosts/{name}"), &json!({ "action": name })).expect(200);
    annotation(&stored, "whisp-built").unwrap()["size"].as_u64().unwrap()
}

#[test]
fn apps_get_their_build_script_their_start_tool_and_their_server() {
    let node = TestNode::start(program(), Options::default());
    let page = |name| Visitor::new(node.address(), name).get("/").text().unwrap();

    let package = r#"{"scripts": {"build": "vite build"}, "devDependencies": {"vite": "7"}}"#;
    let files = [("package.json", package), ("index.html", "<h1>%VITE_GREETING%</h1>")];
    let size = deploy_app(&node, "site", "nodejs", &files, json!({ "form": "static", "static": { "dir": "dist" } }));
    assert!(page("site").contains("hello from the build") && size < 4096, "{size} bytes");

    let package = r#"{"scripts": {"start": "tsx a.ts"}, "devDependencies": {"tsx": "4"}}"#;
    let server = "require('http').createServer((_: unknown, out: any) => out.end('tsx')).listen(process.env.PORT);";
    let files = [("package.json", package), ("a.ts", server)];
    deploy_app(&node, "tool", "nodejs", &files, json!({ "form": "server", "command": "npm start" }));
    assert_eq!(page("tool"), "tsx");

    let files = [("src/a.ts", "export default { fetch: (): Response => new Response('fetch') };")];
    deploy_app(&node, "fetch", "nodejs", &files, json!({ "form": "fetch", "entry": "src/a.ts" }));
    assert_eq!(page("fetch"), "fetch");

    let source = "def app(environ, start):\n    start('200 OK', [])\n    return [b'wsgi']\n";
    deploy_app(&node, "wsgi", "python", &[("a.py", source)], json!({ "form": "wsgi", "entry": "a:app" }));
    assert_eq!(page("wsgi"), "wsgi");
}

#[test]
fn the_client_builds_and_only_a_failed_compilation_stops_it() {
    let node = registry::start("");
    let (api, user) = (node.api(), ClientCommand::new(&node));
    user.write("py/__main__.py", PYTHON_MAIN);
    user.write("py/pyproject.toml", "[project]\nname = 'a'\ndependencies = ['tiny']\n");
    user.write("manifest.yaml", "packages:\n  p:\n    actions:\n      py:\n        function: py\n");
    user.ok(&["deploy"]);
    assert_is_installed(&result(&api, "p/py")["module"]);
    assert_eq!(user.json(&["deploy"])["changes"], json!([]));

    user.write("bundled/index.js", "exports.main = () => ({ ran: true });");
    user.write("bundled/package.json", r#"{"dependencies": {"absent": "1"}}"#);
    let warned = user.run(&["action", "create", "bundled", "bundled"]);
    assert_eq!(warned.code, 0, "{warned:#?}");
    assert!(warned.stderr.contains("E404") && warned.stderr.contains("stored without its dependencies"), "{warned:#?}");
    let record = api.invoke_to_record("bundled", &json!({}));
    assert_eq!(record["response"]["result"]["ran"], true, "{record}");
    assert!(logs(&record)[0].contains("the dependencies in package.json were not installed"), "{record}");

    // This registry has no esbuild.
    user.write("typed.ts", "export const main = (): object => ({});");
    let failed = user.run(&["action", "create", "typed", "typed.ts"]);
    assert!(failed.code != 0 && failed.stderr.contains("The build failed: `npm install esbuild"), "{failed:#?}");
    api.get("/actions/typed").expect(404);
}

#[test]
fn without_a_build_the_first_start_installs_from_registries_without_tls() {
    let node = registry::start("");
    let api = node.api();
    let code = zip(&[("shop/package.json", PACKAGE), ("shop/index.js", NODE_MAIN)]);
    api.put("/actions/node", &action("nodejs", &code)).expect(200);
    assert_eq!(result(&api, "node"), json!({ "tiny": "1.1.0", "hasTool": false, "made": null }));
    api.put("/actions/python", &action("python", &zip(&[("__main__.py", PYTHON_MAIN), ("requirements.txt", "tiny")])))
        .expect(200);
    assert_is_installed(&result(&api, "python")["module"]);
    assert_eq!(node.log().matches(BUILT).count(), 0);
}
