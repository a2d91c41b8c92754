//! What the commands send to a build, and what they show of it.

use std::fs;

use cluster_tests::{
    apps::Visitor,
    background::Background,
    client_command::ClientCommand,
    node::{Options, TestNode, program},
};
use serde_json::{Value, json};

/// Answers with the file `made`.
const SERVER: &str =
    "require('http').createServer((_, r) => r.end(require('fs').readFileSync('made'))).listen(process.env.PORT);";
const DEPLOY: [&str; 4] = ["app", "deploy", "shop", "shop"];

fn start() -> (TestNode, ClientCommand) {
    let node = TestNode::start(program(), Options::default());
    let user = ClientCommand::new(&node);
    (node, user)
}

fn page(node: &TestNode) -> String {
    Visitor::new(node.address(), "shop").get("/").text().unwrap()
}

#[test]
fn a_dry_run_prints_the_plan_without_a_host_or_a_compiler() {
    let mut user = ClientCommand::unconfigured(program());
    user.set_variable("PATH", "");
    user.set_variable("WHISK_APIHOST", "not a host");
    user.write("shop/go.mod", "module example.test/shop\ngo 1.21\n");
    user.write("shop/main.go", "package main\nfunc main() {}\n");
    user.write("shop/Procfile", "web: shop\nworker: sleep 1\n");
    let dry_run = [&DEPLOY[..], &["--dry-run"]].concat();
    let finished = user.run(&dry_run);
    assert!(finished.stderr.starts_with("Detected a server ("), "{finished:#?}");
    for line in ["because go.mod names 1.21", "$ go build", "worker: sleep 1", "would upload main.go"] {
        assert!(finished.stdout.contains(line), "{line}: {finished:#?}");
    }
    let document = user.json(&dry_run);
    let keys: Vec<&String> = document.as_object().unwrap().keys().collect();
    assert_eq!(
        keys,
        ["build", "files", "form", "kind", "name", "notes", "plan", "processes", "reason", "settings", "warnings"]
    );
}

#[test]
fn a_build_gets_dotfiles_and_named_secrets_and_runs_again_only_on_request() {
    let (node, user) = start();
    node.api().put("/secrets/TOKEN", &json!({ "value": "8 bytes!" })).expect(200);
    user.write("shop/server.js", SERVER);
    user.write("shop/.npmrc", "//a.test/:_authToken=literal\n//b.test/:_authToken=${TOKEN}\n");
    let build = "(cat .npmrc; echo length ${#TOKEN}; date +%N) > made; echo step $((1 + 1)) $TOKEN";
    let deploy = |flags: &[&str]| {
        let finished = user.run(&[&DEPLOY[..], &["--json", "--build", build], flags].concat());
        assert!(serde_json::from_str::<Value>(&finished.stdout).is_ok(), "{finished:#?}");
        (page(&node), finished.stderr)
    };
    let (first, said) = deploy(&["--build-secret", "TOKEN", "-e", "A=1", "-e", "B=2"]);
    assert!(first.starts_with("//b.test/:_authToken=${TOKEN}\nlength 8\n"), "{first}");
    assert!(said.contains("left out of .npmrc") && said.contains("  step 2") && !said.contains("8 bytes!"), "{said}");
    assert_eq!(deploy(&["-e", "A=1"]).0, first);
    let again = deploy(&["--no-cache"]).0;
    assert!(again != first && again.contains("length 8"), "{again}");
    assert!(deploy(&["--unset-build-secret", "TOKEN"]).0.contains("length 0"));
}

#[test]
fn output_appears_during_a_build_and_a_cut_stream_is_a_failure() {
    let (mut node, user) = start();
    user.write("shop/server.js", SERVER);
    let arguments = [&DEPLOY[..], &["--build", "echo step $((1 + 1)); sleep 600"]].concat();
    let mut command = Background::start(&mut user.command(&arguments));
    command.wait_for("step 2");
    node.kill();
    command.wait_for("the connection ended during the build; check whether");
    assert_eq!(command.wait().code(), Some(3));
    assert!(!command.output().contains("nothing was stored"));
}

mod slow {
    use super::*;

    #[test]
    fn manifests_actions_and_exports_have_build_secrets() {
        let (node, user) = start();
        let manifest = r#"
apps:
  shop: {source: shop, build: sh make.sh, build-secrets: TOKEN}
packages:
  default:
    actions:
      plain: {function: plain, annotations: {whisp-build: {command: sh make.sh}}, build-secrets: TOKEN}
"#;
        user.write("manifest.yaml", manifest);
        user.write("shop/server.js", SERVER);
        user.write("plain/index.js", "exports.main = () => ({ made: require('fs').readFileSync('made', 'utf8') })");
        for folder in ["shop", "plain"] {
            user.write(&format!("{folder}/make.sh"), "printf ${#TOKEN} > made");
        }
        let made = || json!([page(&node), user.json(&["action", "invoke", "plain", "--result"])["made"]]);
        let changes = |flags: &[&str]| user.json(&[&["deploy"], flags].concat())["changes"].clone();
        assert_eq!(user.run(&["deploy"]).stderr.matches("has no secret TOKEN").count(), 2);
        node.api().put("/secrets/TOKEN", &json!({ "value": "8 bytes!" })).expect(200);
        user.ok(&["deploy"]);
        assert_eq!((made(), changes(&[])), (json!(["8", "8"]), json!([])));
        let rebuilt = changes(&["--no-cache"]);
        assert_eq!([&rebuilt[0]["details"], &rebuilt[1]["details"]], [&json!(["build"]); 2]);
        assert_eq!(node.log().matches("built action").count(), 4);

        user.ok(&["export", "exported"]);
        let exported = fs::read_to_string(user.home().join("exported/manifest.yaml")).unwrap();
        assert_eq!(exported.matches("build-secrets").count(), 2, "{exported}");
        let adopted = changes(&["-p", "exported"]);
        assert_eq!([&adopted[0]["details"], &adopted[1]["details"]], [&json!(["added to the project"]); 2]);

        user.write("manifest.yaml", manifest.replace(", build-secrets: TOKEN", ""));
        user.ok(&["deploy"]);
        assert_eq!((made(), changes(&[])), (json!(["0", "0"]), json!([])));
        for (flags, length) in
            [(&["--build-secret", "TOKEN"][..], "8"), (&["--no-cache"], "8"), (&["--unset-build-secret", "TOKEN"], "0")]
        {
            let updated = user.json(&[&["action", "update", "plain", "plain"], flags].concat());
            assert_eq!(updated["name"], "plain");
            assert_eq!(made()[1], length, "{flags:?}");
        }
        let unused = user.fails(2, &["action", "create", "text", "plain/index.js", "--build-secret", "TOKEN"]);
        assert!(unused.contains("nothing to install or build"), "{unused}");
    }

    #[test]
    fn go_is_compiled_here_only_if_the_node_cannot() {
        let (node, mut user) = start();
        user.set_variable("GOCACHE", whisp_testkit::cache::root().join("go"));
        // The node's processor counts.
        user.set_variable("GOARCH", "riscv64");
        user.write("shop/go.mod", "module example.test/shop\ngo 1.19\n");
        user.write("shop/main.go", format!("{}\nvar _ = generated\n", include_str!("../../../inputs/app.go")));
        user.write("shop/generated.go", "package main\nconst generated = 1\n");
        user.write("manifest.yaml", "apps: {shop: {source: shop}}");
        for (ignored, is_built, is_warned) in [("", true, false), ("generated.go", false, true), ("*.go", false, false)]
        {
            user.write("shop/.whispignore", ignored);
            let warnings = user.json(&["deploy"])["warnings"].to_string();
            assert_eq!(warnings.contains("was compiled here"), is_warned, "{ignored}: {warnings}");
            assert_eq!(user.json(&["app", "get", "shop"])["toolchains"][0]["tool"] == "go", is_built, "{ignored}");
            assert!(page(&node).contains(" on 8080"));
            assert_eq!(user.json(&["deploy"])["changes"], json!([]), "{ignored}");
        }
    }

    #[test]
    fn go_is_compiled_here_without_cgo_only_on_request() {
        let (node, mut user) = start();
        user.set_variable("GOCACHE", whisp_testkit::cache::root().join("go"));
        let module = "module example.test/shop\ngo 1.19\nrequire example.test/store v0.0.0\n";
        user.write("shop/go.mod", format!("{module}replace example.test/store => ../store\n"));
        user.write("shop/main.go", include_str!("../../../inputs/app.go"));
        user.write("shop/store.go", "package main\nimport _ \"example.test/store\"\n");
        user.write("store/go.mod", "module example.test/store\ngo 1.19\n");
        user.write("store/stub.go", "package store\n");
        user.write("manifest.yaml", "apps: {shop: {source: shop}}");
        for driver in ["package store\nimport \"C\"\n", "//go:build cgo\n\npackage store\n"] {
            user.write("store/driver.go", driver);
            for command in [&DEPLOY[..], &["deploy"]] {
                let refused = user.run(command);
                assert!(refused.code != 0 && refused.stderr.contains("`example.test/store` uses cgo"), "{refused:#?}");
            }
        }
        assert_eq!(user.json(&["action", "list"]), json!([]));
        user.ok(&[&DEPLOY[..], &["--env", "CGO_ENABLED=0"]].concat());
        user.ok(&DEPLOY);
        assert!(page(&node).contains(" on 8080"));
    }
}
