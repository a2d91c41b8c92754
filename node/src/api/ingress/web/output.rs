//! Turns an activation's result into a response, according to the URL's extension.

use std::borrow::Cow;

use actix_web::{
    HttpResponse,
    http::{
        StatusCode,
        header::{CONTENT_TYPE, HeaderName, HeaderValue},
    },
    web::Bytes,
};
use protocol::{Activation, ActivationStatus, ErrorCode, activation::Response, json::Members};
use whisp_invoke::responder::Extension;
use whisp_records::web::{Rules, is_uncaught};

use super::{flaw::Flaw, http_result, media, stream::StreamedBody};
use crate::api::request::error::ApiError;

pub const JSON: &str = "application/json";
pub const HTML: &str = "text/html; charset=UTF-8";
const TEXT: &str = "text/plain; charset=UTF-8";
const SVG: &str = "image/svg+xml";
const HINT: HeaderName = HeaderName::from_static("x-whisp-hint");
pub const NO_BODY: &str =
    "the result has no `body`; return {\"body\": ...}, or add .json to the action's name in the URL";

/// Formats a body that is JSON.
pub type Indent = fn(&str) -> String;

/// An action's response.
#[derive(Debug)]
pub struct Reply {
    pub status: StatusCode,
    pub headers: Vec<(HeaderName, HeaderValue)>,
    pub entity: Option<Entity>,
    /// Whether the action returned data, and its caller gets none of it. Deployed actions rely on that 204.
    pub discards_result: bool,
}

/// A body with its content type.
#[derive(Debug)]
pub struct Entity {
    pub content_type: Cow<'static, str>,
    pub body: Bytes,
}

/// Whether an [`Entity`] holds its body, or a stream follows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Framing {
    Whole,
    Streamed,
}

/// Why a result cannot be sent. The texts are OpenWhisk's, and reveal nothing of the result.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum OutputError {
    #[error("There was an error processing your request.")]
    ActionFailed,
    /// Like `ActionFailed`, for an exception that OpenWhisk would have sent.
    #[error("There was an error processing your request.")]
    Uncaught,
    #[error("Response does not include requested property.")]
    MissingProperty,
    /// The result does not have the form that this media type needs.
    #[error("Response is not valid '{0}'.")]
    Invalid(&'static str),
    #[error("{}", .0.public_text())]
    Flawed(#[from] Flaw),
    /// The request does not accept this content type.
    #[error("Resource representation is only available with these types:\n{0}")]
    NotAcceptable(Cow<'static, str>),
}

impl OutputError {
    /// What the caller gets.
    pub fn refusal(&self, rules: Rules) -> ApiError {
        match (rules, self) {
            (_, Self::NotAcceptable(_)) => ApiError::new(ErrorCode::NotAcceptable, self.to_string()),
            (Rules::Strict, _) | (_, Self::Uncaught) => {
                ApiError::new(ErrorCode::Internal, Self::ActionFailed.to_string())
            }
            (Rules::OpenWhisk, Self::MissingProperty) => ApiError::new(ErrorCode::NotFound, self.to_string()),
            (Rules::OpenWhisk, _) => ApiError::bad_request(self.to_string()),
        }
    }
}

/// Transcodes the result of `record`, or the value of `error` for an application error that the action has returned.
///
/// # Errors
/// [`OutputError`]
pub fn transcode(
    record: &Activation,
    extension: Extension,
    rules: Rules,
    indent: Indent,
) -> Result<Reply, OutputError> {
    let response = &record.response;
    let transcoded = transcode_response(response, extension, rules, indent);
    if !is_uncaught(record) {
        return transcoded;
    }
    // OpenWhisk withholds an exception that is a text, as Python's is, with some extensions. That 400 stays.
    let is_text = response.status == ActivationStatus::ApplicationError
        && value(response, rules).is_ok_and(|error| error.starts_with('"'));
    Err(transcoded.err().filter(|_| is_text).unwrap_or(OutputError::Uncaught))
}

fn transcode_response(
    response: &Response,
    extension: Extension,
    rules: Rules,
    indent: Indent,
) -> Result<Reply, OutputError> {
    let value = value(response, rules)?;
    // The other extensions would send an error with the status 200.
    let is_strict_error = rules == Rules::Strict && response.status != ActivationStatus::Success;
    let (content_type, body) = match if is_strict_error { Extension::Http } else { extension } {
        Extension::Http => {
            let mut reply = http_result::transcode(value, rules, indent)?;
            reply.discards_result = reply.status == StatusCode::NO_CONTENT
                && response.status == ActivationStatus::Success
                && http_result::is_plain_data(value);
            return Ok(reply);
        }
        Extension::Json if value.starts_with(['{', '[']) => (JSON, indent(value)),
        Extension::Json => return Err(OutputError::Invalid(JSON)),
        Extension::Html => (HTML, content(value, "html").and_then(string).ok_or(OutputError::Invalid("text/html"))?),
        Extension::Svg => (SVG, content(value, "svg").and_then(string).ok_or(OutputError::Invalid(SVG))?),
        Extension::Text => {
            let text = content(value, "text").ok_or(OutputError::MissingProperty)?;
            (TEXT, string(text).unwrap_or_else(|| indent(text)))
        }
    };
    let entity = Entity { content_type: content_type.into(), body: body.into() };
    Ok(Reply { status: StatusCode::OK, headers: Vec::new(), entity: Some(entity), discards_result: false })
}

/// The JSON that the response is made from.
fn value(response: &Response, rules: Rules) -> Result<&str, OutputError> {
    let result = response.result.as_ref().map_or("{}", |result| result.as_str().trim());
    match response.status {
        ActivationStatus::Success => Ok(result),
        ActivationStatus::ApplicationError => {
            let error = Members::parse(result).ok().and_then(|members| members.get("error"));
            let error = error.ok_or(OutputError::MissingProperty)?.get();
            if rules == Rules::Strict && !is_response(error) { Err(OutputError::ActionFailed) } else { Ok(error) }
        }
        ActivationStatus::DeveloperError | ActivationStatus::WhiskError => Err(OutputError::ActionFailed),
    }
}

/// Whether the action meant `error` for its caller. The exceptions of HTTP clients have a `statusCode` too, beside the
/// headers and body of another server.
fn is_response(error: &str) -> bool {
    Members::parse(error).is_ok_and(|members| members.get("statusCode").is_some() && members.get("stack").is_none())
}

/// An object's `body`, or else its member `fallback`. Any other value is its own content.
fn content<'a>(json: &'a str, fallback: &str) -> Option<&'a str> {
    if !json.starts_with('{') {
        return Some(json);
    }
    let members = Members::parse(json).ok()?;
    members.get("body").or_else(|| members.get(fallback)).map(|value| value.get())
}

/// The text of a JSON string; `None` for other values.
pub fn string(json: &str) -> Option<String> {
    if !json.starts_with('"') {
        return None;
    }
    // Decoded as bytes because JavaScript can emit unpaired surrogates, which a `String` rejects.
    let bytes: Vec<u8> = serde_json::from_str::<Bytes>(json).ok()?.into();
    Some(String::from_utf8(bytes).unwrap_or_else(|error| String::from_utf8_lossy(error.as_bytes()).into_owned()))
}

impl Reply {
    /// Checks the content type against the media ranges in `accept`. Errors and empty bodies are always sent.
    ///
    /// # Errors
    /// [`OutputError`]
    pub fn negotiate(mut self, accept: &str, framing: Framing) -> Result<Self, OutputError> {
        let Some(Entity { content_type, body }) = &self.entity else { return Ok(self) };
        let is_empty = body.is_empty() && framing == Framing::Whole;
        if self.status.as_u16() < 400 && !is_empty && !media::is_accepted(accept, content_type) {
            return Err(OutputError::NotAcceptable(content_type.clone()));
        }
        let content_type = HeaderValue::from_bytes(content_type.as_bytes()).map_err(|_| Flaw::ContentType)?;
        self.headers.push((CONTENT_TYPE, content_type));
        Ok(self)
    }

    /// `stream` takes the place of the entity's body.
    pub fn into_response(self, stream: Option<StreamedBody>) -> HttpResponse {
        let mut response = HttpResponse::new(self.status);
        let hint = self.discards_result.then(|| (HINT, HeaderValue::from_static(NO_BODY)));
        for (name, value) in self.headers.into_iter().chain(hint) {
            response.headers_mut().append(name, value);
        }
        match (self.entity, stream) {
            (None, _) => response,
            (Some(_), Some(stream)) => response.set_body(stream).map_into_boxed_body(),
            (Some(entity), None) => response.set_body(entity.body).map_into_boxed_body(),
        }
    }
}

#[cfg(test)]
mod tests {
    use protocol::RawJson;

    use super::*;

    fn body(status: ActivationStatus, result: &str, extension: Extension) -> Result<Bytes, OutputError> {
        let response = Response { status, result: Some(RawJson::checked(result)), size: None };
        transcode_response(&response, extension, Rules::OpenWhisk, str::to_owned)
            .map(|reply| reply.entity.unwrap().body)
    }

    #[test]
    fn platform_failures_and_errors_without_a_value_reveal_nothing() {
        let result = r#"{"body":"secret"}"#;
        assert_eq!(body(ActivationStatus::WhiskError, result, Extension::Text), Err(OutputError::ActionFailed));
        assert_eq!(
            body(ActivationStatus::ApplicationError, result, Extension::Text),
            Err(OutputError::MissingProperty)
        );
    }

    #[test]
    fn an_unpaired_surrogate_is_replaced() {
        let text = body(ActivationStatus::Success, r#"{"text":"a\ud83d \ud83d\ude00"}"#, Extension::Text).unwrap();
        let text = std::str::from_utf8(&text).unwrap();
        assert!(text.starts_with("a\u{fffd}") && text.ends_with(" 😀"), "{text}");
    }
}
