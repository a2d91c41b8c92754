//! Projects with several languages, programs or packages.

use super::*;

const BUILT: &str = r#"{"scripts": {"build": "tsc", "start": "node dist/a.js"}}"#;
const MODULE: (&str, &str) = ("go.mod", "");

fn steps(plan: &BuildPlan) -> String {
    json!(plan.build).to_string()
}

#[test]
fn a_front_end_in_any_folder_is_built_or_named() {
    for (source, flags, is_built) in [
        ("package main\nhttp.Dir(\"website/dist\")", json!({}), true),
        ("package main", json!({ "static": "website/dist" }), true),
        ("package main", json!({}), false),
    ] {
        let plan = planned(&[MODULE, ("main.go", source), ("website/package.json", BUILT)], flags);
        assert_eq!(steps(&plan).contains("npm run build"), is_built, "{source}");
        assert_eq!(plan.warnings.concat().contains("--static website/dist"), !is_built, "{source}");
    }
    let two = [MODULE, ("main.go", "package main"), ("web/package.json", BUILT), ("ui/package.json", BUILT)];
    let plan = planned(&two, json!({}));
    assert_eq!((steps(&plan).matches("npm run build").count(), plan.toolchains.len()), (2, 2));
    let at_odds = [&two[..], &[("web/.nvmrc", "20"), ("ui/.nvmrc", "22")]].concat();
    assert!(planned(&at_odds, json!({})).deviations[0].contains("different versions"));
}

#[test]
fn packages_that_the_app_serves_are_installed_and_kept() {
    let package = ("package.json", r#"{"dependencies": {"theme": "1"}}"#);
    for (source, is_installed) in
        [("BASE_DIR / 'node_modules'", true), ("'npm.finders.NpmFinder'", true), ("['.git', 'node_modules']", false)]
    {
        let steps = steps(&planned(&[package, ("a.py", source)], json!({ "command": "python a.py" })));
        assert_eq!(steps.contains("npm install"), is_installed, "{source}");
        assert!(!steps.contains("node_modules"), "{steps}");
    }
}

#[test]
fn the_members_that_the_start_script_runs_are_built() {
    let top = r#"{"workspaces": ["*"], "scripts": {"start": "concurrently 'npm start -w a' 'npm start -w b'"}}"#;
    let files =
        [("package.json", top), ("a/package.json", BUILT), ("b/package.json", BUILT), ("c/package.json", BUILT)];
    assert_eq!(detected(&files, json!({}))["build"], "(cd a && npm run build) && (cd b && npm run build)");
}

#[test]
fn a_profiler_is_not_the_server() {
    for (server, port) in [("s.ListenAndServe()", None), ("r.Run(\":3000\")", Some(3000)), ("", None)] {
        let source = format!("package main\nhttp.ListenAndServe(\"localhost:6060\", nil)\n{server}");
        assert_eq!(planned(&[MODULE, ("main.go", &source)], json!({})).app.unwrap().port, port, "{server}");
    }
}

#[test]
fn the_constant_of_one_listener_among_several_is_not_the_servers_port() {
    for server in ["http.ListenAndServe(address, app)", "import \"github.com/gin-gonic/gin\"\nr.Run()"] {
        let source = format!("package main\ngo http.ListenAndServe(\":9100\", other)\n{server}");
        assert_eq!(planned(&[MODULE, ("main.go", &source)], json!({})).app.unwrap().port, None, "{server}");
    }
    for source in ["other.listen(9464); app.listen(config.http)", "metrics.listen(9464); start(app)"] {
        let files = [("package.json", r#"{"scripts": {"start": "node index.js"}}"#), ("index.js", source)];
        assert_eq!(planned(&files, json!({})).app.unwrap().port, None, "{source}");
    }
}

#[test]
fn a_go_server_is_known_by_its_name_or_its_listener() {
    for server in [("cmd/b-server/a.go", "package main"), ("cmd/b/a.go", "package main\ns.ListenAndServe()")] {
        let plan = planned(&[MODULE, ("cmd/a/a.go", "package main"), server], json!({}));
        assert!(steps(&plan).contains("./cmd/b"), "{server:?}");
    }
}

#[test]
fn a_start_script_has_the_language_of_its_last_program() {
    for (script, language) in [
        ("# It's short\nnpm run css\nexec gunicorn \\\n a:b # or; node a.js", "python"),
        ("python a.py\r\nnode a.js\r\n", "nodejs"),
    ] {
        let files = [("package.json", "{}"), ("requirements.txt", ""), ("a.sh", script)];
        assert_eq!(detected(&files, json!({ "command": "bash a.sh" }))["language"], language);
    }
}

#[test]
fn a_refusal_names_what_the_folder_has_instead() {
    let files =
        [("apps/shop/go.mod", ""), ("ui/index.html", ""), ("ui/package.json", "{}"), ("ui/a/package.json", "{}")];
    refused(&files, json!({}), &["found no app", "Subfolders have apps/shop/go.mod, ui/package.json; "]);
    refused(&[("vercel.json", "{}"), ("api/card.js", "")], json!({}), &["Vercel functions", "--command"]);
}
