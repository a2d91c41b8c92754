//! How the bytes of a message become a JSON value.

use base64::{Engine, engine::general_purpose::STANDARD};
use protocol::RawJson;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use super::parameters::flag;
use crate::source::{Invalid, Parameters};

/// Leaves room for the surrounding payload and record below the 128 levels that many parsers accept. Without it, one
/// message could make a whole batch unreadable.
const MAX_DEPTH: usize = 100;

/// At most one of the two is set; with neither, a value is text.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Encoding {
    #[serde(rename = "isJSONData")]
    pub is_json: bool,
    #[serde(rename = "isBinaryValue")]
    pub is_binary: bool,
}

/// Completes the sentence "The message …".
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Undecodable {
    #[error("is not UTF-8 text; set isBinaryValue to receive such messages")]
    NotText,
    #[error("is not JSON")]
    NotJson,
    #[error("is nested deeper than {MAX_DEPTH} levels")]
    TooDeep,
}

impl Encoding {
    pub(crate) fn parse(parameters: &Parameters) -> Result<Self, Invalid> {
        let is_json = flag(parameters, "isJSONData")?.unwrap_or(false);
        let is_binary = flag(parameters, "isBinaryValue")?.unwrap_or(false);
        if is_json && is_binary {
            return Err(Invalid("isJSONData and isBinaryValue cannot both be enabled.".to_owned()));
        }
        Ok(Self { is_json, is_binary })
    }

    /// Appends one JSON value to `out`, or nothing on an error.
    pub(crate) fn write(self, out: &mut Vec<u8>, value: &[u8]) -> Result<(), Undecodable> {
        if self.is_binary {
            write_base64(out, value);
            return Ok(());
        }
        let text = str::from_utf8(value).map_err(|_| Undecodable::NotText)?;
        if !self.is_json {
            write_json(out, text);
            return Ok(());
        }
        // The text is copied, not rebuilt, so large numbers and the order of members survive.
        let raw: &RawValue = serde_json::from_str(text).map_err(|_| Undecodable::NotJson)?;
        if is_too_deep(raw.get()) {
            return Err(Undecodable::TooDeep);
        }
        if raw.get().contains('\n') {
            out.extend_from_slice(RawJson::compact(raw).as_str().as_bytes());
        } else {
            out.extend_from_slice(raw.get().as_bytes());
        }
        Ok(())
    }
}

/// Appends a string, a number or a boolean.
pub(crate) fn write_json(out: &mut Vec<u8>, value: &(impl Serialize + ?Sized)) {
    serde_json::to_writer(out, value).expect("a scalar can be written to memory");
}

/// Appends a JSON string.
pub(crate) fn write_base64(out: &mut Vec<u8>, bytes: &[u8]) {
    out.push(b'"');
    out.extend_from_slice(STANDARD.encode(bytes).as_bytes());
    out.push(b'"');
}

/// `json` must be valid.
fn is_too_deep(json: &str) -> bool {
    if json.len() <= 2 * MAX_DEPTH {
        return false;
    }
    let (mut depth, mut in_string, mut bytes) = (0, false, json.bytes());
    while let Some(byte) = bytes.next() {
        match byte {
            b'\\' => _ = bytes.next(),
            b'"' => in_string = !in_string,
            b'[' | b'{' if !in_string && depth == MAX_DEPTH => return true,
            b'[' | b'{' if !in_string => depth += 1,
            b']' | b'}' if !in_string => depth -= 1,
            _ => {}
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const TEXT: Encoding = Encoding { is_json: false, is_binary: false };
    const JSON: Encoding = Encoding { is_json: true, is_binary: false };
    const BINARY: Encoding = Encoding { is_json: false, is_binary: true };

    fn written(encoding: Encoding, value: &[u8]) -> Result<String, Undecodable> {
        let mut out = Vec::new();
        let result = encoding.write(&mut out, value);
        assert_eq!(result.is_err(), out.is_empty());
        result.map(|()| String::from_utf8(out).unwrap())
    }

    #[test]
    fn json_keeps_its_numbers_and_order_on_one_line() {
        let value = b" {\"b\": 12345678901234567890123,\n \"a\": \"x y\"}\n";
        assert_eq!(written(JSON, value).unwrap(), r#"{"b":12345678901234567890123,"a":"x y"}"#);
    }

    #[test]
    fn json_cannot_add_members_to_its_payload() {
        assert_eq!(written(JSON, br#"1,"topic":"other""#), Err(Undecodable::NotJson));
    }

    #[test]
    fn depth_is_limited_and_ignores_strings() {
        let nested = |depth| "[".repeat(depth) + "0" + &"]".repeat(depth);
        assert!(written(JSON, nested(MAX_DEPTH).as_bytes()).is_ok());
        assert_eq!(written(JSON, nested(MAX_DEPTH + 1).as_bytes()), Err(Undecodable::TooDeep));
        assert_eq!(written(JSON, nested(400_000).as_bytes()), Err(Undecodable::TooDeep));
        assert!(written(JSON, format!(r#""\"{}""#, "[".repeat(500)).as_bytes()).is_ok());
    }

    #[test]
    fn only_the_binary_encoding_takes_invalid_utf8() {
        assert_eq!(written(TEXT, b"\xff"), Err(Undecodable::NotText));
        assert_eq!(written(JSON, b"\"\xff\""), Err(Undecodable::NotText));
        assert_eq!(written(BINARY, b"\xff").unwrap(), r#""/w==""#);
    }

    proptest! {
        #[test]
        fn text_survives(text: String) {
            let json = written(TEXT, text.as_bytes()).unwrap();
            prop_assert_eq!(serde_json::from_str::<String>(&json).unwrap(), text);
        }
    }
}
