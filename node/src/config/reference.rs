//! Generates `docs/reference/configuration.md` and `docs/schemas/configuration.json`.
//!
//! `tracer` finds the `shape` of [`Raw`]: its keys and their types. `example` reads their descriptions and defaults.

mod example;
mod shape;
mod tracer;

use serde_json::{Map, Value, json};
use whisp_testkit::generated::{check_page, check_schema, code_list, markdown, table};

use self::{
    example::{Section, Setting, join},
    shape::Shape,
};
use super::Raw;

#[test]
fn the_configuration_page_is_current() {
    let root = tracer::shape_of::<Raw>();
    let text: String = example::read().iter().map(|section| section_text(section, &root)).collect();
    check_page("docs/reference/configuration.md", example::FILE, &text);
}

#[test]
fn the_configuration_schema_is_current() {
    let root = schema(&tracer::shape_of::<Raw>(), "", &example::read());
    check_schema("docs/schemas/configuration.json", "Whisp node configuration", root);
}

fn section_text(section: &Section, root: &Shape) -> String {
    let mut blocks = vec![match section.name.as_str() {
        "" => "## Top level".to_owned(),
        name => format!("## `[{name}]`"),
    }];
    if !section.description.is_empty() {
        blocks.push(markdown(&section.description));
    }
    let rows = section.settings.iter().map(|setting| row(setting, root.at(&join(&section.name, &setting.key))));
    blocks.push(table(["Key and flag", "Type", "Default", "Meaning"], rows));
    blocks.join("\n\n")
}

fn row(setting: &Setting, shape: &Shape) -> [String; 4] {
    let names = code_list([&setting.key].into_iter().chain(&setting.flag));
    let default = markdown(setting.default.as_deref().unwrap_or("none"));
    [names, shape.name(), default, markdown(&setting.description)]
}

fn schema(shape: &Shape, path: &str, sections: &[Section]) -> Value {
    match shape {
        Shape::Any => json!({}),
        Shape::Boolean => json!({ "type": "boolean" }),
        Shape::Integer => json!({ "type": "integer", "minimum": 0 }),
        Shape::Number => json!({ "type": "number" }),
        Shape::Text | Shape::Path | Shape::Address => json!({ "type": "string" }),
        // Only zero needs no unit.
        Shape::Size | Shape::Duration => json!({ "anyOf": [{ "type": "string" }, { "const": 0 }] }),
        Shape::Choice(variants) => json!({ "enum": variants }),
        Shape::List(item) => json!({ "type": "array", "items": schema(item, path, sections) }),
        Shape::Map(value) => json!({ "type": "object", "additionalProperties": schema(value, path, sections) }),
        Shape::Table(fields) => {
            let mut properties = Map::new();
            for (key, shape) in fields {
                let path = join(path, key);
                let mut property = schema(shape, &path, sections);
                if let Some(text) = description(&path, sections) {
                    property["description"] = text.into();
                }
                properties.insert((*key).to_owned(), property);
            }
            json!({ "type": "object", "properties": properties, "additionalProperties": false })
        }
    }
}

fn description(path: &str, sections: &[Section]) -> Option<String> {
    if let Some(section) = sections.iter().find(|section| section.name == path) {
        return (!section.description.is_empty()).then(|| section.description.clone());
    }
    let setting = sections.iter().find_map(|section| section.setting(path))?;
    let default = setting.default.as_ref().map(|default| format!(" Default: {default}."));
    Some(format!("{}{}", setting.description, default.unwrap_or_default()))
}
