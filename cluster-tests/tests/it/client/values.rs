//! Values arrive as they were written, or the client refuses them.

use std::os::unix::process::CommandExt;

use serde_json::json;

use super::{start, words};

const LONG: &str = "89490200001234567890";

#[test]
fn text_and_digits_arrive_alike_from_every_source() {
    let (node, user) = start();
    let manifest = |inputs: &str| {
        let action = format!("{{function: echo.js, runtime: 'nodejs:20', inputs: {inputs}}}");
        user.write("manifest.yaml", format!("packages: {{default: {{actions: {{echo: {action}}}}}}}"));
    };
    let yaml = format!("{{id: {LONG}, release: 1.10, country: NO, zip: 01234, commit: 81234e5}}");
    let json = format!(r#"{{"id": {LONG}, "release": 1.10, "country": "NO", "zip": "01234", "commit": "81234e5"}}"#);
    let flags =
        format!("--param id {LONG} --param release 1.10 --param country NO --param zip 01234 --param commit 81234e5");
    let zeros = "{id: 0, release: 0, country: 0, zip: 0, commit: 0}";
    user.write("values.yaml", &yaml);
    user.write("values.json", &json);
    user.write("over.yaml", format!("packages: {{default: {{actions: {{echo: {{inputs: {yaml}}}}}}}}}"));
    let stores = |values: [&str; 5], line: &str| {
        let stored = node.api().get("/actions/echo").text;
        assert!(values.iter().all(|value| stored.contains(&format!(r#""value":{value}"#))), "{line}: {stored}");
        user.ok(&words("action delete echo"));
    };
    for (inputs, line) in [
        (yaml.as_str(), "deploy".to_owned()),
        (zeros, "deploy --deployment over.yaml".to_owned()),
        (zeros, "deploy --param-file values.yaml".to_owned()),
        (zeros, "deploy --param-file values.json".to_owned()),
        (zeros, format!("deploy {flags}")),
        ("{}", "action create echo echo.js -P values.json".to_owned()),
        ("{}", format!("action create echo echo.js {flags}")),
    ] {
        manifest(inputs);
        let run = user.run(&words(&line));
        assert!(run.code == 0 && !run.stderr.contains("quote"), "{run:#?}");
        stores([LONG, "1.10", r#""NO""#, r#""01234""#, r#""81234e5""#], &line);
    }

    manifest(&yaml);
    for (name, line, values) in [
        ("wskdeploy", "--manifest manifest.yaml".to_owned(), [LONG, "1.10", "false", "668", "8123400000"]),
        ("wsk", format!("action create echo echo.js {flags}"), [LONG, "1.10", r#""NO""#, r#""01234""#, "81234e5"]),
    ] {
        let output = user.command(&words(&line)).arg0(name).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        stores(values, name);
    }
}

#[test]
fn a_map_runs_a_doubtful_file_only_as_its_flags_say() {
    let (_node, user) = start();
    user.ok(&words("action create echo echo.js"));
    user.write("list.csv", "ada@example.com\n\ngrace@example.com\n");
    assert!(user.fails(2, &words("action map echo list.csv --empty-rows keep")).contains("--no-header"));
    assert!(user.fails(2, &words("action map echo list.csv --no-header")).contains("line 2: the row is empty"));
    assert_eq!(user.json(&words("map list")), json!([]));
    let results = user.ok(&words("action map echo list.csv --no-header --empty-rows keep"));
    let expected = ["ada@example.com", "", "grace@example.com"].map(|value| json!({ "value": value }).to_string());
    assert_eq!(results.lines().collect::<Vec<_>>(), expected);
}

#[test]
fn a_flag_or_a_setting_without_effect_is_refused() {
    let (node, user) = start();
    user.ok(&words("action create echo echo.js"));
    user.ok(&words("action create flow --sequence echo"));
    let before = node.api().get("/actions").expect(200);
    user.write("typo.yaml", "packages: {default: {actions: {other: {function: echo.js, inputs: {region: eu}}}}}");
    user.write("typo.json", r#"{"regoin": "us"}"#);
    user.write("shared.json", r#"{"region": "us", "regions": 1, "other": 2}"#);
    user.ok(&words("deploy -m typo.yaml -P shared.json --dry-run"));
    let action = "{function: echo.js, annotations: {provide-state: 'false'}}";
    user.write("manifest.yaml", format!("packages: {{default: {{actions: {{other: {action}}}}}}}"));
    for (code, line, cause) in [
        (2, "action create other --sequence echo -p name team", "--param has no effect on a sequence"),
        (2, "action update flow --timeout 1000", "--timeout has no effect on a sequence"),
        (2, "action update echo --kind python:default", "--kind has no effect without a source"),
        (2, r#"action update echo -a provide-api-key "false""#, "counts as `true`"),
        (1, "deploy", "without quotes"),
        (1, "deploy -m typo.yaml -P typo.json", "did you mean `region`?"),
    ] {
        assert!(user.fails(code, &words(line)).contains(cause), "{line}");
    }
    assert_eq!(node.api().get("/actions").expect(200), before);
    user.ok(&["undeploy"]);
}

#[test]
fn a_broken_binding_says_what_became_of_its_package() {
    let (_node, user) = start();
    for line in ["package create post", "package bind post mail", "package delete post"] {
        user.ok(&words(line));
    }
    let run = user.run(&words("package get mail"));
    assert!(run.code != 0 && run.stderr.contains("post', which has been deleted"), "{run:#?}");
}
