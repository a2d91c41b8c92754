//! The gateway in front of apps, and `ANY` with greedy paths.

use std::io::Write;

use cluster_tests::{
    apps::{Visitor, read_until, roll_out, server},
    client::Api,
    client_command::ClientCommand,
    cluster::with_config,
    node::{TestNode, program},
};
use serde_json::{Value, json};

use super::hosts::start;

const DOCUMENT: &str = "
openapi: 3.0.1
info: {title: Shop, version: '1'}
servers: [{url: /shop}]
paths:
  /{proxy+}:
    x-amazon-apigateway-any-method: {x-openwhisk: {url: /api/v1/web/_/default/shop}}
  /admin/{proxy+}:
    x-amazon-apigateway-any-method:
      x-openwhisk: {url: /api/v1/web/_/default/shop}
      security: [key: []]
      x-ibm-rate-limit: [{rate: 2, unit: day, units: 1}]
components:
  securitySchemes:
    key: {type: apiKey, in: header, name: x-api-key}
x-ibm-configuration: {cors: {enabled: true, origins: ['https://site.test']}}
";

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

#[test]
fn policies_guard_an_app_and_close_its_host_names() {
    let node = start("");
    let (owner, anyone, whisp) = (node.api(), Api::new(node.address(), ""), ClientCommand::new(&node));
    roll_out(&owner, "shop", &server(&[])).expect(200);
    assert!(whisp.fails(1, &words("api create /shop / any shop --response-type json")).contains("is an app"));
    assert_eq!(whisp.json(&words("api create /shop /{proxy+} any shop"))[0]["verb"], "any");
    let forger = anyone.with_header("x-forwarded-prefix", "/forged");
    for (path, seen) in [("", "/"), ("/?a=%20", "/?a=%20"), ("/a%2Fb//c/", "/a%2Fb//c/")] {
        let reply = forger.delete(&format!("//api/tester/shop{path}"));
        assert!(!reply.text.contains("forged"), "{}", reply.text);
        let request = reply.expect(200);
        assert_eq!([&request["method"], &request["url"]], ["DELETE", seen]);
        assert_eq!(request["headers"]["x-forwarded-prefix"], "/api/tester/shop");
    }
    check_streams(&Visitor::new(node.address(), "gateway"));

    whisp.write("shop.yaml", DOCUMENT);
    assert_eq!(whisp.run(&words("api create -c shop.yaml")).stderr, "");
    let key = owner.post("/apikeys?api=/shop", &json!({})).expect(200);
    let customer = forger.with_header("x-api-key", key["key"].as_str().unwrap());
    for (path, status) in [("cart", 200), ("admin", 401), ("admin/a", 401), ("ADMIN/a", 400), ("/admin/a", 400)] {
        anyone.get(&format!("//api/tester/shop/{path}")).expect(status);
    }
    let seen = customer.get("//api/tester/shop/admin/a").expect(200);
    assert_eq!((&seen["url"], &seen["headers"]["x-api-key-id"]), (&json!("/admin/a"), &key["id"]));
    assert_eq!(seen["headers"].get("x-api-key"), None);
    assert_eq!([(); 2].map(|()| customer.get("//api/tester/shop/admin/a").status), [200, 429]);
    let (_, head) = Visitor::new(node.address(), "gateway").upgrade("/api/tester/shop/admin/socket");
    assert!(head.starts_with("HTTP/1.1 401 "), "{head}");
    let from_site = anyone.with_header("origin", "https://site.test").get("//api/tester/shop/cart");
    assert_eq!(from_site.headers["access-control-allow-origin"], "https://site.test");

    node.command(&["domain", "grant", "api.test", "tester"]);
    let seen = anyone.with_header("host", "api.test").get("//shop/cart").expect(200);
    assert_eq!([&seen["url"], &seen["headers"]["x-forwarded-prefix"]], ["/cart", "/shop"]);

    // Neither directly nor through a binding.
    owner.put("/packages/shared", &json!({ "publish": true })).expect(200);
    owner.put("/actions/shared/shop", &server(&[])).expect(200);
    let stranger = Api::new(node.address(), &node.create_user("stranger"));
    stranger.put("/packages/bound", &json!({ "binding": { "namespace": "tester", "name": "shared" } })).expect(200);
    for target in ["tester/default/shop", "tester/shared/shop", "_/bound/shop"] {
        let paths = json!({ "/": { "any": { "x-openwhisk": { "url": format!("/api/v1/web/{target}") } } } });
        let apidoc = json!({ "namespace": "_", "swagger": { "basePath": "/", "info": {}, "paths": paths } });
        stranger.post("//api/v1/web/whisk.system/apimgmt/createApi", &json!({ "apidoc": apidoc })).expect(200);
        anyone.get("//api/stranger/admin").expect(404);
    }

    check_closed_hosts(&node, &whisp);
    check_manifest(&whisp, &anyone);
}

fn check_closed_hosts(node: &TestNode, whisp: &ClientCommand) {
    let (owner, warning) = (node.api(), "The policy of the API /shop closes the host name shop.localhost");
    let claimed = owner.put("/hosts/shop", &json!({ "action": "shop" })).expect(200);
    assert!(claimed["warnings"].to_string().contains(warning), "{claimed}");
    owner.put("/hosts/api.test", &json!({ "action": "shop" })).expect(200);
    let statuses = || {
        ["shop.localhost", "api.test"]
            .map(|host| Api::new(node.address(), "").with_header("host", host).get("//cart").status)
    };
    assert_eq!(statuses(), [403; 2]);
    let (_, head) = Visitor::new(node.address(), "shop").upgrade("/socket");
    assert!(head.starts_with("HTTP/1.1 403 "), "{head}");
    let app = owner.get("/apps/shop").expect(200);
    assert_eq!((&app["url"], &app["closedBy"]), (&Value::Null, &json!("/shop")));
    assert!(!whisp.ok(&words("app host list")).contains("http://"));

    whisp.ok(&words("api create -c shop.yaml --own-url open"));
    assert_eq!(statuses(), [200; 2]);
    whisp.write("manifest.yaml", "project: {name: p, config: shop.yaml}");
    assert!(whisp.json(&words("deploy"))["warnings"].to_string().contains(warning));
    assert_eq!(statuses(), [403; 2]);
}

fn check_manifest(whisp: &ClientCommand, anyone: &Api) {
    whisp.write("site/index.html", "a page");
    let manifest = |route: &str| {
        let text = "packages:\n  p:\n    apps: {site: {source: site, hosts: []}}\n    apis: {Site: {site: {/: {site: ROUTE}}}}";
        whisp.write("manifest.yaml", text.replace("ROUTE", route));
    };
    manifest("{method: any, response: json}");
    assert!(whisp.fails(1, &words("deploy")).contains("`p/site` is an app"));
    manifest("{method: any}");
    assert_eq!(whisp.json(&words("deploy"))["warnings"], json!([]));
    assert_eq!(anyone.get("//api/tester/site/").text, "a page");
    assert_eq!(whisp.json(&words("deploy"))["changes"], json!([]));
    assert_eq!(whisp.json(&words("undeploy"))["warnings"], json!([]));
    anyone.get("//api/tester/site/").expect(404);
}

fn check_streams(visitor: &Visitor) {
    let mut echo = visitor.send_head("POST", "/api/tester/shop/echo", "transfer-encoding: chunked\r\n");
    for part in ["first", "later"] {
        write!(echo, "5\r\n{part}\r\n").unwrap();
        read_until(&mut echo, part);
    }
    let (mut socket, head) = visitor.upgrade("/api/tester/shop/socket");
    assert!(head.starts_with("HTTP/1.1 101 "), "{head}");
    socket.write_all(b" again").unwrap();
    assert_eq!(read_until(&mut socket, "again"), "hello again");
}

#[test]
fn a_manifest_routes_any_method_and_path_to_a_web_action() {
    let node = TestNode::start(program(), with_config(""));
    let (anyone, whisp) = (Api::new(node.address(), ""), ClientCommand::new(&node));
    let manifest = |routes: &str| {
        let actions =
            "{all: {code: echo, runtime: 'nodejs:20', web: true}, one: {code: echo, runtime: 'nodejs:20', web: true}}";
        format!("project: {{name: p, packages: {{default: {{actions: {actions}, apis: {{A: {{a: {{{routes}}}}}}}}}}}}}")
    };
    let exact = "'/x': {one: {method: get}}";
    whisp.write(
        "manifest.yaml",
        manifest("'/x': {one: {method: get}, all: {method: any}}, '/{rest+}': {all: {method: ANY}}"),
    );
    assert!(whisp.ok(&words("deploy --prune")).contains("ANY /a/{rest+}"));
    assert_eq!(whisp.json(&words("deploy --dry-run"))["changes"], json!([]));
    let routes: Vec<_> = node.api().get("/apis").expect(200)["apis"][0]["operations"].as_array().unwrap().clone();
    assert_eq!(routes.iter().map(|it| &it["operation"]).collect::<Vec<&Value>>(), ["GET /x", "ANY /x", "ANY /{rest+}"]);

    let ran = |method: &str, path: &str| {
        let reply = anyone.request(method, &format!("//api/tester/a{path}"), None).unwrap();
        let record = node.api().record(&reply.headers["x-openwhisk-activation-id"], cluster_tests::apps::TIMEOUT);
        let result = &record["response"]["result"];
        format!("{} {} {}", record["name"], result["__ow_method"], result["__ow_path"]).replace('"', "")
    };
    assert_eq!(ran("GET", "/x/1"), "one get /1");
    assert_eq!(ran("DELETE", "/x/1"), "all delete /1");
    assert_eq!(ran("GET", "/y/1/2"), "all get /a/y/1/2");
    anyone.request("TRACE", "//api/tester/a/y", None).unwrap().expect(404);

    whisp.write("manifest.yaml", manifest(exact));
    whisp.ok(&words("deploy --prune"));
    assert_eq!(whisp.json(&words("api list")).as_array().map(Vec::len), Some(1));
}
