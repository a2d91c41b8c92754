use protocol::EntityName;

use super::*;
use crate::swagger::{Cors, import};

fn import(document: &Value) -> Result<Value, String> {
    let mut swagger = import::normalize(document.clone())?;
    import::prepare(&mut swagger, &EntityName::new("me").unwrap(), "").map(|_| swagger)
}

/// A document with the operation `GET /a`, and the members of `more`.
fn document(more: Value) -> Value {
    let mut document = json!({ "openapi": "3.0.3", "info": {}, "paths": { "/a": { "get": {} } } });
    document.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    document
}

fn reference(path: &str) -> Value {
    json!({ "$ref": format!("#/components/{path}") })
}

fn library() -> Value {
    let book = json!({ "application/json": { "schema": reference("schemas/Book"), "example": { "id": 1 } } });
    let form = json!({ "required": ["cover"], "properties": { "cover": { "type": "string", "format": "binary" } } });
    json!({
        "openapi": "3.1.0",
        "info": { "title": "Library", "summary": "Books", "version": "1" },
        "servers": [{ "url": "https://u:p@{host}/library/{v}/", "variables": { "host": { "default": "h" }, "v": { "default": 1 } } }],
        "x-ibm-configuration": { "cors": { "enabled": true } },
        "security": [{ "key": [] }],
        "paths": { "/books/{id}": reference("pathItems/book") },
        "components": {
            "securitySchemes": { "key": { "type": "apiKey", "in": "query", "name": "k" } },
            "pathItems": { "book": {
                "summary": "A book",
                "parameters": [reference("parameters/id")],
                "put": {
                    "x-openwhisk": { "url": "/api/v1/web/_/default/a.http" },
                    "x-ibm-rate-limit": [{ "rate": 1, "unit": "day" }],
                    "parameters": [
                        { "name": "tag", "in": "query", "schema": { "type": "array", "items": { "const": "a", "type": "string" } } },
                        { "name": "session", "in": "cookie" },
                    ],
                    "requestBody": reference("requestBodies/book"),
                    "responses": { "200": reference("responses/book"), "4XX": { "description": "No" } },
                },
                "post": { "summary": "Upload", "requestBody": { "content": { "multipart/form-data": { "schema": form } } } },
            } },
            "parameters": { "id": { "name": "id", "in": "path", "required": true, "schema": reference("schemas/Book/properties/id") } },
            "requestBodies": { "book": { "required": true, "content": book } },
            "responses": { "book": { "description": "Yes", "content": book, "headers": { "Age": { "schema": { "type": "integer" } } } } },
            "schemas": { "Book": { "properties": {
                "id": { "type": "integer", "exclusiveMinimum": 0 },
                "nullable": { "type": ["string", "null"], "default": { "$ref": "text" } },
                "sequel": { "oneOf": [reference("schemas/Book"), reference("schemas/Book/properties/id")] },
            } } },
        },
    })
}

fn without_kept(value: Value) -> Value {
    match value {
        Value::Array(elements) => elements.into_iter().map(without_kept).collect(),
        Value::Object(members) => {
            let converted = members.into_iter().filter(|(name, _)| !name.starts_with("x-openapi-"));
            converted.map(|(name, member)| (name, without_kept(member))).collect()
        }
        other => other,
    }
}

#[test]
fn what_swagger_2_cannot_describe_is_kept() {
    let mut count = 0;
    let mut mark = || {
        count += 1;
        format!("mark-{count}.")
    };
    let json_with = |member: &str, value: Value| json!({ "application/json": { "schema": {}, member: value } });
    let form = json!({ "schema": { "properties": { "a": { "title": mark() } } }, "encoding": { "a": { "contentType": mark() } } });
    let get = json!({
        "summary": "Own",
        "servers": [{ "url": "https://u:hunter2@h", "description": mark() }],
        "callbacks": { "done": reference("callbacks/done") },
        "parameters": [
            { "name": mark(), "in": "cookie", "schema": reference("schemas/Cat") },
            { "name": "a", "in": "query", "style": mark(), "example": mark(), "schema": { "type": "object", "title": mark() } },
            { "name": "b", "in": "header", "content": json_with("example", json!(mark())) },
        ],
        "requestBody": { "content": { "application/json": { "schema": {} }, "text/xml": { "schema": { "title": mark() } } } },
        "responses": { "200": {
            "links": { "next": { "operationId": mark() } },
            "headers": { "Age": { "example": mark() } },
            "content": json_with("examples", json!({ "one": reference("examples/one") })),
        } },
    });
    let post = json!({ "summary": "Own", "requestBody": { "description": mark(), "content": { "multipart/form-data": form } } });
    let flows = json!({ "implicit": { "refreshUrl": mark() }, "password": { "tokenUrl": mark() } });
    let swagger = import(&document(json!({
        "jsonSchemaDialect": mark(),
        "servers": [{ "url": "/" }, { "url": format!("https://u:hunter2@{}", mark()) }],
        "webhooks": { "sold": { "post": { "summary": mark() } } },
        "security": [{ "s": [] }],
        "paths": { "/a": { "summary": mark(), "parameters": [{ "name": mark(), "in": "cookie" }], "get": get, "post": post } },
        "components": {
            "x-own": mark(),
            "callbacks": { "done": { "{$url}": { "post": { "summary": mark() } } } },
            "examples": { "one": { "value": mark() } },
            "responses": { "unused": { "description": mark() } },
            "securitySchemes": { "s": { "type": "oauth2", "flows": flows, "x-issuer": "https://h", "x-audience": "a" } },
            "schemas": { "Cat": { "discriminator": { "propertyName": "kind", "mapping": { mark(): "#/components/schemas/Cat" } } } },
        },
    })))
    .unwrap();
    let text = swagger.to_string();
    let lost: Vec<_> = (1..=count).filter(|number| !text.contains(&format!("mark-{number}."))).collect();
    assert!(lost.is_empty() && !text.contains("hunter2"), "{lost:?} in {swagger:#}");
    let pointers: Vec<&str> = text.split("\"#").skip(1).filter_map(|rest| rest.split('"').next()).collect();
    assert!(pointers.len() == 4 && pointers.iter().all(|it| swagger.pointer(it).is_some()), "{pointers:?}");
}

#[test]
fn a_document_becomes_swagger_2() {
    let (book, id) =
        (json!({ "$ref": "#/definitions/Book" }), json!({ "type": "integer", "minimum": 0, "exclusiveMinimum": true }));
    let expected = json!({
        "swagger": "2.0",
        "info": { "title": "Library", "x-summary": "Books", "version": "1" },
        "schemes": ["https"], "host": "h", "basePath": "/library/1",
        "x-ibm-configuration": { "cors": { "enabled": true } },
        "security": [{ "key": [] }],
        "securityDefinitions": { "key": { "type": "apiKey", "in": "query", "name": "k" } },
        "paths": { "/books/{id}": {
            "parameters": [{ "name": "id", "in": "path", "required": true, "type": "integer", "minimum": 0, "exclusiveMinimum": true }],
            "put": {
                "summary": "A book",
                "x-openwhisk": { "url": "/api/v1/web/_/default/a.http" },
                "x-ibm-rate-limit": [{ "rate": 1, "unit": "day" }],
                "consumes": ["application/json"], "produces": ["application/json"],
                "parameters": [
                    { "name": "tag", "in": "query", "type": "array", "items": { "type": "string", "enum": ["a"] }, "collectionFormat": "multi" },
                    { "name": "body", "in": "body", "required": true, "schema": book },
                ],
                "responses": {
                    "200": { "description": "Yes", "schema": book, "examples": { "application/json": { "id": 1 } }, "headers": { "Age": { "type": "integer" } } },
                    "x-4XX": { "description": "No" },
                },
            },
            "post": {
                "summary": "Upload",
                "consumes": ["multipart/form-data"],
                "parameters": [{ "name": "cover", "in": "formData", "required": true, "type": "file" }],
                "responses": { "default": { "description": "Default response" } },
            },
        } },
        "definitions": {
            "Book": { "properties": {
                "id": id,
                "nullable": { "type": "string", "x-nullable": true, "default": { "$ref": "text" } },
                "sequel": { "x-oneOf": [book, { "$ref": "#/definitions/Book_properties_id" }] },
            } },
            "Book_properties_id": id,
        },
    });
    let mut swagger = convert(&library()).unwrap();
    assert_eq!(without_kept(swagger.clone()), expected);
    assert_eq!(import::normalize(swagger.clone()).as_ref(), Ok(&swagger));
    let definition = import::prepare(&mut swagger, &EntityName::new("me").unwrap(), "").unwrap();
    assert!(definition.cors == Cors::AnyOrigin { credentials: true } && definition.policy.is_key_parameter("k"));
}

#[test]
fn the_base_path_is_that_of_the_servers() {
    for (urls, expected) in [
        (&[][..], "/"),
        (&["https://example.com"], "/"),
        (&["/v1", "//example.com/v1/", "http://localhost:8080/v1"], "/v1"),
        (&["/a%20b"], "/a b"),
    ] {
        let servers: Value = urls.iter().map(|url| json!({ "url": url })).collect();
        assert_eq!(import(&document(json!({ "openapi": 3.0, "servers": servers }))).unwrap()["basePath"], expected);
    }
}

#[test]
fn token_schemes_become_oauth2() {
    let issuer = "https://login.example.com/r";
    let flows = json!({
        "implicit": { "authorizationUrl": "https://i", "scopes": { "a": "" } },
        "clientCredentials": { "tokenUrl": "https://t", "scopes": { "b": "" } },
    });
    let flow = json!({ "flow": "application", "tokenUrl": "https://t", "scopes": { "a": "", "b": "" } });
    for (mut scheme, mut expected) in [
        (
            json!({ "type": "openIdConnect", "openIdConnectUrl": format!("{issuer}/.well-known/openid-configuration") }),
            json!({}),
        ),
        (json!({ "type": "http", "scheme": "Bearer", "bearerFormat": "JWT", "x-issuer": issuer }), json!({})),
        (json!({ "type": "oauth2", "flows": flows, "x-issuer": issuer }), flow),
    ] {
        scheme["x-audience"] = json!("shop");
        (expected["type"], expected["x-issuer"], expected["x-audience"]) =
            (json!("oauth2"), json!(issuer), json!("shop"));
        let security = json!([{ "s": ["a"] }]);
        let swagger =
            import(&document(json!({ "components": { "securitySchemes": { "s": scheme } }, "security": security })));
        let swagger = swagger.unwrap();
        assert_eq!((&swagger["securityDefinitions"]["s"], &swagger["security"]), (&expected, &security));
    }
}

#[test]
fn what_cannot_be_kept_is_refused_with_the_cause() {
    let scheme =
        |scheme: Value| json!({ "components": { "securitySchemes": { "s": scheme } }, "security": [{ "s": [] }] });
    let path = |item: Value| json!({ "paths": { "/a": item } });
    let key = json!({ "type": "apiKey" });
    for (more, cause) in [
        (json!({ "openapi": "3.2.0" }), "OpenAPI 3.2.0 is not supported"),
        (json!({ "swagger": "2.0" }), "Keep either 'swagger' or 'openapi'"),
        (json!({ "basePath": "/b" }), "Write 'servers'"),
        (json!({ "securityDefinitions": { "s": key } }), "Write 'components.securitySchemes'"),
        (json!({ "securty": [] }), "cannot have the member 'securty'"),
        (json!({ "paths": {} }), "has no operations"),
        (json!({ "servers": [{ "url": "/a" }, { "url": "https://u:hunter2@h/b" }] }), "the paths '/a' and '/b'"),
        (json!({ "servers": [{ "url": "example.com/a" }] }), "must begin with a scheme or a slash"),
        (json!({ "servers": [{ "url": "/{v}" }] }), "'v' needs a 'default'"),
        (
            json!({ "servers": [{ "url": "/{v}".repeat(9), "variables": { "v": { "default": "a".repeat(999) } } }] }),
            "2048 bytes",
        ),
        (json!({ "security": [{ "s": [] }] }), "'s' is not in 'components.securitySchemes'"),
        (json!({ "components": { "securitySchemes": { "s": key } } }), "No operation requires any of the 'components"),
        (scheme(json!({ "type": "http", "scheme": "basic" })), "scheme 's'. The gateway checks no HTTP authentication"),
        (scheme(json!({ "type": "http", "scheme": "bearer" })), "Add 'x-issuer'"),
        (scheme(json!({ "type": "oauth2", "x-issuer": "https://h" })), "Add 'x-audience'"),
        (
            scheme(json!({ "type": "openIdConnect", "openIdConnectUrl": "https://h/c", "x-audience": "a" })),
            "Add 'x-issuer'",
        ),
        (scheme(json!({ "type": "apiKey", "in": "cookie" })), "reads no cookies"),
        (scheme(json!({ "type": "apiKey", "x-authorizer": {} })), "'x-authorizer' is not supported"),
        (scheme(json!({ "type": "mutualTLS" })), "no client certificates"),
        (scheme(reference("securitySchemes/s")), "Check them for a cycle"),
        (path(json!({ "get": {}, "security": [] })), "In the path '/a': A path cannot have the member 'security'"),
        (path(json!({ "get": { "Security": [] } })), "get: An operation cannot have the member 'Security'"),
        (path(json!({ "get": { "servers": [{ "url": "/b" }] } })), "Its servers have the path '/b'"),
        (
            path(json!({ "get": { "parameters": [{ "name": "b", "in": "body" }] } })),
            "Describe a body with 'requestBody'",
        ),
        (path(json!({ "trace": {} })), "Resource verb 'trace' not supported"),
        (path(json!({ "$ref": "https://u:hunter2@h/a.yaml" })), "Bundle the files into one"),
        (path(reference("pathItems/a")), "'#/components/pathItems/a' names no member"),
        (
            json!({ "x-a": { "get": { "security": [] } }, "paths": { "/a": { "$ref": "#/x-a", "get": {} } } }),
            "'get' is both in",
        ),
    ] {
        let error = import(&document(more)).err().unwrap_or_else(|| panic!("accepted in spite of: {cause}"));
        assert!(error.contains(cause) && !error.contains("hunter2"), "{error} instead of: {cause}");
    }
}

#[test]
fn references_cannot_multiply_a_document_without_bound() {
    let paths: Object = (0..1000).map(|n| (format!("/{n}"), json!({ "$ref": "#/x-a" }))).collect();
    for large in [json!("a".repeat(10_000)), json!(vec![json!({}); 100])] {
        let error = import(&document(json!({ "paths": paths, "x-a": { "get": { "x-b": large } } }))).unwrap_err();
        assert!(error.contains("references stand for more than"), "{error}");
    }
    let list = json!({ "type": "array", "items": reference("schemas/List") });
    let get = json!({ "parameters": [{ "name": "a", "in": "query", "schema": list }] });
    let swagger =
        import(&document(json!({ "paths": { "/a": { "get": get } }, "components": { "schemas": { "List": list } } })));
    assert_eq!(
        swagger.unwrap()["paths"]["/a"]["get"]["parameters"][0]["items"]["items"]["items"]["items"],
        json!({ "type": "string" })
    );
}

/// Writing into a member of an unexpected type would panic.
#[test]
fn a_member_of_any_type_is_converted_or_refused() {
    let (original, mut pointers, mut converted) = (library(), vec![String::new()], 0);
    while let Some(pointer) = pointers.pop() {
        let names: Vec<String> = match original.pointer(&pointer).unwrap() {
            Value::Object(members) => members.keys().map(|name| name.replace('/', "~1")).collect(),
            Value::Array(elements) => (0..elements.len()).map(|index| index.to_string()).collect(),
            _ => Vec::new(),
        };
        pointers.extend(names.iter().map(|name| format!("{pointer}/{name}")));
        for value in [json!(null), json!(1), json!("x"), json!([]), json!([1]), json!({})] {
            let mut changed = original.clone();
            *changed.pointer_mut(&pointer).unwrap() = value;
            if let Ok(swagger) = import(&changed) {
                assert_eq!(import(&swagger).as_ref(), Ok(&swagger), "{pointer}");
                converted += 1;
            }
        }
    }
    assert!(converted > 100, "{converted}");
}
