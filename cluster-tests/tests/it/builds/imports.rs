//! A function gets the files, packages and workspace members that it imports from its project.

mod slow;

use std::io::Cursor;

use super::*;

/// Writes `files`, which has a line `NAME: TEXT` for each. `\n` is a line break in the text.
fn write(user: &ClientCommand, files: &str) {
    for line in files.lines().map(str::trim).filter(|line| !line.is_empty()) {
        let (name, text) = line.split_once(':').unwrap();
        user.write(name, text.trim().replace("\\n", "\n") + "\n");
    }
}

/// Deploys each `NAME: PATH` of `functions`. Returns the names of those that were written, and the standard error.
#[track_caller]
fn deploy(user: &ClientCommand, functions: &[&str]) -> (Vec<String>, String) {
    let actions = Vec::from_iter(functions.iter().map(|it| it.replace(": ", ": {function: ") + "}")).join(", ");
    user.write("manifest.yaml", format!("packages: {{default: {{actions: {{{actions}}}}}}}"));
    let finished = user.run(&["deploy", "--json"]);
    assert_eq!(finished.code, 0, "{finished:#?}");
    let report: Value = serde_json::from_str(&finished.stdout).unwrap();
    let names = report["changes"].as_array().unwrap().iter().map(|change| change["name"].as_str().unwrap().to_owned());
    (names.collect(), finished.stderr)
}

fn uploaded_names(api: &Api, name: &str) -> Vec<String> {
    let code = api.get(&format!("/actions/{name}")).expect(200)["exec"]["code"].take();
    let archive = ::zip::ZipArchive::new(Cursor::new(STANDARD.decode(code.as_str().unwrap()).unwrap())).unwrap();
    archive.file_names().map(|name| name.unwrap().into_owned()).collect()
}

#[test]
fn functions_get_their_files_and_share_their_locked_packages() {
    let node = registry::start("");
    let (api, user) = (node.api(), ClientCommand::new(&node));
    user.write("package.json", PACKAGE);
    user.write("package-lock.json", LOCKFILE);
    write(
        &user,
        r".gitignore: generated\n*secret*
        generated/rate.json: 3
        secrets.json: {}
        .env: TOKEN=1
        lib/version.js: module.exports = require('tiny');
        f/a.js: function main() { return { tiny: require('../lib/version'), rate: require('../generated/rate.json') } }
        f/b.js: import tiny from 'tiny'; export const main = () => ({ tiny });
        f/careless.js: exports.main = () => ({ lost: require('./lost') });
        f/plain.js: function main() { return {} }
        requirements.txt: tiny
        lib/rates.py: RATE = 3
        f/c.py: def main(args):\n    import tiny\n    from lib.rates import RATE\n    return {'rate': RATE}",
    );
    let functions = ["a: f/a.js", "b: f/b.js", "c: f/c.py", "careless: f/careless.js", "plain: f/plain.js"];
    let (_, printed) = deploy(&user, &functions);
    let expected = [json!({ "tiny": "1.0.0", "rate": 3 }), json!({ "tiny": "1.0.0" }), json!({ "rate": 3 })];
    assert_eq!(["a", "b", "c"].map(|name| result(&api, name)), expected);
    let layer = |name: &str| {
        let action = api.get(&format!("/actions/{name}?code=false")).expect(200);
        annotation(&action, "whisp-built").unwrap()["layer"]["sha256"].as_str().unwrap().to_owned()
    };
    assert_eq!(layer("a"), layer("b"));
    assert_eq!(api.get("/actions/plain").expect(200)["exec"]["code"], "function main() { return {} }\n");

    println!("each import that will fail is named, and one of a secret is refused");
    write(&user, "f/leaky.js: exports.main = () => require('../secrets.json');");
    let refusal = user.fails(2, &["action", "create", "leaky", "f/leaky.js"]);
    assert!(refusal.contains("f/leaky.js:1 names `secrets.json`"), "{refusal}");
    assert!(printed.contains("f/careless.js:1: the import `./lost` is not a file of the project"), "{printed}");
    let names = uploaded_names(&api, "a");
    assert!(!names.iter().any(|name| name.contains("secrets") || name.contains(".env")), "{names:?}");

    println!("a change redeploys only the functions that import it");
    let builds = node.log().matches(BUILT).count();
    assert_eq!((deploy(&user, &functions).0.len(), node.log().matches(BUILT).count()), (0, builds));
    write(&user, "generated/rate.json: 4\nlib/unused.js: 1");
    assert_eq!(deploy(&user, &functions).0, ["a"]);

    println!("`action create` does the same, and an export deploys again");
    user.ok(&["action", "create", "single", "f/a.js"]);
    assert_eq!(result(&api, "single"), json!({ "tiny": "1.0.0", "rate": 4 }));
    api.delete("/actions/careless").expect(200);
    user.ok(&["export", "copy"]);
    api.delete("/actions/single").expect(200);
    user.ok(&["deploy", "copy"]);
    assert_eq!(result(&api, "single")["rate"], 4);
}

/// The registry has a package `tool` too.
#[test]
fn a_member_of_a_workspace_never_comes_from_the_registry() {
    let node = registry::start("");
    let (api, user) = (node.api(), ClientCommand::new(&node));
    write(
        &user,
        r#"package.json: {"workspaces": ["packages/*", "functions/*"]}
        packages/tool/package.json: {"name": "tool", "version": "0.1.0", "private": true}
        packages/tool/index.js: module.exports = 'ours';
        functions/orders/package.json: {"name": "orders", "dependencies": {"tool": "*", "tiny": "1.0.0"}}
        functions/orders/index.js: exports.main = () => ({ tool: require('tool'), tiny: require('tiny') });"#,
    );
    deploy(&user, &["orders: functions/orders"]);
    assert_eq!(result(&api, "orders"), json!({ "tool": "ours", "tiny": "1.0.0" }));

    let refused = |arguments: &[&str], cause: &str| {
        let finished = user.run(arguments);
        assert!(finished.code != 0 && finished.stderr.contains(cause), "{finished:#?}");
    };
    let build = ["-a", "whisp-build", r#"{"command": "true"}"#];
    refused(&[&["action", "create", "alone", "functions/orders"], &build[..]].concat(), "member of the workspace");
    write(&user, "functions/orders/server.js: require('http').createServer().listen(process.env.PORT);");
    refused(&["app", "deploy", "alone", "functions/orders"], "member of the workspace");

    write(&user, r#"functions/orders/package.json: {"name": "orders", "dependencies": {"tool": "^1", "tiny": "1"}}"#);
    refused(&["deploy"], "would come from the registry");
    refused(&["deploy", "--no-check"], "would come from the registry");
    refused(&["action", "update", "orders", "functions/orders"], "would come from the registry");
    assert_eq!(result(&api, "orders")["tool"], "ours");
}
