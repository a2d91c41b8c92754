//! Writes YAML that reads the same under YAML 1.1 and 1.2, with keys in a chosen order.

use serde_json::Value;
use whisp_client::scalars;

use super::plain_value;
use crate::problem::is_invisible;

/// YAML allows 1,024 characters in a key that is not marked with `?`.
const MAX_IMPLICIT_KEY: usize = 1000;

/// A mapping that keeps the order of its entries.
#[derive(Debug, Default)]
pub(crate) struct Mapping(Vec<(String, Item)>);

#[derive(Debug)]
enum Item {
    Value(Value),
    Mapping(Mapping),
}

impl Mapping {
    pub fn set(&mut self, key: &str, value: impl Into<Value>) {
        self.0.push((key.to_owned(), Item::Value(value.into())));
    }

    /// Adds `mapping`, even if it is empty.
    pub fn nest(&mut self, key: &str, mapping: Mapping) {
        self.0.push((key.to_owned(), Item::Mapping(mapping)));
    }

    pub fn nested_mut(&mut self, key: &str) -> Option<&mut Mapping> {
        self.0.iter_mut().find_map(|(other, item)| match item {
            Item::Mapping(mapping) if other.as_str() == key => Some(mapping),
            _ => None,
        })
    }

    /// Adds `mapping` unless it is empty.
    pub fn section(&mut self, key: &str, mapping: Mapping) {
        if !mapping.0.is_empty() {
            self.nest(key, mapping);
        }
    }

    pub fn to_yaml(&self) -> String {
        let mut out = String::new();
        self.write(&mut out, "");
        out
    }

    fn write(&self, out: &mut String, indent: &str) {
        for (key, item) in &self.0 {
            out.push_str(&format!("{indent}{}", key_text(key, &format!("\n{indent}"))));
            match item {
                Item::Value(value) => out.push_str(&format!(" {}\n", flow(value))),
                Item::Mapping(mapping) if mapping.0.is_empty() => out.push_str(" {}\n"),
                Item::Mapping(mapping) => {
                    out.push('\n');
                    mapping.write(out, &format!("{indent}  "));
                }
            }
        }
    }
}

/// A key with its colon. `separator` precedes the colon of an explicit key.
fn key_text(key: &str, separator: &str) -> String {
    let key = string(key);
    if key.len() > MAX_IMPLICIT_KEY { format!("? {key}{separator}:") } else { format!("{key}:") }
}

fn flow(value: &Value) -> String {
    if let Some(number) = scalars::number_text(value) {
        // Without a point or a sign, an exponent would be read as text.
        let is_marked = number.contains(['.', '+']) || number.trim_start_matches('-').contains('-');
        return if is_marked { number.into_owned() } else { number.replace(['e', 'E'], "e+") };
    }
    match value {
        Value::String(text) => string(text),
        Value::Array(items) => format!("[{}]", items.iter().map(flow).collect::<Vec<_>>().join(", ")),
        Value::Object(members) => {
            let members = members.iter().map(|(key, value)| format!("{} {}", key_text(key, " "), flow(value)));
            format!("{{{}}}", members.collect::<Vec<_>>().join(", "))
        }
        other => other.to_string(),
    }
}

fn string(text: &str) -> String {
    let is_plain = text.starts_with(|first: char| first.is_ascii_alphabetic() || "/_".contains(first))
        && text.chars().all(|character| character.is_ascii_alphanumeric() || "/_.-".contains(character))
        && plain_value(text).is_string();
    if is_plain {
        return text.to_owned();
    }
    let mut quoted = String::from('"');
    for character in text.chars() {
        match character {
            '"' | '\\' | '\n' | '\t' => quoted.extend(character.escape_default()),
            _ if is_invisible(character) => quoted.push_str(&format!("\\u{:04x}", u32::from(character))),
            _ => quoted.push(character),
        }
    }
    quoted + "\""
}
