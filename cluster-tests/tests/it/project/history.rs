//! What a function's history, a rollback and a dry run say about a deployment.

use std::process::Command;

use cluster_tests::{client_command::ClientCommand, node::Options};

use super::{changes, deploy::edit, start};

const MANIFEST: &str = "packages:
  shop:
    inputs: {currency: EUR}
    actions:
      price: {code: 'function main() { return {v: 1} }', runtime: nodejs, env: {MODE: live}}
      tax: {code: 'function main() { return {v: 1} }', runtime: nodejs}
      same: {code: 'function main() { return {} }', runtime: nodejs}
";

/// Returns the abbreviated commit.
fn commit(user: &ClientCommand, author: &str) -> String {
    let script = "git init -q && git add -A && git -c user.name=\"$0\" -c user.email=a@example.com commit -qm change && \
                  git rev-parse HEAD";
    let output = Command::new("sh").args(["-c", script, author]).current_dir(user.home()).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8_lossy(&output.stdout[..7]).into_owned()
}

#[test]
fn a_version_names_its_commit_and_a_rollback_names_what_stays() {
    let (_node, user) = start(Options::default());
    user.write("manifest.yaml", MANIFEST);
    let first = commit(&user, "First Author");
    user.ok(&["deploy"]);
    edit(&user, "v: 1", "v: 2");
    edit(&user, "EUR", "USD");
    let second = commit(&user, "Second Author");
    assert!(!changes(&user, &["deploy"]).iter().any(|change| change.contains("same")));
    user.ok(&["action", "update", "shop/price", "--memory", "128"]);

    let history = user.ok(&["action", "history", "shop/price"]);
    let ends = Vec::from_iter(history.lines().map(|row| Vec::from_iter(row.split_whitespace().rev().take(3))));
    assert_eq!(ends[1][..2], ["-", "-"], "a change by hand has no commit: {history}");
    assert_eq!(ends[2..], [["Author", "Second", &second], ["Author", "First", &first]], "{history}");

    let warning = user.run(&["action", "rollback", "shop/price", "0.0.1"]).stderr;
    assert!(warning.contains("package shop (input currency)") && warning.contains("shop/tax"), "{warning}");
    let warning = user.run(&["action", "rollback", "shop/tax"]).stderr;
    assert!(warning.contains("package shop (input currency)") && !warning.contains("shop/price"), "{warning}");
}

#[test]
fn a_dry_run_with_a_weak_key_says_what_it_cannot_compare() {
    let (node, user) = start(Options::default());
    user.write("manifest.yaml", MANIFEST);
    user.ok(&["deploy"]);
    for role in ["viewer", "invoker"] {
        let reviewer = ClientCommand::with_key(&node, &node.api().create_key(role, role));
        reviewer.write("manifest.yaml", MANIFEST);
        let finished = reviewer.run(&["deploy", "--dry-run"]);
        assert!(finished.stdout.contains("nothing to do"), "{finished:#?}");
        assert!(finished.stderr.contains("input currency") && finished.stderr.contains("input MODE"), "{finished:#?}");
        edit(&reviewer, "return {} }", "return {a: 1} }");
        assert_eq!(changes(&reviewer, &["deploy", "--dry-run"]), ["update action shop/same (code)"]);
    }
}
