//! The client and the node agree on every declared setting and feed parameter.

use std::collections::BTreeSet;

use cluster_tests::{client_command::ClientCommand, feeds::TIMEOUT, wait};
use protocol::entity::Parameters;
use serde_json::{Value, json};
use whisp_public_api::settings::{self, Annotated, Subject};

use super::{start, words};

const CODE: &str = "function main() {}";

/// A value of each type, and some on both sides of the settings' limits.
fn values() -> Vec<Value> {
    let values = json!([true, "true", "gpu", 2, 500, -1, 1.5, [], ["gpu"], ["a b"], [1], { "max": 2 }, { "max": -3 }]);
    serde_json::from_value(values).unwrap()
}

/// The numbers of the `entries` that a dry run refuses. `header` has one line, and each entry follows on its own.
fn refused_by_dry_run(user: &ClientCommand, header: &str, entries: &[String]) -> BTreeSet<usize> {
    let mut refused = BTreeSet::new();
    // A manifest that cannot be read is not checked further, so each round leaves out what the earlier ones refused.
    loop {
        let line =
            |(index, entry)| if refused.contains(&index) { String::new() } else { format!(" e{index}: {entry},") };
        let lines: Vec<String> = entries.iter().enumerate().map(line).collect();
        user.write("manifest.yaml", format!("{header}\n{}\n }}}}}}", lines.join("\n")));
        let run = user.run(&words("deploy --dry-run --no-check"));
        if run.code == 0 {
            return refused;
        }
        let before = refused.len();
        let errors = run.stderr.lines().filter(|line| !line.starts_with("warning"));
        let numbers = errors.filter_map(|line| line.split_once("manifest.yaml:")?.1.split(':').next()?.parse().ok());
        refused.extend(numbers.map(|line: usize| line - 2));
        assert!(refused.len() > before, "{run:#?}");
    }
}

#[test]
fn a_dry_run_refuses_the_annotations_that_the_node_refuses_and_otherwise_only_mistakes() {
    let (node, user) = start();
    let api = node.api();
    user.ok(&words("action create echo echo.js"));
    user.ok(&words("trigger create tick"));
    let cases: Vec<(&str, Value)> =
        settings::ALL.iter().flat_map(|setting| values().into_iter().map(|value| (setting.name, value))).collect();
    let sequence = json!({ "kind": "sequence", "components": ["/_/echo"] });
    for (section, declared, collection, mut body) in [
        (
            "actions",
            json!({ "code": CODE, "runtime": "nodejs:20" }),
            "actions",
            json!({ "exec": { "kind": "nodejs:20", "code": CODE } }),
        ),
        ("sequences", json!({ "actions": "/_/echo" }), "actions", json!({ "exec": sequence })),
        (
            "rules",
            json!({ "trigger": "tick", "action": "echo" }),
            "rules",
            json!({ "trigger": "/_/tick", "action": "/_/echo" }),
        ),
    ] {
        let (mut by_node, mut entries) = (BTreeSet::new(), Vec::new());
        for (index, (name, value)) in cases.iter().enumerate() {
            body["annotations"] = json!([{ "key": name, "value": value }]);
            let path = format!("/{collection}/tried");
            match api.put(&path, &body) {
                reply if reply.status == 400 => drop(by_node.insert(index)),
                reply => drop((reply.expect(200), api.delete(&path).expect(200))),
            }
            let mut entry = declared.clone();
            entry["annotations"] = json!({ *name: value });
            entries.push(entry.to_string());
        }
        let mut by_client = refused_by_dry_run(&user, &format!("packages: {{default: {{{section}: {{"), &entries);
        // As in wskdeploy, a manifest also refuses a token that could admit nobody.
        by_client.retain(|index| by_node.contains(index) || cases[*index].0 != settings::REQUIRE_WHISK_AUTH.name);
        // The node stores a boolean in quotes, which `whisp` refuses.
        let annotated = match section {
            "actions" => Annotated::Function,
            "sequences" => Annotated::Sequence,
            _ => Annotated::Rule,
        };
        by_client.retain(|index| {
            let (name, value) = &cases[*index];
            let mut annotations = Parameters::default();
            annotations.set(*name, value.clone());
            by_node.contains(index) || !settings::is_mistake(name, &Subject::new(annotated, &annotations))
        });
        let differences: Vec<_> =
            by_node.symmetric_difference(&by_client).map(|index| (&cases[*index], by_node.contains(index))).collect();
        assert!(differences.is_empty(), "{section}, with whether the node refuses: {differences:?}");
        assert!((1..cases.len()).contains(&by_node.len()), "{section}");
    }
}

#[test]
fn a_dry_run_finds_a_missing_secret_in_any_credential_of_a_feed() {
    let (node, user) = start();
    let feed = "//api/v1/namespaces/whisk.system/actions/webhook/receive";
    wait::until(TIMEOUT, "the webhook feed", || node.api().get(feed).status == 200);
    let inputs = "{secret: new, previousSecret: {secret: MISSING}}";
    let triggers = format!("{{hook: {{feed: /whisk.system/webhook/receive, inputs: {inputs}}}}}");
    user.write("manifest.yaml", format!("packages: {{default: {{triggers: {triggers}}}}}"));
    let run = user.run(&words("deploy --dry-run"));
    assert!(run.code != 0 && run.stderr.contains("has no secret MISSING"), "{run:#?}");
}

#[test]
fn a_function_that_asks_for_a_login_which_whisp_lacks_never_becomes_public() {
    let (node, user) = start();
    let api = node.api();
    let action = "{function: echo.js, web: true, annotations: {web-secure: true}}";
    user.write("manifest.yaml", format!("packages: {{shop: {{actions: {{list: {action}}}}}}}"));
    for command in ["deploy --dry-run", "deploy"] {
        let run = user.run(&words(command));
        assert!(run.code != 0 && run.stderr.contains("'web-secure' is not supported"), "{run:#?}");
    }
    let annotations = json!([{ "key": "require-whisk-auth", "value": "a long secret" }]);
    api.put("/packages/shop", &json!({ "annotations": annotations })).expect(400);
    api.get("/packages/shop").expect(404);

    // The annotation is harmless until an update exports the action.
    user.ok(&words("action create list echo.js -a require-adobe-auth true"));
    let run = user.run(&words("action update list --web true"));
    assert!(run.code != 0 && run.stderr.contains("'require-adobe-auth' is not supported"), "{run:#?}");
    user.ok(&words("action update list --web true --web-secure true"));
}
