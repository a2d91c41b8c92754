//! Which processes the start of an app takes.

use cluster_tests::{
    apps::{Visitor, definition, deploy, roll_out},
    archive::Zip,
    node::{Options, TestNode, program},
};
use serde_json::{Value, json};

/// The process ID of the sandbox's init.
const INIT: u64 = 1;

fn app(command: &str) -> Value {
    let package = r#"{"version": "1.2.3", "scripts": {"start": "A=1 node app.js $PORT 'b c'"}}"#;
    let files = Zip::default()
        .file("app.js", 0o644, include_str!("../../../inputs/starting-app.js"))
        .file("package.json", 0o644, package)
        .file("no-shebang", 0o755, "A=1 node app.js $PORT 'b c'; true");
    definition("nodejs:default", files, json!({ "form": "server", "command": command }))
}

#[test]
fn only_a_command_that_needs_a_shell_gets_one() {
    let config = "[containers]\nprewarm = []\n".to_owned();
    let node = TestNode::start(program(), Options { config, ..Options::default() });
    let (api, visitor) = (node.api(), Visitor::new(node.address(), "shop"));
    for (command, is_direct, version) in [
        ("A=1 node app.js $PORT 'b c'", true, None),
        ("npm start", true, Some("1.2.3")),
        ("export A=1; node app.js $PORT b\\ c; true", false, None),
        ("./no-shebang", false, None),
    ] {
        deploy(&api, "shop", &app(command));
        let process = visitor.json("/");
        let env = &process["env"];
        assert_eq!(process["ppid"] == INIT, is_direct, "{command}");
        assert_eq!(process["args"], json!([env["PORT"], "b c"]), "{command}");
        assert_eq!([&process["cwd"], &env["PWD"], &env["A"]], ["/action/1", "/action/1", "1"], "{command}");
        assert_eq!(env["npm_package_version"].as_str(), version, "{command}");
    }
    for (command, code, message) in [("nod app.js", 127, "not found"), ("./app.js", 126, "Permission denied")] {
        let failure = roll_out(&api, "shop", &app(command)).expect(502).to_string();
        assert!(failure.contains(&format!("exited with code {code}")) && failure.contains(message), "{failure}");
    }
}
