//! `api create`: one operation from arguments, or a whole API from a Swagger or OpenAPI file.

use std::path::{Path, PathBuf};

use protocol::{
    annotations::{REQUIRE_WHISK_AUTH, WEB_EXPORT},
    app,
};
use serde_json::{Value, json};

use super::management::{self, Selection, check_path, general, join, parse_verb};
use crate::{
    Client, Collection, Connection, DEFAULT_NAMESPACE, Error, Method, Name, Route,
    commands::suggest,
    output,
    swagger::{self, OWN_URL, OWN_URL_VALUES, path_parameters},
    text,
};

/// The largest request that a Whisp host accepts for an API.
const MAX_SWAGGER_BYTES: u64 = 4 << 20;

#[derive(Debug, clap::Args)]
#[command(override_usage = "\
whisp api create [OPTIONS] [BASE_PATH] PATH VERB ACTION
       whisp api create [OPTIONS] --config-file FILE")]
pub struct Arguments {
    /// Base path or API name [default: /], path, HTTP method or any, and web action or app, such as: /library /books get books
    #[arg(value_name = "ROUTE", required_unless_present = "config_file", conflicts_with = "config_file")]
    route: Vec<String>,
    /// Name of the API [default: its base path]
    #[arg(short = 'n', long, value_name = "NAME")]
    apiname: Option<String>,
    /// Swagger 2.0 or OpenAPI 3 document, in JSON or YAML, that replaces the API
    #[arg(short, long, value_name = "FILE")]
    config_file: Option<PathBuf>,
    /// How the action's result becomes the response; path parameters need http [default: json, or http for an app or {path+}]
    #[arg(long, value_name = "TYPE", value_parser = ["json", "http", "text", "html", "svg"])]
    response_type: Option<String>,
    /// Whether a key or token policy leaves the action's own URL and the app's host names open [default: closed]
    #[arg(long, value_name = "STATE", value_parser = OWN_URL_VALUES)]
    own_url: Option<String>,
    #[command(flatten)]
    connection: Connection,
}

/// The arguments of one operation, validated.
struct NewOperation<'a> {
    /// A base path, or the name of an existing API.
    api: &'a str,
    path: &'a str,
    verb: &'static str,
    action: Name,
}

/// What an operation calls.
enum Target {
    /// With the secret that the gateway must send.
    WebAction(Option<Value>),
    App,
}

impl Arguments {
    pub(super) fn run(self) -> Result<(), Error> {
        match &self.config_file {
            Some(file) => self.import(file),
            None => self.add(&self.operation()?),
        }
    }

    fn create(client: &Client, apidoc: &Value, response_type: &str) -> Result<Value, Error> {
        let (query, body) = (vec![("responsetype", response_type.to_lowercase())], json!({ "apidoc": apidoc }));
        let created = management::call(client, Method::POST, "createApi", &query, Some(&body))
            .map_err(|error| general("Unable to create API", error))?;
        created["warnings"].as_array().into_iter().flatten().filter_map(Value::as_str).for_each(output::warning);
        Ok(created)
    }

    fn response_type(&self, path: &str) -> &str {
        self.response_type.as_deref().unwrap_or(if path.ends_with("+}") { "http" } else { "json" })
    }

    fn set_own_url(&self, holder: &mut Value) {
        if let Some(state) = &self.own_url {
            holder[OWN_URL] = state.as_str().into();
        }
    }

    fn import(&self, file: &Path) -> Result<(), Error> {
        let mut document = read_swagger(file).map_err(|error| error.context("Unable to parse swagger file"))?;
        swagger::restrict_document(&mut document);
        self.set_own_url(&mut document);
        let client = self.connection.client()?;
        let namespace = client.namespace().map_err(|error| general("Unable to create API", error))?;
        let apidoc = json!({ "namespace": DEFAULT_NAMESPACE, "swagger": document.to_string() });
        let created = Self::create(&client, &apidoc, self.response_type(""))?;
        swagger::foreign_targets(&document, &namespace).iter().for_each(output::warning);
        let operations = Selection::default().operations(&created);
        if self.connection.json {
            return output::json(&operations);
        }
        operations
            .iter()
            .try_for_each(|it| print_created(&join(&it.base_path, &it.path), &it.verb, &it.action, &it.url))
    }

    fn operation(&self) -> Result<NewOperation<'_>, Error> {
        let refuse = |reason: &str| Err(Error::Failed(reason.to_owned()));
        let (api, path, verb, action) = match self.route.as_slice() {
            [path, verb, action] => ("/", path, verb, action),
            [api, path, verb, action] if !api.is_empty() => (api.as_str(), path, verb, action),
            _ => return refuse("Expected [BASE_PATH] PATH VERB ACTION, such as: /library /books get books"),
        };
        if !path_parameters(api).is_empty() {
            return refuse("The base path cannot have parameters; move them to the path.");
        }
        if !path_parameters(path).is_empty() && !self.response_type(path).eq_ignore_ascii_case("http") {
            return refuse(
                "A response type of 'http' is required when using path parameters; add --response-type http",
            );
        }
        if self.apiname.is_some() && !api.starts_with('/') {
            return refuse("An API name can only be specified once.");
        }
        Ok(NewOperation { api, path: check_path(path)?, verb: parse_verb(verb)?, action: Name::parse(action)? })
    }

    fn add(&self, NewOperation { api, path, verb, action }: &NewOperation) -> Result<(), Error> {
        let client = self.connection.client()?;
        let package = action.package.as_deref().unwrap_or("default");
        let backend = Route::new(["web", &action.namespace, package, &format!("{}.http", action.entity)]);
        let mut apidoc = json!({
            "namespace": DEFAULT_NAMESPACE,
            "gatewayBasePath": api,
            "gatewayPath": path,
            "gatewayMethod": verb,
            "action": {
                "name": action.relative(),
                "namespace": action.namespace,
                "backendMethod": verb,
                "backendUrl": client.url(&backend),
                "authkey": client.key(),
            },
        });
        swagger::restrict_operation(&mut apidoc);
        self.set_own_url(&mut apidoc);
        let mut response_type = self.response_type(path);
        match target(&client, action)? {
            Target::WebAction(Some(secret)) => apidoc["action"]["secureKey"] = secret,
            Target::WebAction(None) => {}
            Target::App if self.response_type.is_some() && !response_type.eq_ignore_ascii_case("http") => {
                let reason = format!("'{action}' is an app, which makes its own responses; omit --response-type");
                return Err(Error::Failed(reason));
            }
            Target::App => response_type = "http",
        }
        if let Some(name) = self.apiname.as_deref().filter(|name| !name.is_empty()) {
            apidoc["apiName"] = name.into();
        }
        if api.starts_with('/') {
            apidoc["id"] = format!("API:{DEFAULT_NAMESPACE}:{api}").into();
        }
        let parameters = path_parameters(path);
        if !parameters.is_empty() {
            apidoc["pathParameters"] = parameters.into();
        }
        let created = Self::create(&client, &apidoc, response_type)?;
        if self.connection.json {
            return output::json(&Selection { api: None, path: Some(path), verb: Some(verb) }.operations(&created));
        }
        let url = join(created["gwApiUrl"].as_str().unwrap_or_default(), path);
        print_created(&join(api, path), verb, &action.to_string(), &url)
    }
}

fn print_created(path: &str, verb: &str, action: &str, url: &str) -> Result<(), Error> {
    let target = if action.is_empty() { String::new() } else { format!(" for action {}", output::bold(action)) };
    output::ok(format_args!("created API {} {verb}{target}\n{}", output::clean(path), output::clean(url)))
}

/// Checks that `name` is a web action or an app.
fn target(client: &Client, name: &Name) -> Result<Target, Error> {
    let action = client.get(&name.route(Collection::Actions).query("code", false));
    let action = action.map_err(|error| suggest::explain(error, client, Collection::Actions, Some(name)));
    let action = action.map_err(|error| general(format!("Unable to get action '{name}'"), error))?;
    let annotation = |key: &str| {
        let found = action["annotations"].as_array()?.iter().find(|annotation| annotation["key"] == key)?;
        Some(found["value"].clone()).filter(|value| !value.is_null())
    };
    if annotation(app::ANNOTATION).is_some() {
        return Ok(Target::App);
    }
    if annotation(WEB_EXPORT) != Some(Value::Bool(true)) {
        return Err(Error::Failed(format!(
            "Action '{name}' is not a web action. Make it one with `whisp action update \"{name}\" --web true`"
        )));
    }
    Ok(Target::WebAction(annotation(REQUIRE_WHISK_AUTH)))
}

/// The document in `file`. The host validates its contents.
fn read_swagger(file: &Path) -> Result<Value, Error> {
    let document = swagger::parse(&file.to_string_lossy(), &text::read(file, MAX_SWAGGER_BYTES)?);
    let document = document.map_err(|problem| Error::Failed(problem.to_string()))?;
    let reason = match ["swagger", "basePath", "info", "paths"].into_iter().find(|member| document[member].is_null()) {
        Some(_) if !document["openapi"].is_null() => return Ok(document),
        Some("swagger") => "it has no 'swagger' or 'openapi'".to_owned(),
        Some(missing) => format!("it has no '{missing}'"),
        None => return Ok(document),
    };
    Err(Error::Failed(format!("'{}': {reason}; `whisp api get` prints a complete document", file.display())))
}
