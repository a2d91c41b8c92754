//! Reads the `apidoc` argument of `createApi`. The checks, their order and their texts are OpenWhisk's.

use protocol::{EntityName, EntityPath, FullyQualifiedName};
use serde_json::Value;

use crate::swagger::{
    self, CREDENTIALS, OWN_URL, OwnUrl, ResponseType, edit::Endpoint, import::normalize, target::WEB_PREFIX,
};

/// A parsed JSON object takes about 700 bytes, however short its text is.
pub(crate) const MAX_OBJECTS: usize = 50_000;

/// A request to create or change an API.
pub struct Creation(pub Form);

pub enum Form {
    /// Replaces the API with the document's base path. The document is [`normalize`]d.
    Swagger { swagger: Value, origin: String },
    /// Adds an operation to the API with the base path or name `api`. `title` names it if it is new.
    Endpoint { api: String, title: Option<String>, endpoint: Box<Endpoint> },
}

impl Creation {
    /// What OpenWhisk puts before an error that it finds after checking the arguments.
    pub const FAILURE: &str = "API creation failure: ";

    /// `origin` is the scheme and host for the URLs of actions; `namespace` is the caller's.
    ///
    /// # Errors
    /// The text for the caller.
    pub fn parse(
        apidoc: Value,
        response_type: Option<&str>,
        namespace: &EntityName,
        origin: &str,
    ) -> Result<Self, String> {
        if is_missing(&apidoc) {
            return Err("apidoc is required.".to_owned());
        }
        let mut apidoc = embedded(apidoc, "apidoc", |kind| {
            format!("apidoc field is of type {kind} and should be a JSON object or a JSON string.")
        })?;
        require(&apidoc, "apidoc", &["namespace"], "")?;
        if !is_missing(&apidoc["swagger"]) {
            if !is_missing(&apidoc["gatewayBasePath"]) {
                return Err(
                    "swagger and gatewayBasePath are mutually exclusive and cannot be specified together.".into()
                );
            }
            let swagger = embedded(apidoc["swagger"].take(), "swagger", |kind| {
                format!("swagger field is {kind} and should be an object or a JSON string.")
            })?;
            if swagger.get("openapi").is_none() {
                require(&swagger, "swagger", &["basePath", "paths", "info"], ".")?;
            }
            let swagger = normalize(swagger).map_err(|reason| format!("{}{reason}", Self::FAILURE))?;
            return Ok(Self(Form::Swagger { swagger, origin: origin.to_owned() }));
        }
        require(&apidoc, "apidoc", &["gatewayBasePath", "gatewayPath", "gatewayMethod"], "")?;
        require(&apidoc, "apidoc", &["action"], ".")?;
        require(&apidoc["action"], "action", &["backendMethod", "backendUrl", "namespace", "name", "authkey"], ".")?;
        let form = endpoint(&apidoc, response_type.unwrap_or("json"), namespace, origin);
        form.map(Self).map_err(|reason| format!("{}{reason}", Self::FAILURE))
    }
}

fn endpoint(apidoc: &Value, response_type: &str, namespace: &EntityName, origin: &str) -> Result<Form, String> {
    let (path, action) = (text(apidoc, "gatewayPath")?, &apidoc["action"]);
    if !path.starts_with('/') {
        return Err(swagger::gateway_refusal("Resource path must begin with '/'."));
    }
    if !text(action, "backendUrl")?.contains(WEB_PREFIX) {
        return Err(format!("backendUrl is not a web action. Its path must begin with {WEB_PREFIX}."));
    }
    let endpoint = Endpoint {
        path: path.to_owned(),
        method: swagger::operation_method(text(apidoc, "gatewayMethod")?)?,
        parameters: apidoc["pathParameters"].clone(),
        // Some clients put the wrong package into `backendUrl`.
        action: action_name(text(action, "namespace")?, text(action, "name")?)?.resolved_in(namespace),
        response_type: ResponseType::parse(response_type)
            .ok_or_else(|| format!("The response type '{response_type}' is not one of http, json, html, svg, text."))?,
        secret: action["secureKey"].clone(),
        origin: origin.to_owned(),
        own_url: OwnUrl::parse(&apidoc[OWN_URL])?,
        credentials: apidoc[CREDENTIALS].clone(),
        protects_parameters: swagger::protects_parameters(apidoc)?,
    };
    let title = (!is_missing(&apidoc["apiName"])).then(|| text(apidoc, "apiName")).transpose()?.map(str::to_owned);
    Ok(Form::Endpoint { api: text(apidoc, "gatewayBasePath")?.to_owned(), title, endpoint: Box::new(endpoint) })
}

fn action_name(namespace: &str, name: &str) -> Result<FullyQualifiedName, String> {
    let valid = |part| EntityName::new(part).map_err(|_| format!("'/{namespace}/{name}' is not a valid action name."));
    let (package, action) = name.split_once('/').unwrap_or(("default", name));
    let package = (package != "default").then(|| valid(package)).transpose()?;
    Ok(FullyQualifiedName::new(EntityPath { namespace: valid(namespace)?, package }, valid(action)?))
}

/// Bounds the memory that parsing `json` takes.
///
/// # Errors
/// The text for the caller.
pub fn check_complexity(json: &str) -> Result<(), String> {
    if json.bytes().filter(|byte| *byte == b'{').count() > MAX_OBJECTS {
        return Err(format!("The document has more than {MAX_OBJECTS} opening braces."));
    }
    Ok(())
}

/// An object, given directly or as JSON text.
fn embedded(value: Value, field: &str, wrong_type: impl Fn(&str) -> String) -> Result<Value, String> {
    value.as_str().map_or(Ok(()), check_complexity)?;
    let value = match value {
        Value::String(json) => serde_json::from_str(&json)
            .map_err(|error| format!("{field} field cannot be parsed. Ensure it is valid JSON. ({error})"))?,
        value => value,
    };
    match value {
        Value::Object(_) => Ok(value),
        Value::Null => Err(wrong_type("null")),
        Value::Bool(_) => Err(wrong_type("boolean")),
        Value::Number(_) => Err(wrong_type("number")),
        Value::String(_) => Err(wrong_type("string")),
        Value::Array(_) => Err(wrong_type("array")),
    }
}

/// OpenWhisk ends only some of these texts with a full stop.
fn require(object: &Value, name: &str, fields: &[&str], stop: &str) -> Result<(), String> {
    match fields.iter().find(|field| is_missing(&object[**field])) {
        Some(field) => Err(format!("{name} is missing the {field} field{stop}")),
        None => Ok(()),
    }
}

fn is_missing(value: &Value) -> bool {
    value.is_null() || value == ""
}

fn text<'a>(object: &'a Value, field: &str) -> Result<&'a str, String> {
    object[field].as_str().ok_or_else(|| format!("{field} must be a string."))
}
