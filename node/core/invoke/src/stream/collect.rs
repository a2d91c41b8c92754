//! Makes a streamed body part of a plain result, for callers that cannot take a stream.

use base64::{Engine, engine::general_purpose::STANDARD};
use protocol::{
    ByteSize,
    json::{Members, ObjectWriter},
    limits::PAYLOAD_HINT,
};
use serde_json::Value;

use crate::media_type::MediaType;

/// A body so far.
pub(super) struct Collector {
    body: Vec<u8>,
    limit: ByteSize,
}

/// Why a body cannot be part of a result. The text is the activation's error.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum CollectError {
    #[error(
        "The streamed body exceeds the result limit of {0} bytes. Only a web action that is called with the extension \
         .http, or with none, can send more. {PAYLOAD_HINT}"
    )]
    TooLarge(u64),
    #[error("The streamed body is not UTF-8 text. Name a binary Content-Type in the result's headers.")]
    NotText,
}

impl Collector {
    /// `limit` applies to the whole result.
    pub fn new(limit: ByteSize) -> Self {
        Self { body: Vec::new(), limit }
    }

    /// Returns false once the body is too large.
    pub fn push(&mut self, data: &[u8]) -> bool {
        self.body.extend_from_slice(data);
        self.fits(self.body.len())
    }

    /// The JSON object `head` with the body, encoded as a web action has to encode it: in base64 if the content type
    /// is binary.
    pub fn into_result(self, head: &str) -> Result<String, CollectError> {
        let too_large = CollectError::TooLarge(self.limit.bytes());
        if !self.fits(self.body.len()) {
            return Err(too_large);
        }
        let mut result = ObjectWriter::new(String::new());
        result.members_of(head);
        if content_type(head).is_some_and(|media| !media.is_text()) {
            result.string("body", &STANDARD.encode(&self.body));
        } else {
            result.string("body", std::str::from_utf8(&self.body).map_err(|_| CollectError::NotText)?);
        }
        Some(result.finish()).filter(|result| self.fits(result.len())).ok_or(too_large)
    }

    fn fits(&self, length: usize) -> bool {
        length as u64 <= self.limit.bytes()
    }
}

fn content_type(head: &str) -> Option<MediaType> {
    let headers = Members::parse(Members::parse(head).ok()?.get("headers")?.get()).ok()?;
    let (_, value) = headers.iter().find(|(name, _)| name.eq_ignore_ascii_case("content-type"))?;
    let value: Value = serde_json::from_str(value.get()).ok()?;
    // Of an array of values, the first counts.
    MediaType::parse(value.get(0).unwrap_or(&value).as_str()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn collect(head: &str, body: &[u8], limit: u64) -> Result<String, CollectError> {
        let mut collector = Collector::new(ByteSize(limit));
        collector.push(body);
        collector.into_result(head)
    }

    #[test]
    fn the_content_type_decides_the_encoding() {
        for (headers, body) in [
            ("{}", r#"é\n"#),
            (r#"{"content-TYPE":"text/event-stream"}"#, r#"é\n"#),
            (r#"{"Content-Type":["image/png"]}"#, "w6kK"),
        ] {
            let result = collect(&format!("{{\"headers\":{headers}}}\n"), "é\n".as_bytes(), 100).unwrap();
            assert_eq!(result, format!(r#"{{"headers":{headers},"body":"{body}"}}"#));
        }
        assert_eq!(collect("{}", b"\xff", 100), Err(CollectError::NotText));
    }

    #[test]
    fn the_limit_applies_to_the_encoded_result() {
        assert_eq!(collect("{}", b"\n", 13).unwrap(), r#"{"body":"\n"}"#);
        assert_eq!(collect("{}", b"\n", 12), Err(CollectError::TooLarge(12)));
        assert_eq!(collect("{}", b"\xff\xff", 1), Err(CollectError::TooLarge(1)));
    }
}
