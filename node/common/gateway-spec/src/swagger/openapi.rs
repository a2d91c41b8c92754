//! Converts an OpenAPI 3.0 or 3.1 document to Swagger 2.0.
//!
//! - `servers`: the base path.
//! - `security`: security schemes.
//! - `messages`: parameters, request bodies and responses.
//! - `schemas`: JSON schemas.
//! - `kept`: extensions for what Swagger 2.0 cannot describe.
//! - `references`: `$ref`, and the limit on what it copies.
//!
//! An unknown member of the document, a path or an operation is refused, because it may be a misspelled `security`.

mod kept;
mod messages;
mod references;
mod schemas;
mod security;
mod servers;
#[cfg(test)]
mod tests;

use std::collections::{HashMap, HashSet};

use serde_json::{Map, Value, json};

use super::{ANY_ALIASES, ANY_KEY, import::rename_any, is_extension, object};
use crate::policy::ApiPolicy;

type Object = Map<String, Value>;

const ROOT: &[&str] = &[
    "openapi",
    "info",
    "servers",
    "paths",
    "components",
    "security",
    "tags",
    "externalDocs",
    "webhooks",
    "jsonSchemaDialect",
];
const COMPONENTS: &[&str] = &[
    "schemas",
    "responses",
    "parameters",
    "examples",
    "requestBodies",
    "headers",
    "securitySchemes",
    "links",
    "callbacks",
    "pathItems",
];
const PATH: [&str; 4] = ["summary", "description", "servers", "parameters"];
/// The members of a path that apply to its operations unless those have their own.
const SHARED_TEXTS: [&str; 2] = ["summary", "description"];
const VERBS: [&str; 11] =
    ["get", "put", "post", "delete", "options", "head", "patch", "trace", ANY_KEY, ANY_ALIASES[0], ANY_ALIASES[1]];
/// The members of an operation that both formats have, and the others.
const OPERATION: [&[&str]; 2] = [
    &["tags", "summary", "description", "externalDocs", "operationId", "deprecated", "security"],
    &["parameters", "requestBody", "responses", "callbacks", "servers"],
];

struct Converter<'a> {
    document: &'a Value,
    base_path: String,
    /// The size of what references have copied.
    copied_bytes: usize,
    copied_objects: usize,
    /// The name in `definitions` of each schema, by its JSON pointer in the document.
    schema_names: HashMap<String, String>,
    taken_names: HashSet<String>,
    /// Named schemas that have yet to be converted.
    pending: Vec<(String, &'a Value)>,
}

/// # Errors
/// The text for the document's author.
pub(super) fn convert(document: &Value) -> Result<Value, String> {
    let version = document["openapi"].as_str().map_or_else(|| document["openapi"].to_string(), str::to_owned);
    let mut numbers = version.split('.');
    if !matches!((numbers.next(), numbers.next()), (Some("3"), None | Some("0" | "1"))) {
        return Err(format!("OpenAPI {version:.20} is not supported. Use OpenAPI 3.0 or 3.1, or Swagger 2.0."));
    }
    let root = known_members(document, "The OpenAPI document", ROOT)?;
    if !document["components"].is_null() {
        known_members(&document["components"], "components", COMPONENTS)?;
    }
    let server = servers::parse(&document["servers"])?.unwrap_or_default();
    let mut converter = Converter {
        document,
        base_path: server.base_path(),
        copied_bytes: 0,
        copied_objects: 0,
        schema_names: HashMap::new(),
        taken_names: HashSet::new(),
        pending: Vec::new(),
    };
    converter.name_components()?;

    let mut top = copy(root, &["tags", "externalDocs", "security"]);
    for name in ["webhooks", "jsonSchemaDialect"] {
        converter.keep(&mut top, name, &document[name])?;
    }
    if !servers::is_one_plain_url(&document["servers"]) {
        converter.keep_servers(&mut top, &document["servers"])?;
    }
    converter.keep_components(&mut top)?;
    let mut swagger = Value::Object(top);
    swagger["swagger"] = json!("2.0");
    swagger["info"] = info(&document["info"])?;
    server.write(&mut swagger);
    swagger["paths"] = converter.paths()?;
    rename_any(&mut swagger)?;
    let schemes = converter.security_definitions()?;
    if !schemes.is_empty() {
        swagger["securityDefinitions"] = schemes.into();
        // Without this list, OpenAPI 3 requires nothing, and the gateway would require every definition.
        if swagger["security"].is_null() {
            swagger["security"] = json!([]);
        }
    }
    let definitions = converter.definitions()?;
    if !definitions.is_empty() {
        swagger["definitions"] = definitions.into();
    }
    // Checked here as well, so that the error names the member that the author wrote.
    ApiPolicy::parse(&swagger)
        .map_err(|error| error.to_string().replace("'securityDefinitions'", "'components.securitySchemes'"))?;
    Ok(swagger)
}

impl Converter<'_> {
    fn paths(&mut self) -> Result<Value, String> {
        let mut paths = Object::new();
        for (path, item) in members(&self.document["paths"], "paths")? {
            let item = match is_extension(path) {
                true => item.clone(),
                false => self.path(item).map_err(|cause| format!("In the path '{path}': {cause}"))?,
            };
            paths.insert(path.clone(), item);
        }
        if !paths.values().any(|item| VERBS.iter().any(|verb| item.get(verb).is_some())) {
            return Err("The OpenAPI document has no operations. Add one under 'paths'.".to_owned());
        }
        Ok(paths.into())
    }

    fn path(&mut self, item: &Value) -> Result<Value, String> {
        let item = self.resolve(item)?;
        let mut converted = copy(known_members(&item, "A path", &[&VERBS[..], &PATH].concat())?, &[]);
        servers::check_same(&item["servers"], &self.base_path)?;
        self.keep_servers(&mut converted, &item["servers"])?;
        let parameters = self.parameters(&item["parameters"], &mut converted)?;
        if !parameters.is_empty() {
            converted.insert("parameters".to_owned(), parameters.into());
        }
        for verb in VERBS.into_iter().filter(|verb| item.get(verb).is_some()) {
            let mut operation = self.operation(&item[verb]).map_err(|cause| format!("{verb}: {cause}"))?;
            for shared in SHARED_TEXTS.into_iter().filter(|name| item[name].is_string()) {
                operation.entry(shared).or_insert_with(|| item[shared].clone());
            }
            converted.insert(verb.to_owned(), operation.into());
        }
        for shared in SHARED_TEXTS {
            if !VERBS.iter().filter_map(|verb| converted.get(*verb)).any(|operation| operation[shared] == item[shared])
            {
                self.keep(&mut converted, shared, &item[shared])?;
            }
        }
        Ok(converted.into())
    }

    fn operation(&mut self, operation: &Value) -> Result<Object, String> {
        let mut converted = copy(known_members(operation, "An operation", &OPERATION.concat())?, OPERATION[0]);
        servers::check_same(&operation["servers"], &self.base_path)?;
        self.keep_servers(&mut converted, &operation["servers"])?;
        self.keep(&mut converted, "callbacks", &operation["callbacks"])?;
        let mut parameters = self.parameters(&operation["parameters"], &mut converted)?;
        let consumes = self.request_body(&operation["requestBody"], &mut parameters, &mut converted)?;
        let (responses, produces) = self.responses(&operation["responses"])?;
        converted.insert("responses".to_owned(), responses.into());
        let lists = [("parameters", parameters), ("consumes", consumes), ("produces", produces)];
        let filled = lists.into_iter().filter(|(_, list)| !list.is_empty());
        converted.extend(filled.map(|(name, list)| (name.to_owned(), list.into())));
        Ok(converted)
    }
}

fn info(info: &Value) -> Result<Value, String> {
    let mut info = object(info, "info")?.clone();
    let extend = |object: &mut Object, name: &str| {
        let value = object.remove(name);
        object.extend(value.map(|value| (format!("x-{name}"), value)));
    };
    extend(&mut info, "summary");
    if let Some(Value::Object(license)) = info.get_mut("license") {
        extend(license, "identifier");
    }
    Ok(info.into())
}

/// The object `value`, if it has only extensions and `known` members.
fn known_members<'a>(value: &'a Value, what: &str, known: &[&str]) -> Result<&'a Object, String> {
    let members = object(value, what)?;
    let is_unknown = |name: &str| !is_extension(name) && !known.contains(&name);
    let Some((name, _)) = members.iter().find(|(name, value)| !value.is_null() && is_unknown(name)) else {
        return Ok(members);
    };
    let next_step = match name.as_str() {
        "swagger" => "Keep either 'swagger' or 'openapi'".to_owned(),
        "basePath" | "host" | "schemes" => "Write 'servers' with a 'url' instead".to_owned(),
        "securityDefinitions" => "Write 'components.securitySchemes' instead".to_owned(),
        "definitions" => "Write 'components.schemas' instead".to_owned(),
        _ => {
            let standard: Vec<_> = known.iter().copied().filter(|name| !is_extension(name) && *name != "any").collect();
            format!("Use {}, or a name that begins with x-", standard.join(", "))
        }
    };
    Err(format!("{what} cannot have the member '{name}' in OpenAPI 3. {next_step}."))
}

/// The extensions of `object`, and its members with these `names`.
fn copy(object: &Object, names: &[&str]) -> Object {
    let kept = object.iter().filter(|(name, _)| is_extension(name) || names.contains(&name.as_str()));
    kept.filter(|(_, value)| !value.is_null()).map(|(name, value)| (name.clone(), value.clone())).collect()
}

/// An absent object is empty.
fn members<'a>(
    value: &'a Value,
    what: &str,
) -> Result<impl Iterator<Item = (&'a String, &'a Value)> + use<'a>, String> {
    Ok((!value.is_null()).then(|| object(value, what)).transpose()?.into_iter().flatten())
}
