//! `whisp api`.

use std::time::Duration;

use cluster_tests::{
    client::Api,
    client_command::ClientCommand,
    node::{Options, TestNode, program},
    wait,
};
use serde_json::{Value, json};

/// A node with the web action `shop/books`, which needs a secret and echoes its arguments, and the action `private`.
fn start() -> (TestNode, ClientCommand) {
    let options = Options { backend: "simulated", ..Options::default() };
    let node = TestNode::start(program(), options);
    let (api, exec) = (node.api(), json!({ "kind": "nodejs:20", "code": "echo" }));
    let annotations = json!([{ "key": "web-export", "value": true }, { "key": "require-whisk-auth", "value": 12345 }]);
    api.put("/packages/shop", &json!({})).expect(200);
    api.put("/actions/shop/books", &json!({ "exec": exec, "annotations": annotations })).expect(200);
    api.put("/actions/private", &json!({ "exec": exec })).expect(200);
    let whisp = ClientCommand::new(&node);
    (node, whisp)
}

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

fn call(node: &TestNode, path: &str, key: &str) -> u16 {
    Api::new(node.address(), "").with_header("x-api-key", key).get(&format!("//api/tester{path}")).status
}

#[test]
fn routes_are_created_listed_exported_and_deleted() {
    let (node, whisp) = start();
    let ok = |line: &str| whisp.ok(&words(line));
    let url = format!("http://{}/api/tester", node.address());
    assert_eq!(ok("api list"), "ok: APIs\nAction                            Verb             API Name  URL\n");

    assert_eq!(
        ok("api create /library /books get shop/books --apiname Library"),
        format!("ok: created API /library/books GET for action /_/shop/books\n{url}/library/books\n")
    );
    assert_eq!(call(&node, "/library/books", ""), 200, "the gateway knows the action's secret");
    let created = whisp.json(&words("api create Library /books/{id} put shop/books --response-type http"));
    let operation = json!({
        "action": "/tester/shop/books", "apiName": "Library", "basePath": "/library", "path": "/books/{id}",
        "verb": "put", "url": format!("{url}/library/books/{{id}}"),
    });
    assert_eq!(created, json!([operation]));
    assert!(ok("api create /top post /tester/shop/books").starts_with("ok: created API /top POST for action /tester/"));

    assert_eq!(
        ok("api list --name-sort"),
        format!(
            "ok: APIs\n\
             Action                Verb  API Name  URL\n\
             /tester/shop/books    post         /  {url}/top\n\
             /tester/shop/books     put   Library  {url}/library/books/{{id}}\n\
             /tester/shop/books     get   Library  {url}/library/books\n"
        )
    );
    assert_eq!(
        ok("api list /library /books GET --full"),
        format!(
            "ok: APIs\nAction: /tester/shop/books\n   API Name: Library\n   Base path: /library\n   Path: /books\n   \
             Verb: get\n   URL: {url}/library/books\n"
        )
    );
    assert_eq!(whisp.json(&words("api get Library --full"))["gwApiUrl"], format!("{url}/library"));

    let document = whisp.json(&words("api get /library"));
    assert_eq!(document["paths"]["/books/{id}"]["put"]["parameters"][0]["description"], "Default description for 'id'");
    let (as_json, as_yaml) = (ok("api get /library"), ok("api get /library --format YAML"));
    assert!(as_yaml.contains("basePath: /library\n"), "{as_yaml}");
    for (name, text) in [("a.json", as_json), ("a.yaml", as_yaml)] {
        assert_eq!(ok("api delete Library"), "ok: deleted API Library\n");
        assert_eq!(call(&node, "/library/books", ""), 404);
        whisp.write(name, format!("\u{feff}{}", text.replace('\n', "\r\n")));
        let imported = whisp.ok(&["api", "create", "--config-file", name]);
        assert!(
            imported.starts_with("ok: created API /library/books get for action /tester/shop/books\n"),
            "{imported}"
        );
        assert_eq!(whisp.json(&words("api get /library")), document, "{name}");
        assert_eq!(call(&node, "/library/books", ""), 200);
    }

    whisp.write("broken.yml", "swagger: '2.0'\npaths: [secret\n");
    whisp.write("partial.json", r#"{"swagger": "2.0"}"#);
    let wrong_key = format!("api list --auth {}", node.key().replace(':', ":x"));
    for (code, line, part) in [
        (1, "api create /a get private", "is not a web action"),
        (1, "api create /a get missing", "Unable to get action '/_/missing'"),
        (1, "api create a get shop/books", "'a' must begin with '/'"),
        (1, "api create /a fetch shop/books", "'fetch' is not a valid API verb"),
        (1, "api create /a/{id} get shop/books", "add --response-type http"),
        (1, "api create /a get", "Expected [BASE_PATH] PATH VERB ACTION"),
        (1, "api create -c broken.yml", "broken.yml:"),
        (1, "api create -c partial.json", "it has no 'basePath'"),
        (2, "api create -c absent.json", "does not exist"),
        (1, "api get /absent", "API does not exist for basepath /absent"),
        (1, "api delete /absent", "Unable to delete API"),
        (1, "api delete ", "is empty"),
        (1, &wrong_key, "check the key"),
    ] {
        let error = whisp.fails(code, &words(line));
        assert!(error.contains(part) && !error.contains("secret"), "{line}: {error}");
    }

    assert_eq!(ok("api delete /library /books get"), "ok: deleted /books GET from /library\n");
    assert_eq!(whisp.json(&words("api list /library")), json!([operation]));
    assert_eq!(ok("api delete /library /books/{id}"), "ok: deleted /books/{id} from /library\n");
    assert_eq!(whisp.json(&words("api list /library")), json!([]));
}

#[test]
fn keys_are_issued_and_their_calls_reported() {
    let (node, whisp) = start();
    let ok = |line: &str| whisp.ok(&words(line));
    ok("api create /library /books get shop/books");
    assert!(whisp.fails(153, &words("api key create /library")).starts_with("error: Unable to create the key: "));
    let mut document = whisp.json(&words("api get /library"));
    document["securityDefinitions"] = json!({ "key": { "type": "apiKey" } });
    whisp.write("keyed.json", document.to_string());
    ok("api create -c keyed.json");

    let key = ok("api key create /library --name mobile");
    let id = whisp.json(&words("api key list /library"))[0]["id"].as_str().unwrap().to_owned();
    let list = ok("api key list /library");
    assert!(list.contains(&format!("\n{id}  2")) && list.ends_with("  tester     true     mobile\n"), "{list}");
    assert_eq!(call(&node, "/library/books", key.trim_end()), 200);
    assert_eq!(whisp.ok(&["api", "key", "revoke", "/library", &id]), format!("ok: revoked key {id}\n"));
    assert_eq!(call(&node, "/library/books", key.trim_end()), 401);

    wait::eventually(Duration::from_secs(60), "both calls to be stored", || {
        let total: Value = whisp.json(&words("api usage --since 1h"))["total"].take();
        if total["statuses"] == json!({ "200": 1, "401": 1 }) { Ok(()) } else { Err(total) }
    });
    let usage = whisp.ok(&["api", "usage", "/library", "--group", "operation,key", "--key-id", &id]);
    assert!(usage.contains(&format!("  GET /books  {id}  1  ")) && usage.ends_with("  200:1\n"), "{usage}");
    let refused = ok("api logs --status 4xx");
    assert!(
        refused.lines().count() == 2 && refused.contains("  401  ") && refused.contains("Unauthorized"),
        "{refused}"
    );
    assert!(whisp.fails(144, &words("api logs --status bad")).contains("such as 404"));
}
