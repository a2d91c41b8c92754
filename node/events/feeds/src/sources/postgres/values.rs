//! Column values, from PostgreSQL's text output to JSON. What a JSON reader could round stays a string.

use base64::{Engine, engine::general_purpose::STANDARD};
use protocol::json::{compact, push_string};
use serde_json::value::RawValue;

/// The largest integer that JavaScript reads exactly.
const MAX_SAFE_INTEGER: u64 = (1 << 53) - 1;

/// How the values of a type are written. A value that does not fit its format is written as a string.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Format {
    scalar: Scalar,
    is_array: bool,
}

#[derive(Debug, Clone, Copy, Default)]
enum Scalar {
    #[default]
    Text,
    Boolean,
    Integer,
    /// Also floating-point numbers, whose text is JSON except for `NaN` and `Infinity`.
    Json,
    Bytes,
    Timestamp,
}

impl Format {
    /// For a type of `pg_catalog`. An array type has its element's name after an underscore.
    pub(super) fn built_in(name: &str) -> Self {
        let scalar = match name.trim_start_matches('_') {
            "bool" => Scalar::Boolean,
            "int2" | "int4" | "int8" | "oid" => Scalar::Integer,
            "float4" | "float8" | "json" | "jsonb" => Scalar::Json,
            "bytea" => Scalar::Bytes,
            "timestamp" | "timestamptz" => Scalar::Timestamp,
            _ => Scalar::Text,
        };
        // Only `box` separates array elements with semicolons.
        Self { scalar, is_array: name.starts_with('_') && name != "_box" }
    }

    /// For an enum, a composite or an extension's type.
    pub(super) fn user(name: &str) -> Self {
        Self { scalar: Scalar::Text, is_array: name.starts_with('_') }
    }

    /// Appends one JSON value to `json`.
    pub(super) fn write(self, text: &str, json: &mut String) {
        if !self.is_array {
            return self.scalar.write(text, json);
        }
        match array(text, self.scalar) {
            Some(array) => json.push_str(&array),
            None => push_string(json, text),
        }
    }
}

impl Scalar {
    fn write(self, text: &str, json: &mut String) {
        match self {
            Self::Boolean if text == "t" => json.push_str("true"),
            Self::Boolean if text == "f" => json.push_str("false"),
            Self::Integer => match text.parse::<i64>() {
                Ok(number) if number.unsigned_abs() <= MAX_SAFE_INTEGER => json.push_str(&number.to_string()),
                _ => push_string(json, text),
            },
            Self::Json if is_json(text) => json.push_str(&compact(text)),
            Self::Bytes => match text.strip_prefix("\\x").map(hex::decode) {
                Some(Ok(bytes)) => push_string(json, &STANDARD.encode(bytes)),
                _ => push_string(json, text),
            },
            Self::Timestamp if !text.ends_with(" BC") => {
                push_string(json, &text.replacen(' ', "T", 1).replacen("+00", "Z", 1));
            }
            _ => push_string(json, text),
        }
    }
}

fn is_json(text: &str) -> bool {
    serde_json::from_str::<&RawValue>(text).is_ok()
}

/// An array such as `{{1,NULL},{"a,b",c}}`. `None` for other text, including an array with explicit bounds.
fn array(text: &str, scalar: Scalar) -> Option<String> {
    if !text.starts_with('{') {
        return None;
    }
    let mut json = String::new();
    let mut characters = text.chars().peekable();
    while let Some(character) = characters.next() {
        match character {
            '{' => json.push('['),
            '}' => json.push(']'),
            ',' => json.push(','),
            '"' => {
                let mut element = String::new();
                loop {
                    match characters.next()? {
                        '"' => break,
                        '\\' => element.push(characters.next()?),
                        other => element.push(other),
                    }
                }
                scalar.write(&element, &mut json);
            }
            first => {
                let mut element = String::from(first);
                element.extend(std::iter::from_fn(|| characters.next_if(|next| !matches!(next, ',' | '}'))));
                if element == "NULL" { json.push_str("null") } else { scalar.write(&element, &mut json) }
            }
        }
    }
    is_json(&json).then_some(json)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn convert(type_name: &str, text: &str) -> String {
        let mut json = String::new();
        Format::built_in(type_name).write(text, &mut json);
        json
    }

    #[test]
    fn values_keep_their_precision() {
        for (type_name, text, expected) in [
            ("bool", "f", "false"),
            ("int8", "-9007199254740991", "-9007199254740991"),
            ("int8", "9007199254740992", r#""9007199254740992""#),
            ("int8", "-9223372036854775808", r#""-9223372036854775808""#),
            ("numeric", "0.10", r#""0.10""#),
            ("float8", "1.7976931348623157e+308", "1.7976931348623157e+308"),
            ("float8", "-Infinity", r#""-Infinity""#),
            ("json", "{\"a b\":\n 1.00000000000000000001}", r#"{"a b":1.00000000000000000001}"#),
            ("bytea", "\\x00ff", r#""AP8=""#),
            ("timestamptz", "2026-01-02 03:04:05.678901+00", r#""2026-01-02T03:04:05.678901Z""#),
            ("timestamp", "2026-01-02 03:04:05", r#""2026-01-02T03:04:05""#),
            ("timestamptz", "0044-03-15 12:00:00+00 BC", r#""0044-03-15 12:00:00+00 BC""#),
            ("text", "{1}", r#""{1}""#),
            ("_int4", "{}", "[]"),
            ("_int4", "{{1,NULL},{3,4}}", "[[1,null],[3,4]]"),
            ("_int4", "[0:1]={1,2}", r#""[0:1]={1,2}""#),
            ("_text", r#"{é,"NULL","","a,\"}\\"}"#, r#"["é","NULL","","a,\"}\\"]"#),
            ("_jsonb", r#"{"{\"a\": 1}"}"#, r#"[{"a":1}]"#),
            ("_box", "{(1,1),(0,0);(2,2),(0,0)}", r#""{(1,1),(0,0);(2,2),(0,0)}""#),
        ] {
            assert_eq!(convert(type_name, text), expected, "{type_name} {text}");
        }
    }

    proptest! {
        #[test]
        fn any_text_becomes_one_json_value(
            type_name in "_?(bool|int8|jsonb|bytea|timestamptz|text)",
            text in r#"\{?[{}\[\],"\\ 01tx:é]{0,12}"#,
        ) {
            prop_assert!(is_json(&convert(&type_name, &text)));
        }
    }
}
