//! Validates a Swagger 2.0 document and compiles it into routes.
//!
//! - `import`, `openapi`: the form in which a document is stored, and OpenAPI 3.
//! - `paths`: base paths and path templates.
//! - `assembly`: the steps in `x-ibm-configuration`, which name each operation's action.
//! - `target`: web action URLs.
//! - `spellings`: paths that an app may read as another operation's.
//! - `cors`: the CORS settings.
//! - `own_url`: the targets whose other addresses a policy closes.
//! - `edit`: adding and removing single operations.
//! - `protection`: which policies outlast a change, and the warnings about those that end.
//!
//! Errors are texts for the document's author. They quote no header values, which may be secrets.

mod assembly;
mod cors;
pub mod edit;
pub mod import;
mod openapi;
mod own_url;
pub mod paths;
pub mod protection;
mod spellings;
pub(crate) mod target;
#[cfg(test)]
mod tests;

use std::{collections::HashSet, sync::Arc};

use protocol::EntityName;
use serde_json::{Map, Value};

use self::{assembly::Assembly, spellings::Spellings};
pub use self::{
    cors::{CREDENTIALS, Cors},
    own_url::{OWN_URL, OwnUrl},
    target::{Backend, ResponseType},
};
use crate::{
    policy::{ApiPolicy, OperationPolicy},
    request::check_complexity,
    router::{Router, Segment},
};

/// Maximum size of one API's document, as compact JSON.
pub const MAX_SWAGGER_BYTES: usize = 1 << 20;
const MAX_OPERATIONS: usize = 2000;
const MAX_TITLE_BYTES: usize = 512;
/// The methods that an operation can have, in the order of OpenWhisk's CORS header.
pub const METHODS: [&str; 7] = ["GET", "POST", "PUT", "DELETE", "PATCH", "HEAD", "OPTIONS"];
/// The method of an operation that serves every method without an operation of its own.
pub const ANY: &str = "ANY";
/// The key of such an operation in a stored path. Swagger has none, and earlier releases stored AWS's without serving it.
pub const ANY_KEY: &str = "x-whisp-any-method";
/// What an imported document may write instead.
pub(crate) const ANY_ALIASES: [&str; 2] = ["x-amazon-apigateway-any-method", "any"];
/// Whether an operation keeps visitors from overriding the parameters of a target that has not decided that itself. It is
/// a member of an operation, or of the document for the operations that lack it.
pub const PROTECT_PARAMETERS: &str = "x-whisp-protect-parameters";
/// The names of the gateway's section of a document. OpenWhisk writes the second.
const CONFIGURATION: [&str; 2] = ["x-gateway-configuration", "x-ibm-configuration"];

/// A compiled Swagger document.
pub struct Definition {
    /// One leading slash, and no trailing one unless it is `/`.
    pub base_path: Arc<str>,
    pub title: String,
    pub cors: Cors,
    pub policy: ApiPolicy,
    pub operations: Vec<Operation>,
    /// The path segments of all operations; `/` counts as one.
    pub segments: u32,
    /// Indexes into `operations`.
    pub router: Router<Vec<usize>>,
    /// `None` if all operations have the same policy.
    spellings: Option<Spellings>,
}

/// A method of a path.
pub struct Operation {
    /// Method and path template, as in `GET /books/{id}`.
    pub name: Arc<str>,
    /// One of [`METHODS`], or `ANY`.
    pub method: &'static str,
    /// `None` if the document names no action, which OpenWhisk allows.
    pub backend: Option<Backend>,
    pub policy: Arc<OperationPolicy>,
    /// See [`PROTECT_PARAMETERS`].
    pub protects_parameters: bool,
    own_url: OwnUrl,
}

impl Definition {
    /// Compiles the document of an API of `namespace`.
    pub fn compile(swagger: &Value, namespace: &EntityName) -> Result<Self, String> {
        if swagger.get("openapi").is_some() || swagger.get("swagger").is_some_and(|version| !is_version_2(version)) {
            return Err("Only Swagger 2.0 documents and those with 'openapi' 3.0 or 3.1 are supported.".to_owned());
        }
        let base_path = paths::base_path(text(&swagger["basePath"], "basePath")?)?;
        let configuration = configuration(swagger)?;
        let assembly = Assembly::parse(&configuration["assembly"], namespace)?;
        let own_url = OwnUrl::parse(&swagger[OWN_URL])?.unwrap_or(OwnUrl::Closed);
        let protects_parameters = protects_parameters(swagger)?.unwrap_or(false);
        let mut definition = Self {
            title: title(&swagger["info"], &base_path)?,
            base_path: base_path.into(),
            cors: Cors::parse(&configuration["cors"], &swagger[CREDENTIALS])?,
            policy: ApiPolicy::parse(swagger).map_err(|error| error.to_string())?,
            operations: Vec::new(),
            segments: 0,
            router: Router::default(),
            spellings: None,
        };
        let (mut ids, mut routes, mut greedy) = (HashSet::new(), Vec::new(), Vec::new());
        for (path, item) in object(&swagger["paths"], "paths")?.iter().filter(|(path, _)| !is_extension(path)) {
            let template = paths::template(path)?;
            let operations = object(item, &format!("The path '{path}'"))?;
            for (verb, operation) in operations.iter().filter(|(name, _)| is_operation(name)) {
                let method = operation_method(verb)?;
                object(operation, &format!("The operation '{method} {path}'"))?;
                let id = operation["operationId"].as_str().unwrap_or_default();
                if !ids.insert(id) && assembly.has_case(id) {
                    return Err(format!("Several operations have the operationId '{id}'."));
                }
                let backend = assembly.backend(id, &operation["x-openwhisk"])?;
                check_parameters(swagger, path, &template, operation, backend.as_ref())?;
                let rest = paths::greedy_parameter(&template);
                routes.push((template.clone(), definition.operations.len()));
                if method == ANY && rest.is_some() {
                    greedy.push((template[..template.len() - 1].to_vec(), definition.operations.len()));
                }
                let (name, policy) = (format!("{method} {path}").into(), definition.policy.operation(path, verb));
                let own_url = OwnUrl::parse(&operation[OWN_URL])?.unwrap_or(own_url);
                let protects_parameters = self::protects_parameters(operation)?.unwrap_or(protects_parameters);
                definition.add(&template, Operation { name, method, backend, policy, protects_parameters, own_url })?;
            }
        }
        let is_protected = |index: &usize| definition.operations[*index].policy.requires_credentials();
        let protected: Vec<_> = routes.iter().filter(|(_, index)| is_protected(index)).cloned().collect();
        // Whoever routes everything below a path means its root too, as for an app's home page.
        for (parent, index) in greedy {
            let indexes = definition.router.entry(&parent);
            if indexes.is_empty() {
                indexes.push(index);
                routes.push((parent, index));
            }
        }
        if definition.operations.windows(2).any(|pair| !Arc::ptr_eq(&pair[0].policy, &pair[1].policy)) {
            definition.spellings = Some(Spellings::new(&routes, &protected));
        }
        Ok(definition)
    }

    /// Whether an app could take `path`, which is below the base path and has `matched`, for another operation's.
    pub fn is_ambiguous(&self, path: &str, matched: &Operation) -> bool {
        let is_matched = |index: usize| self.operations[index].name == matched.name;
        self.spellings.as_ref().is_some_and(|spellings| {
            !spellings.agree(path, is_matched)
                || (!matched.policy.requires_credentials() && spellings.is_alias_of_protected_page(path))
        })
    }

    fn add(&mut self, template: &[Segment], operation: Operation) -> Result<(), String> {
        if self.operations.len() == MAX_OPERATIONS {
            return Err(format!("An API can have at most {MAX_OPERATIONS} operations."));
        }
        let indexes = self.router.entry(template);
        let mut siblings = indexes.iter().map(|index| &self.operations[*index]);
        if let Some(same) = siblings.find(|other| other.method == operation.method) {
            return Err(format!("The operations '{}' and '{}' match the same requests.", same.name, operation.name));
        }
        indexes.push(self.operations.len());
        self.segments += template.len().max(1) as u32;
        self.operations.push(operation);
        Ok(())
    }
}

/// The JSON text of a valid document, and its routes.
pub fn storable(swagger: &Value, namespace: &EntityName) -> Result<(String, Definition), String> {
    let json = swagger.to_string();
    if json.len() > MAX_SWAGGER_BYTES {
        return Err(format!("The API would have {} bytes; the limit is {MAX_SWAGGER_BYTES}.", json.len()));
    }
    check_complexity(&json)?;
    Ok((json, Definition::compile(swagger, namespace)?))
}

/// YAML turns an unquoted version into a number.
fn is_version_2(version: &Value) -> bool {
    version == "2.0" || version.as_f64() == Some(2.0)
}

fn configuration(swagger: &Value) -> Result<&Value, String> {
    let [preferred, usual] = CONFIGURATION;
    let (name, found) = match (&swagger[preferred], &swagger[usual]) {
        (Value::Null, found) => (usual, found),
        (found, Value::Null) => (preferred, found),
        _ => return Err(format!("{preferred} and {usual} cannot be specified together.")),
    };
    if !found.is_null() {
        object(found, name)?;
    }
    Ok(found)
}

fn title(info: &Value, base_path: &str) -> Result<String, String> {
    object(info, "info")?;
    let title = if info["title"].is_null() { base_path } else { text(&info["title"], "info.title")? };
    if title.len() > MAX_TITLE_BYTES || title.contains(char::is_control) {
        return Err(format!("The API name must have at most {MAX_TITLE_BYTES} bytes and no control characters."));
    }
    Ok(title.to_owned())
}

/// The action reads path parameters from `__ow_path`, so it must get that path. The texts are OpenWhisk's.
fn check_parameters(
    swagger: &Value,
    path: &str,
    template: &[Segment],
    operation: &Value,
    backend: Option<&Backend>,
) -> Result<(), String> {
    for segment in template {
        let Segment::Parameter(name) = segment else { continue };
        if backend.is_some_and(|backend| backend.response_type != ResponseType::Http) {
            return Err(
                "The action must use a response type of '.http' in order to receive the path parameters.".to_owned()
            );
        }
        if backend.is_some_and(|backend| !backend.appends_request_path) {
            return Err(format!(
                "The target-url for operationId '{}' must end in '$(request.path)' in order for actions to receive \
                 the path parameters.",
                operation["operationId"].as_str().unwrap_or_default()
            ));
        }
        // AWS declares `{proxy+}` as `proxy`, or not at all.
        if paths::greedy_parameter(template) != Some(name) && !is_declared(swagger, path, operation, name) {
            return Err(format!(
                "The parameter '{name}' defined in path '{path}' does not match any of the parameters defined for \
                 the path in the swagger file."
            ));
        }
    }
    Ok(())
}

fn is_declared(swagger: &Value, path: &str, operation: &Value, name: &str) -> bool {
    let lists = [&swagger["paths"][path]["parameters"], &operation["parameters"]];
    let mut declared = lists.into_iter().filter_map(Value::as_array).flatten().map(|parameter| {
        let reference = parameter["$ref"].as_str().and_then(|reference| reference.strip_prefix('#'));
        reference.and_then(|pointer| swagger.pointer(pointer)).unwrap_or(parameter)
    });
    declared.any(|parameter| parameter["name"] == name)
}

/// The method of the operation that `verb`, an argument or a key of a path, names.
pub(crate) fn operation_method(verb: &str) -> Result<&'static str, String> {
    if verb == ANY_KEY || verb.eq_ignore_ascii_case(ANY) { Ok(ANY) } else { method(verb) }
}

/// The element of [`METHODS`] that `verb` names in any case.
fn method(verb: &str) -> Result<&'static str, String> {
    let found = METHODS.into_iter().find(|method| method.eq_ignore_ascii_case(verb));
    found.ok_or_else(|| gateway_refusal(&format!("Resource verb '{}' not supported.", verb.to_lowercase())))
}

/// `message` as OpenWhisk reports a refusal by its separate gateway.
pub(crate) fn gateway_refusal(message: &str) -> String {
    let message = Value::from(format!("Error: {message}"));
    format!(r#"Unable to configure the API Gateway (status code 400): {{"status":400,"message":{message}}}"#)
}

fn is_extension(name: &str) -> bool {
    name.starts_with("x-")
}

/// Whether a member of a path is meant as an operation.
fn is_operation(name: &str) -> bool {
    name == ANY_KEY || (name != "parameters" && !is_extension(name))
}

fn object<'a>(value: &'a Value, what: &str) -> Result<&'a Map<String, Value>, String> {
    value.as_object().ok_or_else(|| format!("{what} must be an object."))
}

fn text<'a>(value: &'a Value, what: &str) -> Result<&'a str, String> {
    value.as_str().ok_or_else(|| format!("{what} must be a string."))
}

/// An absent list is empty.
fn list<'a>(value: &'a Value, what: &str) -> Result<&'a [Value], String> {
    match value {
        Value::Null => Ok(&[]),
        Value::Array(elements) => Ok(elements),
        _ => Err(format!("{what} must be an array.")),
    }
}

/// The member [`PROTECT_PARAMETERS`] of `holder`, if it has one.
pub(crate) fn protects_parameters(holder: &Value) -> Result<Option<bool>, String> {
    match holder[PROTECT_PARAMETERS] {
        Value::Null => Ok(None),
        Value::Bool(protects) => Ok(Some(protects)),
        _ => Err(format!("{PROTECT_PARAMETERS} must be true or false.")),
    }
}
