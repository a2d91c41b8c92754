//! JSON schemas. Those that a `$ref` names go to `definitions`, and a keyword that Swagger 2.0 lacks gets an `x-`.

use serde_json::{Value, json};

use super::{Converter, Object, members};
use crate::swagger::is_extension;

const COMPONENTS: &str = "/components/schemas/";
/// The keywords that a parameter outside the body can have too.
pub(super) const SIMPLE: [&str; 15] = [
    "type",
    "format",
    "default",
    "enum",
    "multipleOf",
    "maximum",
    "exclusiveMaximum",
    "minimum",
    "exclusiveMinimum",
    "maxLength",
    "minLength",
    "pattern",
    "maxItems",
    "minItems",
    "uniqueItems",
];
const FURTHER: [&str; 15] = [
    "$ref",
    "title",
    "description",
    "required",
    "items",
    "allOf",
    "properties",
    "additionalProperties",
    "maxProperties",
    "minProperties",
    "discriminator",
    "readOnly",
    "xml",
    "externalDocs",
    "example",
];
/// The keywords whose value is a schema or a list of schemas.
const NESTING: [&str; 15] = [
    "items",
    "prefixItems",
    "contains",
    "unevaluatedItems",
    "additionalProperties",
    "unevaluatedProperties",
    "propertyNames",
    "contentSchema",
    "allOf",
    "anyOf",
    "oneOf",
    "not",
    "if",
    "then",
    "else",
];
/// The keywords whose value has a schema in each member.
const MAPS: [&str; 4] = ["properties", "patternProperties", "dependentSchemas", "$defs"];

impl Converter<'_> {
    /// Lets the schemas in `components` keep their names.
    pub(super) fn name_components(&mut self) -> Result<(), String> {
        for (name, schema) in members(&self.document["components"]["schemas"], "components.schemas")? {
            self.schema_names.insert(format!("{COMPONENTS}{}", escaped(name)), name.clone());
            self.taken_names.insert(name.clone());
            self.pending.push((name.clone(), schema));
        }
        Ok(())
    }

    pub(super) fn definitions(&mut self) -> Result<Object, String> {
        let mut definitions = Object::new();
        while let Some((name, schema)) = self.pending.pop() {
            let schema = self.schema(schema).map_err(|cause| format!("In the schema '{name}': {cause}"))?;
            definitions.insert(name, schema);
        }
        Ok(definitions)
    }

    /// References are not followed here, so the recursion is as deep as the parsed document.
    pub(super) fn schema(&mut self, schema: &Value) -> Result<Value, String> {
        let keywords = match schema {
            Value::Object(keywords) => keywords,
            Value::Array(schemas) => return schemas.iter().map(|schema| self.schema(schema)).collect(),
            Value::Bool(false) => return Ok(json!({ "x-not": {} })),
            _ => return Ok(json!({})),
        };
        let mut converted = Object::new();
        for (name, value) in keywords {
            let value = match (name.as_str(), value) {
                ("$ref", reference) => self.schema_reference(reference)?,
                ("additionalProperties", Value::Bool(_)) => value.clone(),
                ("discriminator", Value::Object(members)) => {
                    if members.len() > 1 {
                        self.keep(&mut converted, name, value)?;
                    }
                    value["propertyName"].clone()
                }
                (name, _) if NESTING.contains(&name) => self.schema(value)?,
                (name, Value::Object(schemas)) if MAPS.contains(&name) => {
                    let schemas = schemas.iter().map(|(name, schema)| Ok((name.clone(), self.schema(schema)?)));
                    schemas.collect::<Result<Object, String>>()?.into()
                }
                _ => value.clone(),
            };
            converted.insert(name.clone(), value);
        }
        let is_known = |name: &str| is_extension(name) || SIMPLE.contains(&name) || FURTHER.contains(&name);
        let renamed =
            |(name, value): (String, Value)| (if is_known(&name) { name } else { format!("x-{name}") }, value);
        Ok(downgraded(converted).into_iter().map(renamed).collect())
    }

    pub(super) fn schema_reference(&mut self, reference: &Value) -> Result<Value, String> {
        let (pointer, target) = self.target(reference)?;
        if !self.schema_names.contains_key(&pointer) {
            self.charge(target)?;
            let words = pointer.strip_prefix(COMPONENTS).unwrap_or(&pointer[1..]);
            let wanted = words.replace(|character: char| !character.is_ascii_alphanumeric(), "_");
            let (mut name, mut number) = (wanted.clone(), self.taken_names.len());
            while !self.taken_names.insert(name.clone()) {
                name = format!("{wanted}_{number}");
                number += 1;
            }
            self.schema_names.insert(pointer.clone(), name.clone());
            self.pending.push((name, target));
        }
        Ok(json!(format!("#/definitions/{}", escaped(&self.schema_names[&pointer]))))
    }
}

/// `name` as a part of a JSON pointer.
pub(super) fn escaped(name: &str) -> String {
    name.replace('~', "~0").replace('/', "~1")
}

/// Rewrites the keywords of OpenAPI 3.1 for which Swagger 2.0 has another form.
pub(super) fn downgraded(mut schema: Object) -> Object {
    if let Some(Value::Array(types)) = schema.get("type").cloned() {
        let (null, types): (Vec<_>, Vec<_>) = types.into_iter().partition(|kind| kind == "null" || kind.is_null());
        schema.extend((!null.is_empty()).then(|| ("x-nullable".to_owned(), true.into())));
        schema.remove("type");
        match &types[..] {
            [only] => schema.insert("type".to_owned(), only.clone()),
            _ => schema.insert("x-type".to_owned(), types.into()),
        };
    }
    if let Some(value) = schema.remove("const") {
        let replaced = schema.insert("enum".to_owned(), json!([value]));
        schema.extend(replaced.map(|values| ("x-enum".to_owned(), values)));
    }
    for (exclusive, bound) in [("exclusiveMinimum", "minimum"), ("exclusiveMaximum", "maximum")] {
        if let Some(number) = schema.get(exclusive).filter(|value| value.is_number()).cloned() {
            let replaced = schema.insert(bound.to_owned(), number);
            schema.extend(replaced.map(|inclusive| (format!("x-{bound}"), inclusive)));
            schema.insert(exclusive.to_owned(), true.into());
        }
    }
    schema
}
