//! Errors as they are reported to callers.

use serde::Serialize;

use crate::ids::TransactionId;

/// The closed set of error kinds. Only `node/src/api/request/error.rs` maps them to HTTP statuses.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum ErrorCode {
    BadRequest,
    Unauthenticated,
    Forbidden,
    NotFound,
    NotAcceptable,
    Conflict,
    /// A condition such as `If-Match` does not hold.
    PreconditionFailed,
    /// Calls nest too deeply.
    LoopDetected,
    /// The client was too slow.
    RequestTimeout,
    TooLarge,
    UriTooLong,
    /// The request line and the headers together are too large.
    HeadTooLarge,
    UnsupportedMediaType,
    /// The request is well-formed but cannot be processed, for example because of a circular binding.
    Unprocessable,
    TooManyRequests,
    Internal,
    /// The caller may retry later or on another node.
    Unavailable,
}

impl ErrorCode {
    /// All codes, for exhaustive tests.
    pub const ALL: [Self; 15] = [
        Self::BadRequest,
        Self::Unauthenticated,
        Self::Forbidden,
        Self::NotFound,
        Self::NotAcceptable,
        Self::Conflict,
        Self::RequestTimeout,
        Self::TooLarge,
        Self::UriTooLong,
        Self::HeadTooLarge,
        Self::UnsupportedMediaType,
        Self::Unprocessable,
        Self::TooManyRequests,
        Self::Internal,
        Self::Unavailable,
    ];
}

/// The JSON body of an error. Both members are required, or the `wsk` client prints "connection failed".
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct ErrorBody<'a> {
    pub error: &'a str,
    /// The transaction id, equal to the `X-Request-ID` header; a string, not a status.
    pub code: &'a TransactionId,
}

/// A JSON document with an invalid member. Callers see the message after `The request content was malformed:`.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Malformed(pub String);

impl Malformed {
    pub fn new(text: impl Into<String>) -> Self {
        Self(text.into())
    }
}
