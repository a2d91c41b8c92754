//! Why a result is no valid response for the extension `.http`.

/// The texts are for the action's author, in the record.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Flaw {
    #[error("the result is not an object")]
    NoObject,
    #[error("`statusCode` is not a whole number from 200 to 599")]
    Status,
    #[error("`headers` is not an object")]
    Headers,
    /// The name is left out, because viewers read the text, and a misplaced value can be a credential.
    #[error("a header name is empty or has a character that is not allowed, such as a space or a colon")]
    HeaderName,
    #[error("the header {0:.64} is not a string, number, boolean or array of these, or has a control character")]
    HeaderValue(String),
    #[error("the headers exceed {0} bytes")]
    HeadersTooLarge(usize),
    #[error("the Content-Type is not of the form type/subtype")]
    ContentType,
    #[error("a body of the type {0:.64} must be in base64, or be a stream")]
    NotBase64(String),
    #[error("a body with the Content-Encoding {0} must be in base64, or be a stream")]
    EncodedText(&'static str),
    #[error("a body of the type {0:.64} must be a string or a stream; send bytes in base64")]
    NoString(String),
}

impl Flaw {
    /// OpenWhisk's text for the caller.
    pub fn public_text(&self) -> &'static str {
        match self {
            Self::NoObject
            | Self::Status
            | Self::Headers
            | Self::HeaderName
            | Self::HeaderValue(_)
            | Self::HeadersTooLarge(_) => "Response is not valid 'message/http'.",
            Self::ContentType => "Response did not specify a known content-type.",
            Self::NotBase64(_) | Self::EncodedText(_) | Self::NoString(_) => {
                "Response type in header did not match generated content type."
            }
        }
    }
}
