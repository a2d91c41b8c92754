//! The first level of a JSON object.

use std::{borrow::Cow, fmt};

use serde::{
    Deserialize, Deserializer,
    de::{MapAccess, Visitor},
};
use serde_json::value::RawValue;

use super::RawJson;

/// Values nested deeper than this are rejected, so that parsing them cannot overflow a stack.
pub const MAX_DEPTH: usize = 512;

/// Why a text is not a JSON object.
#[derive(Debug, thiserror::Error)]
pub enum ObjectError {
    #[error("{0}")]
    Syntax(#[from] serde_json::Error),
    #[error("JSON object expected")]
    NotAnObject,
    #[error("JSON is nested deeper than {MAX_DEPTH} levels")]
    TooDeep,
}

/// The top-level members of a JSON object, with unescaped keys and raw values. Of duplicate keys, [`Members::get`]
/// finds the last.
#[derive(Debug)]
pub struct Members<'a>(Vec<(Cow<'a, str>, &'a RawValue)>);

impl<'a> Members<'a> {
    /// Parses the object's first level, and validates the syntax of the whole text.
    ///
    /// # Errors
    /// [`ObjectError`]
    pub fn parse(text: &'a str) -> Result<Self, ObjectError> {
        if depth(text) > MAX_DEPTH {
            return Err(ObjectError::TooDeep);
        }
        if text.trim_start().starts_with('{') {
            return Ok(serde_json::from_str(text)?);
        }
        let _: &RawValue = serde_json::from_str(text)?;
        Err(ObjectError::NotAnObject)
    }

    /// Wraps `text` without validating it again. These members must have been parsed from it.
    pub fn to_json(&self, text: &str) -> RawJson {
        RawJson(text.into())
    }

    /// The value of `key`, `null` included.
    pub fn get(&self, key: &str) -> Option<&'a RawValue> {
        self.0.iter().rev().find(|(name, _)| name == key).map(|(_, value)| *value)
    }

    /// The value of `key` unless it is `null`, which means absent for an optional member.
    pub fn optional(&self, key: &str) -> Option<&'a RawValue> {
        self.get(key).filter(|value| value.get() != "null")
    }

    pub fn iter(&self) -> impl Iterator<Item = (&str, &'a RawValue)> {
        self.0.iter().map(|(key, value)| (key.as_ref(), *value))
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn len(&self) -> usize {
        self.0.len()
    }
}

impl<'de: 'a, 'a> Deserialize<'de> for Members<'a> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Reader;
        impl<'de> Visitor<'de> for Reader {
            type Value = Members<'de>;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a JSON object")
            }

            fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
                let mut members = Vec::new();
                while let Some((Key(key), value)) = map.next_entry::<Key<'de>, &'de RawValue>()? {
                    members.push((key, value));
                }
                Ok(Members(members))
            }
        }
        deserializer.deserialize_map(Reader)
    }
}

/// A key, borrowed when it holds no escapes.
#[derive(Deserialize)]
#[serde(transparent)]
struct Key<'a>(#[serde(borrow)] Cow<'a, str>);

/// The maximum nesting depth of arrays and objects in a JSON text.
fn depth(text: &str) -> usize {
    let (mut depth, mut deepest) = (0usize, 0);
    let mut rest = text.as_bytes();
    while let Some((byte, after)) = rest.split_first() {
        rest = after;
        match byte {
            b'{' | b'[' => {
                depth += 1;
                deepest = deepest.max(depth);
            }
            b'}' | b']' => depth = depth.saturating_sub(1),
            b'"' => rest = skip_string(rest),
            _ => {}
        }
    }
    deepest
}

/// The bytes after the closing quotation mark. Strings are most of a large payload, so they are searched with SIMD.
fn skip_string(mut rest: &[u8]) -> &[u8] {
    while let Some(at) = memchr::memchr2(b'"', b'\\', rest) {
        if rest[at] == b'"' {
            return &rest[at + 1..];
        }
        rest = rest.get(at + 2..).unwrap_or_default();
    }
    &[]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn brackets_in_strings_add_no_depth() {
        for (text, expected) in [
            (r#"{"a":["[[[",{"b":"]]]"}]}"#, 3),
            (r#"["\"[[",[]]"#, 2),
            (r#"["\\",[[]]]"#, 3),
            (r#"["[[\"#, 1),
            (r#"["[["#, 1),
        ] {
            assert_eq!(depth(text), expected, "{text}");
        }
    }
}
