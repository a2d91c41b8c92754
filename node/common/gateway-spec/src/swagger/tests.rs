use serde_json::json;

use super::{edit::Endpoint, *};

fn compile(swagger: &Value) -> Result<Definition, String> {
    Definition::compile(swagger, &EntityName::new("me").unwrap())
}

fn endpoint(method: &'static str, path: &str, action: &str, secret: Value) -> Endpoint {
    Endpoint {
        path: path.to_owned(),
        method,
        parameters: json!([{ "name": "id", "in": "path" }]),
        action: protocol::FullyQualifiedName::parse(action).unwrap(),
        response_type: ResponseType::Http,
        secret,
        origin: "https://host".to_owned(),
        own_url: None,
        credentials: Value::Null,
        protects_parameters: None,
    }
}

fn document(endpoints: &[Endpoint]) -> Value {
    let mut swagger = edit::new_document("/shop", "Shop", &endpoint("GET", "/", "/me/a", Value::Null));
    endpoints.iter().for_each(|endpoint| edit::add(&mut swagger, endpoint, Map::new()));
    swagger
}

/// Each operation with its action and the values of its headers.
fn summary(swagger: &Value) -> Vec<String> {
    let describe = |operation: &Operation| match &operation.backend {
        Some(backend) => {
            let values: Vec<_> = backend.headers.iter().map(|(_, value)| &**value).collect();
            format!("{} {} {values:?}", operation.name, backend.action)
        }
        None => operation.name.to_string(),
    };
    compile(swagger).unwrap().operations.iter().map(describe).collect()
}

const CASES: &str = "/x-ibm-configuration/assembly/execute/0/operation-switch/case";

#[test]
fn an_endpoint_is_written_as_openwhisk_writes_it() {
    let swagger = document(&[endpoint("GET", "/with/sub_paths/IN/{id}", "/me/p/a b", json!(7))]);
    let url = "https://host/api/v1/web/me/p/a%20b.http";
    assert_eq!(
        swagger["paths"]["/with/sub_paths/IN/{id}"]["get"],
        json!({
            "operationId": "getWithSub_pathsInId",
            "parameters": [{ "name": "id", "in": "path" }],
            "responses": { "default": { "description": "Default response" } },
            "x-openwhisk": { "url": url, "namespace": "me", "package": "p", "action": "a b" },
        })
    );
    let set = json!({ "set": "message.headers.X-Require-Whisk-Auth", "value": 7 });
    let invoke = json!({ "invoke": { "target-url": format!("{url}$(request.path)"), "verb": "keep" } });
    assert_eq!(
        swagger.pointer(CASES).unwrap(),
        &json!([{ "operations": ["getWithSub_pathsInId"], "execute": [invoke, { "set-variable": { "actions": [set] } }] }])
    );
    assert_eq!(summary(&swagger), [r#"GET /with/sub_paths/IN/{id} me/p/a b ["7"]"#]);
}

#[test]
fn edits_touch_only_their_operation() {
    let mut swagger = document(&[
        endpoint("GET", "/a/{id}", "/me/one", json!("old")),
        endpoint("GET", "/a/id", "/me/two", Value::Null),
        endpoint("PUT", "/a/id", "/me/three", Value::Null),
    ]);
    let limit = json!([{ "rate": 1, "unit": "minute", "units": 1 }]);
    swagger["paths"]["/a/{id}"]["get"]["x-ibm-rate-limit"] = limit.clone();
    edit::add(&mut swagger, &endpoint("GET", "/a/{id}", "/me/four", Value::Null), Map::new());
    assert_eq!(summary(&swagger), ["GET /a/id me/two []", "PUT /a/id me/three []", "GET /a/{id} me/four []"]);
    assert_eq!(swagger["paths"]["/a/{id}"]["get"]["x-ibm-rate-limit"], limit);

    edit::remove(&mut swagger, "/a/{id}", Some("GET")).unwrap();
    assert_eq!(edit::remove(&mut swagger, "/a/{id}", None).unwrap_err(), "path '/a/{id}' does not exist in the API");
    assert_eq!(
        edit::remove(&mut swagger, "/a/id", Some("POST")).unwrap_err(),
        "path '/a/id' with operation 'post' does not exist in the API"
    );
    edit::remove(&mut swagger, "/a/id", None).unwrap();
    assert_eq!((&swagger["paths"], swagger.pointer(CASES).unwrap()), (&json!({}), &json!([])));
}

#[test]
fn an_operation_takes_its_action_from_the_most_specific_place() {
    let invoke =
        |name: &str| json!({ "invoke": { "target-url": format!("http://h/api/v1/web/_/default/{name}.json") } });
    let set =
        |value: &str| json!({ "set-variable": { "actions": [{ "set": "message.headers.X-A", "value": value }] } });
    let mut swagger = json!({ "swagger": 2.0, "basePath": "b/", "info": {}, "paths": {
        "/a": { "parameters": [], "x-note": 1, "get": { "operationId": "a" } },
        "/b": { "get": { "x-openwhisk": { "url": "/api/v1/web/other/p/url" } }, "put": { "operationId": "" } },
    } });
    assert_eq!(summary(&swagger), ["GET /a", "GET /b other/p/url []", "PUT /b"]);
    let switch = json!({ "case": [{ "operations": ["a"], "execute": [set("own"), invoke("case")] }], "otherwise": [] });
    let execute = json!([set("all"), invoke("common"), { "operation-switch": switch }]);
    swagger["x-gateway-configuration"] = json!({ "assembly": { "execute": execute } });
    assert_eq!(
        summary(&swagger),
        [r#"GET /a me/case ["own"]"#, r#"GET /b me/common ["all"]"#, r#"PUT /b me/common ["all"]"#]
    );
    let definition = compile(&swagger).unwrap();
    assert_eq!((&*definition.base_path, definition.title.as_str(), definition.cors), ("/b", "/b", Cors::Unset));
}

#[test]
fn a_minimal_document_is_completed_for_clients() {
    let url = "/api/v1/web/_/p/a.json";
    let paths = json!({ "/a": { "GET": { "x-openwhisk": { "url": url } }, "put": {} } });
    let mut swagger = json!({ "basePath": "/b", "info": { "version": 1.5 }, "paths": paths });
    let (before, definition) = (summary(&swagger), compile(&swagger).unwrap());
    edit::complete(&mut swagger, &definition, "https://host");
    assert_eq!((&swagger["swagger"], &swagger["info"]), (&json!("2.0"), &json!({ "title": "/b", "version": "1.5" })));
    let action = json!({ "url": url, "namespace": "me", "package": "p", "action": "a" });
    assert_eq!(swagger["paths"]["/a"], json!({ "GET": { "operationId": "getA", "x-openwhisk": action }, "put": {} }));
    assert_eq!(summary(&swagger), before);
}

#[test]
fn paths_get_a_leading_slash() {
    let get = json!({ "get": {} });
    let with = |paths: Value| json!({ "basePath": "/", "info": {}, "paths": paths });
    let old = with(json!({ "time": get, "": get, "/a": get, "x-note": 1 }));
    let expected = with(json!({ "/time": get, "/": get, "/a": get, "x-note": 1 }));
    assert_eq!(import::normalize(old.clone()), Ok(expected));
    let both = with(json!({ "time": get, "/time": { "put": {} } }));
    assert!(import::normalize(both.clone()).unwrap_err().starts_with("The paths 'time' and '/time' are the same."));

    // Documents that an earlier release stored.
    for path in ["time", "/time"] {
        let (mut old, mut both) = (old.clone(), both.clone());
        edit::remove(&mut old, path, Some("GET")).unwrap();
        assert_eq!(summary(&old), ["GET /", "GET /a"]);
        edit::remove(&mut both, path, None).unwrap();
        assert_eq!(summary(&both), [if path == "time" { "PUT /time" } else { "GET time" }]);
    }
    let mut old = old;
    edit::add(&mut old, &endpoint("GET", "/time", "/me/a", Value::Null), Map::new());
    assert_eq!(summary(&old), ["GET /", "GET /a", "GET /time me/a []"]);
}

#[test]
fn a_document_fits_into_a_listing() {
    let nested = |levels| (0..levels).fold(json!(1), |inner, _| json!({ "x-a": inner }));
    let deepest = import::normalize(nested(120)).unwrap();
    let listing = json!({ "apis": [{ "value": { "apidoc": deepest } }] });
    assert_eq!(serde_json::from_str::<Value>(&listing.to_string()).unwrap(), listing);
    assert!(import::normalize(nested(121)).unwrap_err().contains("more than 120 levels"));
}

#[test]
fn a_wrong_document_is_refused_with_the_cause() {
    let step = format!("{CASES}/0/execute/0");
    let (url, header) = (format!("{step}/invoke/target-url"), format!("{CASES}/0/execute/1/set-variable/actions/0"));
    let (web, operation) = ("https://h/api/v1/web/me/default/a", json!({ "get": {} }));
    let many: Map<_, _> = (0..=MAX_OPERATIONS).map(|n| (format!("/{n}"), operation.clone())).collect();
    let twins = json!({ "/a": { "get": { "operationId": "getAId" }, "put": { "operationId": "getAId" } } });
    for (pointer, value, cause) in [
        ("/swagger", json!("3.0"), "Only Swagger 2.0"),
        ("/basePath", json!("/{x}"), "The base path (/{x}) cannot have parameters."),
        ("/basePath", json!("/a/../b"), "'..' segment"),
        ("/info/title", json!("a\nb"), "control characters"),
        ("/paths", json!([]), "paths must be an object."),
        ("/paths", json!({ "/a": { "trace": {} } }), "Resource verb 'trace' not supported."),
        ("/paths", json!({ "/{a}.json": operation }), "not a whole segment"),
        ("/paths", json!({ "/a": operation, "/a/": operation }), "'GET /a' and 'GET /a/' match the same requests"),
        ("/paths", json!({ "/a".repeat(33): operation }), "at most 512 bytes and 32 segments"),
        ("/paths", many.into(), "at most 2000 operations"),
        ("/paths", twins, "Several operations have the operationId 'getAId'."),
        ("/paths/~1a~1{id}/get/parameters", json!([]), "The parameter 'id' defined in path '/a/{id}' does not match"),
        (&url, json!("https://user:hunter2@example.com/other"), "not a web action"),
        (&url, json!(format!("{web}.http?key=hunter2")), "cannot have a query"),
        (&url, json!("https://h/api/v1/web/me/a.http"), "does not name a namespace, package and action"),
        (&url, json!(format!("{web}.json$(request.path)")), "must use a response type of '.http'"),
        (&url, json!(format!("{web}.http")), "operationId 'getAId' must end in '$(request.path)'"),
        (&step, json!({ "validate-jwt": {} }), "The assembly step 'validate-jwt' is not supported"),
        (&header, json!({ "set": "message.body", "value": "hunter2" }), "supports only"),
        (&header, json!({ "set": "message.headers.Content-Length", "value": 1 }), "cannot set the header"),
        (&header, json!({ "set": "message.headers.A", "value": "hunter2\r\nB: c" }), "control characters"),
        ("/x-ibm-configuration/cors", json!({ "enabled": "no" }), "must be true or false"),
        ("/x-ibm-configuration/cors", json!({ "policy": [] }), "cors.policy is not supported"),
        ("/x-ibm-configuration/cors", json!({ "origins": ["*"] }), "is not an origin"),
    ] {
        let mut swagger = document(&[endpoint("GET", "/a/{id}", "/me/a", json!("s"))]);
        *swagger.pointer_mut(pointer).unwrap() = value;
        let error = compile(&swagger).err().unwrap_or_else(|| panic!("accepted in spite of: {cause}"));
        assert!(error.contains(cause) && !error.contains("hunter2"), "{error} instead of: {cause}");
    }
}

/// Editing indexes into a stored document, which would panic on a member of an unexpected type.
#[test]
fn whatever_compiles_can_be_edited() {
    fn pointers(value: &Value, at: String, found: &mut Vec<String>) {
        for (name, member) in value.as_object().into_iter().flatten() {
            pointers(member, format!("{at}/{}", name.replace('/', "~1")), found);
        }
        for (index, element) in value.as_array().into_iter().flatten().enumerate() {
            pointers(element, format!("{at}/{index}"), found);
        }
        found.push(at);
    }
    let original = document(&[endpoint("GET", "/a", "/me/a", json!("s"))]);
    let (mut all, mut edited) = (Vec::new(), 0);
    pointers(&original, String::new(), &mut all);
    for pointer in &all {
        for value in [json!(null), json!(1), json!("x"), json!([]), json!([1]), json!({})] {
            let mut swagger = original.clone();
            *swagger.pointer_mut(pointer).unwrap() = value;
            if let Ok(definition) = compile(&swagger) {
                edit::complete(&mut swagger, &definition, "");
                edit::add(&mut swagger, &endpoint("GET", "/a", "/me/b", Value::Null), Map::new());
                assert!(summary(&swagger).contains(&"GET /a me/b []".to_owned()), "{pointer}: {swagger}");
                edit::remove(&mut swagger, "/a", None).unwrap();
                edited += 1;
            }
        }
    }
    assert!(edited > 50, "{edited}");
}

#[test]
fn any_has_one_stored_spelling_and_keeps_its_policy() {
    let operation = json!({ "x-openwhisk": { "url": "/api/v1/web/_/default/app" }, "security": [{ "key": [] }] });
    let schemes = json!({ "key": { "type": "apiKey", "in": "header", "name": "x-key" } });
    for key in [ANY_KEY, "x-amazon-apigateway-any-method", "any"] {
        let paths = json!({ "/{proxy+}": { key: operation } });
        for document in [
            json!({ "basePath": "/", "info": {}, "paths": paths, "securityDefinitions": schemes, "security": [] }),
            json!({ "openapi": "3.0.1", "info": {}, "paths": paths, "components": { "securitySchemes": schemes } }),
        ] {
            let mut swagger = import::normalize(document).unwrap();
            let definition = import::prepare(&mut swagger, &EntityName::new("me").unwrap(), "").unwrap();
            assert!(definition.operations[0].policy.requires_credentials(), "{swagger}");
            assert_eq!(summary(&swagger), ["ANY /{proxy+} me/app []"]);
            assert_eq!(swagger["paths"]["/{proxy+}"][ANY_KEY]["x-openwhisk"]["action"], "app");

            edit::add(&mut swagger, &endpoint(ANY, "/{proxy+}", "/me/other", Value::Null), Map::new());
            assert_eq!(summary(&swagger), ["ANY /{proxy+} me/other []"]);
            assert!(compile(&swagger).unwrap().operations[0].policy.requires_credentials());
            edit::remove(&mut swagger, "/{proxy+}", Some("any")).unwrap();
            assert_eq!(swagger["paths"], json!({}));
        }
    }
    let twice = json!({ "paths": { "/a": { "ANY": {}, ANY_KEY: {} } } });
    assert!(import::normalize(twice).unwrap_err().contains("several operations for any method"));
}

#[test]
fn documents_of_earlier_releases_keep_their_meaning() {
    let get = json!({ "parameters": [{ "name": "proxy+", "in": "path" }] });
    let paths = json!({ "/a/{proxy+}": { "get": get, "x-amazon-apigateway-any-method": { "security": 1 } } });
    let mut swagger = json!({ "basePath": "/", "info": {}, "paths": paths });
    let definition = compile(&swagger).unwrap();
    assert!(definition.router.find(&["a"]).is_none());
    assert_eq!(summary(&swagger), ["GET /a/{proxy+}"]);

    swagger["paths"]["/a/{proxy+}"]["get"]["parameters"][0]["name"] = json!("proxy");
    assert!(compile(&swagger).unwrap().router.find(&["a", "b", "c"]).is_some());
}

#[test]
fn a_greedy_any_also_serves_its_parent_unless_that_has_operations() {
    let operations = [(ANY, "/{all+}"), (ANY, "/a/{all+}"), (ANY, "/b/{all+}"), ("GET", "/b")];
    let definition = compile(&document(&operations.map(|(method, path)| endpoint(method, path, "/me/a", Value::Null))));
    let definition = definition.unwrap();
    for (path, expected) in [
        (&[][..], "ANY /{all+}"),
        (&[""], "ANY /{all+}"),
        (&["c", "d"], "ANY /{all+}"),
        (&["a"], "ANY /a/{all+}"),
        (&["a", "", "x"], "ANY /a/{all+}"),
        (&["b"], "GET /b"),
        (&["b", "x", "y"], "ANY /b/{all+}"),
    ] {
        let (_, found) = definition.router.find(path).unwrap();
        assert_eq!(found.iter().map(|index| &*definition.operations[*index].name).collect::<Vec<_>>(), [expected]);
    }
}

#[test]
fn a_new_operation_protects_parameters_unless_the_document_decides() {
    let plain = |path| endpoint("GET", path, "/me/a", Value::Null);
    let protecting = |path| Endpoint { protects_parameters: Some(true), ..plain(path) };
    let protected = |swagger: &Value| -> Vec<String> {
        let operations = compile(swagger).unwrap().operations;
        operations.iter().filter(|it| it.protects_parameters).map(|it| it.name.to_string()).collect()
    };
    let mut swagger = document(&[plain("/a"), protecting("/b"), plain("/b")]);
    assert_eq!(protected(&swagger), ["GET /b"]);

    swagger[PROTECT_PARAMETERS] = json!(false);
    edit::add(&mut swagger, &protecting("/a"), Map::new());
    assert_eq!(protected(&swagger), ["GET /b"]);

    (swagger[PROTECT_PARAMETERS], swagger["paths"]["/b"]["get"][PROTECT_PARAMETERS]) = (json!(true), json!(false));
    edit::add(&mut swagger, &protecting("/b"), Map::new());
    assert_eq!(protected(&swagger), ["GET /a"]);

    swagger[PROTECT_PARAMETERS] = json!("yes");
    assert!(compile(&swagger).is_err_and(|error| error.contains("true or false")));
}

#[test]
fn a_protected_page_has_no_open_alias() {
    let paths = ["/{all+}", "/admin.html", "/docs/index.html", "/team", "/books"];
    let mut swagger = document(&paths.map(|path| endpoint("GET", path, "/me/a", Value::Null)));
    (swagger["securityDefinitions"], swagger["security"]) = (json!({ "key": { "type": "apiKey" } }), json!([]));
    for path in &paths[1..4] {
        swagger["paths"][path]["get"]["security"] = json!([{ "key": [] }]);
    }
    let definition = compile(&swagger).unwrap();
    let open = definition.operations.iter().find(|operation| &*operation.name == "GET /{all+}").unwrap();
    for path in ["/admin", "/Admin/", "/docs/", "/docs/index", "/team.html"] {
        assert!(definition.is_ambiguous(path, open), "{path}");
    }
    for path in ["/", "/index.html", "/docs/other.html", "/admin/logo.png", "/books.html"] {
        assert!(!definition.is_ambiguous(path, open), "{path}");
    }
}

#[test]
fn another_spelling_of_a_path_with_its_own_policy_is_ambiguous() {
    let mut swagger = document(&["/Admin/{all+}", "/{all+}"].map(|path| endpoint(ANY, path, "/me/a", Value::Null)));
    let is_ambiguous = |swagger: &Value, path: &str| {
        let definition = compile(swagger).unwrap();
        let open = definition.operations.iter().find(|operation| &*operation.name == "ANY /{all+}").unwrap();
        definition.is_ambiguous(path, open)
    };
    let spellings =
        ["/admin", "/ADMIN/x", "//Admin", "/Admin;a/x", "/Admin%2Fx", "/%5CAdmin", "/a/..%2FAdmin", "/a/..;/b"];
    assert!(!spellings.iter().any(|path| is_ambiguous(&swagger, path)));

    swagger["paths"]["/Admin/{all+}"][ANY_KEY]["x-ibm-rate-limit"] =
        json!([{ "rate": 1, "unit": "minute", "units": 1 }]);
    for path in spellings {
        assert!(is_ambiguous(&swagger, path), "{path}");
    }
    for path in ["", "/", "/Administrator", "/A//b%2Fc;d/Admin/"] {
        assert!(!is_ambiguous(&swagger, path), "{path}");
    }
}
