//! Completes documents, and adds and removes single operations, writing the same members as OpenWhisk.
//!
//! The documents have been compiled before, so their members have the expected types or are absent.

use std::collections::HashSet;

use protocol::FullyQualifiedName;
use serde_json::{Map, Value, json};

use super::{
    ANY, ANY_KEY, CONFIGURATION, CREDENTIALS, Definition, OWN_URL, Operation, OwnUrl, PROTECT_PARAMETERS, ResponseType,
    assembly::{HEADER_PREFIX, SWITCH},
    import::add_slashes,
    is_operation, operation_method,
    target::{REQUEST_PATH, WEB_PREFIX},
};

/// One operation to add to an API.
pub struct Endpoint {
    pub path: String,
    pub method: &'static str,
    /// Swagger's `parameters`, or null.
    pub parameters: Value,
    pub action: FullyQualifiedName,
    pub response_type: ResponseType,
    /// The action's `require-whisk-auth`, or null.
    pub secret: Value,
    /// Scheme and host for the action's URL.
    pub origin: String,
    /// `None`: as the document says.
    pub own_url: Option<OwnUrl>,
    /// The value of [`CREDENTIALS`] if the API is new, or null.
    pub credentials: Value,
    /// The value of [`PROTECT_PARAMETERS`], unless the operation or its document has one.
    pub protects_parameters: Option<bool>,
}

/// The document of a new API, to which `first` is yet to be added.
pub fn new_document(base_path: &str, title: &str, first: &Endpoint) -> Value {
    let mut swagger = json!({
        "swagger": "2.0",
        "info": { "title": title, "version": "1.0.0" },
        "basePath": base_path,
        "paths": {},
        "x-ibm-configuration": { "assembly": {}, "cors": { "enabled": true } },
    });
    if !first.credentials.is_null() {
        swagger[CREDENTIALS] = first.credentials.clone();
    }
    if let Some(protects) = first.protects_parameters {
        swagger[PROTECT_PARAMETERS] = protects.into();
    }
    swagger
}

/// Adds `endpoint`, or points the operation with its path and method at the new action. The operation keeps its other
/// members, so that replacing an action does not lift a policy. Only an open [`OWN_URL`] ends, as it concerns the
/// action. A new operation gets `policies` as members.
pub(crate) fn add(swagger: &mut Value, endpoint: &Endpoint, mut policies: Map<String, Value>) {
    let Endpoint { path, method, action, response_type, .. } = endpoint;
    let path = &stored_path(swagger, path);
    let (verb, mut operation) = take(swagger, path, method).unwrap_or_else(|| {
        let verb = if *method == ANY { ANY_KEY.to_owned() } else { method.to_lowercase() };
        policies.insert("responses".to_owned(), json!({ "default": { "description": "Default response" } }));
        (verb, policies.into())
    });
    let id = new_id(&mut taken_ids(swagger), method, path);
    let url = action_url(&endpoint.origin, action, *response_type);
    operation["operationId"] = json!(id);
    operation["x-openwhisk"] = x_openwhisk(action, &url);
    if !endpoint.parameters.is_null() {
        operation["parameters"] = endpoint.parameters.clone();
    }
    let is_undecided = swagger[PROTECT_PARAMETERS].is_null() && operation[PROTECT_PARAMETERS].is_null();
    if let Some(protects) = endpoint.protects_parameters.filter(|_| is_undecided) {
        operation[PROTECT_PARAMETERS] = protects.into();
    }
    if let Some(members) = operation.as_object_mut() {
        members.retain(|name, value| name != OWN_URL || *value == OwnUrl::Closed.as_str());
        members.extend(endpoint.own_url.map(|own_url| (OWN_URL.to_owned(), own_url.as_str().into())));
    }
    swagger["paths"][path][verb] = operation;

    let suffix = if *response_type == ResponseType::Http { REQUEST_PATH } else { "" };
    let mut steps = vec![json!({ "invoke": { "target-url": format!("{url}{suffix}"), "verb": "keep" } })];
    if !endpoint.secret.is_null() {
        let set = json!({ "set": format!("{HEADER_PREFIX}X-Require-Whisk-Auth"), "value": endpoint.secret });
        steps.push(json!({ "set-variable": { "actions": [set] } }));
    }
    let name = configuration_name(swagger);
    let execute = array(&mut swagger[name]["assembly"]["execute"]);
    let switch = execute.iter().position(|step| step.get(SWITCH).is_some()).unwrap_or_else(|| {
        execute.push(Value::Null);
        execute.len() - 1
    });
    array(&mut execute[switch][SWITCH]["case"]).push(json!({ "operations": [id], "execute": steps }));
}

/// Adds to an imported document what clients need in order to list it: the Go library fails on a namespace's whole list
/// if one document lacks these members or has a number for a version. `definition` is the compiled document.
pub(crate) fn complete(swagger: &mut Value, definition: &Definition, origin: &str) {
    swagger["swagger"] = json!("2.0");
    swagger["info"]["title"] = json!(definition.title);
    if let Some(version @ Value::Number(_)) = swagger["info"].get_mut("version") {
        *version = json!(version.to_string());
    }
    let is_blank = |value: &Value| value.as_str().is_none_or(str::is_empty);
    let mut taken = taken_ids(swagger);
    for Operation { name, method, backend, .. } in &definition.operations {
        let (Some(backend), path) = (backend, &name[method.len() + 1..]) else { continue };
        let mut item = swagger["paths"][path].as_object_mut().into_iter().flatten();
        let Some((_, operation)) = item.find(|(key, _)| is_key_of(key, method)) else { continue };
        if is_blank(&operation["operationId"]) {
            operation["operationId"] = json!(new_id(&mut taken, method, path));
        }
        if ["url", "namespace", "action"].into_iter().any(|member| is_blank(&operation["x-openwhisk"][member])) {
            let given = operation["x-openwhisk"]["url"].as_str().filter(|url| !url.is_empty()).map(str::to_owned);
            let url = given.unwrap_or_else(|| action_url(origin, &backend.action, backend.response_type));
            operation["x-openwhisk"] = x_openwhisk(&backend.action, &url);
        }
    }
}

fn action_url(origin: &str, action: &FullyQualifiedName, response_type: ResponseType) -> String {
    let package = action.path.package.as_ref().map_or("default", |package| package.as_str());
    let names = format!("{}/{package}/{}", action.path.namespace, action.name);
    format!("{origin}{WEB_PREFIX}{}.{}", names.replace(' ', "%20"), response_type.as_str())
}

fn x_openwhisk(action: &FullyQualifiedName, url: &str) -> Value {
    let package = action.path.package.as_ref().map_or("", |package| package.as_str());
    json!({ "url": url, "namespace": action.path.namespace, "package": package, "action": action.name })
}

/// Removes one operation of `path`, or all. A path goes with its last operation.
///
/// # Errors
/// OpenWhisk's text if there is no such path or operation.
pub fn remove(swagger: &mut Value, path: &str, verb: Option<&str>) -> Result<(), String> {
    let path = &stored_path(swagger, path);
    let verbs = |swagger: &Value| -> Vec<String> {
        let names = swagger["paths"][path].as_object().into_iter().flat_map(Map::keys);
        names.filter(|name| is_operation(name)).cloned().collect()
    };
    match verb {
        Some(verb) if take(swagger, path, verb).is_none() => {
            return Err(format!("path '{path}' with operation '{}' does not exist in the API", verb.to_lowercase()));
        }
        Some(_) => {}
        None if swagger["paths"].get(path).is_none() => return Err(format!("path '{path}' does not exist in the API")),
        None => {
            for verb in verbs(swagger) {
                take(swagger, path, &verb);
            }
        }
    }
    if verbs(swagger).is_empty()
        && let Some(paths) = swagger["paths"].as_object_mut()
    {
        paths.remove(path);
    }
    Ok(())
}

/// The key of `path`, with or without its slash. Earlier releases stored paths without one, and callers may name them so.
fn stored_path(swagger: &mut Value, path: &str) -> String {
    // A document with both forms of a path keeps them apart.
    if add_slashes(swagger).is_err() || path.starts_with('/') { path.to_owned() } else { format!("/{path}") }
}

/// Removes an operation and its case. Returns its key in the path, and its value.
fn take(swagger: &mut Value, path: &str, verb: &str) -> Option<(String, Value)> {
    let item = swagger.get_mut("paths")?.get_mut(path).filter(|_| !super::is_extension(path))?.as_object_mut()?;
    let key = item.keys().find(|key| is_key_of(key, verb))?.clone();
    let operation = item.remove(&key)?;
    let pointer = format!("/{}/assembly/execute", configuration_name(swagger));
    for step in swagger.pointer_mut(&pointer).and_then(Value::as_array_mut).into_iter().flatten() {
        let Some(Value::Array(cases)) = step.get_mut(SWITCH).and_then(|switch| switch.get_mut("case")) else {
            continue;
        };
        cases.retain_mut(|case| {
            let ids = array(&mut case["operations"]);
            ids.retain(|id| *id != operation["operationId"]);
            !ids.is_empty()
        });
    }
    Some((key, operation))
}

/// Whether the member `key` of a path is the operation that `verb` names.
fn is_key_of(key: &str, verb: &str) -> bool {
    operation_method(key).is_ok_and(|method| operation_method(verb) == Ok(method))
}

/// `get` and `/a/{id}` give `getAId`.
fn operation_id(method: &str, path: &str) -> String {
    let mut id = method.to_lowercase();
    for word in path.split(|character: char| !character.is_ascii_alphanumeric() && !matches!(character, '_' | '-')) {
        let (first, rest) = word.split_at(word.len().min(1));
        id.push_str(&first.to_ascii_uppercase());
        id.push_str(&rest.to_ascii_lowercase());
    }
    id
}

/// The [`operation_id`], with a number if it is taken. In OpenWhisk, `/a/id` would take over the action of `/a/{id}`.
fn new_id(taken: &mut HashSet<String>, method: &str, path: &str) -> String {
    let wanted = operation_id(method, path);
    let (mut id, mut number) = (wanted.clone(), 1);
    while !taken.insert(id.clone()) {
        number += 1;
        id = format!("{wanted}_{number}");
    }
    id
}

fn taken_ids(swagger: &Value) -> HashSet<String> {
    fn members(value: &Value) -> impl Iterator<Item = &Value> {
        value.as_object().into_iter().flat_map(Map::values)
    }
    fn elements(value: &Value) -> impl Iterator<Item = &Value> {
        value.as_array().into_iter().flatten()
    }
    let of_operations = members(&swagger["paths"]).flat_map(members).map(|operation| &operation["operationId"]);
    let steps = elements(&swagger[configuration_name(swagger)]["assembly"]["execute"]);
    let of_cases =
        steps.flat_map(|step| elements(&step[SWITCH]["case"])).flat_map(|case| elements(&case["operations"]));
    of_operations.chain(of_cases).filter_map(Value::as_str).map(str::to_owned).collect()
}

fn configuration_name(swagger: &Value) -> &'static str {
    let [preferred, usual] = CONFIGURATION;
    if swagger[preferred].is_null() { usual } else { preferred }
}

/// The elements of `value`, which becomes an empty array if it is none.
fn array(value: &mut Value) -> &mut Vec<Value> {
    match value {
        Value::Array(elements) => elements,
        other => {
            *other = Value::Array(Vec::new());
            array(other)
        }
    }
}
