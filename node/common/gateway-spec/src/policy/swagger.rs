//! Reads the policies of a Swagger document. Whatever cannot be enforced is an error.

mod limits;
mod security;
#[cfg(test)]
mod tests;

use std::{collections::HashMap, sync::Arc};

use serde_json::Value;

use self::{limits::DeclaredLimit, security::Definitions};
use super::{ApiPolicy, Limit, OperationPolicy, PolicyError, Requirement};
use crate::swagger::operation_method;

pub(crate) const LIMIT_FIELDS: [&str; 2] = limits::FIELDS;
const POLICY_FIELDS: [&str; 3] = ["security", limits::FIELDS[0], limits::FIELDS[1]];

impl ApiPolicy {
    /// # Errors
    /// [`PolicyError`] for a policy that is malformed or that Whisp cannot enforce.
    pub fn parse(swagger: &Value) -> Result<Self, PolicyError> {
        parse(swagger).map_err(|cause| PolicyError(format!("{cause}.")))
    }
}

/// An operation's own policy fields.
struct Operation<'a> {
    path: &'a str,
    method: String,
    requirements: Option<Arc<[Requirement]>>,
    limits: Vec<DeclaredLimit>,
}

fn parse(swagger: &Value) -> Result<ApiPolicy, String> {
    if swagger.pointer("/components/securitySchemes").is_some() {
        return Err("'components.securitySchemes' is OpenAPI 3; use Swagger 2.0's 'securityDefinitions'".to_owned());
    }
    let definitions = Definitions::parse(field(swagger, "securityDefinitions"))?;
    let operations = operations(swagger, &definitions)?;
    let inherited = operations.is_empty() || operations.iter().any(|operation| operation.requirements.is_none());
    let root = match field(swagger, "security") {
        Some(security) => definitions.requirements(security).map_err(|cause| format!("Invalid 'security': {cause}"))?,
        // OpenWhisk's gateway enforces the definitions without reading `security`.
        None if inherited => definitions.all().map_err(|cause| {
            format!("Without 'security', a request must satisfy all 'securityDefinitions' at once, but {cause}")
        })?,
        None => definitions.all().unwrap_or_default(),
    };
    let own = operations.iter().filter_map(|operation| operation.requirements.as_deref());
    let required: Vec<&Requirement> = own.chain(inherited.then_some(&*root)).flatten().collect();
    if !definitions.is_empty() && required.iter().all(|required| required.key.is_none() && required.token.is_none()) {
        return Err("No operation requires any of the 'securityDefinitions'; name one in 'security'".to_owned());
    }
    let uses_keys = accepts_keys(required.into_iter());

    let root_limits = limits::parse(swagger)?;
    let root_limits = limits::resolve(&root_limits, "", uses_keys)?;
    let mut overrides = HashMap::new();
    for Operation { path, method, requirements, limits } in operations {
        if requirements.is_none() && limits.is_empty() {
            continue;
        }
        let requirements = requirements.unwrap_or_else(|| Arc::clone(&root));
        let limits = limits::resolve(&limits, &format!("{method} {path}"), accepts_keys(requirements.iter()));
        let mut limits = limits.map_err(|cause| in_operation(&cause, &method, path))?;
        limits.extend(&root_limits);
        overrides.insert((path.to_owned(), method), operation_policy(requirements, limits));
    }
    Ok(ApiPolicy {
        default: operation_policy(root, root_limits),
        overrides,
        secrets: definitions.key_fields(),
        tokens: definitions.tokens(),
        uses_keys,
    })
}

fn operations<'a>(swagger: &'a Value, definitions: &Definitions) -> Result<Vec<Operation<'a>>, String> {
    let mut operations = Vec::new();
    for (path, item) in swagger.get("paths").and_then(Value::as_object).into_iter().flatten() {
        if let Some(name) = POLICY_FIELDS.iter().find(|name| field(item, name).is_some()) {
            return Err(format!("'{name}' is not supported on path '{path}'; put it in an operation or at the top"));
        }
        for (method, operation) in item.as_object().into_iter().flatten() {
            let method = method.to_ascii_lowercase();
            if operation_method(&method).is_err() {
                continue;
            }
            let requirements = field(operation, "security").map(|security| definitions.requirements(security));
            let requirements = requirements
                .transpose()
                .map_err(|cause| in_operation(&format!("Invalid 'security': {cause}"), &method, path))?;
            let limits = limits::parse(operation).map_err(|cause| in_operation(&cause, &method, path))?;
            operations.push(Operation { path, method, requirements, limits });
        }
    }
    Ok(operations)
}

fn operation_policy(requirements: Arc<[Requirement]>, mut limits: Vec<Limit>) -> Arc<OperationPolicy> {
    limits.sort_by_key(|limit| !limit.per_key);
    Arc::new(OperationPolicy { requirements, limits })
}

fn accepts_keys<'a>(mut requirements: impl Iterator<Item = &'a Requirement>) -> bool {
    requirements.any(|requirement| requirement.key.is_some())
}

fn in_operation(cause: &str, method: &str, path: &str) -> String {
    format!("{cause} (operation '{method}' of path '{path}')")
}

/// Clients that re-encode a document write `null` for absent fields.
fn field<'a>(object: &'a Value, name: &str) -> Option<&'a Value> {
    object.get(name).filter(|value| !value.is_null())
}

fn text<'a>(object: &'a Value, name: &str) -> Result<Option<&'a str>, String> {
    field(object, name).map(|value| value.as_str().ok_or_else(|| format!("'{name}' must be a string"))).transpose()
}

/// Refuses fields outside `known`, because they may describe a restriction that would go unenforced.
fn only_fields(object: &Value, known: &[&str]) -> Result<(), String> {
    let fields = object.as_object().ok_or("it must be an object")?;
    match fields.iter().find(|(name, value)| !value.is_null() && !known.contains(&name.as_str())) {
        Some((name, _)) => Err(format!("'{name}' is not supported; the supported fields are {}", known.join(", "))),
        None => Ok(()),
    }
}
