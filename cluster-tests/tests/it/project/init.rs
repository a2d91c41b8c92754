//! `whisp init`. The tutorial and the tests of `whisp dev` run what it writes.

use std::{fs, os::unix::fs::symlink, process::Command};

use cluster_tests::{
    client_command::ClientCommand,
    node::{Options, program},
    proc,
};
use serde_json::{Value, json};

/// Runs a shell `script` in the project `directory`, and returns whether it succeeded, with its output.
fn shell(user: &ClientCommand, directory: &str, script: &str) -> (bool, String) {
    let output = Command::new("sh").args(["-c", script]).current_dir(user.home().join(directory)).output().unwrap();
    (output.status.success(), String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned())
}

/// Runs the test command that `whisp init` prints, after `setup`. It must fail once `file` has lost `needed`.
fn check_unit_test(template: &str, setup: &str, file: &str, needed: &str) {
    let user = ClientCommand::unconfigured(program());
    let printed = user.ok(&["init", "my project", "--template", template]);
    let command = printed.lines().find_map(|line| line.strip_prefix("Test it in its directory with: ")).unwrap();
    let (has_passed, output) = shell(&user, "my project", &format!("{setup}{command}"));
    assert!(has_passed, "{template}: {output}");

    let path = user.home().join("my project").join(file);
    fs::write(&path, fs::read_to_string(&path).unwrap().replace(needed, "")).unwrap();
    let (has_passed, output) = shell(&user, "my project", &format!("{setup}{command}"));
    assert!(!has_passed, "{template}: {output}");
}

#[test]
fn templates_have_a_test_that_passes_and_notices_a_mistake() {
    check_unit_test("nodejs", "", "actions/greet.js", "!");
    check_unit_test("python", "", "actions/greet.py", "!");
    check_unit_test("static", "", "public/index.html", ".css");
}

#[test]
fn the_in_memory_state_clients_answer_as_a_node_does() {
    let (_node, user) = super::start(Options::default());
    for (template, file, code, script) in [
        (
            "nodejs",
            "scenario.mjs",
            include_str!("../../../inputs/state-scenario/scenario.mjs"),
            "node -r ./tests/whisp-state.cjs -e \
             \"import('./scenario.mjs').then((it) => it.main()).then(JSON.stringify).then(console.log)\"",
        ),
        (
            "python",
            "scenario.py",
            include_str!("../../../inputs/state-scenario/scenario.py"),
            "PYTHONPATH=tests python3 -c 'import json, scenario; print(json.dumps(scenario.main({})))'",
        ),
    ] {
        let path = format!("{template}/{file}");
        user.ok(&["init", template, "--template", template]);
        user.write(&path, code);
        user.ok(&["action", "create", template, &path]);
        let deployed: Value = serde_json::from_str(&user.ok(&["action", "invoke", template, "-r"])).unwrap();
        let (has_passed, output) = shell(&user, template, script);
        assert!(has_passed, "{output}");
        assert_eq!(serde_json::from_str::<Value>(output.lines().next().unwrap()).unwrap(), deployed, "{template}");
    }
}

#[test]
fn it_writes_a_project_and_never_overwrites() {
    let user = ClientCommand::unconfigured(program());
    let printed = user.ok(&["init", "new/it's mine", "--template", "Python"]);
    assert!(printed.ends_with("cd 'new/it'\\''s mine' && whisp dev\n"), "{printed}");
    assert!(user.home().join("new/it's mine/actions/greet.py").is_file());

    let readme = user.write("existing/README.md", "mine");
    let files = [
        "existing/manifest.yaml",
        "existing/actions/greet.js",
        "existing/lib/names.js",
        "existing/tests/greet.test.js",
        "existing/tests/whisp-state.cjs",
        "existing/.manifest.schema.json",
    ];
    assert_eq!(user.json(&["init", "existing"]), json!({ "name": "existing", "files": files }));
    assert_eq!(fs::read_to_string(readme).unwrap(), "mine");

    for (directory, file) in
        [("a", "a/manifest.yaml"), ("b", "b/manifest.yml"), ("c", "c/actions/greet.js"), ("d", "d/actions"), ("e", "e")]
    {
        let path = user.write(file, "mine");
        let before = proc::files(user.home());
        let refusal = user.fails(1, &["init", directory]);
        assert!(refusal.contains(&format!("`{file}")), "{refusal}");
        assert_eq!((proc::files(user.home()), fs::read_to_string(path).unwrap()), (before, "mine".to_owned()));
    }

    symlink("elsewhere.yaml", user.home().join("manifest.yaml")).unwrap();
    assert!(user.fails(1, &["init"]).contains("`manifest.yaml` exists, so nothing was written"));
    assert!(!user.home().join("elsewhere.yaml").exists());
}

mod slow {
    use super::check_unit_test;

    #[test]
    fn templates_with_dependencies_have_a_passing_test() {
        check_unit_test("typescript", "", "actions/greet.ts", "!");
        check_unit_test("hono", "", "src/index.ts", "!");
        check_unit_test("fastapi", "python3 -m venv .venv && . .venv/bin/activate && ", "main.py", "!");
        if std::process::Command::new("go").arg("version").output().is_err() {
            whisp_testkit::skip("the Go template needs `go`".to_owned());
            return;
        }
        check_unit_test("go", "", "main.go", " + \"!\"");
    }
}
