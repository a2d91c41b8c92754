//! The `s3` package against a real S3 server.

use std::{process::Command, time::Duration};

use cluster_tests::{
    client::Reply,
    client_command::ClientCommand,
    feeds::{TestFeed, dev_options},
    node::{TestNode, program},
    servers::{
        self,
        seaweedfs::{SECRET_ACCESS_KEY, SeaweedFs},
    },
    wait,
};
use serde_json::{Value, json};

use super::deploy::declare;

const FEED: &str = "s3/changes";
/// In the order of their bytes. SeaweedFS itself merges repeated slashes, so unit tests cover those.
const KEYS: [&str; 6] = ["in/ a b ", "in/%41+é?#", "in/<&\n", "in/a.txt", "in/a/b", "in/folder/"];

fn with(mut parameters: Value, extra: Value) -> Value {
    parameters.as_object_mut().expect("an object").extend(extra.as_object().expect("an object").clone());
    parameters
}

fn invoke(node: &TestNode, action: &str, arguments: &Value) -> Reply {
    let path = format!("//api/v1/namespaces/whisk.system/actions/s3/{action}?blocking=true&result=true");
    node.api().post(&path, arguments)
}

/// The sorted keys of the fires of `event`.
fn keys<'a>(payloads: &'a [Value], event: &str) -> Vec<&'a str> {
    let fires = payloads.iter().filter(|payload| payload["event"] == event);
    let mut keys: Vec<&str> = fires.map(|payload| payload["key"].as_str().expect("a key")).collect();
    keys.sort_unstable();
    keys
}

/// The body and the status of a request without credentials.
fn fetch(url: &str, options: &[&str]) -> String {
    let mut curl = Command::new("curl");
    curl.args(["-q", "-sS", "--noproxy", "*", "-w", " %{http_code}"]).args(options).arg(url);
    String::from_utf8_lossy(&servers::run(&mut curl, b"")).into_owned()
}

#[track_caller]
fn assert_contains(text: &str, part: &str) {
    assert!(text.contains(part), "{text:?} lacks {part:?}");
}

#[test]
fn objects_are_written_and_fire_across_a_deployment_and_a_crash() {
    let Some(s3) = SeaweedFs::start() else { return };
    let mut node = TestNode::start(program(), dev_options());
    let feed = TestFeed::new(&node, "t", FEED);
    for (extra, cause) in [
        (json!({"secretAccessKey": "wrong-secret"}), "cannot list bucket photos: 403 SignatureDoesNotMatch"),
        (json!({"accessKeyId": null, "secretAccessKey": null}), "403 AccessDenied"),
        (json!({"bucket": "nowhere"}), "404 NoSuchBucket"),
    ] {
        assert_contains(&feed.fails("CREATE", &with(s3.parameters(), extra)), cause);
    }

    s3.put("in/old", "1");
    s3.put("in/older", "1");
    node.api().put("/secrets/S3", &json!({ "value": SECRET_ACCESS_KEY })).expect(200);
    let watch = json!({"prefix": "in/", "pollSeconds": 1, "secretAccessKey": {"secret": "S3"}});
    let (user, inputs) = (ClientCommand::new(&node), with(s3.parameters(), watch));
    declare(&user, FEED, &inputs);
    user.ok(&["deploy"]);
    for key in KEYS {
        let body = if key.ends_with('/') { "" } else { key };
        invoke(&node, "write", &with(s3.parameters(), json!({"key": key, "body": body}))).expect(200);
        assert_eq!(s3.get(key), body.as_bytes());
    }
    let payloads = feed.wait_for("the written keys", |payloads| keys(payloads, "created") == KEYS);
    // An event is the input of `read`.
    let event = payloads.iter().find(|payload| payload["key"] == KEYS[1]).expect("its event");
    let read = invoke(&node, "read", &with(s3.parameters(), event.clone())).expect(200);
    assert_eq!((&read["body"], &read["etag"], &read["size"]), (&event["key"], &event["etag"], &event["size"]));
    check_actions(&node, &s3);

    // An update keeps the index, which alone has the key of a deleted object.
    declare(&user, FEED, &with(inputs.clone(), json!({"pollSeconds": 3600})));
    user.ok(&["deploy"]);
    invoke(&node, "delete", &with(s3.parameters(), json!({"key": KEYS[0]}))).expect(200);
    s3.put("in/old", "2");
    declare(&user, FEED, &inputs);
    assert_eq!(user.json(&["deploy"])["warnings"], json!([]));
    let has_both =
        |payloads: &[Value]| keys(payloads, "deleted") == [KEYS[0]] && keys(payloads, "changed") == ["in/old"];
    feed.wait_for("the deletion and the change", has_both);

    user.ok(&["export", "exported", "--omit", "positions"]);
    let deployed = user.command(&["deploy"]).current_dir(user.home().join("exported")).output().unwrap();
    assert!(deployed.status.success(), "{deployed:?}");
    let expected = with(inputs, json!({"events": ["created", "changed", "deleted"]}));
    let read = feed.read();
    assert_eq!((&read["config"], &read["status"]["gaps"]), (&expected, &json!(0)));

    node.kill();
    s3.put("in/new", "1");
    s3.put("in/older", "2");
    s3.delete(KEYS[3]);
    node.start_again();
    let feed = feed.through(&node);
    let payloads = feed.wait_for_fires(KEYS.len() + 4);
    assert_eq!(keys(&payloads, "changed"), ["in/old", "in/older"]);
    assert_eq!(keys(&payloads, "created"), [&KEYS[..], &["in/new"]].concat());
    assert_contains(&feed.wait_for_failures(1)[0], "their keys are unknown: 1.");
    assert!(!json!([node.api().all_records(), node.log()]).to_string().contains(SECRET_ACCESS_KEY));
    feed.delete();
    check_binding(&node, &s3);
}

/// The manual's example, whose credential then moves to the secret `S3`.
fn check_binding(node: &TestNode, s3: &SeaweedFs) {
    let user = ClientCommand::new(node);
    user.write("s3.json", s3.parameters().to_string());
    user.ok(&["package", "bind", "/whisk.system/s3", "photos", "-P", "s3.json"]);
    user.ok(&["trigger", "create", "uploaded", "--feed", "photos/changes", "-p", "pollSeconds", "1"]);
    user.ok(&["rule", "create", "on-upload", "uploaded", "photos/read"]);

    user.write("s3.json", with(s3.parameters(), json!({"secretAccessKey": {"secret": "S3"}})).to_string());
    assert_contains(
        &user.ok(&["package", "update", "photos", "-P", "s3.json"]),
        "updated the feed of trigger uploaded",
    );
    assert_eq!(user.run(&["trigger", "get", "uploaded"]).stderr, "");

    user.ok(&["action", "invoke", "photos/write", "-r", "-p", "key", "bound", "-p", "body", "by the rule"]);
    wait::until(Duration::from_secs(60), "the rule to read the object", || {
        node.api().get("/activations?name=photos/read&docs=true").text.contains("by the rule")
    });

    let doubled = json!({"endpoint": format!("{}/photos", s3.endpoint()), "key": "k", "body": ""});
    for (action, status) in [("list", 502), ("write", 200), ("list", 502)] {
        let result = invoke(node, action, &with(s3.parameters(), doubled.clone())).expect(status);
        assert_contains(&result.to_string(), "Remove the bucket from the endpoint.");
    }
}

/// Writes only outside `in/`.
fn check_actions(node: &TestNode, s3: &SeaweedFs) {
    let call = |action, arguments| invoke(node, action, &with(s3.parameters(), arguments));
    let fails = |action, arguments| call(action, arguments).expect(502)["error"].to_string();
    call("write", json!({"key": "out/b", "body": "/wA=", "encoding": "base64", "contentType": "a/b"})).expect(200);
    assert_eq!(s3.get("out/b"), [255, 0]);
    let read = call("read", json!({"key": "out/b", "encoding": "base64"})).expect(200);
    assert_eq!((&read["body"], &read["contentType"]), (&json!("/wA="), &json!("a/b")));
    assert_contains(&fails("read", json!({"key": "out/b"})), "Set encoding to base64");
    assert_contains(&fails("read", json!({"key": "out/none"})), r#""code":"NoSuchKey""#);
    assert_contains(&fails("delete", json!({"key": ""})), "You must supply a 'key'");
    assert_contains(&fails("delete", json!({"key": "out/../in/old"})), "'..'");
    for (size, status) in [(750_000, 200), (750_001, 502)] {
        call("write", json!({"key": "out/large", "body": "x".repeat(size)})).expect(200);
        call("read", json!({"key": "out/large", "encoding": "base64"})).expect(status);
    }

    let first = call("list", json!({"prefix": "out/", "limit": 1})).expect(200);
    let second = call("list", json!({"prefix": "out/", "cursor": first["cursor"]})).expect(200);
    assert_eq!((&first["objects"][0]["key"], &second["objects"][0]["key"]), (&json!("out/b"), &json!("out/large")));
    assert_eq!(second["cursor"], Value::Null);
    assert_eq!(call("list", json!({"delimiter": "/"})).expect(200)["prefixes"], json!(["in/", "out/"]));

    let key = "out/a b+%41é";
    let sign = |method| call("presign", json!({"key": key, "method": method})).expect(200)["url"].take();
    let [upload, download] = ["PUT", "GET"].map(|method| sign(method).as_str().expect("a URL").to_owned());
    let put = ["-X", "PUT", "--data-raw", "signed"];
    assert_eq!((fetch(&upload, &put), fetch(&download, &[])), (" 200".to_owned(), "signed 200".to_owned()));
    assert_eq!(s3.get(key), b"signed");
    assert!(fetch(&download, &put).ends_with(" 403"));
}

mod slow {
    use cluster_tests::servers::TestCa;

    use super::*;

    #[test]
    fn tls_needs_the_authority_and_a_listing_spans_pages() {
        let authority = TestCa::generate();
        let Some((s3, address)) = SeaweedFs::start_secure(&authority.issue(&["127.0.0.1"])) else { return };
        let node = TestNode::start(program(), dev_options());
        let feed = TestFeed::new(&node, "t", FEED);
        let untrusted = with(s3.parameters(), json!({"endpoint": format!("https://{address}"), "pollSeconds": 1}));
        assert_contains(&feed.fails("CREATE", &untrusted), "certificate");

        let key = |number: u32| format!("k +{number:04}");
        (0..1010).for_each(|number| s3.put(&key(number), "1"));
        let trusted = with(untrusted, json!({ "caCertificate": authority.pem() }));
        feed.succeeds("CREATE", &trusted);
        s3.put(&key(1000), "2");
        invoke(&node, "delete", &with(trusted, json!({ "key": key(1009) }))).expect(200);
        let payloads = feed.wait_for_fires(2);
        assert_eq!([keys(&payloads, "changed"), keys(&payloads, "deleted")], [["k +1000"], ["k +1009"]]);
        assert_eq!((payloads.len(), &feed.read()["status"]["gaps"]), (2, &json!(0)));
    }
}
