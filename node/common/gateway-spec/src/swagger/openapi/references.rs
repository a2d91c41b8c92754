//! Follows `$ref`. A few references can stand for a huge document, so whatever they copy is counted.

use percent_encoding::percent_decode_str;
use serde_json::Value;

use super::Converter;
use crate::{
    request::MAX_OBJECTS,
    swagger::{MAX_SWAGGER_BYTES, text},
};

/// References that lead to each other.
const MAX_CHAIN: usize = 16;
/// More than a stored document has, because the conversion leaves parts of a copy out.
const MAX_COPIED_BYTES: usize = 4 * MAX_SWAGGER_BYTES;

impl<'a> Converter<'a> {
    /// The JSON pointer in `reference`, and the value there.
    pub(super) fn target(&self, reference: &Value) -> Result<(String, &'a Value), String> {
        // The error omits the reference, which may be a URL with credentials.
        let fragment = text(reference, "$ref")?.strip_prefix('#').ok_or(
            "A $ref points outside the document. Bundle the files into one, so that every $ref begins with '#/'.",
        )?;
        let pointer = percent_decode_str(fragment).decode_utf8_lossy().into_owned();
        match self.document.pointer(&pointer).filter(|_| !pointer.is_empty()) {
            Some(target) => Ok((pointer, target)),
            None => Err(format!("The $ref '#{fragment}' names no member of the document. Correct it, or add that.")),
        }
    }

    pub(super) fn charge(&mut self, copied: &Value) -> Result<(), String> {
        let json = copied.to_string();
        self.copied_bytes += json.len();
        self.copied_objects += json.bytes().filter(|byte| *byte == b'{').count();
        if self.copied_bytes > MAX_COPIED_BYTES || self.copied_objects > MAX_OBJECTS {
            return Err(format!(
                "The document's references stand for more than {MAX_COPIED_BYTES} bytes or {MAX_OBJECTS} opening \
                 braces. Split the API, or move large parts to 'components.schemas'."
            ));
        }
        Ok(())
    }

    /// `value` with the members of what it refers to in place of its `$ref`.
    pub(super) fn resolve(&mut self, value: &Value) -> Result<Value, String> {
        self.follow(value, false)
    }

    /// Like [`Self::resolve`]. The gateway does not enforce schemas, so a member beside a `$ref` simply wins.
    pub(super) fn resolve_schema(&mut self, schema: &Value) -> Result<Value, String> {
        self.follow(schema, true)
    }

    fn follow(&mut self, value: &Value, overrides: bool) -> Result<Value, String> {
        let Value::Object(mut resolved) = value.clone() else { return Ok(value.clone()) };
        for _ in 0..=MAX_CHAIN {
            let Some(reference) = resolved.remove("$ref") else { return Ok(resolved.into()) };
            let (pointer, target) = self.target(&reference)?;
            self.charge(target)?;
            if !target.is_object() && !overrides {
                return Err(format!("The $ref '#{pointer}' must name an object."));
            }
            for (name, member) in target.as_object().into_iter().flatten() {
                let own = resolved.entry(name).or_insert_with(|| member.clone());
                if own != member && !overrides && !matches!(name.as_str(), "summary" | "description") {
                    return Err(format!("'{name}' is both in '#{pointer}' and beside a $ref to it. Remove one."));
                }
            }
        }
        Err(format!("More than {MAX_CHAIN} references lead to each other. Check them for a cycle."))
    }
}
