//! The `.http` extension: a result with optional `statusCode`, `headers` and `body`.

use std::{borrow::Cow, ops::RangeInclusive};

use actix_web::{
    http::{
        StatusCode,
        header::{CONTENT_TYPE, HeaderName, HeaderValue},
    },
    web::Bytes,
};
use base64::{
    Engine,
    alphabet::STANDARD,
    engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig},
};
use protocol::json::Members;
use serde_json::Value;
use whisp_invoke::media_type::MediaType;

use super::{
    output::{Entity, HTML, JSON, OutputError, Reply, string},
    pretty::pretty,
};
use crate::api::respond::{ACTIVATION_ID, REQUEST_ID, STALE};

const INVALID: OutputError = OutputError::Invalid("message/http");

/// A 1xx is never a final response: the client would take the next response on the connection for this one.
const STATUSES: RangeInclusive<f64> = 200.0..=599.0;
/// The most bytes of header lines. An array repeats its name, so the result's size limit does not bound them.
const MAX_HEADERS: usize = 64 << 10;
/// Headers that frame the response or control the connection. An action's are dropped.
const FRAMING: [&str; 8] =
    ["connection", "content-length", "keep-alive", "proxy-connection", "te", "trailer", "transfer-encoding", "upgrade"];

/// As lenient as Java's decoder, which OpenWhisk uses.
const BASE64: GeneralPurpose = GeneralPurpose::new(
    &STANDARD,
    GeneralPurposeConfig::new()
        .with_decode_padding_mode(DecodePaddingMode::Indifferent)
        .with_decode_allow_trailing_bits(true),
);

/// # Errors
/// `result` is not a valid response, or its body does not fit its content type.
pub fn transcode(result: &str) -> Result<Reply, OutputError> {
    reply(result, |members, content_type| {
        let body = members.optional("body").map(|body| body.get()).filter(|body| *body != r#""""#);
        body.map(|body| entity(body, media_type(content_type)?)).transpose()
    })
}

/// Like [`transcode`] for a result whose body follows as a stream. The entity is empty, and typed like a string.
pub fn transcode_head(head: &str) -> Result<Reply, OutputError> {
    reply(head, |_, content_type| {
        let content_type = media_type(content_type)?.map_or(HTML.into(), |media| media.of_response().into());
        Ok(Some(Entity { content_type, body: Bytes::new() }))
    })
}

/// `entity` gets the result's members and its `Content-Type`.
fn reply(
    result: &str,
    entity: impl FnOnce(&Members<'_>, Option<&str>) -> Result<Option<Entity>, OutputError>,
) -> Result<Reply, OutputError> {
    let members = Members::parse(result).map_err(|_| INVALID)?;
    let headers = members.get("headers").map(|headers| Headers::parse(headers.get())).transpose()?.unwrap_or_default();
    let status = members.get("statusCode").map(|code| status(code.get()).ok_or(INVALID)).transpose()?;
    let entity = entity(&members, headers.content_type.as_deref())?;

    let status = status.unwrap_or(if entity.is_some() { StatusCode::OK } else { StatusCode::NO_CONTENT });
    // actix-http would send the body without a length, and the client would read it as the next response.
    let forbids_body = matches!(status, StatusCode::NO_CONTENT | StatusCode::RESET_CONTENT | StatusCode::NOT_MODIFIED);
    Ok(Reply { status, headers: headers.lines, entity: entity.filter(|_| !forbids_body) })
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
    fn parse(json: &str) -> Result<Self, OutputError> {
        let mut headers = Self::default();
        for (name, value) in Members::parse(json).map_err(|_| INVALID)?.iter() {
            let name = HeaderName::from_bytes(name.as_bytes()).map_err(|_| INVALID)?;
            match value.get() {
                // The text, as parsing would round long numbers.
                number if number.starts_with(|first: char| first == '-' || first.is_ascii_digit()) => {
                    headers.add_line(&name, number)?;
                }
                other => headers.add(&name, &serde_json::from_str(other).map_err(|_| INVALID)?)?,
            }
        }
        Ok(headers)
    }

    /// An array gives one line per element, because `Set-Cookie` values cannot be joined. serde_json limits the depth.
    fn add(&mut self, name: &HeaderName, value: &Value) -> Result<(), OutputError> {
        match value {
            Value::String(text) => self.add_line(name, text),
            Value::Number(_) | Value::Bool(_) => self.add_line(name, &value.to_string()),
            Value::Array(values) => values.iter().try_for_each(|value| self.add(name, value)),
            Value::Null | Value::Object(_) => Err(INVALID),
        }
    }

    fn add_line(&mut self, name: &HeaderName, text: &str) -> Result<(), OutputError> {
        self.bytes += name.as_str().len() + ": \r\n".len() + text.len();
        if self.bytes > MAX_HEADERS {
            return Err(INVALID);
        }
        // This rejects line breaks and other control characters, so a value cannot split the response.
        let value = HeaderValue::from_bytes(text.as_bytes()).map_err(|_| INVALID)?;
        if *name == CONTENT_TYPE {
            self.content_type.get_or_insert_with(|| text.to_owned());
        } else if !FRAMING.contains(&name.as_str()) && ![REQUEST_ID, ACTIVATION_ID, STALE].contains(name) {
            self.lines.push((name.clone(), value));
        }
        Ok(())
    }
}

fn media_type(content_type: Option<&str>) -> Result<Option<MediaType>, OutputError> {
    content_type.map(|header| MediaType::parse(header).ok_or(OutputError::UnknownType)).transpose()
}

/// Encodes the JSON value `body`, which is neither `null` nor an empty string.
fn entity(body: &str, media: Option<MediaType>) -> Result<Entity, OutputError> {
    let (content_type, body): (Cow<'static, str>, Bytes) = match (string(body), media) {
        (Some(text), None) => (HTML.into(), text.into()),
        (Some(text), Some(media)) => (media.of_response().into(), decode(text, &media)?),
        (None, None) => (JSON.into(), pretty(body).into()),
        (None, Some(media)) if media.is_json() => (media.of_response().into(), pretty(body).into()),
        (None, Some(_)) => return Err(OutputError::TypeMismatch),
    };
    Ok(Entity { content_type, body })
}

fn decode(text: String, media: &MediaType) -> Result<Bytes, OutputError> {
    if media.is_json() {
        // Early OpenWhisk releases required JSON in base64, so whatever looks like base64 is still decoded.
        let trimmed = text.trim();
        let decoded = (!trimmed.is_empty() && trimmed.len().is_multiple_of(4)).then(|| BASE64.decode(trimmed).ok());
        Ok(decoded.flatten().map_or_else(|| text.into(), Bytes::from))
    } else if media.is_text() {
        Ok(text.into())
    } else {
        BASE64.decode(text).map(Bytes::from).map_err(|_| OutputError::TypeMismatch)
    }
}
