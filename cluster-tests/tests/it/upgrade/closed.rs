//! Key and token policies begin to close their targets' other addresses when a cluster reaches level 8.

use std::{
    io::{Read, Write},
    os::{fd::FromRawFd, unix::net::UnixStream},
    process::Stdio,
    ptr,
};

use super::*;

const SECRET: &str = "the-secret";

/// Stores an API that requires a key for the action `target`, with further `members`.
fn protect(api: &Api, target: &str, mut members: Value) -> Reply {
    members["basePath"] = json!(format!("/{target}"));
    members["info"] = json!({});
    members["securityDefinitions"] = json!({ "key": { "type": "apiKey" } });
    members["paths"]["/"]["get"]["x-openwhisk"]["url"] = json!(format!("/api/v1/web/tester/default/{target}.json"));
    api.post(
        "//api/v1/web/whisk.system/apimgmt/createApi",
        &json!({ "apidoc": { "namespace": "_", "swagger": members } }),
    )
}

/// The response to what `whisp cluster finalize --yes` of release 0.7.0 sends.
fn finalize_like_the_previous_client(node: &TestNode) -> String {
    let (body, mut response) = (r#"{"public_actions":null}"#, String::new());
    let mut socket = UnixStream::connect(node.data_dir().join("admin.sock")).expect("the node listens");
    let head = "POST /cluster/finalize HTTP/1.1\r\nhost: node\r\nconnection: close\r\ncontent-type: application/json";
    write!(socket, "{head}\r\ncontent-length: {}\r\n\r\n{body}", body.len()).expect("a write");
    socket.read_to_string(&mut response).expect("a response");
    response
}

/// Runs `whisp cluster finalize` on a terminal, calls `meanwhile` at the prompt and types `answer`. Returns what was
/// shown up to the prompt, and the rest.
fn finalize_on_terminal(node: &TestNode, meanwhile: impl FnOnce(), answer: &str) -> (String, Output) {
    let (mut keyboard, mut terminal) = (0, 0);
    // SAFETY: `openpty` writes two new descriptors, which the files then own. The other arguments may be null.
    let (mut keyboard, terminal) = unsafe {
        assert_eq!(libc::openpty(&raw mut keyboard, &raw mut terminal, ptr::null_mut(), ptr::null(), ptr::null()), 0);
        (File::from_raw_fd(keyboard), File::from_raw_fd(terminal))
    };
    let mut command = Command::new(current());
    command.args(["cluster", "finalize", "--data-dir"]).arg(node.data_dir());
    let mut child = command.stdin(terminal).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("whisp runs");
    let (mut shown, mut byte) = (String::new(), [0]);
    while !shown.ends_with("[y/N] ") {
        let read = child.stderr.as_mut().expect("a pipe").read_exact(&mut byte);
        read.unwrap_or_else(|_| panic!("no prompt after: {shown}"));
        shown.push(byte[0].into());
    }
    meanwhile();
    writeln!(keyboard, "{answer}").expect("the terminal is open");
    (shown, child.wait_with_output().expect("whisp exits"))
}

#[test]
fn finalize_lists_the_addresses_that_close_and_a_new_policy_waits_for_it() {
    let node = Fixture::of_level(7).opened_with(with_config(fixture::CONFIG)).start_on_data_dir();
    let (api, anyone) = (node.api(), Api::new(node.address(), ""));
    let own_url = |name: &str| anyone.get(&format!("//api/v1/web/tester/default/{name}.json")).status;
    for name in ["guarded", "opened"] {
        put_annotated(&api, name, "web-export", json!(true));
    }

    println!("a policy that would not hold yet is refused, unless a secret closes the URL or the owner opens it");
    let refusal = protect(&api, "guarded", json!({})).expect(502)["error"].to_string();
    assert!(refusal.contains("run `whisp cluster finalize`"), "{refusal}");
    protect(&api, "opened", json!({ "x-whisp-own-url": "open" })).expect(200);
    let require = |secret: Value| {
        let annotations = json!([{ "key": "require-whisk-auth", "value": secret }]);
        api.put("/actions/guarded?overwrite=true", &json!({ "annotations": annotations })).expect(200)
    };
    require(json!(SECRET));
    let set =
        json!({ "set-variable": { "actions": [{ "set": "message.headers.X-Require-Whisk-Auth", "value": SECRET }] } });
    let with_secret = json!({ "x-ibm-configuration": { "assembly": { "execute": [set] } } });
    protect(&api, "guarded", with_secret.clone()).expect(200);

    println!("an app behind a policy keeps its host name, and gets no other");
    let claim = |host: &str| api.put(&format!("/hosts/{host}"), &json!({ "action": "site" })).status;
    assert_eq!(claim("site"), 200);
    protect(&api, "site", with_secret).expect(200);
    assert_eq!([claim("site"), claim("second")], [200, 400]);
    let reseller = Api::new(node.address(), &node.create_user("reseller"));
    let add_policy = || _ = protect(&reseller, "guarded", json!({})).expect(200);

    println!("the prompt finalizes only the list that was approved");
    for answer in ["", "no"] {
        assert_refused(&finalize_on_terminal(&node, || {}, answer).1, "nothing was changed");
    }
    let (shown, output) = finalize_on_terminal(&node, add_policy, "y");
    assert!(shown.contains("site.localhost") && !shown.contains("reseller"), "{shown}");
    assert_refused(&output, "has changed");

    println!("an existing policy can be deployed again, and closes nothing yet");
    require(json!(false));
    protect(&api, "guarded", json!({})).expect(200);
    assert_eq!([own_url("guarded"), own_url("opened")], [200, 200]);
    assert_eq!(api.get("/apis").expect(200)["closed"], json!([]));

    let unconfirmed = node.try_command(&["cluster", "finalize"]);
    assert_refused(&unconfirmed, "confirm with --yes");
    assert!(String::from_utf8_lossy(&unconfirmed.stdout).contains("\n  /api/v1/web/tester/default/guarded\n"));
    let response = finalize_like_the_previous_client(&node);
    assert!(response.starts_with("HTTP/1.1 400 ") && response.contains("your client cannot list"), "{response}");
    assert_eq!(own_url("guarded"), 200);

    let closed = [
        "/api/reseller/guarded, operation GET / (action /tester/guarded)",
        "/api/v1/web/tester/default/guarded",
        "site.localhost (app /tester/site)",
    ];
    assert_eq!(finalize(&node)["closed_addresses"], json!(closed));
    assert_eq!([own_url("guarded"), own_url("opened")], [403, 200]);
}
