//! Responses, and the errors in them.

use serde::{Deserialize, de::DeserializeOwned};
use serde_json::Value;

use super::refusal::Explanation;
use crate::{ApiError, Error, output};

/// The most characters of a host's message that an error shows.
const MAX_MESSAGE: usize = 1000;

/// A response of any status.
#[derive(Debug, Clone)]
pub struct Reply {
    pub status: u16,
    /// The body.
    pub text: String,
    /// The next step if the status is an error.
    pub(super) hint: Option<String>,
    /// Replaces the host's text in the error.
    pub(super) explanation: Option<Box<Explanation>>,
    /// From the header of an invocation's response.
    pub(super) activation_id: Option<String>,
    /// Why a blocking invocation that has timed out gets no memory.
    pub(crate) wait_reason: Option<String>,
    /// The request has repeated an idempotency key, and started nothing.
    pub(crate) is_replay: bool,
}

impl Reply {
    pub fn is_success(&self) -> bool {
        (200..300).contains(&self.status)
    }

    /// Passes a 2xx response through.
    ///
    /// # Errors
    /// [`Error::Api`] for any other.
    pub fn success(self) -> Result<Self, Error> {
        if self.is_success() { Ok(self) } else { Err(self.error()) }
    }

    /// Parses the body, whatever the status. `Box<RawValue>` keeps numbers exactly as they were sent.
    ///
    /// # Errors
    /// If the body is not a `T`.
    pub fn json<T: DeserializeOwned>(&self) -> Result<T, Error> {
        serde_json::from_str(&self.text).map_err(|error| {
            // serde's message would quote values of the response.
            let (line, column) = (error.line(), error.column());
            Error::Failed(format!(
                "The response is not what an OpenWhisk API sends (line {line}, column {column}); check the API host"
            ))
        })
    }

    /// The response as an error. For a failed activation the message is the `error` of its result.
    pub fn error(&self) -> Error {
        #[derive(Default, Deserialize)]
        #[serde(default)]
        struct Body {
            error: Value,
            code: Value,
            response: Value,
        }
        if let Some(Explanation { cause, remedy }) = self.explanation.as_deref() {
            let hint = remedy.as_deref().map(one_line).or_else(|| self.hint.clone());
            return ApiError { status: self.status, message: one_line(cause), code: None, hint }.into();
        }
        let body: Body = self.json().unwrap_or_default();
        let mut error = if body.error.is_null() { &body.response["result"]["error"] } else { &body.error };
        // Feed actions nest the text, as in {"error": {"error": "...", "statusCode": 400}}.
        while let Some(inner) = error.get("error").or(error.get("message")) {
            error = inner;
        }
        let message = shown(error).unwrap_or_else(|| {
            let reason = reqwest::StatusCode::from_u16(self.status).ok().and_then(|status| status.canonical_reason());
            format!("The host answered {} {}", self.status, reason.unwrap_or("without a message"))
        });
        ApiError { status: self.status, message, code: shown(&body.code), hint: self.hint.clone() }.into()
    }
}

fn shown(value: &Value) -> Option<String> {
    match value {
        Value::Null => None,
        Value::String(text) => Some(one_line(text)),
        other => Some(one_line(&other.to_string())),
    }
}

fn one_line(text: &str) -> String {
    output::clean(&text.replace('\n', " ")).chars().take(MAX_MESSAGE).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_kind_of_error_body_gives_one_line() {
        for (text, message) in [
            (r#"{"error": "Malformed:\nno", "code": "t"}"#, "Malformed: no (code t)"),
            (r#"{"error": "\u001b[2J", "code": 7}"#, "\\u{1b}[2J (code 7)"),
            (r#"{"response": {"result": {"error": {"error": "no cron", "statusCode": 400}}}}"#, "no cron"),
            (r#"{"error": {"a": 1}}"#, r#"{"a":1}"#),
            ("<html>\n</html>", "The host answered 502 Bad Gateway"),
        ] {
            assert_eq!(
                Reply {
                    status: 502,
                    text: text.to_owned(),
                    hint: None,
                    explanation: None,
                    activation_id: None,
                    wait_reason: None,
                    is_replay: false
                }
                .error()
                .to_string(),
                message
            );
        }
    }
}
