//! Reads the operations of a gateway's Swagger documents, and moves such documents between hosts and namespaces.

use serde_json::Value;
use whisp_api_spec::swagger::{ANY, ANY_KEY, OWN_URL, protection};

use crate::project::{DEFAULT_PACKAGE, in_package, route_name};

pub(crate) const METHODS: [&str; 8] = ["GET", "POST", "PUT", "DELETE", "PATCH", "HEAD", "OPTIONS", ANY];
const WEB_PREFIX: &str = "/api/v1/web/";

pub(crate) struct Operation<'a> {
    /// As [`route_name`] writes it.
    pub name: String,
    pub path: &'a str,
    pub method: &'a str,
    body: &'a Value,
    document: &'a Value,
}

pub(crate) fn operations(document: &Value) -> impl Iterator<Item = Operation<'_>> {
    let base_path = document["basePath"].as_str().unwrap_or_default();
    document["paths"].as_object().into_iter().flatten().flat_map(move |(path, item)| {
        let members = item.as_object().into_iter().flatten();
        let members = members.map(|(key, body)| (if key == ANY_KEY { ANY } else { key.as_str() }, body));
        members.filter(|(method, _)| METHODS.contains(&method.to_uppercase().as_str())).map(move |(method, body)| {
            Operation { name: route_name(method, base_path, path), path, method, body, document }
        })
    })
}

/// The [`operations`] in the order in which the gateway lets them be deleted.
pub(crate) fn operations_to_delete(document: &Value) -> Vec<Operation<'_>> {
    let mut operations: Vec<_> = operations(document).collect();
    operations.sort_by_key(|operation| protection::deletion_order(operation.body));
    operations
}

impl Operation<'_> {
    /// The operation's action, if it is in `namespace`.
    pub fn action_in(&self, namespace: &str) -> Option<String> {
        let target = &self.body["x-openwhisk"];
        let package = target["package"].as_str().filter(|name| !name.is_empty()).unwrap_or(DEFAULT_PACKAGE);
        target["action"].as_str().filter(|_| target["namespace"] == namespace).map(|name| in_package(package, name))
    }

    /// The extension of the action's URL.
    pub fn response(&self) -> Option<&str> {
        Some(self.body["x-openwhisk"]["url"].as_str()?.rsplit_once('.')?.1)
    }

    /// The operation's own setting, without that of its document.
    pub fn own_url(&self) -> Option<&str> {
        self.body[OWN_URL].as_str()
    }

    /// The `require-whisk-auth` secret that the gateway sends, or null.
    pub fn secret(&self) -> &Value {
        let configuration =
            self.document.get("x-gateway-configuration").unwrap_or(&self.document["x-ibm-configuration"]);
        let cases =
            items(&configuration["assembly"]["execute"]).flat_map(|step| items(&step["operation-switch"]["case"]));
        let own = cases.filter(|case| items(&case["operations"]).any(|id| *id == self.body["operationId"]));
        let steps = own.flat_map(|case| items(&case["execute"]));
        let mut settings = steps.flat_map(|step| items(&step["set-variable"]["actions"]));
        let setting = settings.find(|setting| setting["set"] == "message.headers.X-Require-Whisk-Auth");
        setting.map_or(&Value::Null, |setting| &setting["value"])
    }
}

fn items(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

/// Points the document's targets in the namespace `from` at the namespace `to` on `origin`, which may be empty.
pub(crate) fn retarget(value: &mut Value, from: &str, to: &str, origin: &str) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(|item| retarget(item, from, to, origin)),
        Value::Object(members) => {
            for (key, member) in members {
                match key.as_str() {
                    "target-url" => retarget_url(member, from, to, origin),
                    "x-openwhisk" => {
                        member.get_mut("url").into_iter().for_each(|url| retarget_url(url, from, to, origin));
                        if let Some(namespace) = member.get_mut("namespace").filter(|namespace| **namespace == from) {
                            *namespace = to.into();
                        }
                    }
                    _ => retarget(member, from, to, origin),
                }
            }
        }
        _ => {}
    }
}

/// Whether the document has a target in `namespace`.
pub(crate) fn calls(document: &Value, namespace: &str) -> bool {
    let mut moved = document.clone();
    retarget(&mut moved, namespace, "_", "");
    moved != *document
}

fn retarget_url(url: &mut Value, from: &str, to: &str, origin: &str) {
    let target = url.as_str().and_then(|url| url.split_once(WEB_PREFIX)?.1.split_once('/'));
    // Of the characters in a name, these are the ones that a URL may encode.
    let decoded = |namespace: &str| namespace.replace("%20", " ").replace("%40", "@").replace("%26", "&");
    if let Some((_, rest)) = target.filter(|(namespace, _)| decoded(namespace) == from) {
        *url = format!("{origin}{WEB_PREFIX}{}/{rest}", to.replace(' ', "%20")).into();
    }
}
