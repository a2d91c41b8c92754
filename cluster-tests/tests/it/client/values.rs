//! Values arrive as they were written, and the client says when they do not.

use super::{start, words};

const LONG: &str = "89490200001234567890";

#[test]
fn a_number_keeps_its_digits_and_a_surprise_warns_alike_from_every_source() {
    let (node, user) = start();
    let manifest = |inputs: &str| {
        let action = format!("{{function: echo.js, runtime: 'nodejs:20', inputs: {inputs}}}");
        user.write("manifest.yaml", format!("packages: {{default: {{actions: {{echo: {action}}}}}}}"));
    };
    user.write("values.yaml", format!("id: {LONG}\nrelease: 1.10\n"));
    user.write("values.json", format!(r#"{{"id": {LONG}, "release": 1.10}}"#));
    for (inputs, line) in [
        (format!("{{id: {LONG}, release: 1.10}}"), "deploy".to_owned()),
        ("{id: 0, release: 0}".to_owned(), "deploy --param-file values.yaml".to_owned()),
        ("{id: 0, release: 0}".to_owned(), "deploy --param-file values.json".to_owned()),
        ("{}".to_owned(), "action create echo echo.js -P values.json".to_owned()),
        ("{}".to_owned(), format!("action create echo echo.js -p id {LONG} -p release 1.10")),
    ] {
        manifest(&inputs);
        let run = user.run(&words(&line));
        assert!(run.code == 0 && run.stderr.contains("without its trailing zero; quote it"), "{run:#?}");
        let stored = node.api().get("/actions/echo").text;
        assert!(stored.contains(&format!(r#""value":{LONG}"#)), "{line}: {stored}");
        user.ok(&words("action delete echo"));
    }
}

#[test]
fn an_input_without_effect_gets_a_warning() {
    let (_node, user) = start();
    user.ok(&words("action create echo echo.js"));
    user.write("rows.tsv", "id,name\n1,a\n");
    let run = user.run(&words("action map echo rows.tsv"));
    assert!(run.code == 0 && run.stderr.contains("is read as one column"), "{run:#?}");
}

#[test]
fn a_flag_or_a_setting_without_effect_is_refused() {
    let (node, user) = start();
    user.ok(&words("action create echo echo.js"));
    user.ok(&words("action create flow --sequence echo"));
    let before = node.api().get("/actions").expect(200);
    let action = "{function: echo.js, annotations: {provide-state: 'false'}}";
    user.write("manifest.yaml", format!("packages: {{default: {{actions: {{other: {action}}}}}}}"));
    for (code, line, cause) in [
        (2, "action create other --sequence echo -p name team", "--param has no effect on a sequence"),
        (2, "action update flow --timeout 1000", "--timeout has no effect on a sequence"),
        (2, "action update echo --kind python:default", "--kind has no effect without a source"),
        (2, r#"action update echo -a provide-api-key "false""#, "counts as `true`"),
        (1, "deploy", "without quotes"),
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
