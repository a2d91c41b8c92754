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
    for (line, warning) in [
        ("action create flow --sequence echo -p name team", "no effect"),
        ("action map echo rows.tsv", "is read as one column"),
    ] {
        let run = user.run(&words(line));
        assert!(run.code == 0 && run.stderr.contains(warning), "{run:#?}");
    }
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
