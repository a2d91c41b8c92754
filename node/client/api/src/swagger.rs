//! What `api create` and `whisp deploy` do alike with the documents of APIs.

use std::{collections::BTreeSet, path::Path};

use percent_encoding::percent_decode_str;
use serde_json::{Value, json};

use crate::{
    DEFAULT_NAMESPACE, platform,
    problem::{Location, Problem},
    scalars,
    yaml::{self, Content, Entry, Node},
};

const WEB_PREFIX: &str = "/api/v1/web/";
/// The member of a document, an operation or a request for an operation that can keep a protected action's own URL open.
pub const OWN_URL: &str = "x-whisp-own-url";
pub const OWN_URL_VALUES: [&str; 2] = ["closed", "open"];
/// The member that says from which origins browsers may send cookies. Hosts allow all of them without it.
const CREDENTIALS: &str = "x-whisp-credentials";
const LISTED_ORIGINS: &str = "listed-origins";
/// The member that keeps visitors from overriding the parameters of an operation's action. Hosts let them without it.
const PROTECT_PARAMETERS: &str = "x-whisp-protect-parameters";
const TEXT_MEMBERS: [&str; 5] = ["name", "title", "summary", "description", "operationId"];
const VALUE_MEMBERS: [&str; 6] = ["enum", "const", "default", "example", "examples", "tags"];

/// Makes the request for an operation protect its action's parameters, and deny credentials to other origins if it creates
/// the API. The host keeps what an existing API has decided.
pub fn restrict_operation(apidoc: &mut Value) {
    if !platform::is_wsk() {
        apidoc[CREDENTIALS] = LISTED_ORIGINS.into();
        apidoc[PROTECT_PARAMETERS] = true.into();
    }
}

/// Protects parameters, and denies credentials to other origins if all are admitted, unless `document` decides otherwise.
pub fn restrict_document(document: &mut Value) {
    if platform::is_wsk() {
        return;
    }
    if document[PROTECT_PARAMETERS].is_null() {
        document[PROTECT_PARAMETERS] = true.into();
    }
    let admits_all = |cors: &Value| cors["enabled"] == true && cors["origins"].is_null();
    let is_undecided = document[CREDENTIALS].is_null()
        && ["x-ibm-configuration", "x-gateway-configuration"]
            .into_iter()
            .any(|name| admits_all(&document[name]["cors"]));
    if is_undecided {
        document[CREDENTIALS] = LISTED_ORIGINS.into();
    }
}

/// Parses the Swagger or OpenAPI file `name`.
///
/// # Errors
/// The first syntax error or exceeded limit.
pub fn parse(name: &str, text: &str) -> Result<Value, Problem> {
    let is_json = Path::new(name).extension().is_some_and(|extension| extension.eq_ignore_ascii_case("json"));
    let mut root = match serde_json::from_str(text) {
        Ok(document) => return Ok(document),
        // As YAML, a comment before a member such as "security" would become part of its name.
        Err(error) if is_json => return Err(Location::whole(name).problem(format!("invalid JSON: {error}"))),
        Err(_) => yaml::parse(name, text)?,
    };
    if let Some(version) = member(&mut root, "info").and_then(|info| member(info, "version")) {
        keep_text(version, &|_| true);
    }
    if member(&mut root, "openapi").is_some() {
        // OpenAPI 3 is YAML 1.2, in which a parameter can be named `y` or `on`.
        keep_text(&mut root, &|text| {
            yaml::plain_value(text).is_boolean() && !["true", "false"].contains(&text.to_lowercase().as_str())
        });
    }
    keep_values(&mut root);
    Ok(root.to_json())
}

/// Reads the members that hold an author's own values as a manifest's inputs are read, so that `NO` and `01234` stay text.
fn keep_values(node: &mut Node) {
    match &mut node.content {
        Content::List(items) => items.iter_mut().for_each(keep_values),
        Content::Map(entries) => {
            for Entry { key, value, .. } in entries {
                let is_text = TEXT_MEMBERS.contains(&key.as_str()) && matches!(value.content, Content::Plain(_));
                if is_text || VALUE_MEMBERS.contains(&key.as_str()) && !describes_itself(value) {
                    keep_text(value, &scalars::stays_text);
                } else {
                    keep_values(value);
                }
            }
        }
        Content::Plain(_) | Content::Text(_) => {}
    }
}

/// Whether `node` is the response or the property called `default`, rather than a default value.
fn describes_itself(node: &Node) -> bool {
    node.member("description").or(node.member("type")).is_some()
}

fn member<'a>(node: &'a mut Node, key: &str) -> Option<&'a mut Node> {
    let Content::Map(entries) = &mut node.content else { return None };
    entries.iter_mut().find(|entry| entry.key == key).map(|entry| &mut entry.value)
}

/// Treats the `selected` unquoted scalars as if they were quoted.
fn keep_text(node: &mut Node, selected: &dyn Fn(&str) -> bool) {
    match &mut node.content {
        Content::Plain(text) if selected(text) => node.content = Content::Text(std::mem::take(text)),
        Content::List(items) => items.iter_mut().for_each(|item| keep_text(item, selected)),
        Content::Map(entries) => entries.iter_mut().for_each(|entry| keep_text(&mut entry.value, selected)),
        _ => {}
    }
}

/// Swagger's `parameters` for the `{parameter}` segments of `path`, in order and once each, as `wsk` describes them.
pub fn path_parameters(path: &str) -> Vec<Value> {
    let mut seen = BTreeSet::new();
    let names = path.split('/').filter_map(|segment| segment.strip_prefix('{')?.strip_suffix('}'));
    let describe = |name| {
        let description = format!("Default description for '{name}'");
        json!({ "name": name, "in": "path", "description": description, "required": true, "type": "string" })
    };
    names.filter(|name| !name.is_empty() && seen.insert(*name)).map(describe).collect()
}

/// A warning for each namespace other than `own` whose actions `document` calls.
pub fn foreign_targets(document: &Value, own: &str) -> Vec<String> {
    let mut namespaces = BTreeSet::new();
    add_namespaces(document, &mut namespaces);
    let warning = |namespace| {
        format!(
            "the API calls actions of the namespace '{namespace}', not '{own}', and answers 404 unless this host has \
             them; to call your own, write {WEB_PREFIX}{DEFAULT_NAMESPACE}/ in its URLs"
        )
    };
    namespaces.iter().filter(|namespace| ![DEFAULT_NAMESPACE, own].contains(&namespace.as_str())).map(warning).collect()
}

fn add_namespaces(value: &Value, namespaces: &mut BTreeSet<String>) {
    for url in [&value["x-openwhisk"]["url"], &value["invoke"]["target-url"]] {
        let target = url.as_str().and_then(|url| url.split_once(WEB_PREFIX)?.1.split_once('/'));
        namespaces.extend(target.map(|(namespace, _)| percent_decode_str(namespace).decode_utf8_lossy().into_owned()));
    }
    match value {
        Value::Array(elements) => elements.iter().for_each(|element| add_namespaces(element, namespaces)),
        Value::Object(members) => members.values().for_each(|member| add_namespaces(member, namespaces)),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_authors_values_stay_text_and_settings_are_switches() {
        let text = "swagger: '2.0'\nparameters: [{name: n, required: yes, enum: [NO, 01234, 81234e5, 1.5, true], default: NO}]";
        let expected =
            json!({ "name": "n", "required": true, "enum": ["NO", "01234", "81234e5", 1.5, true], "default": "NO" });
        assert_eq!(parse("api.yaml", text).unwrap()["parameters"][0], expected);
    }

    #[test]
    fn scalars_follow_the_yaml_version_of_the_format() {
        let read = |format: &str| parse("f", &format!("{format}: x\ninfo: {{version: 1.10}}\na: [y, No, True, 1]"));
        let (swagger, openapi) = (read("swagger").unwrap(), read("openapi").unwrap());
        assert_eq!((&swagger["a"], &swagger["info"]["version"]), (&json!([true, false, true, 1]), &json!("1.10")));
        assert_eq!(openapi["a"], json!(["y", "No", true, 1]));
    }

    #[test]
    fn an_anchor_can_be_used_often() {
        let text = format!("e: &e {{description: Error}}\nall: [{}]", "*e, ".repeat(500));
        assert_eq!(parse("f.yaml", &text).unwrap()["all"][499], json!({ "description": "Error" }));
    }

    #[test]
    fn a_json_file_is_not_read_as_yaml() {
        let error = parse("f.JSON", "{ // closed\n \"security\": [] }").unwrap_err().to_string();
        assert!(error.starts_with("f.JSON: invalid JSON: ") && error.contains("line 1"), "{error}");
    }

    #[test]
    fn path_parameters_are_in_order_and_once_each() {
        let parameters = path_parameters("/x/{zeta}/{alpha}/{zeta}/{}");
        assert_eq!(parameters.iter().map(|parameter| &parameter["name"]).collect::<Vec<_>>(), ["zeta", "alpha"]);
        assert_eq!(parameters[0]["description"], "Default description for 'zeta'");
    }

    #[test]
    fn each_foreign_namespace_is_named_once() {
        let url = |namespace: &str| format!("https://user:hunter2@old/api/v1/web/{namespace}/p/a.json");
        let operations = ["_", "m%40e", "one", "one"].map(|name| json!({ "x-openwhisk": { "url": url(name) } }));
        let document = json!({ "paths": operations, "execute": [{ "invoke": { "target-url": url("t%40wo") } }] });
        let warnings = foreign_targets(&document, "m@e");
        assert!(warnings.len() == 2 && warnings[0].contains("'one'") && warnings[1].contains("'t@wo'"), "{warnings:?}");
        assert!(!warnings.concat().contains("hunter2"));
    }
}
