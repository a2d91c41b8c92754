//! Keeps what Swagger 2.0 cannot describe, as the author wrote it, in extensions such as `x-openapi-callbacks`.

use serde_json::{Value, json};

use super::{Converter, Object, members, schemas, servers};
use crate::swagger::is_extension;

const PREFIX: &str = "x-openapi-";
const COMPONENTS: &str = "#/components/";

impl Converter<'_> {
    /// Adds `value` to `converted` as the extension for `name`, unless it is absent.
    pub(super) fn keep(&mut self, converted: &mut Object, name: &str, value: &Value) -> Result<(), String> {
        if !value.is_null() {
            converted.insert(format!("{PREFIX}{name}"), self.relinked(value)?);
        }
        Ok(())
    }

    /// Keeps the members of `source` that are neither extensions nor among those that the caller has `handled`.
    pub(super) fn keep_others(
        &mut self,
        converted: &mut Object,
        source: &Object,
        handled: &[&str],
    ) -> Result<(), String> {
        let mut others = source.iter().filter(|(name, _)| !is_extension(name) && !handled.contains(&name.as_str()));
        others.try_for_each(|(name, value)| self.keep(converted, name, value))
    }

    pub(super) fn keep_servers(&mut self, converted: &mut Object, list: &Value) -> Result<(), String> {
        self.keep(converted, "servers", &servers::without_credentials(list))
    }

    /// Keeps the components, except for those that the document has in full elsewhere.
    pub(super) fn keep_components(&mut self, converted: &mut Object) -> Result<(), String> {
        let document = self.document;
        let paths: Vec<&Value> = members(&document["paths"], "paths")?.map(|(_, item)| &item["$ref"]).collect();
        let mut kept = Object::new();
        for (section, entries) in members(&document["components"], "components")? {
            let is_converted = |name: &str, entry: &Value| match section.as_str() {
                "schemas" => true,
                "securitySchemes" => entry["type"] == "apiKey",
                "pathItems" => paths.contains(&&json!(format!("{COMPONENTS}pathItems/{}", schemas::escaped(name)))),
                _ => false,
            };
            let mut entries = entries.clone();
            if let Some(entries) = entries.as_object_mut() {
                entries.retain(|name, entry| !is_converted(name, entry));
            }
            if entries != json!({}) && !entries.is_null() {
                kept.insert(section.clone(), entries);
            }
        }
        if kept.is_empty() { Ok(()) } else { self.keep(converted, "components", &kept.into()) }
    }

    /// `value`, with its references leading to where the components are now.
    fn relinked(&mut self, value: &Value) -> Result<Value, String> {
        match value {
            Value::Array(elements) => elements.iter().map(|element| self.relinked(element)).collect(),
            Value::Object(object) => {
                let mut relinked = Object::new();
                for (name, member) in object {
                    let member = match (name.as_str(), member) {
                        ("$ref", Value::String(_)) => self.new_target(member)?,
                        // The targets of a discriminator.
                        ("mapping", Value::Object(targets)) if object.contains_key("propertyName") => {
                            let targets = targets.iter().map(|(key, it)| Ok((key.clone(), self.new_target(it)?)));
                            targets.collect::<Result<Object, String>>()?.into()
                        }
                        _ => self.relinked(member)?,
                    };
                    relinked.insert(name.clone(), member);
                }
                Ok(relinked.into())
            }
            _ => Ok(value.clone()),
        }
    }

    /// The gateway follows none of these references, so one that names no component stays as it is.
    fn new_target(&mut self, reference: &Value) -> Result<Value, String> {
        let within = reference.as_str().and_then(|text| text.strip_prefix(COMPONENTS));
        match within.filter(|_| self.target(reference).is_ok()) {
            Some(path) if path.starts_with("schemas/") => self.schema_reference(reference),
            Some(path) => Ok(json!(format!("#/{PREFIX}components/{path}"))),
            None => Ok(reference.clone()),
        }
    }
}
