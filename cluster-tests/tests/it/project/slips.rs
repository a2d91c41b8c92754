//! Ordinary mistakes with `whisp deploy`.

use cluster_tests::{client_command::ClientCommand, node::Options};

use super::start;

/// The stderr of a command that succeeds.
#[track_caller]
fn notes(user: &ClientCommand, line: &str) -> String {
    let finished = user.run(&line.split(' ').collect::<Vec<_>>());
    assert_eq!(finished.code, 0, "{finished:#?}");
    finished.stderr
}

fn declare(user: &ClientCommand, keys: &str) {
    let action = format!("{{code: 'exports.main = () => ({{}})', runtime: nodejs, {keys}}}");
    user.write("shop/manifest.yaml", format!("packages: {{p: {{actions: {{a: {action}}}}}}}"));
}

#[test]
fn a_subfolder_deploys_its_project_but_does_not_undeploy_it() {
    let (node, user) = start(Options::default());
    declare(&user, "web: false");
    let file = user.write("shop/src/deep/a.js", "");
    let assert_says = |verb: &str, code: i32, text: &str| {
        let output = user.command(&[verb]).current_dir(file.parent().unwrap()).output().unwrap();
        assert_eq!(output.status.code(), Some(code), "{output:?}");
        assert!(String::from_utf8_lossy(&output.stderr).contains(text), "{output:?}");
    };
    assert_says("deploy", 0, "using the project in");
    assert_says("undeploy", 1, "for the project above it, add --project");
    node.api().get("/actions/p/a").expect(200);
    user.write("shop/src/.git", "");
    assert_says("deploy", 1, "there is no manifest.yaml");
}

#[test]
fn code_that_was_rolled_back_is_deployed_with_a_warning() {
    let (_node, user) = start(Options::default());
    user.write("manifest.yaml", "apps: {site: {source: site}}\npackages: {p: {actions: {a: {function: a.js}}}}");
    let warnings = |mark: &str, line: &str| {
        user.write("a.js", format!("exports.main = () => ({{ {mark}: 1 }})"));
        user.write("site/index.html", mark);
        notes(&user, line).matches("0.0.2 again, which was rolled back").count()
    };
    assert_eq!([warnings("good", "deploy"), warnings("bad", "deploy")], [0, 0]);
    notes(&user, "action rollback p/a");
    notes(&user, "app rollback site");
    assert_eq!([warnings("mended", "deploy --dry-run"), warnings("bad", "deploy --dry-run")], [0, 2]);
    assert_eq!([warnings("bad", "app deploy site site"), warnings("bad", "app deploy site site")], [1, 0]);
}
