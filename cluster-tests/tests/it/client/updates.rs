//! An update changes only what it names.

use std::{os::unix::fs::symlink, thread};

use cluster_tests::{client_command::ClientCommand, feeds::dev_options, node::Options};
use serde_json::{Value, json};

use super::{object, other_hosts, program, start, start_with, words};

const ENCRYPTION: &str = "parameter_storage = { current = 'aes-128', keys = { aes-128 = 'BwcHBwcHBwcHBwcHBwcHBw==' } }";

#[test]
fn parameters_and_annotations_merge_unless_a_flag_or_wsk_removes_them() {
    let (node, user) = start();
    let mut wsk = ClientCommand::unconfigured(user.home().join("wsk"));
    symlink(program(), user.home().join("wsk")).unwrap();
    wsk.set_variable("WSK_CONFIG_FILE", user.home().join(".wskprops"));
    user.ok(&words("package create tools -p inherited 0"));
    user.ok(&words("action create tools/echo echo.js"));
    user.ok(&words("package bind tools bound"));
    user.ok(&words("trigger create tick"));

    for (noun, name) in [("action", "tools/echo"), ("package", "bound"), ("trigger", "tick")] {
        let stored = || node.api().get(&format!("/{noun}s/{name}?inherited=false"));
        let update = |client: &ClientCommand, flags: &str| {
            client.ok(&words(&format!("{noun} update {name} {flags}")));
            object(&stored().expect(200)["parameters"])
        };
        let exact = r#"{"z":12345678901234567890123.10,"a":"\u00e9"}"#;
        update(&user, &format!("-p exact {exact} -p a 1 -a one 1 -a two 2"));
        update(&user, "-p b 2 -a three 3 --del-annotation two");
        assert!(stored().text.contains(exact), "{}", stored().text);
        let annotations = object(&stored().expect(200)["annotations"]);
        assert_eq!(json!(["one", "two", "three"].map(|key| &annotations[key])), json!([1, null, 3]), "{noun}");

        assert_eq!(update(&user, "--unset-param exact"), json!({ "a": 1, "b": 2 }), "{noun}");
        assert_eq!(update(&user, "-p c 3 --replace-params"), json!({ "c": 3 }), "{noun}");
        assert_eq!(update(&wsk, "-p d 4"), json!({ "d": 4 }), "{noun}");
        assert_eq!(update(&user, "--unset-param d"), json!({}), "{noun}");
    }

    println!("a variable stays one, and a sequence passes on no parameter");
    user.ok(&words("action create steps --sequence tools/echo"));
    user.ok(&words("action update steps echo.js --env A=1 --env B=2 --env C=3"));
    user.ok(&words("action update steps -p A x --unset-env B"));
    let variables = json!([{ "key": "A", "value": "x", "init": true }, { "key": "C", "value": "3", "init": true }]);
    assert_eq!(user.json(&words("action get steps"))["parameters"], variables);

    println!("a feed's parameters and its annotation are not the trigger's to remove");
    user.ok(&words("trigger create often --feed /whisk.system/alarms/interval -p minutes 90"));
    for flags in ["--unset-param minutes", "--replace-params -p minutes 5", "--del-annotation feed"] {
        assert!(user.fails(2, &words(&format!("trigger update often {flags}"))).contains("create it again"));
    }
}

#[test]
fn new_code_keeps_the_runtime_and_the_entry_function() {
    let (node, user) = start();
    user.write("echo.py", "def main(args):\n    return args\n");
    for (flags, kind, main, image) in [
        ("echo.js --kind nodejs:18 --main run", "nodejs:18", Some("run"), None),
        ("echo.js", "nodejs:18", Some("run"), None),
        ("echo.js --kind nodejs:20", "nodejs:20", Some("run"), None),
        ("echo.py", "python:", None, None),
        ("echo.js --docker runtime:1 --main run", "blackbox", Some("run"), Some("runtime:1")),
        ("echo.js", "blackbox", Some("run"), Some("runtime:1")),
        ("--docker runtime:2", "blackbox", Some("run"), Some("runtime:2")),
    ] {
        user.ok(&words(&format!("action update echo {flags}")));
        let exec = node.api().get("/actions/echo").expect(200)["exec"].take();
        assert!(exec["kind"].as_str().unwrap().starts_with(kind) && exec["code"].is_string(), "{flags}: {exec}");
        assert_eq!((exec["main"].as_str(), exec["image"].as_str()), (main, image), "{flags}");
    }
}

#[test]
fn encrypted_parameters_survive_simultaneous_updates_and_a_copy() {
    let config = format!("{ENCRYPTION}\n{}", dev_options().config);
    let (node, user) = start_with(Options { config, ..dev_options() });
    let keys = ["a", "b", "c", "d", "e", "f"];
    thread::scope(|scope| {
        for key in keys {
            let user = &user;
            scope.spawn(move || user.ok(&["action", "update", "echo", "echo.js", "-p", key, key]));
        }
    });
    assert_eq!(user.json(&words("action get echo"))["parameters"][0]["encryption"], "aes-128");

    let viewer = ClientCommand::with_key(&node, &node.api().create_key("viewer", "viewer"));
    viewer.fails(147, &words("action update echo -p g g"));
    user.ok(&words("action create copy echo --copy"));
    let expected: Value = keys.into_iter().map(|key| (key, key)).collect();
    for name in ["echo", "copy"] {
        assert_eq!(user.json(&["action", "invoke", name, "-r"]), expected, "{name}");
    }
}

#[test]
fn a_conflict_is_repeated_only_if_the_entity_has_changed() {
    let first = ("200 OK", r#"{"version": "0.0.1", "updated": 1}"#);
    let second = ("200 OK", r#"{"version": "0.0.2", "updated": 2}"#);
    let conflict = ("409 Conflict", r#"{"error": "No.", "code": "t"}"#);
    let (finished, requests) =
        other_hosts::run("package update p -p a 1", &[first, conflict, second, conflict, second]);
    let conditions: Vec<&str> = requests.iter().filter_map(|line| Some(line.split_once("ifMatch=")?.1)).collect();
    assert_eq!((finished.code, conditions), (153, vec!["0.0.1%401", "0.0.2%402"]), "{finished:?}");
}

#[test]
fn simultaneous_updates_keep_each_others_secrets_and_annotations() {
    let (node, user) = start();
    for line in ["action create echo echo.js", "trigger create tick", "rule create run tick echo -a old 1 -a kept 1"] {
        user.ok(&words(line));
    }
    let names = ["A", "B", "C", "D", "E", "F"];
    for name in names {
        node.api().put(&format!("/secrets/{name}"), &json!({ "value": "hunter22" })).expect(200);
    }
    thread::scope(|scope| {
        for name in names {
            let user = &user;
            scope.spawn(move || {
                user.ok(&["action", "update", "echo", "--secret", name]);
                user.ok(&["rule", "update", "run", "tick", "echo", "-a", name, "1"]);
            });
        }
    });
    assert_eq!(object(&user.json(&words("action get echo"))["annotations"])["whisp-secrets"], json!(names));
    let rule = user.json(&words("rule update run tick echo --del-annotation old"));
    let expected: Value = names.into_iter().chain(["kept"]).map(|name| (name, 1)).collect();
    assert_eq!(object(&rule["annotations"]), expected);
}

#[test]
fn a_misspelled_removal_is_refused_and_a_repeated_one_is_not() {
    let (_node, user) = start();
    for (noun, source) in [("action", " echo.js"), ("package", ""), ("trigger", "")] {
        user.ok(&words(&format!("{noun} create {noun}{source} -p token 1 -a owner 1")));
        for (flags, meant) in [("--unset-param tokne", "token"), ("--del-annotation Owner", "owner")] {
            let error = user.fails(2, &words(&format!("{noun} update {noun} {flags}")));
            assert!(error.contains(&format!("did you mean `{meant}`?")), "{error}");
        }
        for _ in 0..2 {
            let updated =
                user.json(&words(&format!("{noun} update {noun} --unset-param token --del-annotation owner")));
            assert_eq!(updated["parameters"], json!([]));
        }
    }
}

#[test]
fn an_update_does_not_skip_the_release_command_of_an_app() {
    let app = r#"{"version": "0.0.1", "updated": 1, "annotations": [{"key": "whisp-app", "value": {"form": "server"}},
        {"key": "whisp-processes", "value": {"release": "migrate"}}]}"#;
    let (finished, requests) = other_hosts::run("action update shop --docker shop:2", &[("200 OK", app); 3]);
    assert!(finished.code == 2 && finished.stderr.contains("`whisp app deploy shop`"), "{finished:?}");
    assert!(requests.iter().all(|request| request.starts_with("GET")), "{requests:?}");
    assert_eq!(other_hosts::run("action update shop -a note 1", &[("200 OK", app); 3]).0.code, 0);
}
