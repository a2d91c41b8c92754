//! Calls to the web actions of `/whisk.system/apimgmt`, and the operations in the documents that they return.

use std::fmt::Display;

use serde::Serialize;
use serde_json::Value;

use crate::{Client, Error, Method, Route};

const VERBS: [&str; 8] = ["GET", "PUT", "POST", "DELETE", "PATCH", "HEAD", "OPTIONS", "ANY"];
/// Where a path has its operation for the verb `ANY`.
const ANY_KEY: &str = "x-whisp-any-method";

pub(super) type Query = Vec<(&'static str, String)>;

/// Calls `action`, such as `getApi`, and returns its result.
pub(super) fn call(
    client: &Client,
    method: Method,
    action: &str,
    query: &Query,
    body: Option<&Value>,
) -> Result<Value, Error> {
    let route = Route::new(["web", "whisk.system", "apimgmt", &format!("{action}.http")])
        .query("accesstoken", client.gateway_token())
        .query("spaceguid", client.key().split_once(':').map_or("", |(uuid, _secret)| uuid));
    let route = query.iter().fold(route, |route, (name, value)| route.query(name, value));
    let reply = client.send(method, &route, body.map(|body| body.to_string().into_bytes()))?;
    if reply.status == 502 {
        // These actions report a wrong key like any other failure. The REST API's 401 comes with the next step.
        client.namespace()?;
    }
    let reply = reply.success()?;
    if reply.text.trim().is_empty() { Ok(Value::Null) } else { reply.json() }
}

/// The selected APIs, each with its `gwApiUrl` and `apidoc`.
pub(super) fn get(client: &Client, query: &Query) -> Result<Vec<Value>, Error> {
    let response = call(client, Method::GET, "getApi", query, None)?;
    Ok(response["apis"].as_array().into_iter().flatten().map(|row| row["value"].clone()).collect())
}

/// `error` with the exit code 1, which `wsk api` uses whatever the cause.
pub(super) fn general(context: impl Display, error: Error) -> Error {
    Error::Failed(error.context(context).to_string())
}

/// The APIs, paths and methods that a command's arguments name.
#[derive(Default)]
pub(super) struct Selection<'a> {
    pub api: Option<&'a str>,
    pub path: Option<&'a str>,
    /// In upper case.
    pub verb: Option<&'static str>,
}

impl<'a> Selection<'a> {
    pub fn new(api: Option<&'a str>, path: Option<&'a str>, verb: Option<&str>) -> Result<Self, Error> {
        if api == Some("") {
            // It usually comes from an unset shell variable, and the host would take it to mean all APIs.
            return Err(Error::Failed("The API's base path or name is empty".to_owned()));
        }
        Ok(Self { api, path: path.map(check_path).transpose()?, verb: verb.map(parse_verb).transpose()? })
    }

    pub fn query(&self) -> Query {
        let parts = [("basepath", self.api), ("relpath", self.path), ("operation", self.verb)];
        parts.into_iter().filter_map(|(name, value)| Some((name, value?.to_owned()))).collect()
    }

    /// The selected operations of `api`, an element of the result of [`get`]. Hosts return whole documents.
    pub fn operations(&self, api: &Value) -> Vec<Operation> {
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let (document, mut operations) = (&api["apidoc"], Vec::new());
        let paths = document["paths"].as_object().into_iter().flatten();
        for (path, item) in paths.filter(|(path, _)| self.path.is_none_or(|selected| selected == *path)) {
            for verb in VERBS.into_iter().filter(|verb| self.verb.is_none_or(|selected| selected == *verb)) {
                let verb = verb.to_lowercase();
                let Some(operation) = item.get(if verb == "any" { ANY_KEY } else { &verb }) else { continue };
                let target = ["namespace", "package", "action"].map(|part| text(&operation["x-openwhisk"][part]));
                operations.push(Operation {
                    action: target.iter().filter(|part| !part.is_empty()).flat_map(|part| ["/", part]).collect(),
                    api_name: text(&document["info"]["title"]),
                    base_path: text(&document["basePath"]),
                    path: path.clone(),
                    verb,
                    url: join(&text(&api["gwApiUrl"]), path),
                });
            }
        }
        operations
    }
}

/// One method of one path.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Operation {
    /// `/namespace/[package/]action`; empty if the document does not name it.
    pub action: String,
    pub api_name: String,
    pub base_path: String,
    pub path: String,
    /// In lower case.
    pub verb: String,
    pub url: String,
}

/// Appends `path`, which begins with a slash, to a base path or URL.
pub(super) fn join(base: &str, path: &str) -> String {
    format!("{}{path}", base.strip_suffix('/').unwrap_or(base))
}

pub(super) fn check_path(path: &str) -> Result<&str, Error> {
    if path.starts_with('/') { Ok(path) } else { Err(Error::Failed(format!("'{path}' must begin with '/'."))) }
}

pub(super) fn parse_verb(text: &str) -> Result<&'static str, Error> {
    let invalid = || Error::Failed(format!("'{text}' is not a valid API verb. Valid values are: {}", VERBS.join(", ")));
    VERBS.into_iter().find(|verb| verb.eq_ignore_ascii_case(text)).ok_or_else(invalid)
}
