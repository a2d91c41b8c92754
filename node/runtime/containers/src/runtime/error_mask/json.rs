//! Masks a JSON text token by token, so that it stays valid and keeps its layout.

use std::{fmt, ops::Range};

use protocol::json::push_string;
use serde::{
    Deserializer as _,
    de::{IgnoredAny, Visitor},
};

use crate::logs::LogMask;

const HIDDEN: &str = r#""***""#;
/// The member that makes a result an error.
const ERROR_KEY: &str = r#""error""#;

/// A `text` that is not JSON is masked like a log line.
pub(super) fn masked(mask: &LogMask, text: &str) -> String {
    if serde_json::from_str::<IgnoredAny>(text).is_err() {
        return mask.apply(text);
    }
    let mut secrets = mask.find(text.as_bytes()).into_iter().peekable();
    let mut result = String::with_capacity(text.len());
    let (mut position, mut secret_end) = (0, 0);
    while let Some(range) = next_scalar(text.as_bytes(), position) {
        // A number, or a part of a JSON secret that the code has parsed and attached to its error.
        let mut is_part_of_secret = secret_end > range.start;
        let token = &text[range.clone()];
        while let Some(secret) = secrets.next_if(|secret| secret.start < range.end) {
            let is_inside_string = token.starts_with('"') && secret.start > range.start && secret.end < range.end;
            is_part_of_secret |= secret.end > range.start && !is_inside_string;
            secret_end = secret_end.max(secret.end);
        }
        let is_key = text[range.end..].trim_ascii_start().starts_with(':');
        result.push_str(&text[position..range.start]);
        if is_part_of_secret && !is_key {
            result.push_str(HIDDEN);
        } else if token.starts_with('"') && !(is_key && token == ERROR_KEY) {
            push_masked_string(&mut result, mask, token);
        } else {
            result.push_str(token);
        }
        position = range.end;
    }
    result + &text[position..]
}

/// The next string or number of the valid `json`. `from` is not inside one.
fn next_scalar(json: &[u8], from: usize) -> Option<Range<usize>> {
    let start = from + json[from..].iter().position(|byte| matches!(byte, b'"' | b'-' | b'0'..=b'9'))?;
    if json[start] != b'"' {
        let digits = json[start..].iter().take_while(|byte| b"0123456789+-.eE".contains(byte));
        return Some(start..start + digits.count());
    }
    let mut end = start + 1;
    while json[end] != b'"' {
        end += if json[end] == b'\\' { 2 } else { 1 };
    }
    Some(start..end + 1)
}

/// Masks the text that `literal` stands for, whichever escapes the runtime has chosen.
fn push_masked_string(json: &mut String, mask: &LogMask, literal: &str) {
    let Ok(text) = serde_json::Deserializer::from_str(literal).deserialize_bytes(LossyText) else {
        return json.push_str(HIDDEN);
    };
    let masked = mask.apply(&text);
    if masked == text {
        json.push_str(literal);
    } else {
        push_string(json, &masked);
    }
}

/// Unlike `String`, it accepts the lone surrogates that JavaScript's strings may have.
struct LossyText;

impl Visitor<'_> for LossyText {
    type Value = String;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a JSON string")
    }

    fn visit_bytes<E>(self, bytes: &[u8]) -> Result<String, E> {
        Ok(String::from_utf8_lossy(bytes).into_owned())
    }
}
