//! Web actions. Simulated actions return their arguments, so a test can see what arrived and dictate a result.

mod access;
mod arguments;
mod cluster;
mod encoding;
mod responses;
mod strict;
mod wire;

use serde_json::{Value, json};

use super::{
    anonymous,
    client::{Answer, Client},
    user,
};

const JSON_TYPE: (&str, &str) = ("Content-Type", "application/json");
const MISSING: &str = "The requested resource does not exist.";

/// A namespace with the web action `echo`.
struct Site {
    namespace: String,
    owner: Client,
    /// Has no key.
    visitor: Client,
}

impl Site {
    fn new(namespace: &str) -> Self {
        let site = Self { namespace: namespace.to_owned(), owner: user(namespace), visitor: anonymous() };
        site.export("echo", json!({}));
        site
    }

    /// Creates an exported action with further `annotations`.
    fn export(&self, name: &str, annotations: Value) {
        self.export_with(name, annotations, json!({}));
    }

    fn export_with(&self, name: &str, mut annotations: Value, parameters: Value) {
        annotations.as_object_mut().unwrap().entry("web-export").or_insert(json!(true));
        let exec = json!({"kind": "nodejs:20", "code": "echo"});
        let action = json!({"exec": exec, "annotations": entries(annotations), "parameters": entries(parameters)});
        self.owner.action(name, &action);
    }

    /// `path` begins with the package.
    fn url(&self, path: &str) -> String {
        format!("/api/v1/web/{}/{path}", self.namespace)
    }

    fn get(&self, path: &str) -> Answer {
        self.send("GET", path, &[], None)
    }

    fn post(&self, path: &str, content_type: &str, body: &[u8]) -> Answer {
        self.send("POST", path, &[("Content-Type", content_type)], Some(body))
    }

    fn send(&self, method: &str, path: &str, headers: &[(&str, &str)], body: Option<&[u8]>) -> Answer {
        self.visitor.send(method, &self.url(path), headers, body)
    }

    /// The response when the action returns exactly `result`.
    fn returning(&self, extension: &str, result: Value) -> Answer {
        self.post(&format!("default/echo{extension}"), JSON_TYPE.1, returns(result).as_bytes())
    }
}

/// A request body that makes a simulated action return `result`.
fn returns(result: Value) -> String {
    json!({"simulate": {"then": {"answer": {"status": 200, "body": result}}}}).to_string()
}

/// An object as a list of keys and values.
fn entries(object: Value) -> Value {
    object.as_object().unwrap().iter().map(|(key, value)| json!({"key": key, "value": value})).collect()
}

fn activation_id(answer: &Answer) -> Option<String> {
    answer.header("x-openwhisk-activation-id")
}

fn has_cors(answer: &Answer) -> bool {
    answer.headers.iter().any(|(name, _)| name.starts_with("access-control-"))
}
