//! `whisp export`, and deploying what it wrote.

use std::{
    fs,
    io::{BufRead, BufReader, Write},
    net::TcpListener,
    os::unix::fs::PermissionsExt,
    thread,
};

use cluster_tests::{archive::Zip, client::Api, client_command::ClientCommand, feeds::dev_options};
use serde_json::{Value, json};

use super::{changes, encrypting, object, program, read_feed, snapshot, start};

fn pairs(object: Value) -> Value {
    object.as_object().unwrap().iter().map(|(key, value)| json!({ "key": key, "value": value })).collect()
}

fn action(code: &str) -> Value {
    json!({ "exec": { "kind": "nodejs:default", "code": code } })
}

/// The error, which has a line for each omission.
#[track_caller]
fn refusal(user: &ClientCommand, arguments: &[&str]) -> String {
    let finished = user.run(arguments);
    assert_eq!(finished.code, 1, "{finished:#?}");
    finished.stderr
}

fn create_feed(api: &Api, trigger: &str, feed: &str, mut inputs: Value) {
    let annotations = pairs(json!({ "feed": format!("/whisk.system/{feed}"), "protect-parameters": false }));
    api.put(
        &format!("/triggers/{trigger}"),
        &json!({ "annotations": annotations, "parameters": pairs(json!({ "own": 1 })) }),
    )
    .expect(200);
    (inputs["lifecycleEvent"], inputs["triggerName"]) = (json!("CREATE"), json!(trigger));
    api.post(&format!("//api/v1/namespaces/whisk.system/actions/{feed}?blocking=true"), &inputs).expect(200);
}

/// The namespace's entities without its name, and without what differs between two writes of the same entity.
fn portable(api: &Api, namespace: &str) -> Value {
    let mut entities: Value = serde_json::from_str(&snapshot(api).to_string().replace(namespace, "NAMESPACE")).unwrap();
    for entity in entities.as_object_mut().unwrap().values_mut().filter_map(Value::as_object_mut) {
        entity.retain(|key, _| !["version", "updated", "actions", "feeds", "x-whisp-project"].contains(&key.as_str()));
        for pairs in ["annotations", "parameters"] {
            if let Some(Value::Array(pairs)) = entity.get_mut(pairs) {
                pairs.retain(|pair| pair["key"] != "whisp-project" && pair["key"] != "whisp-source");
                pairs.sort_by_key(|pair| pair["key"].to_string());
            }
        }
    }
    entities
}

#[test]
fn an_export_deploys_to_the_same_entities_in_another_namespace() {
    let (node, user) = start(dev_options());
    let api = node.api();
    let put = |path: &str, body: Value| api.put(path, &body).expect(200);
    let values = json!({
        "$HOME": "$HOME", "template": "a ${B} $$ $C", "word": "json", "no": "no", "zip": "01230", "null": null, "": "",
        "<<": { "type": "string", "value": ["${X}", { "deep": 1.5e300 }] }, "empty": {}, "big": u64::MAX,
        "text": "line\r\n\ttab \"q\" \\ # \u{1b}[2J \u{85}\u{2028}\u{feff} é 🙂 ",
    });
    put(
        "/packages/lib",
        json!({ "publish": true, "parameters": pairs(values.clone()), "annotations": pairs(values.clone()) }),
    );
    put("/packages/Default", json!({}));
    put(
        "/packages/alias",
        json!({ "binding": { "namespace": "_", "name": "lib" }, "parameters": pairs(json!({ "no": 1 })) }),
    );
    put("/packages/tools", json!({ "binding": { "namespace": "whisk.system", "name": "utils" } }));
    let long = format!("lib/{}", "x".repeat(256));
    for name in ["a%20b", "A.b", "a@b", "123", "true", "null", "lib/a..", "lib/R&D", "Default/x", &long] {
        put(&format!("/actions/{name}"), action(&format!("// {name} ${{HOME}}\r\n")));
    }
    let zip = Zip::default().file("index.js", 0o644, "exports.run = (a) => a").code();
    put(
        "/actions/lib/zip",
        json!({
            "exec": { "kind": "nodejs:default", "code": zip, "main": "run" },
            "limits": { "timeout": 1234, "memory": 128, "logs": 1, "instances": 2 },
            "parameters": [{ "key": "word", "value": "own" }, { "key": "ENV", "value": "$x", "init": true }],
            "annotations": pairs(json!({ "web-export": true, "raw-http": false, "final": true, "web-strict": true, "require-whisk-auth": "$s" })),
        }),
    );
    put("/actions/elf", json!({ "exec": { "kind": "blackbox", "image": "example/image", "code": "f0VMRgD/" } }));
    put(
        "/actions/script",
        json!({ "exec": { "kind": "blackbox", "image": "example/image", "code": "#!/bin/sh\r\n$A" } }),
    );
    put(
        "/actions/image",
        json!({ "exec": { "kind": "blackbox", "image": "example/image" }, "annotations": pairs(json!({ "web-export": true, "web-strict": false, "protect-parameters": false, "provide-api-key": true })) }),
    );
    let sequence = |components: &[&str]| json!({ "exec": { "kind": "sequence", "components": components } });
    put(
        "/actions/lib/z",
        sequence(&["/_/a b", "/_/lib/zip", "/_/alias/zip", "/_/tools/echo", "/whisk.system/utils/echo"]),
    );
    put("/actions/lib/outer", sequence(&["/_/lib/z"]));
    put("/triggers/plain", json!({ "parameters": pairs(values) }));
    create_feed(
        &api,
        "yearly",
        "alarms/alarm",
        json!({ "cron": "0 0 1 jan *", "timezone": "Asia/Tokyo", "trigger_payload": { "a": "$B" } }),
    );
    create_feed(&api, "hook", "webhook/receive", json!({ "headers": "x-one" }));
    api.put_rule("live", "yearly", "lib/outer");
    api.put_rule("paused", "plain", "123");
    api.post("/rules/paused", &json!({ "status": "inactive" })).expect(200);
    user.ok(&["api", "create", "/one", "/books/{id}", "get", "lib/zip", "--response-type", "http"]);
    user.ok(&["api", "create", "/two", "/x", "post", "lib/zip", "--apiname", "Second API"]);

    let finished = user.run(&["export", "out/project", "--json"]);
    let report: Value = serde_json::from_str(&finished.stdout).unwrap_or_else(|_| panic!("{finished:#?}"));
    let counts = json!({ "package": 2, "binding": 2, "action": 14, "sequence": 2, "trigger": 3, "feed": 2, "rule": 2, "api": 2 });
    assert_eq!((&report["exported"], &report["warnings"]), (&counts, &json!([])));
    let mode = |path: &str| fs::metadata(user.home().join(path)).unwrap().permissions().mode() & 0o777;
    assert_eq!(
        ["out/project", "out/project/manifest.yaml", "out/project/apis/one.json"].map(mode),
        [0o700, 0o600, 0o600]
    );

    let key = node.create_user("receiver");
    // The simulated backend cannot initialize an image without code.
    let deploy = ["deploy", "-p", "out/project", "--no-check", "--auth", &key];
    let deployed = user.run(&deploy);
    assert_eq!((deployed.code, deployed.stderr.lines().count()), (0, 0), "{deployed:#?}");
    let receiver = Api::new(node.address(), &key);
    let (original, copy) = (portable(&api, "tester"), portable(&receiver, "receiver"));
    for (name, entity) in original.as_object().unwrap() {
        assert_eq!(&copy[name], entity, "{name}");
    }
    assert_eq!(copy.as_object().unwrap().len(), 27);
    for (feed, trigger) in [("alarms/alarm", "yearly"), ("webhook/receive", "hook")] {
        let config = |api| read_feed(api, feed, trigger)["config"].to_string();
        assert_eq!(config(&receiver), config(&api).replace("tester", "receiver"));
    }
    assert_eq!(receiver.post("//api/receiver/two/x", &json!({})).expect(200)["word"], "own");
    assert_eq!(changes(&user, &deploy), [""; 0]);

    // Deploying to the source adopts its feeds.
    let adopted = changes(&user, &["deploy", "-p", "out/project"]);
    let feeds: Vec<&String> = adopted.iter().filter(|change| change.contains(" feed ")).collect();
    assert_eq!(feeds, ["update feed hook (keeps running)", "update feed yearly (keeps running)"]);
    assert_eq!(portable(&api, "tester"), original);

    let manifest = fs::read(user.home().join("out/project/manifest.yaml")).unwrap();
    assert!(user.fails(1, &["export", "out/project"]).contains("is not empty"));
    assert_eq!(fs::read(user.home().join("out/project/manifest.yaml")).unwrap(), manifest);
    user.ok(&["undeploy", "-p", "out/project", "--auth", &key]);
    assert_eq!(snapshot(&receiver), json!({}));
}

#[test]
fn an_export_fails_unless_its_user_accepts_what_no_manifest_holds() {
    let (node, user) = start(dev_options());
    let api = node.api();
    for name in ["NAMED", "SPARE"] {
        api.put(&format!("/secrets/{name}"), &json!({ "value": "hunter22" })).expect(200);
    }
    let annotations = pairs(json!({ "web-export": true, "whisp-secrets": ["NAMED"] }));
    api.put("/actions/a", &json!({ "exec": action("x")["exec"], "annotations": annotations })).expect(200);
    user.ok(&["api", "create", "/shop", "/x", "get", "a"]);
    let mut document = user.json(&["api", "get", "/shop"]);
    document["securityDefinitions"] = json!({ "key": { "type": "apiKey" } });
    user.write("shop.json", document.to_string());
    user.ok(&["api", "create", "--config-file", "shop.json"]);
    user.ok(&["api", "key", "create", "/shop"]);
    api.put("/apisharing?api=/shop", &json!({ "sharing": "public" })).expect(200);
    user.ok(&["state", "put", "cart", "1"]);
    user.ok(&["action", "invoke", "a", "--delay", "1h"]);

    let refusal = refusal(&user, &["export", "out"]);
    for part in ["its keys", "its sharing", "SPARE", "state", "delayed calls", "`--omit api-keys,secrets,state,work`"] {
        assert!(refusal.contains(part), "{part}: {refusal}");
    }
    assert!(!refusal.contains("NAMED") && !user.home().join("out").exists(), "{refusal}");
    assert_eq!(user.json(&["export", "out", "--omit", "all"])["warnings"].as_array().unwrap().len(), 5);
    let wskdeploy = user.home().join("wskdeploy");
    std::os::unix::fs::symlink(program(), &wskdeploy).unwrap();
    let mut export = std::process::Command::new(wskdeploy);
    export.args(["export", "old", "--apihost", &format!("http://{}", node.address()), "--auth", node.key()]);
    assert!(export.current_dir(user.home()).env("HOME", user.home()).status().unwrap().success());
}

#[test]
fn a_canary_is_exported_as_its_stable_version_on_request() {
    let (node, user) = start(dev_options());
    let api = node.api();
    api.put("/actions/price", &action("// in service")).expect(200);
    api.put("/actions/price?overwrite=true&canary=10", &action("// untested")).expect(200);
    let warning = "action price has a canary (candidate 0.0.2 at 10%, stable version 0.0.1): \
                   the stable version was written, without the candidate";
    assert!(refusal(&user, &["export", "out"]).contains("`--omit canaries`"));
    assert_eq!(user.json(&["export", "out", "--omit", "canaries"])["warnings"], json!([warning]));
    assert_eq!(fs::read_to_string(user.home().join("out/actions/price.js")).unwrap(), "// in service");
}

#[test]
fn an_export_keeps_own_parameters_and_does_not_open_an_action() {
    let (node, mut user) = start(dev_options());
    let api = node.api();
    let put = |path: &str, body: Value| api.put(path, &body).expect(200);
    let safe = pairs(json!({ "mode": "safe" }));
    put("/packages/p", json!({ "parameters": safe }));
    let binding = json!({ "namespace": "_", "name": "p" });
    put("/packages/q", json!({ "binding": binding, "parameters": pairs(json!({ "mode": "fast" })) }));
    put("/actions/p/inherits", action("x"));
    for name in ["own", "stable"] {
        put(&format!("/actions/p/{name}"), json!({ "exec": action("x")["exec"], "parameters": safe }));
    }
    put("/actions/p/stable?overwrite=true&canary=10", json!({ "exec": action("y")["exec"], "parameters": [] }));
    let annotations = pairs(json!({ "web-export": true, "require-whisk-auth": null }));
    put("/actions/web", json!({ "exec": action("x")["exec"], "annotations": annotations }));

    let report = user.json(&["export", "out", "--omit", "canaries"]);
    let warning = "action web: the annotation require-whisk-auth is empty or not a secret; \
                   set the variable ACTION_WEB_REQUIRE_WHISK_AUTH before you deploy";
    assert_eq!(report["warnings"].as_array().unwrap()[1..], [warning], "{report}");
    let key = node.create_user("receiver");
    user.set_variable("ACTION_WEB_REQUIRE_WHISK_AUTH", "new");
    user.ok(&["deploy", "-p", "out", "--auth", &key]);
    let receiver = Api::new(node.address(), &key);
    let mode = |name| receiver.invoke(name, &json!({})).expect(200)["response"]["result"]["mode"].clone();
    assert_eq!(["q/own", "q/stable", "q/inherits"].map(mode), ["safe", "safe", "fast"]);
    receiver.get("//api/v1/web/receiver/default/web.json").expect(401);
}

#[test]
fn what_cannot_be_exported_is_refused_or_reported() {
    let (node, mut user) = start(encrypting());
    let api = node.api();
    let put = |path: &str, body: Value| api.put(path, &body).expect(200);
    put("/packages/db", json!({ "parameters": pairs(json!({ "password": "hunter2" })) }));
    put("/actions/db/query", action("x"));
    put("/packages/gone", json!({}));
    put("/packages/dangling", json!({ "binding": { "namespace": "_", "name": "gone" } }));
    put("/actions/deleted", action("x"));
    api.put_sequence("broken", &["deleted"]);
    api.put_sequence("above", &["broken"]);
    create_feed(&api, "signed", "webhook/receive", json!({ "signature": "github", "secret": "hunter3" }));
    create_feed(&api, "hourly", "alarms/interval", json!({ "minutes": 60 }));
    put("/triggers/orphan", json!({ "annotations": pairs(json!({ "feed": "/nobody/feeds/x" })) }));
    api.put_rule("rule", "signed", "above");
    api.delete("/actions/deleted").expect(200);
    api.delete("/packages/gone").expect(200);

    assert!(refusal(&user, &["export", "out", "--omit", "values"]).contains("`--omit entities,values,feeds`"));
    let finished = user.run(&["export", "out", "--omit", "entities,values,feeds"]);
    let expected = [
        "package dangling was left out",
        "package db: the input password is encrypted; set the variable PACKAGE_DB_PASSWORD",
        "sequence broken was left out: /tester/deleted is missing",
        "sequence above was left out",
        "trigger hourly: startDate",
        "trigger orphan has no feed in the export: the action /nobody/feeds/x is missing",
        "trigger signed: the input secret is not revealed by the feed; set the variable TRIGGER_SIGNED_SECRET",
        "rule rule was left out",
    ];
    assert_eq!((finished.code, finished.stderr.lines().count()), (0, expected.len()), "{finished:#?}");
    let manifest = fs::read_to_string(user.home().join("out/manifest.yaml")).unwrap();
    for (line, start) in finished.stderr.lines().zip(expected) {
        assert!(line.starts_with(&format!("warning: {start}")), "{line}");
        assert!(manifest.contains(&format!("# Warning: {start}")), "{manifest}");
    }

    let key = node.create_user("receiver");
    let deploy = ["deploy", "-p", "out", "--auth", &key];
    user.set_variable("PACKAGE_DB_PASSWORD", "new");
    assert!(user.fails(1, &deploy).contains("the variable `TRIGGER_SIGNED_SECRET` is not set"));
    user.set_variable("TRIGGER_SIGNED_SECRET", "other");
    user.ok(&deploy);
    let receiver = Api::new(node.address(), &key);
    assert_eq!(receiver.invoke("db/query", &json!({})).expect(200)["response"]["result"], json!({ "password": "new" }));
    assert_eq!(read_feed(&receiver, "webhook/receive", "signed")["config"]["signature"], "github");
    assert_eq!(object(&receiver.get("/triggers/orphan").expect(200)["annotations"]).get("feed"), None);
}

#[test]
fn every_hidden_credential_of_a_feed_becomes_a_variable() {
    let bucket = TcpListener::bind("127.0.0.1:0").unwrap();
    let endpoint = format!("http://{}", bucket.local_addr().unwrap());
    thread::spawn(move || {
        for mut stream in bucket.incoming().flatten() {
            BufReader::new(&stream).lines().map_while(Result::ok).find(String::is_empty);
            let empty = "<ListBucketResult><IsTruncated>false</IsTruncated></ListBucketResult>";
            let _ = write!(stream, "HTTP/1.1 200 OK\r\nconnection: close\r\n\r\n{empty}");
        }
    });
    let (node, user) = start(dev_options());
    let mut inputs = json!({ "endpoint": endpoint, "bucket": "box", "accessKeyId": "a", "secretAccessKey": "hunter2" });
    create_feed(&node.api(), "lasting", "s3/changes", inputs.clone());
    inputs["sessionToken"] = "hunter3".into();
    create_feed(&node.api(), "temporary", "s3/changes", inputs);
    user.json(&["export", "out", "--omit", "positions"]);
    let manifest = fs::read_to_string(user.home().join("out/manifest.yaml")).unwrap();
    let variables: Vec<&str> = manifest.split("${TRIGGER_").skip(1).filter_map(|rest| rest.split('}').next()).collect();
    assert_eq!(variables, ["LASTING_SECRETACCESSKEY", "TEMPORARY_SECRETACCESSKEY", "TEMPORARY_SESSIONTOKEN"]);
    assert!(!manifest.contains("hunter"), "{manifest}");
}

/// A user of a stand-in host, which answers each path below `/api/v1` in `routes`, and others with 404.
fn user_of_stand_in(routes: Value) -> ClientCommand {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let user = ClientCommand::unconfigured(program());
    user.write(".wskprops", format!("APIHOST=http://{}\nAUTH=a:b\n", listener.local_addr().unwrap()));
    thread::spawn(move || {
        for stream in listener.incoming() {
            let mut stream = BufReader::new(stream.unwrap());
            let head: Vec<String> =
                (&mut stream).lines().map(Result::unwrap).take_while(|line| !line.is_empty()).collect();
            let target = head[0].split(' ').nth(1).unwrap().trim_start_matches("/api/v1");
            let (status, body) = match &routes[target.split('?').next().unwrap()] {
                _ if target.contains("skip=") && !target.ends_with("skip=0") => (200, json!([])),
                Value::Null => (404, json!({})),
                Value::Number(status) => (status.as_u64().unwrap(), json!({})),
                body => (200, body.clone()),
            };
            write!(stream.get_mut(), "HTTP/1.1 {status} X\r\nconnection: close\r\n\r\n{body}").unwrap();
        }
    });
    user
}

#[test]
fn names_from_the_host_stay_inside_the_folder() {
    let mut routes = json!({
        "/namespaces": ["n"],
        "/namespaces/n/packages": [{ "namespace": "n", "name": ".." }],
        "/namespaces/n/actions": [
            { "namespace": "n/..", "name": "../../escaped\nproject: \u{1b}[2J" },
            { "namespace": "n", "name": "old" },
        ],
        "/namespaces/n/actions/old": { "name": "../x", "exec": { "kind": "../../nodejs", "code": "x" } },
        "/namespaces/n/triggers": [],
        "/namespaces/n/rules": [],
        "/web/whisk.system/apimgmt/getApi.http": { "apis": [{ "value": { "apidoc": { "basePath": "/../../up" } } }] },
    });
    let user = user_of_stand_in(routes.clone());
    let finished = user.run(&["export", "out", "--omit", "entities"]);
    assert_eq!((finished.code, finished.stderr.matches("its name is not valid\n").count()), (0, 2), "{finished:#?}");
    let names = |path: &str| {
        let entries = fs::read_dir(user.home().join(path)).unwrap();
        let mut names: Vec<String> = entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
        names.sort();
        names.join(" ")
    };
    assert_eq!([".", "out/actions", "out/apis"].map(names), [".wskprops out", "old.txt", "______up.json"]);
    let manifest = fs::read_to_string(user.home().join("out/manifest.yaml")).unwrap();
    assert!(
        !(finished.stderr + &manifest).contains('\u{1b}') && manifest.matches("\nproject:").count() == 1,
        "{manifest}"
    );
    // An action from before this annotation existed gets the key.
    assert!(manifest.contains("provide-api-key: true"), "{manifest}");

    routes["/namespaces/n/rules"] = json!(500);
    let user = user_of_stand_in(routes);
    assert!(user.fails(244, &["export", "out"]).contains("cannot list the rules"));
    assert!(!user.home().join("out").exists());
}
