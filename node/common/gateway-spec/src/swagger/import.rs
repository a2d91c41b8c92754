//! Brings an imported document into the form in which it is stored.

use protocol::EntityName;
use serde_json::Value;

use super::{ANY_ALIASES, ANY_KEY, Definition, edit, is_extension, openapi};

/// Leaves room for the envelope of `getApi` within the 128 levels to which clients parse.
const MAX_DEPTH: usize = 120;

/// `document` as Swagger 2.0 whose paths begin with a slash and spell `ANY` alike. It may be OpenAPI 3.
///
/// # Errors
/// The text for the document's author.
pub fn normalize(document: Value) -> Result<Value, String> {
    let mut swagger = if document["openapi"].is_null() { document } else { openapi::convert(&document)? };
    if depth(&swagger) > MAX_DEPTH {
        return Err(format!("The document is nested more than {MAX_DEPTH} levels deep."));
    }
    add_slashes(&mut swagger)?;
    rename_any(&mut swagger)?;
    Ok(swagger)
}

pub(super) fn rename_any(swagger: &mut Value) -> Result<(), String> {
    let paths = swagger.get_mut("paths").and_then(Value::as_object_mut).into_iter().flatten();
    for (path, item) in paths.filter(|(path, _)| !is_extension(path)) {
        let Some(item) = item.as_object_mut() else { continue };
        let is_alias = |key: &&String| ANY_ALIASES.iter().any(|alias| alias.eq_ignore_ascii_case(key));
        for alias in item.keys().filter(is_alias).cloned().collect::<Vec<_>>() {
            if item.remove(&alias).and_then(|operation| item.insert(ANY_KEY.to_owned(), operation)).is_some() {
                return Err(format!("The path '{path}' has several operations for any method. Keep one of them."));
            }
        }
    }
    Ok(())
}

fn depth(value: &Value) -> usize {
    match value {
        Value::Array(elements) => 1 + elements.iter().map(depth).max().unwrap_or(0),
        Value::Object(members) => 1 + members.values().map(depth).max().unwrap_or(0),
        _ => 0,
    }
}

/// Gives each path a leading slash, because clients append it to the API's URL. Changes nothing if it fails.
pub(super) fn add_slashes(swagger: &mut Value) -> Result<(), String> {
    let Some(Value::Object(paths)) = swagger.get_mut("paths") else { return Ok(()) };
    let lacks_slash = |path: &str| !path.starts_with('/') && !is_extension(path);
    if let Some(path) = paths.keys().find(|path| lacks_slash(path) && paths.contains_key(&format!("/{path}"))) {
        return Err(format!("The paths '{path}' and '/{path}' are the same. Put their operations under '/{path}'."));
    }
    let renamed = |(path, item): (String, Value)| (if lacks_slash(&path) { format!("/{path}") } else { path }, item);
    *paths = std::mem::take(paths).into_iter().map(renamed).collect();
    Ok(())
}

/// Compiles a [`normalize`]d document, and adds what clients need. `origin` is the scheme and host of actions' URLs.
pub fn prepare(swagger: &mut Value, namespace: &EntityName, origin: &str) -> Result<Definition, String> {
    let definition = Definition::compile(swagger, namespace)?;
    swagger["basePath"] = Value::from(&*definition.base_path);
    edit::complete(swagger, &definition, origin);
    Ok(definition)
}
