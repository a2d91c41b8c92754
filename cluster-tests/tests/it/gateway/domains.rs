//! Custom domains, and what a namespace leaves to a later owner.

use cluster_tests::client::Api;
use serde_json::{Value, json};

use super::{add, anyone, assert_rejected, export, import, start};

const DOMAIN: &str = "api.shop.test";

#[test]
fn a_domain_serves_only_its_namespaces_apis_and_goes_with_the_last_user() {
    let mut node = start("[http]\npublic_url = \"https://whisp.test\"\n");
    let created = add(&node.api(), "/shop", "GET /books", "echo", "json").expect(200);
    assert_eq!(created["gwApiUrl"], "https://whisp.test/api/tester/shop");
    node.create_user("stranger");
    node.command(&["domain", "grant", "API.Shop.test.", "tester"]);
    node.command(&["domain", "grant", DOMAIN, "tester"]);
    for (arguments, cause) in [
        (&["grant", DOMAIN, "stranger"][..], "is granted to the namespace tester"),
        (&["grant", "other.test", "nobody"], "no identities found"),
        (&["grant", "whisp.test", "tester"], "a name of the cluster itself"),
        (&["grant", "127.0.0.1", "tester"], "is not a domain name"),
        (&["revoke", "other.test"], "is not granted"),
    ] {
        let output = node.try_command(&[&["domain"], arguments].concat());
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.code() == Some(1) && stderr.contains(cause), "{arguments:?}: {stderr}");
    }
    assert_eq!(node.command(&["domain", "list"]), format!("DOMAIN         NAMESPACE\n{DOMAIN}  tester"));

    // The routing table is rebuilt from the store.
    node.kill();
    node.start_again();
    let (owner, anyone) = (node.api(), anyone(&node));
    let visitor = anyone.with_header("host", DOMAIN);
    for host in [DOMAIN, "API.shop.test.:8443"] {
        let seen = anyone.with_header("host", host).get("//shop/books").expect(200);
        assert_eq!(seen["__ow_headers"]["x-forwarded-host"], host);
    }
    for path in
        ["//", "//metrics", "//api/v1/namespaces", "//api/v1/web/tester/default/echo", "//api/tester/shop/books"]
    {
        assert_rejected(owner.with_header("host", DOMAIN).get(path), 404, "Not found.");
    }
    // Not even an API at the root can answer a challenge.
    add(&owner, "/", "GET /", "echo", "json").expect(200);
    visitor.get("//.well-known/other").expect(200);
    visitor.get("//.well-known/acme-challenge/token").expect(404);
    assert_eq!(owner.get("/apis").expect(200)["domains"], json!([DOMAIN]));

    node.command(&["domain", "revoke", DOMAIN]);
    visitor.get("//shop/books").expect(404);
    visitor.get("//ping").expect(200);
    node.command(&["domain", "grant", DOMAIN, "tester"]);

    let mut swagger = created["apidoc"].clone();
    swagger["securityDefinitions"] = json!({ "key": { "type": "apiKey" } });
    import(&owner, &swagger).expect(200);
    let key = owner.post("/apikeys?api=/shop", &json!({})).expect(200);
    let customer = anyone.with_header("x-api-key", key["key"].as_str().unwrap());
    node.command(&["user", "create", "colleague", "--namespace", "tester"]);
    node.command(&["user", "block", "colleague"]);
    node.command(&["user", "delete", "tester"]);
    customer.get("//api/tester/shop/books").expect(404);
    node.command(&["user", "unblock", "colleague"]);
    customer.get("//api/tester/shop/books").expect(200);

    node.command(&["user", "delete", "colleague"]);
    let successor = Api::new(node.address(), &node.command(&["user", "create", "tester", "--inherit"]));
    assert_eq!(export(&successor, ""), [Value::Null; 0]);
    assert_eq!(node.command(&["domain", "list", "--json"]), "[]");
    customer.get("//api/tester/shop/books").expect(404);
    import(&successor, &swagger).expect(200);
    customer.get("//api/tester/shop/books").expect(401);
}
