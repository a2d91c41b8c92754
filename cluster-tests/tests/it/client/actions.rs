//! `whisp action`.

use std::{fs, io};

use cluster_tests::client::ActionOptions;
use serde_json::{Value, json};

use super::{object, start, words};

#[test]
fn actions_are_created_shown_changed_and_deleted() {
    let (node, user) = start();
    let ok = |line: &str| user.ok(&words(line));
    let stored = |name: &str| node.api().get(&format!("/actions/{name}")).expect(200);
    user.write("p.json", "\u{feff}{\r\n  \"a\": 1,\r\n  \"b\": 1\r\n}\r\n");

    let created = ok("action create one echo.js -P p.json -p b -2 -a note x -m 128 -t 5000 -l 1 --main run");
    assert_eq!(created, "ok: created action one\n");
    let action = stored("one");
    assert_eq!(object(&action["parameters"]), json!({ "a": 1, "b": -2 }));
    assert_eq!((&action["exec"]["main"], &object(&action["annotations"])["note"]), (&json!("run"), &json!("x")));
    assert_eq!(
        ok("action get one LIMITS"),
        "ok: got action one, displaying field LIMITS\n\
         {\n    \"timeout\": 5000,\n    \"memory\": 128,\n    \"logs\": 1,\n    \"concurrency\": 1\n}\n"
    );
    let shown = ok("action get /_/one");
    assert!(
        shown.starts_with("ok: got action one\n{\n    \"namespace\": \"tester\",\n    \"name\": \"one\",\n"),
        "{shown}"
    );
    assert_eq!(
        ok("action get one --summary"),
        "action /tester/one: Returns a result based on parameters a and b\n   (parameters: *a, *b)\n"
    );
    assert_eq!(user.json(&words("action get one version")), "0.0.1");

    // An update keeps what it does not mention.
    let updated = user.json(&words("action update one --del-annotation note -m 256"));
    assert_eq!((&updated["version"], updated["exec"].get("code")), (&json!("0.0.2"), None));
    let action = stored("one");
    assert_eq!((&action["limits"]["memory"], &action["limits"]["timeout"]), (&json!(256), &json!(5000)));
    assert_eq!(
        (object(&action["parameters"])["a"].as_i64(), object(&action["annotations"]).get("note")),
        (Some(1), None)
    );

    ok("action create copy one --copy -p a 5");
    assert_eq!(stored("copy")["exec"], action["exec"]);
    assert_eq!(object(&stored("copy")["parameters"]), json!({ "a": 5, "b": -2 }));
    assert_eq!(ok("action update both --sequence one,/tester/copy"), "ok: updated action both\n");
    assert_eq!(stored("both")["exec"]["components"], json!(["/tester/one", "/tester/copy"]));
    ok("action create image --docker example/image");
    assert_eq!(stored("image")["exec"]["image"], "example/image");

    assert_eq!(ok("action get one --save"), format!("ok: saved action code to {}/one.js\n", user.home().display()));
    assert_eq!(fs::read(user.home().join("one.js")).unwrap(), fs::read(user.home().join("echo.js")).unwrap());

    user.write("broken.json", "{\"password\": hunter2}");
    user.write("notes.txt", "x");
    for (code, line, message) in [
        (153, "action create one echo.js", "error: Unable to create action 'one': the action 'one' already exists"),
        (148, "action get none", "error: Unable to get action 'none': the action 'none' does not exist"),
        (148, "action invoke none -r", "Unable to invoke action 'none'"),
        (144, "action create two echo.js --kind cobol:1", "cobol:1"),
        (149, "action create two echo.js --kind a --docker b", "--kind and --docker"),
        (2, "action create two missing.js", "File 'missing.js' does not exist"),
        (2, "action create two notes.txt", "add --kind"),
        (2, "action create two", "code artifact are required"),
        (2, "action create two --copy", "code artifact are required"),
        (1, "action create two echo.js -P broken.json", "line 1 column 14"),
        (2, "action get one colour", "Invalid field filter 'colour'"),
        (2, "action get one --save-as p.json", "already exists"),
        (2, "action get both --save", "Cannot save action sequences"),
        (1, "action delete ../one", "not a valid qualified name"),
    ] {
        let error = user.fails(code, &words(line));
        assert!(error.contains(message) && !error.contains("hunter2"), "{line}: {error}");
    }
    assert_eq!(ok("action delete one"), "ok: deleted action one\n");
    assert_eq!(node.api().get("/actions/one").status, 404);
}

#[test]
fn invocations_print_results_and_failures_like_wsk() {
    let (_node, user) = start();
    user.ok(&words("action create echo echo.js"));

    let queued = user.ok(&words("action invoke echo"));
    assert_eq!(queued.strip_prefix("ok: invoked /_/echo with id ").map(|id| id.trim_end().len()), Some(32), "{queued}");
    assert_eq!(
        user.ok(&words("action invoke echo -r -p z 12345678901234567890123 -p a é\x1b")),
        "{\n    \"a\": \"é\\u001b\",\n    \"z\": 12345678901234567890123\n}\n"
    );
    let blocking = user.ok(&words("action invoke echo -b -p a 1"));
    let (header, record) = blocking.split_once('\n').unwrap();
    let record: Value = serde_json::from_str(record).unwrap();
    assert_eq!(header, format!("ok: invoked /_/echo with id {}", record["activationId"].as_str().unwrap()));
    assert_eq!(record["response"]["result"], json!({ "a": 1 }));
    assert_eq!(user.json(&words("action invoke echo -b"))["response"]["success"], true);
    assert!(user.json(&words("action invoke echo"))["activationId"].is_string());

    // A result with `error` is an application error.
    let result = "{\n    \"error\": \"no\"\n}\n";
    let failed = user.run(&words("action invoke echo -r -p error no"));
    assert_eq!((failed.code, failed.stdout.as_str(), failed.stderr.as_str()), (246, "", result));
    let failed = user.run(&words("action invoke echo -r -p error no --json"));
    assert_eq!((failed.code, failed.stdout.as_str(), failed.stderr.as_str()), (246, result, ""));
    let failed = user.run(&words("action invoke echo -b -p error no"));
    assert!(failed.code == 246 && failed.stderr.starts_with("ok: invoked /_/echo with id "), "{failed:?}");

    let (reader, writer) = io::pipe().unwrap();
    drop(reader);
    let closed = user.command(&words("action invoke echo -b")).stdout(writer).output().unwrap();
    assert_eq!((closed.status.code(), closed.stderr.as_slice()), (Some(0), &b""[..]));
}

#[test]
fn surprising_parameters_are_pointed_out() {
    let (node, user) = start();
    user.ok(&words("action --kind nodejs:default create echo echo.js"));
    let mistyped = user.run(&words("action invoke echo -p password=hunter2 -r"));
    assert!(mistyped.code == 2 && mistyped.stderr.starts_with("error: the key 'password=...'"), "{mistyped:?}");
    assert!(!mistyped.stderr.contains("hunter2"), "{mistyped:?}");

    let parameters = json!([{ "key": "A", "value": "x", "init": true }, { "key": "b", "value": 1 }]);
    assert_eq!(node.api().put("/actions/echo?overwrite=true", &json!({ "parameters": parameters })).status, 200);
    let shown: Value = serde_json::from_str(user.ok(&words("action get echo")).split_once('\n').unwrap().1).unwrap();
    assert_eq!(shown["parameters"], parameters);
}

#[test]
fn web_flags_set_annotations_and_keep_a_generated_secret() {
    let (node, user) = start();
    let annotations = |line: &str| object(&user.json(&words(line))["annotations"]);
    let flags = |all: &Value| ["web-export", "raw-http", "final"].map(|key| all[key].as_bool().unwrap());
    let url = || user.json(&words("action get site --url"))["url"].as_str().unwrap().to_owned();
    let call = |secret: &str| {
        node.api().with_header("X-Require-Whisk-Auth", secret).get("//api/v1/web/tester/default/site.json").status
    };

    assert!(user.fails(2, &words("action create site echo.js --web-secure true")).contains("--web option"));
    let created = annotations("action create site echo.js --web YES --web-secure true -a note x");
    let secret = created["require-whisk-auth"].as_u64().unwrap();
    assert_eq!((flags(&created), call("wrong"), call(&secret.to_string())), ([true, false, true], 401, 200));
    assert_eq!(url(), format!("http://{}/api/v1/web/tester/default/site", node.address()));

    let updated = annotations("action update site --web raw --web-secure true");
    assert_eq!(
        (flags(&updated), &updated["require-whisk-auth"], &updated["note"]),
        ([true; 3], &json!(secret), &json!("x"))
    );
    assert_eq!(annotations("action update site --web-secure mine")["require-whisk-auth"], "mine");
    assert!(user.fails(2, &["action", "update", "site", "--web-secure", ""]).contains("empty"));
    assert_eq!(annotations("action update site --web-secure false").get("require-whisk-auth"), None);
    assert_eq!(flags(&annotations("action update site --web no")), [false; 3]);
    assert_eq!(url(), format!("http://{}/api/v1/namespaces/tester/actions/site", node.address()));
}

#[test]
fn listings_span_pages() {
    let (node, user) = start();
    std::thread::scope(|scope| {
        for first in 0..10 {
            let api = node.api();
            scope.spawn(move || {
                for number in (first..210).step_by(10) {
                    api.put_action(&format!("a{number:03}"), "nodejs:default", "x", ActionOptions::default());
                }
            });
        }
    });
    let names = |line: &str| -> Vec<String> {
        let entries = user.json(&words(line));
        entries.as_array().unwrap().iter().map(|entry| entry["name"].as_str().unwrap().to_owned()).collect()
    };
    let all = names("action list --limit 0");
    assert_eq!(names("action list"), all[..30]);
    assert_eq!(names("action list -s 3 -l 205"), all[3..208]);
    assert_eq!(names("action list -l 0 -n"), (0..210).map(|number| format!("a{number:03}")).collect::<Vec<_>>());
    assert_eq!(user.json(&["list"])["actions"].as_array().unwrap().len(), 210);
}
