//! Nobody but Whisp tells code who is calling, and no other origin borrows a visitor's cookies.

use cluster_tests::client_command::ClientCommand;

use super::*;

#[test]
fn outside_input_sets_no_identity_header() {
    let node = start("");
    let (owner, other) = (node.api(), Api::new(node.address(), &node.create_user("other")));
    add(&owner, "/a", "GET /b", "echo", "json").expect(200);
    owner.put("/hosts/shop", &json!({ "action": "shop" })).expect(200);
    for name in ["X-Api-Key-Id", "x_oidc.sub", "x-whisp-user", "x_whisp_user_id", "x-whisp-role"] {
        let forger = anyone(&node).with_header(name, "admin");
        for reply in [
            forger.get("//api/v1/web/tester/default/echo.json"),
            forger.get("//api/tester/a/b"),
            forger.post("//api/v1/hooks/tester/trigger/token", &json!({})),
            forger.with_header("host", "shop.localhost").get("//"),
        ] {
            assert!(reply.status == 400 && reply.text.contains("says who is calling"), "{name}: {}", reply.text);
        }
        owner.with_header(name, "from a proxy").get("/actions").expect(200);
    }

    println!("neither does the API of another namespace, with its own keys and headers");
    let set = json!({ "set-variable": { "actions": [{ "set": "message.headers.x_oidc_sub", "value": "admin" }] } });
    let swagger = json!({
        "basePath": "/a",
        "info": {},
        "securityDefinitions": { "key": { "type": "apiKey" } },
        "paths": { "/b": { "get": { "x-openwhisk": { "url": "/api/v1/web/tester/default/echo.json" } } } },
        "x-ibm-configuration": { "assembly": { "execute": [set] } },
    });
    import(&other, &swagger).expect(200);
    let key = other.post("/apikeys?api=/a", &json!({})).expect(200);
    let seen = anyone(&node).with_header("x-api-key", key["key"].as_str().unwrap()).get("//api/other/a/b").expect(200);
    assert_eq!([&seen["__ow_headers"]["x-api-key-id"], &seen["__ow_headers"]["x_oidc_sub"]], [&Value::Null; 2]);
}

#[test]
fn an_api_from_whisp_allows_credentials_only_where_its_document_asks() {
    const ORIGIN: &str = "https://other.example";
    let node = start("");
    let user = ClientCommand::new(&node);
    let allowed = |base_path: &str| {
        let reply = anyone(&node).with_header("origin", ORIGIN).get(&format!("//api/tester{base_path}/b"));
        let header = |name| reply.headers.get(name).map_or("-", String::as_str);
        format!("{} {}", header("access-control-allow-origin"), header("access-control-allow-credentials"))
    };
    user.ok(&["api", "create", "/new", "/b", "get", "echo"]);
    assert_eq!(allowed("/new"), "* -");

    println!("an API from an OpenWhisk client stays as it is when an operation is added");
    add(&node.api(), "/old", "GET /b", "echo", "json").expect(200);
    user.ok(&["api", "create", "/old", "/c", "get", "echo"]);
    assert_eq!(allowed("/old"), format!("{ORIGIN} true"));

    let plain = export(&node.api(), "basepath=/old").remove(0);
    let (mut listed, mut any) = (plain.clone(), plain.clone());
    listed["x-ibm-configuration"]["cors"]["origins"] = json!([ORIGIN]);
    any["x-whisp-credentials"] = json!("any-origin");
    user.write("manifest.yaml", "project: {name: p, config: api.json}");
    for command in [&["api", "create", "-c", "api.json"][..], &["deploy"]] {
        for (document, has_credentials) in [(&plain, false), (&listed, true), (&plain, false), (&any, true)] {
            user.write("api.json", document.to_string());
            user.ok(command);
            assert_eq!(allowed("/old"), if has_credentials { format!("{ORIGIN} true") } else { "* -".to_owned() });
        }
    }

    let action = "{a: {code: echo, runtime: 'nodejs:20', web: true}}";
    user.write(
        "manifest.yaml",
        format!("packages: {{p: {{actions: {action}, apis: {{R: {{routed: {{b: {{a: {{method: get}}}}}}}}}}}}}}"),
    );
    user.ok(&["deploy"]);
    assert_eq!(allowed("/routed"), "* -");
}
