//! Parameters, request bodies and responses. They describe an API for its callers, and the gateway reads only the names
//! of path parameters.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::{
    Converter, Object, copy, members,
    schemas::{SIMPLE, downgraded},
};
use crate::swagger::{is_extension, list, object, text};

const FORMS: [&str; 2] = ["application/x-www-form-urlencoded", "multipart/form-data"];
/// Levels of arrays in a parameter. Its schema may contain itself.
const MAX_ARRAY_DEPTH: usize = 4;

impl Converter<'_> {
    /// Swagger 2.0 cannot describe cookies, so those are kept in `holder`, the path or the operation.
    pub(super) fn parameters(&mut self, parameters: &Value, holder: &mut Object) -> Result<Vec<Value>, String> {
        let (mut converted, mut cookies) = (Vec::new(), Vec::new());
        for parameter in list(parameters, "parameters")? {
            let parameter = self.resolve(parameter)?;
            let source = object(&parameter, "A parameter")?;
            let name = text(&parameter["name"], "The name of a parameter")?;
            let is_query = match parameter["in"].as_str() {
                Some("query") => true,
                Some("path" | "header") => false,
                Some("cookie") => {
                    cookies.push(parameter);
                    continue;
                }
                _ => {
                    return Err(format!(
                        "The parameter '{name}' needs 'in' with path, query, header or cookie. Describe a body with \
                         'requestBody'."
                    ));
                }
            };
            let mut flat = self.flattened(source, &["name", "in", "description", "required", "allowEmptyValue"])?;
            if flat["type"] == "array" {
                flat.insert("collectionFormat".to_owned(), collection_format(&parameter, is_query).into());
            }
            converted.push(flat.into());
        }
        if !cookies.is_empty() {
            self.keep(holder, "cookies", &cookies.into())?;
        }
        Ok(converted)
    }

    /// A parameter or a header with the keywords of its schema. Both formats have the members that are `common`.
    fn flattened(&mut self, source: &Object, common: &[&str]) -> Result<Object, String> {
        let schema = source.get("schema").unwrap_or(&Value::Null);
        let mut flat = self.simple_type(schema, 0)?;
        if schema.as_object() != Some(&flat) {
            self.keep(&mut flat, "schema", schema)?;
        }
        self.keep_others(&mut flat, source, &[common, &["schema"]].concat())?;
        flat.extend(copy(source, common));
        Ok(flat)
    }

    /// The keywords of a value outside the body, with a `type`. An object becomes a string.
    fn simple_type(&mut self, schema: &Value, depth: usize) -> Result<Object, String> {
        let Value::Object(schema) = self.resolve_schema(schema)? else { return Ok(string_type()) };
        let schema = downgraded(schema);
        let mut flat = copy(&schema, &SIMPLE);
        match schema.get("type").and_then(Value::as_str) {
            Some("string" | "number" | "integer" | "boolean") => {}
            Some("array") if depth < MAX_ARRAY_DEPTH => {
                let items = self.simple_type(schema.get("items").unwrap_or(&Value::Null), depth + 1)?;
                flat.insert("items".to_owned(), items.into());
            }
            _ => return Ok(string_type()),
        }
        Ok(flat)
    }

    /// Adds the body to the `parameters` of `operation`, and returns its media types.
    pub(super) fn request_body(
        &mut self,
        body: &Value,
        parameters: &mut Vec<Value>,
        operation: &mut Object,
    ) -> Result<Vec<Value>, String> {
        if body.is_null() {
            return Ok(Vec::new());
        }
        let body = self.resolve(body)?;
        let source = object(&body, "requestBody")?;
        let types: Vec<&String> = members(&body["content"], "requestBody.content")?.map(|(name, _)| name).collect();
        let schema = preferred_schema(&body["content"]);
        let is_form = types.iter().all(|name| FORMS.contains(&name.as_str()));
        let fields = if is_form { self.form_fields(schema)? } else { Vec::new() };
        if fields.is_empty() {
            let mut parameter = copy(source, &["description", "required"]);
            self.keep_others(&mut parameter, source, &["description", "required", "content"])?;
            if !has_one_schema(&body["content"], &[]) {
                self.keep(&mut parameter, "content", &body["content"])?;
            }
            let further = [("name", json!("body")), ("in", json!("body")), ("schema", self.schema(schema)?)];
            parameter.extend(further.map(|(name, value)| (name.to_owned(), value)));
            parameters.push(parameter.into());
        } else {
            // The fields of a form are only an outline of its schema.
            self.keep(operation, "requestBody", &body)?;
        }
        parameters.extend(fields);
        Ok(types.into_iter().map(|name| json!(name)).collect())
    }

    fn form_fields(&mut self, schema: &Value) -> Result<Vec<Value>, String> {
        let (schema, mut fields) = (self.resolve_schema(schema)?, Vec::new());
        let required = schema["required"].as_array().into_iter().flatten();
        let required: BTreeSet<&str> = required.filter_map(Value::as_str).collect();
        for (name, property) in members(&schema["properties"], "The properties of a form")? {
            // A field is several times the size of a property without keywords.
            self.charge(&json!({ "name": name }))?;
            let mut field = Value::Object(self.simple_type(property, 0)?);
            if field["format"] == "binary" {
                field = json!({ "type": "file" });
            } else if field["type"] == "array" {
                field["collectionFormat"] = json!("multi");
            }
            if property["description"].is_string() {
                field["description"] = property["description"].clone();
            }
            (field["name"], field["in"]) = (json!(name), json!("formData"));
            field["required"] = json!(required.contains(name.as_str()));
            fields.push(field);
        }
        Ok(fields)
    }

    /// The responses of an operation, and their media types.
    pub(super) fn responses(&mut self, responses: &Value) -> Result<(Object, Vec<Value>), String> {
        let (mut converted, mut resolved, mut types) = (Object::new(), Vec::new(), BTreeSet::new());
        for (status, response) in members(responses, "responses")? {
            if is_extension(status) {
                converted.insert(status.clone(), response.clone());
                continue;
            }
            let response = self.resolve(response)?;
            types.extend(members(&response["content"], "The content of a response")?.map(|(name, _)| name.clone()));
            resolved.push((status, response));
        }
        for (status, response) in resolved {
            // Swagger 2.0 has no ranges such as 4XX.
            let is_range = status != "default" && status.parse::<u16>().is_err();
            let status = if is_range { format!("x-{status}") } else { status.clone() };
            converted.insert(status, self.response(&response, types.len())?);
        }
        if converted.keys().all(|status| is_extension(status)) {
            converted.insert("default".to_owned(), json!({ "description": "Default response" }));
        }
        Ok((converted, types.into_iter().map(Value::from).collect()))
    }

    /// Swagger 2.0 lists the media types of all responses together, and `type_count` is their number.
    fn response(&mut self, response: &Value, type_count: usize) -> Result<Value, String> {
        let (source, content) = (object(response, "A response")?, &response["content"]);
        let mut converted = copy(source, &[]);
        self.keep_others(&mut converted, source, &["description", "content", "headers"])?;
        if !has_one_schema(content, &["example"]) || content.as_object().is_some_and(|own| own.len() < type_count) {
            self.keep(&mut converted, "content", content)?;
        }
        let mut converted = Value::Object(converted);
        converted["description"] = json!(response["description"].as_str().unwrap_or_default());
        let schema = preferred_schema(&response["content"]);
        if !schema.is_null() {
            converted["schema"] = self.schema(schema)?;
        }
        let content = response["content"].as_object().into_iter().flatten();
        let examples = content.filter_map(|(name, media)| Some((name.clone(), media.get("example")?.clone())));
        let (examples, mut headers): (Object, _) = (examples.collect(), Object::new());
        for (name, header) in members(&response["headers"], "The headers of a response")? {
            let header = self.resolve(header)?;
            let flat = self.flattened(object(&header, "A header")?, &["description"])?;
            headers.insert(name.clone(), flat.into());
        }
        for (name, members) in [("examples", examples), ("headers", headers)] {
            if !members.is_empty() {
                converted[name] = members.into();
            }
        }
        Ok(converted)
    }
}

fn string_type() -> Object {
    Object::from_iter([("type".to_owned(), json!("string"))])
}

fn collection_format(parameter: &Value, is_query: bool) -> &'static str {
    let style = parameter["style"].as_str().unwrap_or(if is_query { "form" } else { "simple" });
    match (style, parameter["explode"].as_bool().unwrap_or(style == "form")) {
        (_, true) if is_query => "multi",
        ("spaceDelimited", _) => "ssv",
        ("pipeDelimited", _) => "pipes",
        _ => "csv",
    }
}

/// Whether all media types have the same schema, and besides it only members that are `converted`.
fn has_one_schema(content: &Value, converted: &[&str]) -> bool {
    let schema = preferred_schema(content);
    content.as_object().into_iter().flat_map(Object::values).all(|media| {
        let mut names = media.as_object().into_iter().flat_map(Object::keys);
        media["schema"] == *schema && names.all(|name| name == "schema" || converted.contains(&name.as_str()))
    })
}

/// Swagger 2.0 has one schema for all media types. This is that of JSON, or else the first, or null.
fn preferred_schema(content: &Value) -> &Value {
    let described = content.as_object().into_iter().flatten().filter(|(_, media)| !media["schema"].is_null());
    described.min_by_key(|(name, _)| !name.contains("json")).map_or(&Value::Null, |(_, media)| &media["schema"])
}
