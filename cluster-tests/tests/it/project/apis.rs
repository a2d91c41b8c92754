//! Swagger and OpenAPI files, in `whisp deploy` and `whisp api create`.

use cluster_tests::{client::Api, feeds::dev_options, node::Options};
use serde_json::json;

use super::{changes, snapshot, start};

const MANIFEST: &str = "project: {name: s, config: api.yaml, packages: {p: {actions: {a: {code: echo, runtime: 'nodejs:20', web: true, annotations: {web-strict: false}}}}}}";
const OPENAPI: &str = "openapi: 3.0.3
info: {title: Maps, version: 1.10}
servers: [{url: 'https://old.example.com/maps'}]
components:
  securitySchemes:
    key: {type: apiKey, in: header, name: x-api-key}
  parameters:
    y: {name: y, in: path, required: true, schema: {type: integer}}
paths:
  plain:
    get: {x-openwhisk: &a {url: /api/v1/web/_/p/a.http}}
  /open:
    get: {x-openwhisk: *a, security: []}
  /closed/{y}:
    parameters: [$ref: '#/components/parameters/y']
    get: {x-openwhisk: *a, security: [key: []]}
";

fn simulated() -> Options {
    Options { backend: "simulated", ..Options::default() }
}

#[test]
fn an_openapi_file_protects_exactly_the_operations_that_it_says() {
    let (node, user) = start(simulated());
    let statuses = |key: &str| {
        let caller = Api::new(node.address(), "").with_header("x-api-key", key);
        ["plain", "open", "closed/1"].map(|path| caller.get(&format!("//api/tester/maps/{path}")).status)
    };
    user.write("manifest.yaml", MANIFEST);
    user.write("api.yaml", OPENAPI);
    let report = user.json(&["deploy"]);
    assert_eq!(report["warnings"], json!([]));
    assert!(report["urls"].to_string().contains("/api/tester/maps/plain"), "{report}");
    let key = user.ok(&["api", "key", "create", "/maps"]);
    assert_eq!((statuses(""), statuses(key.trim_end())), ([204, 204, 401], [204; 3]));
    assert_eq!(changes(&user, &["deploy"]), [""; 0]);

    // Here the node converts the file.
    user.write("api.yaml", format!("{OPENAPI}security: [key: []]\n"));
    let created = user.ok(&["api", "create", "--config-file", "api.yaml"]);
    assert!(created.contains("/api/tester/maps/plain\n"), "{created}");
    assert_eq!((statuses(""), statuses(key.trim_end())), ([401, 204, 401], [204; 3]));
    let stored = user.json(&["api", "get", "/maps"]);
    assert_eq!((&stored["swagger"], &stored["info"]["version"]), (&json!("2.0"), &json!("1.10")));

    user.write("basic.yaml", OPENAPI.replace("apiKey, in: header, name: x-api-key", "http, scheme: basic"));
    let error = user.fails(1, &["api", "create", "--config-file", "basic.yaml"]);
    assert!(error.contains("Cannot enforce the security scheme 'key'"), "{error}");
    assert_eq!(user.json(&["api", "get", "/maps"]), stored);

    user.write("foreign.yaml", OPENAPI.replace("/_/", "/team%40example.com_dev/"));
    user.write("foreign-manifest.yaml", MANIFEST.replace("api.yaml", "foreign.yaml"));
    for arguments in [["api", "create", "-c", "foreign.yaml"], ["deploy", "--dry-run", "-m", "foreign-manifest.yaml"]] {
        let finished = user.run(&arguments);
        let warns = finished.stderr.contains("'team@example.com_dev'") && finished.stderr.contains("/api/v1/web/_/");
        assert!(finished.code == 0 && warns, "{finished:#?}");
    }
    user.ok(&["undeploy"]);
    assert_eq!(snapshot(&node.api()), json!({}));
}

#[test]
fn what_the_gateway_would_refuse_stops_a_deployment_before_any_change() {
    let (node, user) = start(dev_options());
    let routes = "packages: {p: {actions: {a: {code: x, runtime: 'nodejs:20', web: true}}, apis: {n: {b: {
      '{x}': {a: {method: get}}, '{z}': {a: {method: get}}}}}}}";
    for (manifest, from, to, cause) in [
        (MANIFEST, "/api/v1/web/_/p/a.http", "'https://old.example.com/books'", "is not a web action"),
        (MANIFEST, "a.http", "a.json", "must use a response type of '.http'"),
        (MANIFEST, "/open:", "/plain:", "'plain' and '/plain' are the same"),
        (MANIFEST, "security: []", "x-ibm-rate-limit: [{rate: 0, unit: day}]", "'rate' must be a whole number"),
        (routes, "", "", "'GET /{x}' and 'GET /{z}' match the same requests"),
    ] {
        user.write("manifest.yaml", manifest);
        user.write("api.yaml", OPENAPI.replace(from, to));
        for arguments in [&["deploy", "--dry-run"][..], &["deploy"]] {
            let finished = user.run(arguments);
            let is_named = finished.stderr.contains("manifest.yaml:") && finished.stderr.contains(cause);
            assert!(finished.code == 1 && is_named, "{cause}: {finished:#?}");
        }
    }
    assert_eq!(snapshot(&node.api()), json!({}));
}
