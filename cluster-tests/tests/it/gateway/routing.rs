//! Which action a call reaches, and what it receives.

use cluster_tests::client::{ActionOptions, Api, Reply};
use serde_json::{Value, json};

use super::{TIMEOUT, add, anyone, assert_rejected, create, endpoint, export, import, put_web_action, start};

/// The activation behind a response.
#[track_caller]
fn record(owner: &Api, reply: &Reply) -> Value {
    let id = reply.headers.get("x-openwhisk-activation-id");
    owner.record(id.unwrap_or_else(|| panic!("{}: {}", reply.status, reply.text)), TIMEOUT)
}

#[test]
fn a_call_reaches_the_action_of_the_longest_match() {
    let node = start("");
    let (owner, anyone) = (node.api(), anyone(&node));
    owner.put("/packages/p", &json!({})).expect(200);
    for name in ["book", "p/new one", "nested"] {
        put_web_action(&owner, &name.replace(' ', "%20"), json!({}));
    }
    for (base_path, operation, action, response_type) in [
        ("/shop", "GET /books", "echo", "json"),
        ("/shop", "POST /books", "echo", "http"),
        ("/shop", "GET /books/{id}", "book", "http"),
        ("/shop", "GET /books/what's new", "p/new one", "json"),
        ("/shop", "GET /text", "echo", "text"),
        ("/shop", "GET /gone", "missing", "json"),
        ("/shop/books", "GET /7/cover", "nested", "json"),
    ] {
        add(&owner, base_path, operation, action, response_type).expect(200);
    }
    for (path, action, seen) in [
        ("/shop/books", "echo", ""),
        ("/shop/books/", "echo", "/"),
        ("/shop/books/a%2Fb", "book", "/shop/books/a%2Fb"),
        ("/shop/books/7/back", "book", "/shop/books/7/back"),
        ("/sh%6Fp/books/what's%20new/x/y", "new one", "/x/y"),
        ("/shop/books/7/cover", "nested", ""),
    ] {
        let record = record(&owner, &anyone.get(&format!("//api/tester{path}")));
        assert_eq!(
            (&record["name"], &record["response"]["result"]["__ow_path"]),
            (&json!(action), &json!(seen)),
            "{path}"
        );
    }
    let made = anyone
        .post("//api/tester/shop/books", &json!({ "statusCode": 201, "headers": { "x-a": "b" }, "body": "made" }));
    assert_eq!((made.status, made.headers["x-a"].as_str(), made.text.as_str()), (201, "b", "made"));
    assert_eq!(anyone.get("//api/tester/shop/text?text=plain+words").text, "plain words");

    for path in ["", "/", "/shop", "/shop/nothing", "/shopping/books", "/shop%2Fbooks/7/cover", "/shop//books"] {
        assert_rejected(anyone.get(&format!("//api/tester{path}")), 404, "Not found.");
    }
    assert_rejected(anyone.delete("//api/tester/shop/books"), 404, "Whoops. Verb not supported.");
    assert_rejected(anyone.get("//api/tester/shop/books/%2e%2E/text"), 400, "The path has a '.' or '..' segment.");
    assert_eq!(anyone.get("//api/tester/shop/gone").expect(404)["error"], "The requested resource does not exist.");
    assert!(anyone.get("//api/nobody/shop/books").expect(404)["error"].is_string());

    // A caller cannot pose as the gateway.
    let forger = anyone.with_header("x-forwarded-for", "192.0.2.1").with_header("x.real~ip", "forged");
    let reply = forger.with_header("x-own", "kept").get("//api/tester/shop/books?q=1");
    assert!(!reply.text.contains("forged"), "{}", reply.text);
    let (request_id, seen) = (reply.headers["x-request-id"].clone(), reply.expect(200));
    let (headers, address) = (&seen["__ow_headers"], node.address());
    assert_eq!((&seen["q"], &seen["__ow_method"], &headers["x-own"]), (&json!("1"), &json!("get"), &json!("kept")));
    assert_eq!((&headers["x-forwarded-for"], &headers["x-api-key-id"]), (&json!("127.0.0.1"), &Value::Null));
    assert_eq!(headers["x-forwarded-url"], format!("http://{address}/api/tester/shop/books?q=1"));
    assert_eq!(
        (&headers["x-forwarded-port"], &headers["x-request-id"]),
        (&json!(address.port().to_string()), &json!(request_id))
    );

    let invoke = json!({ "invoke": { "target-url": "/api/v1/web/_/default/echo.json/fixed", "verb": "PUT" } });
    let set = json!({ "set-variable": { "actions": [{ "set": "message.headers.X-Own", "value": 7 }] } });
    let switch = json!({ "operation-switch": { "case": [{ "operations": ["a"], "execute": [set, invoke] }] } });
    let paths = json!({ "a": { "get": { "operationId": "a" } }, "/empty": { "get": { "operationId": "" } } });
    let configuration = json!({ "assembly": { "execute": [switch] } });
    import(&owner, &json!({ "basePath": "/", "info": {}, "paths": paths, "x-ibm-configuration": configuration }))
        .expect(200);
    let seen = anyone.with_header("x-own", "lost").get("//api/tester/a/b").expect(200);
    assert_eq!([&seen["__ow_method"], &seen["__ow_path"], &seen["__ow_headers"]["x-own"]], ["put", "/fixed/b", "7"]);
    assert_rejected(anyone.get("//api/tester/empty"), 501, "The operation has no action.");
}

#[test]
fn the_gateway_has_no_more_access_than_its_secret_gives() {
    const SECRET: &str = "the-gateways-secret";
    let node = start("");
    let (provider, anyone) = (node.api(), anyone(&node));
    put_web_action(&provider, "guarded", json!({ "require-whisk-auth": SECRET }));
    provider.put_action("private", "nodejs:20", "echo", ActionOptions::default());
    let reseller = Api::new(node.address(), &node.create_user("reseller"));
    let route = |action: &str, secret: Value| {
        let mut apidoc = endpoint("/x", "GET /y", action);
        (apidoc["action"]["namespace"], apidoc["action"]["secureKey"]) = (json!("tester"), secret);
        create(&reseller, &apidoc, "json").expect(200);
        anyone.with_header("x-require-whisk-auth", "the callers guess").get("//api/reseller/x/y")
    };
    assert_eq!(route("private", Value::Null).status, 404);
    assert_eq!(route("guarded", json!(1234)).status, 401);

    let reply = route("guarded", json!(SECRET));
    let record = record(&provider, &reply);
    assert_eq!((reply.status, &record["namespace"]), (200, &json!("tester")), "the action's namespace pays");
    assert!(!reply.text.contains("x-require-whisk-auth"), "{}", reply.text);
    assert!(export(&reseller, "")[0].to_string().contains(SECRET), "an export can be imported again");
    assert!(!reseller.get("/apis").text.contains(SECRET) && !node.log().contains(SECRET));
    assert_eq!(route("guarded", Value::Null).status, 401, "a replaced operation keeps no secret");
}

#[test]
fn cors_is_the_gateways_the_actions_or_off() {
    const ORIGIN: &str = "https://app.example.com";
    let node = start("");
    let owner = node.api();
    let mut swagger = add(&owner, "/a", "GET /b", "echo", "json").expect(200)["apidoc"].take();
    let browser =
        anyone(&node).with_header("origin", ORIGIN).with_header("access-control-request-headers", "x-api-key");
    let cors = |client: &Api, method: &str| {
        let reply = client.request(method, "//api/tester/a/b", None).unwrap();
        let allowed =
            ["origin", "credentials", "headers"].map(|name| reply.headers.get(&format!("access-control-allow-{name}")));
        (reply.status, allowed.map(|value| value.map_or("-", String::as_str)).join(" "))
    };
    let mut configure = |cors: Value| {
        swagger["x-ibm-configuration"]["cors"] = cors;
        import(&owner, &swagger).expect(200);
    };
    assert_eq!(cors(&browser, "OPTIONS"), (200, format!("{ORIGIN} true x-api-key")));
    assert_eq!(cors(&browser, "GET"), (200, format!("{ORIGIN} true x-api-key")));
    assert_eq!(cors(&anyone(&node), "DELETE"), (404, "* true -".to_owned()));

    configure(json!({ "enabled": true, "origins": [ORIGIN] }));
    assert_eq!(cors(&browser, "OPTIONS"), (200, format!("{ORIGIN} true x-api-key")));
    assert_eq!(
        cors(&anyone(&node).with_header("origin", "https://other.example.com"), "GET"),
        (200, "- - -".to_owned())
    );

    configure(json!({ "enabled": false }));
    assert_eq!(
        [cors(&browser, "GET"), cors(&browser, "OPTIONS")],
        [200, 404].map(|status| (status, "- - -".to_owned()))
    );

    configure(Value::Null);
    assert_eq!(cors(&browser, "GET"), (200, "* - x-api-key".to_owned()));
}
