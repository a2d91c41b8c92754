//! The `.http` extension: a result with optional `statusCode`, `headers` and `body`.

use std::{borrow::Cow, ops::RangeInclusive};

use actix_web::{
    http::{
        StatusCode,
        header::{CONTENT_ENCODING, CONTENT_TYPE, HeaderName, HeaderValue, SET_COOKIE},
    },
    web::Bytes,
};
use base64::{
    Engine,
    alphabet::STANDARD,
    engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig},
};
use protocol::json::Members;
use serde::Deserialize;
use serde_json::Value;
use whisp_invoke::media_type::MediaType;
use whisp_records::web::Rules;
use whisp_site_rules::is_reserved_cookie;

use super::{
    flaw::Flaw,
    output::{Entity, HTML, Indent, JSON, Reply, string},
};
use crate::api::request::respond::{ACTIVATION_ID, REQUEST_ID, STALE};

/// A 1xx is never a final response: the client would take the next response on the connection for this one.
const STATUSES: RangeInclusive<f64> = 200.0..=599.0;
/// The most bytes of header lines. An array repeats its name, so the result's size limit does not bound them.
const MAX_HEADERS: usize = 64 << 10;
/// Headers that frame the response or control the connection. An action's are dropped.
const FRAMING: [&str; 8] =
    ["connection", "content-length", "keep-alive", "proxy-connection", "te", "trailer", "transfer-encoding", "upgrade"];
/// Other values of `Content-Encoding`, such as a character set, are mistakes that clients ignore.
const CODINGS: [&str; 6] = ["gzip", "x-gzip", "deflate", "br", "zstd", "compress"];

const OCTET_STREAM: &str = "application/octet-stream";

/// As lenient as Java's decoder, which OpenWhisk uses.
const BASE64: GeneralPurpose = GeneralPurpose::new(
    &STANDARD,
    GeneralPurposeConfig::new()
        .with_decode_padding_mode(DecodePaddingMode::Indifferent)
        .with_decode_allow_trailing_bits(true),
);

/// # Errors
/// `result` is not a valid response, or its body does not fit its content type.
pub fn transcode(result: &str, rules: Rules, indent: Indent) -> Result<Reply, Flaw> {
    reply(result, |members, headers| Ok(content(members, headers, rules)?.map(|content| content.into_entity(indent))))
}

/// Whether `result` has members, but none that a response is made from.
pub fn is_plain_data(result: &str) -> bool {
    let Ok(members) = Members::parse(result) else { return false };
    members.iter().next().is_some() && ["statusCode", "headers", "body"].iter().all(|name| members.get(name).is_none())
}

/// Like [`transcode`] for a result whose body follows as a stream. The entity is empty, and typed like a string.
pub fn transcode_head(head: &str) -> Result<Reply, Flaw> {
    reply(head, |_, headers| {
        let content_type = headers.media_type()?.map_or(HTML.into(), |media| media.of_response().into());
        Ok(Some(Entity { content_type, body: Bytes::new() }))
    })
}

/// `entity` gets the result's members and its headers.
fn reply(
    result: &str,
    entity: impl FnOnce(&Members<'_>, &Headers) -> Result<Option<Entity>, Flaw>,
) -> Result<Reply, Flaw> {
    let members = Members::parse(result).map_err(|_| Flaw::NoObject)?;
    let headers = members.get("headers").map(|headers| Headers::parse(headers.get())).transpose()?.unwrap_or_default();
    let status = members.get("statusCode").map(|code| status(code.get()).ok_or(Flaw::Status)).transpose()?;
    let entity = entity(&members, &headers)?;

    let status = status.unwrap_or(if entity.is_some() { StatusCode::OK } else { StatusCode::NO_CONTENT });
    // actix-http would send the body without a length, and the client would read it as the next response.
    let forbids_body = matches!(status, StatusCode::NO_CONTENT | StatusCode::RESET_CONTENT | StatusCode::NOT_MODIFIED);
    Ok(Reply { status, headers: headers.lines, entity: entity.filter(|_| !forbids_body), discards_result: false })
}

/// A whole number, or a string of digits.
fn status(json: &str) -> Option<StatusCode> {
    let code: f64 = match string(json) {
        Some(text) => text.parse::<u16>().ok()?.into(),
        None => json.parse().ok()?,
    };
    if !STATUSES.contains(&code) || code.fract() != 0.0 {
        return None;
    }
    StatusCode::from_u16(code as u16).ok()
}

#[derive(Default)]
struct Headers {
    lines: Vec<(HeaderName, HeaderValue)>,
    /// The first one given.
    content_type: Option<String>,
    bytes: usize,
}

impl Headers {
    fn parse(json: &str) -> Result<Self, Flaw> {
        let mut headers = Self::default();
        for (name, value) in Members::parse(json).map_err(|_| Flaw::Headers)?.iter() {
            let name = HeaderName::from_bytes(name.as_bytes()).map_err(|_| Flaw::HeaderName)?;
            match value.get() {
                // The text, as parsing would round long numbers.
                number if number.starts_with(|first: char| first == '-' || first.is_ascii_digit()) => {
                    headers.add_line(&name, number)?;
                }
                other => headers.add(&name, &serde_json::from_str(other).map_err(|_| invalid_value(&name))?)?,
            }
        }
        Ok(headers)
    }

    fn media_type(&self) -> Result<Option<MediaType>, Flaw> {
        self.content_type.as_deref().map(|header| MediaType::parse(header).ok_or(Flaw::ContentType)).transpose()
    }

    /// The content coding of the body, such as gzip.
    fn coding(&self) -> Option<&'static str> {
        let lines = self.lines.iter().filter(|(name, _)| name == CONTENT_ENCODING);
        let mut named = lines.flat_map(|(_, value)| value.to_str().unwrap_or_default().split(','));
        named.find_map(|name| CODINGS.into_iter().find(|coding| name.trim().eq_ignore_ascii_case(coding)))
    }

    /// An array gives one line per element, because `Set-Cookie` values cannot be joined. serde_json limits the depth.
    fn add(&mut self, name: &HeaderName, value: &Value) -> Result<(), Flaw> {
        match value {
            Value::String(text) => self.add_line(name, text),
            Value::Number(_) | Value::Bool(_) => self.add_line(name, &value.to_string()),
            Value::Array(values) => values.iter().try_for_each(|value| self.add(name, value)),
            Value::Null | Value::Object(_) => Err(invalid_value(name)),
        }
    }

    fn add_line(&mut self, name: &HeaderName, text: &str) -> Result<(), Flaw> {
        self.bytes += name.as_str().len() + ": \r\n".len() + text.len();
        if self.bytes > MAX_HEADERS {
            return Err(Flaw::HeadersTooLarge(MAX_HEADERS));
        }
        // This rejects line breaks and other control characters, so a value cannot split the response.
        let value = HeaderValue::from_bytes(text.as_bytes()).map_err(|_| invalid_value(name))?;
        let is_nodes = [REQUEST_ID, ACTIVATION_ID, STALE].contains(name)
            || *name == SET_COOKIE && is_reserved_cookie(text.as_bytes());
        if *name == CONTENT_TYPE {
            self.content_type.get_or_insert_with(|| text.to_owned());
        } else if !FRAMING.contains(&name.as_str()) && !is_nodes {
            self.lines.push((name.clone(), value));
        }
        Ok(())
    }
}

fn invalid_value(name: &HeaderName) -> Flaw {
    Flaw::HeaderValue(name.to_string())
}

/// A body that fits its content type.
enum Content<'a> {
    Bytes(Cow<'static, str>, Bytes),
    Json(Cow<'static, str>, &'a str),
}

impl Content<'_> {
    fn into_entity(self, indent: Indent) -> Entity {
        match self {
            Self::Bytes(content_type, body) => Entity { content_type, body },
            Self::Json(content_type, json) => Entity { content_type, body: indent(json).into() },
        }
    }
}

/// `None` if the body is absent, `null` or an empty string.
fn content<'a>(members: &Members<'a>, headers: &Headers, rules: Rules) -> Result<Option<Content<'a>>, Flaw> {
    let body = members.optional("body").map(|body| body.get()).filter(|body| *body != r#""""#);
    let Some(body) = body else { return Ok(None) };
    Ok(Some(match (string(body), headers.media_type()?) {
        (None, media) if let Some(bytes) = buffer(body, rules) => {
            Content::Bytes(media.map_or(OCTET_STREAM.into(), |media| media.of_response().into()), bytes.into())
        }
        // An encoded body is binary, whatever its type.
        (Some(text), media) if let Some(coding) = headers.coding() => {
            let bytes = BASE64.decode(text.trim()).map_err(|_| Flaw::EncodedText(coding))?;
            Content::Bytes(media.map_or(HTML.into(), |media| media.of_response().into()), bytes.into())
        }
        (Some(text), None) => Content::Bytes(HTML.into(), text.into()),
        (Some(text), Some(media)) => Content::Bytes(media.of_response().into(), decode(text, &media, rules)?),
        (None, None) => Content::Json(JSON.into(), body),
        (None, Some(media)) if media.is_json() => Content::Json(media.of_response().into(), body),
        (None, Some(media)) => return Err(Flaw::NoString(media.of_response())),
    }))
}

/// The bytes of a Node.js `Buffer` that has been serialized, as by OpenWhisk's image or in a step of a sequence.
fn buffer(json: &str, rules: Rules) -> Option<Vec<u8>> {
    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Serialized<'a> {
        r#type: &'a str,
        data: Vec<u8>,
    }
    if rules != Rules::Strict || !json.starts_with('{') {
        return None;
    }
    let Serialized { r#type, data } = serde_json::from_str(json).ok()?;
    (r#type == "Buffer").then_some(data)
}

fn decode(text: String, media: &MediaType, rules: Rules) -> Result<Bytes, Flaw> {
    let is_strict = rules == Rules::Strict;
    if media.is_text() && (is_strict || !media.is_json()) {
        Ok(text.into())
    } else if media.is_json() || is_strict && is_readable(media) {
        // Whatever looks like base64 is decoded: early OpenWhisk releases required it for JSON, and a stream of such a
        // type arrives in it from the last step of a sequence.
        let trimmed = text.trim();
        let decoded = (!trimmed.is_empty() && trimmed.len().is_multiple_of(4)).then(|| BASE64.decode(trimmed).ok());
        Ok(decoded.flatten().map_or_else(|| text.into(), Bytes::from))
    } else {
        BASE64.decode(text).map(Bytes::from).map_err(|_| Flaw::NotBase64(media.of_response()))
    }
}

/// Whether the type is text in practice, although OpenWhisk may count it as binary.
fn is_readable(media: &MediaType) -> bool {
    let header = media.of_response();
    let essence = header.split(';').next().unwrap_or_default();
    let suffixes = ["+xml", "yaml", "toml", "javascript", "ndjson", "jsonl"];
    essence.starts_with("text/") || suffixes.iter().any(|suffix| essence.ends_with(suffix))
}
