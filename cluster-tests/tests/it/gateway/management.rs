//! `createApi`, `getApi` and `deleteApi`.

use cluster_tests::client::{Api, Reply};
use serde_json::{Value, json};

use super::{APIMGMT, add, anyone, create, endpoint, export, import, start};

#[track_caller]
fn assert_fails(reply: Reply, error: &str) {
    assert_eq!(reply.expect(502), json!({ "error": error }));
}

#[track_caller]
fn assert_fails_with(reply: Reply, part: &str) {
    let body = reply.expect(502);
    assert!(body["error"].as_str().unwrap().contains(part), "{body}");
}

fn paths(swagger: &Value) -> Vec<&str> {
    swagger["paths"].as_object().unwrap().keys().map(String::as_str).collect()
}

#[test]
fn apis_are_created_exported_imported_and_deleted() {
    let node = start("");
    let (owner, anyone) = (node.api(), anyone(&node));
    let delete = |query: &str| owner.delete(&format!("{APIMGMT}/deleteApi.http?{query}"));
    assert_eq!(owner.get(&format!("{APIMGMT}/getApi.http")).expect(200), json!({ "apis": [] }));

    let mut first = endpoint("/shop/", "GET /books", "echo");
    first["apiName"] = json!("Book Shop");
    let created = create(&owner, &first, "json").expect(200);
    assert_eq!(created["gwApiUrl"], format!("http://{}/api/tester/shop", node.address()));
    assert_eq!((&created["gwApiActivated"], &created["tenantId"]), (&json!(true), &json!("Not Used")));
    assert!(!created.to_string().contains("the-callers-key"), "{created}");
    add(&owner, "Book Shop", "post /books", "echo", "json").expect(200);
    let extended = add(&owner, "/shop", "GET /authors", "echo", "json").expect(200);
    assert_eq!(extended["apidoc"]["info"]["title"], "Book Shop");
    add(&owner, "/", "GET /root", "echo", "json").expect(200);

    let shop = extended["apidoc"].clone();
    assert_eq!(paths(&shop), ["/authors", "/books"]);
    for query in ["basepath=/shop&relpath=/nothing&operation=put", "basepath=Book+Shop", "skip=1&limit=undefined"] {
        assert_eq!(export(&owner, query), std::slice::from_ref(&shop), "{query}");
    }
    assert_eq!([export(&owner, "limit=0").len(), export(&owner, "limit=1").len()], [2, 1]);
    assert!(export(&owner, "basepath=/sho").is_empty());

    // Another namespace sees and changes none of it, whatever namespace it names.
    let stranger = Api::new(node.address(), &node.create_user("stranger"));
    assert!(export(&stranger, "__ow_user=tester&namespace=tester").is_empty());
    let refusal = stranger.delete(&format!("{APIMGMT}/deleteApi?basepath=/shop&__ow_user=tester"));
    assert_fails(refusal, "API deletion failure: API '/shop' does not exist.");
    first["namespace"] = json!("tester");
    assert!(
        create(&stranger, &first, "json").expect(200)["gwApiUrl"].as_str().unwrap().ends_with("/api/stranger/shop")
    );

    let missing = "API deletion failure: path '/books' with operation 'put' does not exist in the API";
    assert_fails(delete("basepath=/shop&relpath=/books&operation=PUT"), missing);
    assert_fails(delete("basepath=/shop&relpath=/x"), "API deletion failure: path '/x' does not exist in the API");
    assert_fails(delete("basepath=/shop&operation=get"), "When specifying an operation, the path is required.");
    assert_fails(delete(""), "basepath is required.");
    assert_eq!(owner.get(&format!("{APIMGMT}/deleteApi?basepath=/shop")).status, 405);
    assert_eq!(delete("basepath=/shop&relpath=/books&operation=GET").expect(200), json!({}));
    anyone.get("//api/tester/shop/books").expect(404);
    anyone.post("//api/tester/shop/books", &json!({})).expect(200);
    delete("basepath=Book+Shop&relpath=/books").expect(200);
    delete("basepath=/shop&relpath=/authors&operation=get").expect(200);
    assert!(export(&owner, "basepath=/shop").is_empty(), "an API goes with its last path");

    // An import restores the API, and replaces one that exists.
    add(&owner, "/shop", "GET /replaced", "echo", "json").expect(200);
    assert_eq!(import(&owner, &shop).expect(200)["apidoc"], shop);
    anyone.get("//api/tester/shop/books").expect(200);
    anyone.get("//api/tester/shop/replaced").expect(404);

    let mut twin = shop.clone();
    twin["basePath"] = json!("/twin");
    import(&owner, &twin).expect(200);
    assert_fails_with(delete("basepath=Book+Shop"), "Multiple APIs have the name 'Book Shop'");
    assert_eq!(node.metric("whisp_gateway_routes"), 8.0);
}

#[test]
fn wrong_requests_get_the_cause_and_the_previous_api_keeps_serving() {
    let node = start("[gateway]\nmax_apis = 2\n");
    let (owner, anyone) = (node.api(), anyone(&node));
    let good = endpoint("/shop", "GET /books", "echo");
    let shop = create(&owner, &good, "json").expect(200)["apidoc"].clone();

    for caller in [anyone.clone(), Api::new(node.address(), "no:key")] {
        assert_fails(create(&caller, &good, "json"), "A valid auth key is required.");
        assert_fails(caller.get(&format!("{APIMGMT}/getApi")), "Invalid authentication.");
        assert_fails(caller.delete(&format!("{APIMGMT}/deleteApi?basepath=/shop")), "Invalid authentication.");
    }
    let changed = |original: &Value, pointer: &str, value: Value| {
        let mut changed = original.clone();
        *changed.pointer_mut(pointer).unwrap() = value;
        changed
    };
    let gateway =
        r#"API creation failure: Unable to configure the API Gateway (status code 400): {"status":400,"message""#;
    for (pointer, value, error) in [
        ("", Value::Null, "apidoc is required."),
        ("", json!(1), "apidoc field is of type number and should be a JSON object or a JSON string."),
        ("/namespace", Value::Null, "apidoc is missing the namespace field"),
        ("/gatewayPath", json!(""), "apidoc is missing the gatewayPath field"),
        ("/action", Value::Null, "apidoc is missing the action field."),
        ("/action/authkey", Value::Null, "action is missing the authkey field."),
        ("/action/name", json!("a/b/c"), "API creation failure: '/_/a/b/c' is not a valid action name."),
        ("/gatewayPath", json!("books"), &format!(r#"{gateway}:"Error: Resource path must begin with '/'."}}"#)),
        ("/gatewayMethod", json!("BAD"), &format!(r#"{gateway}:"Error: Resource verb 'bad' not supported."}}"#)),
    ] {
        assert_fails(create(&owner, &changed(&good, pointer, value), "json"), error);
    }
    assert_fails_with(create(&owner, &good, "xml"), "The response type 'xml' is not one of");
    assert_fails_with(add(&owner, "/shop", "GET /{id}", "echo", "json"), "must use a response type of '.http'");
    let elsewhere = json!("http://127.0.0.1:1/elsewhere");
    assert_fails_with(
        create(&owner, &changed(&good, "/action/backendUrl", elsewhere.clone()), "json"),
        "not a web action",
    );

    let step = "/x-ibm-configuration/assembly/execute/0/operation-switch/case/0/execute/0";
    for (pointer, value, cause) in [
        ("/paths", Value::Null, "swagger is missing the paths field."),
        (&format!("{step}/invoke/target-url"), elsewhere, "API creation failure: A target URL is not a web action."),
        (step, json!({ "gatewayscript": {} }), "The assembly step 'gatewayscript' is not supported"),
        ("/info/version", json!("x".repeat(1 << 20)), "the limit is 1048576"),
    ] {
        assert_fails_with(import(&owner, &changed(&shop, pointer, value)), cause);
    }
    for broken in ["{\"basePath\": ".to_owned(), "[".repeat(100_000)] {
        let reply = create(&owner, &json!({ "namespace": "_", "swagger": broken }), "json");
        assert_fails_with(reply, "swagger field cannot be parsed. Ensure it is valid JSON. (");
    }
    let braces = import(&owner, &changed(&shop, "/info/version", json!(vec![json!({}); 50_000]))).expect(400);
    assert!(braces["error"].as_str().unwrap().contains("more than 50000 opening braces"), "{braces}");
    assert_eq!(export(&owner, ""), std::slice::from_ref(&shop));
    anyone.get("//api/tester/shop/books").expect(200);

    add(&owner, "/second", "GET /", "echo", "json").expect(200);
    assert_fails_with(add(&owner, "/third", "GET /", "echo", "json"), "A namespace can have at most 2 APIs.");
    add(&owner, "/second", "PUT /", "echo", "json").expect(200);
    let deep = |base_path: &str| {
        let paths = (0..2000).map(|n| (format!("/{n}{}", "/a".repeat(31)), json!({ "get": {} })));
        json!({ "basePath": base_path, "info": {}, "paths": paths.collect::<serde_json::Map<_, _>>() })
    };
    import(&owner, &deep("/second")).expect(200);
    assert_fails_with(import(&owner, &deep("/shop")), "at most 100000 path segments");

    let reserved = node.command(&["user", "create", "version", "--namespace", "v1"]);
    assert_fails_with(create(&Api::new(node.address(), &reserved), &good, "json"), "'v1' cannot have APIs");
}
