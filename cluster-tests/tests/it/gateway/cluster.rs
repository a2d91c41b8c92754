//! Three nodes over HTTPS: replication, and the clients.

use std::{net::SocketAddr, thread};

use base64::{Engine, engine::general_purpose::STANDARD};
use cluster_tests::{
    archive::{input, input_text},
    https,
    node::TestNode,
    packages,
};
use reqwest::blocking::Client;
use serde_json::{Value, json};
use whisp_testkit::skip;

use super::{APIMGMT, TIMEOUT, add, anyone, export, put_web_action, usage_of};
use crate::clients::{User, stdout};

#[test]
fn every_node_serves_an_api_at_once_and_no_write_or_call_is_lost() {
    let (user, others) = User::on_cluster("simulated");
    let nodes = [&user.node, &others.nodes[0], &others.nodes[1]];
    let (client, addresses) = (https::client(&https::cluster_ca(nodes[0])), nodes.map(https::address));
    let status = |address: &SocketAddr, path: &str| {
        client.get(format!("https://{address}/api/tester{path}")).send().unwrap().status().as_u16()
    };
    put_web_action(&nodes[0].api(), "echo", json!({}));

    for (number, writer) in nodes.iter().map(|node| node.api()).enumerate() {
        add(&writer, "/now", &format!("GET /{number}"), "echo", "json").expect(200);
        assert_eq!(addresses.each_ref().map(|address| status(address, &format!("/now/{number}"))), [200; 3]);
    }
    nodes[1].api().delete(&format!("{APIMGMT}/deleteApi?basepath=/now&relpath=/0")).expect(200);
    assert_eq!(addresses.each_ref().map(|address| status(address, "/now/0")), [404; 3]);
    for node in nodes {
        let report = usage_of(&node.api(), "api=/now", 12);
        assert_eq!(report["total"]["statuses"], json!({ "200": 9, "404": 3 }));
        assert_eq!(node.api().get("/apilogs?api=/now").expect(200).as_array().unwrap().len(), 12);
    }

    thread::scope(|scope| {
        for number in 0..24 {
            let writer = nodes[number % 3].api();
            scope.spawn(move || add(&writer, "/race", &format!("GET /{number}"), "echo", "json").expect(200));
        }
    });
    assert_eq!(export(&nodes[2].api(), "basepath=/race")[0]["paths"].as_object().unwrap().len(), 24);

    nodes[2].command(&["domain", "grant", "shop.test", "tester"]);
    for node in nodes {
        anyone(node).with_header("host", "shop.test").get("//race/23").expect(200);
    }
    usage_of(&nodes[0].api(), "", 15);
    assert_eq!(nodes[0].different_copies(), [Value::Null; 0]);

    replay_the_ios_sdk(&client, nodes);
}

/// `Whisk.whiskAPI` in apache/openwhisk-client-swift makes all of the SDK's requests. It sends each as a POST with a JSON
/// content type, even without a body, and expects a JSON object in any response below 300.
fn replay_the_ios_sdk(client: &Client, nodes: [&TestNode; 3]) {
    let owner = nodes[0].api();
    owner.put("/packages/mobile", &json!({})).expect(200);
    put_web_action(&owner, "mobile/my%20action", json!({}));
    owner.put("/triggers/moved", &json!({})).expect(200);
    owner.put_rule("on-move", "moved", "echo");
    for node in nodes {
        let address = https::address(node);
        let post = |key: &str, path: &str, body: &str| {
            let request = client
                .post(format!("https://{address}/api/v1/namespaces/{path}"))
                .header("Content-Type", "application/json; charset=utf-8")
                .header("Authorization", format!("Basic {}", STANDARD.encode(key)))
                // URLSession adds these.
                .header("Accept", "*/*")
                .header("Accept-Encoding", "gzip, deflate, br")
                .header("Accept-Language", "en-US,en;q=0.9");
            let response = request.body(body.to_owned()).send().unwrap();
            (response.status().as_u16(), response.json::<Value>().unwrap())
        };
        let key = node.key();
        // A dictionary, a string, a number and nil as parameters.
        for (path, body, result) in [
            ("_/actions/echo", r#"{"url":"a\/b"}"#, json!({ "url": "a/b" })),
            ("tester/actions/mobile/my%20action", r#"{"payload":"hi"}"#, json!({ "payload": "hi" })),
            ("_/actions/echo", r#"{"payload": 7}"#, json!({ "payload": 7 })),
            ("_/actions/echo", "", json!({})),
        ] {
            let (status, reply) = post(key, &format!("{path}?blocking=true"), body);
            assert_eq!((status, &reply["response"]["result"]), (200, &result), "{reply}");
            assert!(reply["activationId"].is_string() && reply.get("error").is_none(), "{reply}");
        }
        for path in ["_/actions/echo", "_/triggers/moved"] {
            let (status, reply) = post(key, path, r#"{"lat":52.5}"#);
            assert_eq!(status, 202, "{reply}");
            assert_eq!(
                owner.record(reply["activationId"].as_str().unwrap(), TIMEOUT)["response"]["result"]["lat"],
                52.5
            );
        }
        assert_eq!([post(key, "_/actions/none", "").0, post("no:key", "_/actions/echo", "").0], [404, 401]);
    }
}

mod slow {
    use super::*;

    #[test]
    fn the_npm_client_and_the_go_library_manage_apis() {
        let (npm, go) = match (packages::npm(), packages::go_client(&input_text("apis.go"))) {
            (Ok(npm), Ok(go)) => (npm, go),
            (Err(why), _) | (_, Err(why)) => return skip(&why),
        };
        let (user, others) = User::on_cluster("simulated");
        let ca_file = https::ca_file(&user.node);
        let run = |command: &mut std::process::Command| {
            stdout(
                command
                    // Without a scheme, as clients assume HTTPS.
                    .env("API_HOST", https::address(&user.node).to_string())
                    .env("OTHER_HOST", https::address(&others.nodes[0]).to_string())
                    .envs([("NODE_EXTRA_CA_CERTS", &ca_file), ("SSL_CERT_FILE", &ca_file)]),
            )
        };
        let printed =
            run(user.program("node").arg(input("client-routes.js")).env("NODE_PATH", npm.join("node_modules")));
        assert_eq!(printed, "create\nlist\nswagger\nremoval\n");
        assert_eq!(run(&mut user.program(go)), "create\nlist\nreimport\nremove\n");
        assert!(export(&others.nodes[1].api(), "").is_empty());
    }
}
