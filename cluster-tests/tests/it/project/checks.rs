//! P15: a deployment replaces no working function with one that cannot load, and keeps the versions that it replaces.

use cluster_tests::{
    client::{ActionOptions, Api},
    client_command::ClientCommand,
    feeds::{TIMEOUT, dev_options},
    node::Options,
    wait::until,
};
use serde_json::{Value, json};

use super::{deploy::edit, snapshot, start};

const STARTS: &str = "node_container_starts_total";
const MANIFEST: &str = "packages:
  p:
    inputs: {DB: {value: one, init: true}}
    actions:
      a: {function: a.js}
      b: {function: b.js}
";
const BROKEN: &str = "function main( {";

/// A function that loads only if `variable` has `value`, and returns that.
fn needing(variable: &str, value: &str) -> String {
    format!(
        "const value = process.env.{variable};\nif (value !== '{value}') throw new Error('no ' + value);\n\
         function main() {{ return {{ value }}; }}"
    )
}

fn write_project(user: &ClientCommand) {
    user.write("manifest.yaml", MANIFEST);
    user.write("a.js", "function main() { return { value: 1 }; }");
    user.write("b.js", needing("DB", "one"));
}

#[track_caller]
fn value(api: &Api, name: &str) -> Value {
    api.post(&format!("/actions/{name}?blocking=true&result=true"), &json!({})).expect(200)["value"].take()
}

/// Returns stderr.
#[track_caller]
fn expect(user: &ClientCommand, command: &str, code: i32, text: &str) -> String {
    let finished = user.run(&command.split(' ').collect::<Vec<_>>());
    assert!(finished.code == code && finished.stderr.contains(text), "{finished:#?}");
    finished.stderr
}

#[test]
fn a_function_that_cannot_load_replaces_nothing() {
    let (node, user) = start(Options::default());
    let api = node.api();
    write_project(&user);
    user.ok(&["deploy"]);
    user.ok(&["deploy"]);
    assert_eq!(node.metric(STARTS), 2.0, "each function is checked once");
    assert!(api.all_activations().is_empty());
    let before = snapshot(&api);

    println!("a syntax error in the second of two changed functions");
    user.write("a.js", "function main() { return { value: 2 }; }");
    user.write("b.js", BROKEN);
    assert!(expect(&user, "deploy", 1, "p/b cannot load, so nothing was changed").contains("SyntaxError"));
    expect(&user, "action update p/b b.js --check", 1, "SyntaxError");

    println!("a package's input that breaks an unchanged function");
    user.write("b.js", needing("DB", "one"));
    edit(&user, "one", "two");
    expect(&user, "deploy", 1, "no two");

    println!("a secret, which the error must not show");
    api.put("/secrets/TOKEN", &json!({ "value": "made-up-word" })).expect(200);
    edit(&user, "b.js", "b.js, secrets: [TOKEN]");
    user.write("b.js", needing("TOKEN", "other"));
    let refusal = expect(&user, "deploy", 1, "p/b cannot load");
    assert!(!refusal.contains("made-up-word") && !refusal.contains("no undefined"), "{refusal}");
    assert_eq!(snapshot(&api), before);

    println!("code and an input that work only together");
    user.write("b.js", needing("DB", "two"));
    user.ok(&["deploy"]);
    assert_eq!(value(&api, "p/b"), "two");

    println!("an unchecked deployment can be rolled back");
    user.write("a.js", BROKEN);
    user.ok(&["deploy", "--no-check"]);
    api.post("/actions/p/a?blocking=true", &json!({})).expect(502);
    user.ok(&["action", "rollback", "p/a"]);
    assert_eq!(value(&api, "p/a"), 2);
}

#[test]
fn a_single_write_checks_only_code_that_looks_broken() {
    let (node, user) = start(Options::default());
    let api = node.api();
    user.write("a.js", "function main() { return { value: 1 }; }");
    user.ok(&["action", "create", "a", "a.js"]);
    assert_eq!(node.metric(STARTS), 0.0);
    for (source, file, code, cause) in [
        ("a.js", "a.js", BROKEN, "SyntaxError"),
        ("a.js", "a.js", "function handler() {}", "main"),
        ("a.py", "a.py", "def main(args):\nreturn {}\n", "IndentationError"),
        ("f", "f/__main__.py", "def handler(args):\n    return {}\n", "cannot import name 'main'"),
    ] {
        user.write(file, code);
        assert!(expect(&user, &format!("action update a {source}"), 1, "nothing was stored").contains(cause), "{code}");
    }
    user.write("a.js", "require('absent'); function main() { return {}; }");
    assert!(expect(&user, "action update a a.js", 1, "nothing was stored").contains("Cannot find module"));
    assert_eq!(value(&api, "a"), 1);

    println!("the runtime has the last word");
    user.write("a.js", "globalThis['ma' + 'in'] = () => ({ value: 2 });");
    user.ok(&["action", "update", "a", "a.js"]);
    assert_eq!(value(&api, "a"), 2);

    user.write("a.js", BROKEN);
    user.ok(&["action", "update", "a", "a.js", "--no-check"]);
    api.post("/actions/a?blocking=true", &json!({})).expect(502);
}

#[test]
fn default_history_yields_to_the_quota() {
    let (node, user) = start(dev_options());
    let api = node.api();
    let code = |letter: &str, kilobytes: usize| format!("// {}", letter.repeat(kilobytes << 10));
    let versions = || api.get("/versions/p/a").expect(200).as_array().unwrap().len();
    node.command(&["limits", "quota", "tester", "--storage", "350 KB"]);
    write_project(&user);
    for letter in ["a", "b", "c", "d"] {
        user.write("a.js", code(letter, 100));
        user.ok(&["deploy"]);
    }
    assert_eq!(versions(), 3);

    let put = |kilobytes| {
        api.put("/actions/other", &json!({ "exec": { "kind": "nodejs:default", "code": code("e", kilobytes) } }))
    };
    put(300).expect(403);
    assert_eq!(versions(), 3, "a write that cannot fit deletes nothing");
    put(100).expect(200);
    assert_eq!(versions(), 2);
    user.ok(&["action", "rollback", "p/a"]);
    assert!(api.get("/actions/p/a").expect(200)["exec"]["code"] == code("c", 100));
}

#[test]
fn functions_get_defaults_that_the_namespace_allows_and_a_lower_limit_names_them() {
    let (node, user) = start(Options::default());
    let api = node.api();
    let set_limits = |flags: &str| {
        let data_dir = node.data_dir();
        expect(&user, &format!("limits set tester {flags} --data-dir {}", data_dir.display()), 0, "")
    };
    assert_eq!(set_limits("--maxActionMemory 192 --minActionTimeout 2m"), "");
    write_project(&user);
    user.ok(&["deploy"]);
    let limits = api.get("/actions/p/a").expect(200)["limits"].take();
    assert_eq!([&limits["memory"], &limits["timeout"], &limits["logs"]], [192, 120_000, 10]);
    assert_eq!(value(&api, "p/a"), 1);

    let cause = "memory size 192 MB exceeds allowed threshold of 128 MB";
    let warnings = set_limits("--maxActionMemory 128");
    for name in ["a", "b"] {
        assert!(warnings.contains(&format!("/tester/p/{name} cannot run with its own limits: {cause}")), "{warnings}");
    }
    expect(&user, "action update p/a a.js --check", 144, cause);
    user.write("a.js", "function main() { return { value: 2 }; }");
    expect(&user, "deploy", 144, cause);
    user.ok(&["action", "update", "p/a", "--memory", "128"]);
    assert_eq!(value(&api, "p/a"), 1);
}

mod slow {
    use super::*;

    #[test]
    fn what_breaks_nothing_still_deploys_but_a_busy_node_refuses() {
        let (node, user) = start(Options { memory: "256MB", ..Options::default() });
        let api = node.api();
        write_project(&user);
        edit(&user, "one", "unset");
        edit(
            &user,
            "    actions:",
            "    dependencies: {bound: {location: /tester/p, inputs: {DB: {value: one, init: true}}}}\n    actions:",
        );
        edit(&user, "a.js", "a.js, annotations: {invoker-resources: [gpu]}");
        assert!(expect(&user, "deploy", 0, "except through the binding bound").contains("p/a is not checked"));
        user.write("b.js", needing("DB", "one") + "\n");
        expect(&user, "deploy", 0, "neither can the version that is in service");
        assert_eq!(value(&api, "bound/b"), "one");

        let endless = "function main() { return new Promise((end) => setTimeout(end, 600000)); }";
        api.put_action("endless", "nodejs:default", endless, ActionOptions::default());
        api.fire("endless", &json!({}));
        until(TIMEOUT, "the node is full", || node.busy("endless") == 1);
        user.write("b.js", needing("DB", "one"));
        let before = snapshot(&api);
        expect(&user, "deploy", 1, "p/b cannot be checked now. The node has no room");
        assert_eq!(snapshot(&api), before);
        expect(&user, "deploy --no-check", 0, "");
        expect(&user, "action create late b.js --check", 1, "cannot be checked, so nothing was stored");
        assert_eq!(api.get("/actions/late").status, 404);
    }

    #[test]
    fn a_function_is_built_once_and_a_failed_build_changes_nothing() {
        let (node, user) = start(Options::default());
        let api = node.api();
        write_project(&user);
        user.write(
            "b/index.js",
            "exports.main = () => ({ value: require('fs').readFileSync(__dirname + '/made', 'utf8') });",
        );
        edit(
            &user,
            "b.js",
            "b, annotations: {whisp-build: {command: 'printenv DB | grep -q one && date +%s%N | tee made'}}",
        );
        let printed = expect(&user, "deploy", 0, "");
        let made = value(&api, "p/b");
        assert!(printed.contains(made.as_str().unwrap()), "the checked output is stored: {printed}");

        let before = snapshot(&api);
        edit(&user, "value: one", "value: two");
        expect(&user, "deploy --no-cache", 144, "nothing was changed");
        assert_eq!(snapshot(&api), before);

        println!("a restoration builds nothing");
        edit(&user, "value: two", "value: one");
        edit(
            &user,
            "    actions:",
            "    triggers: {t: {feed: /whisk.system/alarms/alarm, inputs: {cron: wrong}}}\n    actions:",
        );
        assert!(user.run(&["deploy", "--no-cache"]).stderr.contains("restored action p/b"));
        assert_eq!(value(&api, "p/b"), made);
    }

    #[test]
    fn an_update_fails_if_its_code_needs_a_package_that_cannot_be_installed() {
        let (node, user) = start(Options::default());
        user.write("f/requirements.txt", "--no-index\nabsent\n");
        user.write("f/__main__.py", "def main(args):\n    return {'value': 1}\n");
        expect(&user, "action create f f", 0, "stored without its dependencies");
        for code in ["import absent\ndef main(args):\n    return {}\n", "def main(args):\n    import absent\n"] {
            user.write("f/__main__.py", code);
            expect(&user, "action update f f", 144, "needs packages that cannot be installed");
        }
        assert_eq!(value(&node.api(), "f"), 1);
        expect(&user, "action update f f --no-check", 0, "stored without its dependencies");
    }

    #[test]
    fn a_dry_run_refuses_a_kind_without_a_compiler() {
        let (node, user) = start(Options::default());
        user.write("a.swift", "func main(args: Any) -> Any { return args }\n");
        user.write("manifest.yaml", "packages: {p: {actions: {a: {function: a.swift}}}}");
        let dry_run = user.run(&["deploy", "--dry-run"]);
        let is_built = user.run(&["action", "create", "a", "a.swift"]).code == 0;
        assert_eq!(dry_run.stderr.contains("cannot build source code for `swift:"), !is_built, "{dry_run:#?}");
        node.api().get("/packages/p").expect(404);
    }
}
