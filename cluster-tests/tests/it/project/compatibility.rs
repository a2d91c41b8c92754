//! Projects that were written for other tools and hosts.

use cluster_tests::{client_command::ClientCommand, feeds::dev_options, node::Options};
use serde_json::json;

use super::{changes, snapshot, start};

/// The problems of a project that the command refuses, one per line.
fn problems(user: &ClientCommand, arguments: &[&str]) -> String {
    let finished = user.run(arguments);
    assert_eq!((finished.code, finished.stdout.as_str()), (1, ""), "{finished:#?}");
    finished.stderr
}

#[test]
fn a_function_never_runs_on_another_version_than_it_names() {
    let (node, user) = start(dev_options());
    user.write(
        "manifest.yaml",
        "packages:
  p:
    actions:
      a: {code: x, runtime: 'nodejs:10'}
      b: {code: x, runtime: 'nodejs:10'}
      c: {code: x, runtime: 'python:3'}
      d: {code: x, runtime: 'nodejs:18'}
",
    );
    let refused = problems(&user, &["deploy", "--strict"]);
    assert!(refused.contains("has 2 problems") && refused.contains("write `nodejs:default`, or "), "{refused}");
    assert_eq!(snapshot(&node.api()), json!({}));

    let refused = problems(&user, &["deploy"]);
    assert!(refused.contains("no runtime `nodejs:10`") && !refused.contains("no runtime `python:3`"), "{refused}");

    user.write("old/index.js", "exports.main = () => ({});");
    user.write("old/.nvmrc", "18");
    assert!(user.fails(1, &["action", "create", "old", "old"]).contains(".nvmrc asks for 18, but"));
    user.write("manifest.yaml", "packages: {p: {actions: {a: {function: old, runtime: 'nodejs:default'}}}}");
    assert!(problems(&user, &["deploy"]).contains(".nvmrc asks for 18, but"));

    let actions = "{a: {function: old, runtime: 'nodejs:18'}, b: {code: x, runtime: 'python:3'}}";
    user.write("manifest.yaml", format!("packages: {{p: {{actions: {actions}}}}}"));
    user.ok(&["deploy"]);
    let stored = snapshot(&node.api());
    let kinds = ["a", "b"].map(|name| stored[format!("actions/p/{name}")]["exec"]["kind"].clone());
    assert_eq!(kinds, ["nodejs:18", "python:3.10"]);
    assert_eq!(changes(&user, &["deploy"]), [""; 0]);
}

#[test]
fn the_deployment_file_is_named_and_compared_with_wskdeploys() {
    let (_node, user) = start(dev_options());
    user.write("fn/project.yml", "packages: [{name: p}]");
    assert!(user.fails(1, &["deploy", "-p", "fn"]).contains("the project.yml of DigitalOcean Functions"));
    user.write("fn/manifest.yaml", "packages: {p: }");
    let check = |flags: &[&str], file: Option<&str>, warning: Option<&str>| {
        let report = user.json(&[&["deploy", "--dry-run"], flags].concat());
        let warnings = report["warnings"].as_array().unwrap();
        assert_eq!((report["deploymentFile"].as_str(), warnings.len()), (file, warning.iter().len()), "{report}");
        assert!(warning.is_none_or(|text| warnings[0].as_str().unwrap().contains(text)), "{report}");
    };
    let manifest = ["-m", "fn/manifest.yaml"];
    check(&manifest, None, None);
    user.write("deployment.yml", "packages: {p: }");
    assert!(user.fails(1, &["deploy", "-m", "fn/manifest.yaml"]).contains("deployment.yml: this file does not apply"));
    user.write("fn/deployment.yaml", "packages: {p: }");
    check(&manifest, Some("fn/deployment.yaml"), Some("wskdeploy would read `deployment.yml`"));
    check(&["-m", "fn/manifest.yaml", "-d", "fn/deployment.yaml"], Some("fn/deployment.yaml"), None);
    check(&["-m", "fn/manifest.yaml", "-p", "./fn"], Some("fn/deployment.yaml"), None);
    std::fs::remove_file(user.home().join("deployment.yml")).unwrap();
    check(&manifest, Some("fn/deployment.yaml"), Some("wskdeploy would not read it"));
    assert_eq!(user.run(&["deploy", "-p", "fn"]).stderr, "using the deployment file fn/deployment.yaml\n");
}

#[test]
fn a_dry_run_finds_the_actions_that_the_host_would_refuse() {
    let (node, user) = start(Options { backend: "process", ..dev_options() });
    user.write("a.rs", "fn main() {}\n");
    let manifest = |code: &str, warm: u32, kept: u32| {
        let annotations = format!("{{min-warm: {warm}, keep-versions: {kept}}}");
        format!("packages:\n p:\n  actions:\n   a: {{{code}, annotations: {annotations}}}")
    };
    user.write("manifest.yaml", manifest("function: a.rs", 101, 51));
    let refused = problems(&user, &["deploy", "--dry-run"]);
    for cause in ["cannot compile source code for `rust:1.34`", "'min-warm' must be", "'keep-versions' must be"] {
        assert!(refused.contains(cause), "{refused}");
    }
    assert_eq!(problems(&user, &["deploy"]), refused);
    assert_eq!(snapshot(&node.api()), json!({}));
    // The host draws the same lines.
    for (key, value) in [("min-warm", 101), ("keep-versions", 51)] {
        let exec = json!({ "kind": "go:default", "code": "#!/bin/sh" });
        node.api()
            .put("/actions/b", &json!({ "exec": exec, "annotations": [{ "key": key, "value": value }] }))
            .expect(400);
    }
    user.write("manifest.yaml", manifest("code: '#!/bin/sh', runtime: rust", 0, 50));
    user.ok(&["deploy", "--no-check"]);
}

#[test]
fn a_param_with_an_equals_sign_is_pointed_out() {
    let (node, user) = start(dev_options());
    user.write("manifest.yaml", "packages: {p: {inputs: {token: x}}}");
    user.ok(&["deploy"]);
    let before = snapshot(&node.api());
    for command in ["deploy", "undeploy"] {
        let text = problems(&user, &[command, "--param", "token=hunter2", "--dry-run"]);
        assert!(text.contains("to set `token`, write a space instead") && !text.contains("hunter2"), "{text}");
    }
    assert_eq!(snapshot(&node.api()), before);
}
