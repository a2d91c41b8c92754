//! `whisp` gives web actions the strict rules, unless their owner has chosen. OpenWhisk's tools add nothing.

use std::{fs, os::unix::fs::symlink};

use super::*;

struct Developer {
    api: Api,
    whisp: ClientCommand,
    _node: TestNode,
}

impl Developer {
    fn start() -> Self {
        let node = TestNode::start(program(), options(""));
        let whisp = ClientCommand::new(&node);
        whisp.write("a.js", "function main() {}");
        for name in ["whisp", "wsk", "wskdeploy"] {
            symlink(program(), whisp.home().join(name)).unwrap();
        }
        Self { api: node.api(), whisp, _node: node }
    }

    /// Runs `line`, and returns the annotation `web-strict` of the action `name`.
    #[track_caller]
    fn rules_after(&self, line: &str, name: &str) -> Option<bool> {
        let mut words = line.split(' ');
        let mut client = ClientCommand::unconfigured(self.whisp.home().join(words.next().unwrap()));
        client.set_variable("HOME", self.whisp.home());
        let output = client.command(&words.collect::<Vec<_>>()).current_dir(self.whisp.home()).output().unwrap();
        assert!(output.status.success(), "{line}: {output:?}");
        annotation(&self.api.get(&format!("/actions/{name}")).expect(200), "web-strict").and_then(Value::as_bool)
    }
}

#[test]
fn the_commands_of_whisp_write_strict_rules_and_keep_a_choice() {
    let developer = Developer::start();
    for (line, expected) in [
        ("whisp action create a a.js --web true", Some(true)),
        ("whisp action update a -a web-strict false", Some(false)),
        ("whisp action update a a.js --web raw", Some(false)),
        ("whisp action update a a.js --del-annotation web-strict", None),
        ("whisp action update a --memory 128", None),
        ("whisp action update a a.js", Some(true)),
        ("whisp action create b a.js", None),
        ("whisp action update b -a web-export true", Some(true)),
        ("whisp action create c --sequence a,b --web true", Some(true)),
        ("wsk action create d a.js --web true", None),
        ("wsk action update d a.js --web true", None),
        ("whisp action create e d --copy", Some(true)),
    ] {
        assert_eq!(developer.rules_after(line, line.split(' ').nth(3).unwrap()), expected, "{line}");
    }
    let number = json!({ "headers": { "content-type": "application/json" }, "body": "1234" });
    let script = json!({ "simulate": { "then": { "answer": { "status": 200, "body": number } } } });
    assert_eq!(developer.api.post("//api/v1/web/tester/default/e", &script).expect(200), 1234);
}

#[test]
fn a_deployment_writes_strict_rules_once_and_keeps_a_choice() {
    let developer = Developer::start();
    let whisp = &developer.whisp;
    let deploy = "whisp deploy --no-check";
    for (annotations, line, expected) in [
        ("", "wskdeploy", None),
        ("", deploy, Some(true)),
        ("web-strict: false", deploy, Some(false)),
        ("", deploy, Some(true)),
        ("", "whisp action update p/a -a web-strict false", Some(false)),
        ("note: new", deploy, Some(false)),
        ("note: new", "whisp action update p/a -a web-strict true", Some(true)),
    ] {
        let actions =
            format!("{{a: {{function: a.js, web: true, annotations: {{{annotations}}}}}, b: {{function: a.js}}}}");
        let sequences = "{s: {actions: b, web: true}}";
        whisp.write("manifest.yaml", format!("packages: {{p: {{actions: {actions}, sequences: {sequences}}}}}"));
        assert_eq!(developer.rules_after(line, "p/a"), expected, "{annotations} {line}");
        if line != "wskdeploy" {
            assert_eq!(whisp.json(&["deploy", "--dry-run"])["changes"], json!([]), "{annotations} {line}");
        }
    }
    assert_eq!(["p/s", "p/b"].map(|name| developer.rules_after(deploy, name)), [Some(true), None]);

    whisp.ok(&["action", "update", "p/s", "-a", "web-strict", "false"]);
    whisp.ok(&["export", "out"]);
    let exported = fs::read_to_string(whisp.home().join("out/manifest.yaml")).unwrap();
    assert_eq!(
        (exported.matches("web-strict").count(), exported.contains("web-strict: false")),
        (1, true),
        "{exported}"
    );
}
