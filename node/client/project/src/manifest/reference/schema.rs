//! The JSON Schema. Like the parser, it takes null for a missing value, and a variable in place of any scalar.

use std::collections::BTreeSet;

use serde_json::{Map, Value, json};
use whisp_public_api::settings::{self, Setting, ValueType};
use whisp_testkit::generated::check_schema;

use super::{Key, Kind, slug};
use crate::manifest::keys::TABLES;

/// Editors read YAML 1.2, in which most booleans of YAML 1.1 are strings.
const BOOLEAN_PATTERN: &str = r"\$|^([yYnN]|[Yy]es|YES|[Nn]o|NO|[Oo]n|ON|[Oo]ff|OFF|[Tt]rue|TRUE|[Ff]alse|FALSE)$";

#[test]
fn the_manifest_schema_is_current() {
    let (top, others) = TABLES.split_first().unwrap();
    let mut root = mapping(top.keys);
    root["definitions"] = others.iter().map(|table| (slug(table.title), mapping(table.keys))).collect();
    check_schema("docs/schemas/manifest.json", "Whisp manifest", root);
}

fn mapping(keys: impl IntoIterator<Item = &'static Key>) -> Value {
    let mut properties = Map::new();
    let mut required = Vec::new();
    for key in keys {
        properties.insert(key.name.to_owned(), property(key));
        if matches!(key.kind, Kind::Required(_)) {
            required.push(key.name);
        }
    }
    json!({ "type": ["object", "null"], "properties": properties, "required": required, "additionalProperties": false })
}

fn property(key: &Key) -> Value {
    let mut property = schema(key.kind);
    if !key.description.is_empty() {
        property["description"] = key.description.replace('†', "").trim().into();
    }
    property
}

fn annotation(setting: &Setting) -> Value {
    let mut property = match setting.value {
        ValueType::Flag | ValueType::Truthy => schema(Kind::Boolean),
        ValueType::Count { max } => json!({ "allOf": [schema(Kind::Integer)], "maximum": max }),
        ValueType::Custom { json_types, .. } => {
            json!({ "anyOf": [{ "type": json_types }, { "type": "string", "pattern": BOOLEAN_PATTERN }] })
        }
    };
    // An editor cannot follow the manual's relative links.
    let without_target = |part: &'static str| part.split_once(')').map_or(part, |(_, rest)| rest);
    let mut parts = setting.description.split("](");
    let text: String = parts.next().into_iter().chain(parts.map(without_target)).collect();
    property["description"] = text.replace('[', "").into();
    property
}

fn schema(kind: Kind) -> Value {
    match kind {
        Kind::Any => json!({}),
        Kind::Ignored => json!({ "description": "Accepted and ignored." }),
        Kind::Text => json!({ "type": ["string", "number", "boolean", "null"] }),
        Kind::Boolean => json!({ "type": ["boolean", "string", "null"], "pattern": BOOLEAN_PATTERN }),
        Kind::Integer => json!({ "type": ["integer", "string", "null"], "minimum": 0, "pattern": r"\$|^[0-9]+$" }),
        Kind::Quantity(_) => json!({ "type": ["integer", "string", "null"], "minimum": 0, "pattern": r"\$|^[0-9.]" }),
        Kind::Choice(choices) => {
            let spellings: BTreeSet<_> = choices.iter().flat_map(|it| [(*it).to_owned(), it.to_lowercase()]).collect();
            json!({ "anyOf": [{ "enum": spellings }, { "type": ["string", "null"], "pattern": r"\$" }] })
        }
        Kind::List => json!({ "type": ["array", "string", "number", "null"], "items": schema(Kind::Text) }),
        Kind::Lists => json!({ "type": ["array", "string", "null"], "items": schema(Kind::List) }),
        Kind::Inputs => schema(Kind::Named(&Kind::Either(&Kind::Keys("Input declarations"), &Kind::Any))),
        Kind::Annotations(entity) => {
            let own = settings::ALL.iter().filter(|setting| setting.entities.contains(&entity));
            let properties: Map<_, _> = own.map(|setting| (setting.name.to_owned(), annotation(setting))).collect();
            json!({ "type": ["object", "null"], "properties": properties })
        }
        // Draft 7 ignores a description beside `$ref`.
        Kind::Keys(title) => json!({ "allOf": [{ "$ref": format!("#/definitions/{}", slug(title)) }] }),
        Kind::Subset(title, names) => {
            let table = TABLES.iter().find(|table| table.title == title).unwrap();
            mapping(table.keys.iter().filter(|key| names.concat().contains(&key.name)))
        }
        Kind::Named(inner) => json!({ "type": ["object", "null"], "additionalProperties": schema(*inner) }),
        Kind::Either(first, second) => json!({ "anyOf": [schema(*first), schema(*second)] }),
        Kind::Required(inner) => schema(*inner),
    }
}
