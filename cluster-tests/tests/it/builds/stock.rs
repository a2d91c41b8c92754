//! A stock library stands in for a listed package only if that cannot be installed, and then with a warning.

use std::{fs, os::unix::fs::PermissionsExt, path::Path};

use super::*;

const PACKAGE: &str = r#"{"dependencies": {"uuid": "^8.3.0"}}"#;
const LOCKFILE: &str = r#"{"lockfileVersion": 3, "packages": {
    "": {"dependencies": {"uuid": "^8.3.0"}}, "node_modules/uuid": {"version": "8.4.0"}}}"#;
/// No check reaches this import.
const MAIN: &str = "exports.main = () => ({ version: require('uuid') });";

/// A node with a registry and a runtimes directory, and that directory.
fn start() -> (TestNode, tempfile::TempDir) {
    let runtimes = tempfile::tempdir().unwrap();
    fs::set_permissions(runtimes.path(), fs::Permissions::from_mode(0o755)).unwrap();
    (registry::start(&format!("[runtimes]\ndir = {:?}", runtimes.path())), runtimes)
}

fn write(directory: &Path, file: &str, text: &str) {
    fs::create_dir_all(directory).unwrap();
    fs::write(directory.join(file), text).unwrap();
}

/// The `version` in the result of a new container, and its warnings.
#[track_caller]
fn first_call(api: &Api, name: &str) -> Value {
    let record = api.invoke_to_record(name, &json!({}));
    assert_eq!(record["response"]["success"], true, "{record}");
    let warnings: Vec<_> = logs(&record).iter().filter_map(|line| Some(line.split_once(": warning: ")?.1)).collect();
    json!([record["response"]["result"]["version"], warnings])
}

#[track_caller]
fn create_with_warning(user: &ClientCommand, name: &str, folder: &str) {
    let created = user.run(&["action", "create", name, folder]);
    assert!(created.code == 0 && created.stderr.contains("stock libraries of other versions"), "{created:#?}");
}

#[test]
fn a_listed_package_is_installed_although_a_stock_library_has_its_major_version() {
    let (node, runtimes) = start();
    let (api, user) = (node.api(), ClientCommand::new(&node));
    let stock = runtimes.path().join("nodejs/node_modules/uuid");
    write(&stock, "package.json", r#"{"version": "8.3.2"}"#);
    write(&stock, "index.js", "module.exports = '8.3.2';");
    let locked = [("package.json", PACKAGE), ("package-lock.json", LOCKFILE), ("index.js", MAIN)];
    for (file, text) in locked {
        user.write(&format!("ids/{file}"), text);
    }
    user.ok(&["action", "create", "built", "ids"]);
    assert_eq!(first_call(&api, "built"), json!(["8.4.0", []]));
    api.put("/actions/uploaded", &action("nodejs", &zip(&locked))).expect(200);
    assert_eq!(first_call(&api, "uploaded"), json!(["8.4.0", []]));

    user.write("absent/package.json", r#"{"dependencies": {"uuid": "8.9.0"}}"#);
    user.write("absent/index.js", MAIN);
    create_with_warning(&user, "absent", "absent");
    let warning = "uuid is not installed, so imports of it get the stock library, version 8.3.2";
    assert_eq!(first_call(&api, "absent"), json!(["8.3.2", [warning]]));

    fs::remove_dir_all(stock).unwrap();
    let refused = user.run(&["action", "create", "refused", "absent"]);
    assert!(refused.code == 144 && refused.stderr.contains("index.js imports uuid"), "{refused:#?}");
}

#[test]
fn a_host_that_cannot_build_gets_the_code_with_a_warning() {
    let node = TestNode::start(program(), Options { backend: "simulated", ..Options::default() });
    let user = ClientCommand::new(&node);
    user.write("ids/package.json", PACKAGE);
    user.write("ids/index.js", MAIN);
    create_with_warning(&user, "ids", "ids");
}

mod slow {
    use super::*;

    #[test]
    fn a_python_requirement_gets_the_stock_library_only_if_its_installation_fails() {
        let (node, runtimes) = start();
        let (api, user) = (node.api(), ClientCommand::new(&node));
        let source = "import os\ndef main(args):\n    return {'path': os.environ['__WHISP_LIBRARIES']}";
        api.put("/actions/where", &action("python", source)).expect(200);
        let inside = result(&api, "where");
        let set = inside["path"].as_str().unwrap().rsplit('/').nth(1).unwrap();
        let stock = runtimes.path().join(set).join("site-packages");
        write(&stock, "tiny.py", "VERSION = 'stock'");
        write(&stock.join("tiny-0.5.dist-info"), "METADATA", "Name: tiny\nVersion: 0.5\n");

        let source = "def main(args):\n    import tiny\n    return {'version': getattr(tiny, 'VERSION', 'own')}\n";
        user.write("f/__main__.py", source);
        user.write("f/requirements.txt", "tiny\n");
        user.ok(&["action", "create", "built", "f"]);
        assert_eq!(first_call(&api, "built"), json!(["own", []]));
        user.write("f/requirements.txt", "tiny==2\n");
        create_with_warning(&user, "absent", "f");
        let warning = "tiny is not installed, so imports of it get the stock library, version 0.5";
        assert_eq!(first_call(&api, "absent"), json!(["stock", [warning]]));

        // As in OpenWhisk, code that is stored without a build installs only a `requirements.txt`.
        let project = "[project]\ndependencies = [\n  'other[extra]', # it's unused\n  \"Tiny==1\",\n]\n";
        let archive = zip(&[("__main__.py", source), ("pyproject.toml", project)]);
        api.put("/actions/uploaded", &action("python", &archive)).expect(200);
        assert_eq!(first_call(&api, "uploaded"), json!(["stock", [warning]]));
    }
}
