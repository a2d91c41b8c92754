//! Converts errors to responses. The only place that picks a status for an error.

use actix_web::{HttpResponse, http::StatusCode};
use protocol::{
    ActivationId, ErrorCode, TransactionId,
    error::Malformed,
    idempotency::KeyRefusal,
    json::{ObjectError, ObjectWriter},
    level::LevelTooLow,
    messages,
};
use whisp_cluster::raft::ProposeError;
use whisp_entities::{EntityError, arguments::ArgumentsError, auth::AuthError};
use whisp_invoke::{FireError, InvocationError, throttle::Throttled};

use super::{extract::new_transaction_id, respond};

/// An error response.
#[derive(Debug)]
pub struct ApiError {
    code: ErrorCode,
    text: String,
    /// The activation that this is about, if there is one.
    activation: Option<ActivationId>,
}

/// The status of each code.
pub fn status(code: ErrorCode) -> StatusCode {
    match code {
        ErrorCode::BadRequest => StatusCode::BAD_REQUEST,
        ErrorCode::Unauthenticated => StatusCode::UNAUTHORIZED,
        ErrorCode::Forbidden => StatusCode::FORBIDDEN,
        ErrorCode::NotFound => StatusCode::NOT_FOUND,
        ErrorCode::NotAcceptable => StatusCode::NOT_ACCEPTABLE,
        ErrorCode::Conflict => StatusCode::CONFLICT,
        ErrorCode::PreconditionFailed => StatusCode::PRECONDITION_FAILED,
        ErrorCode::LoopDetected => StatusCode::LOOP_DETECTED,
        ErrorCode::RequestTimeout => StatusCode::REQUEST_TIMEOUT,
        ErrorCode::TooLarge => StatusCode::PAYLOAD_TOO_LARGE,
        ErrorCode::UriTooLong => StatusCode::URI_TOO_LONG,
        ErrorCode::HeadTooLarge => StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE,
        ErrorCode::UnsupportedMediaType => StatusCode::UNSUPPORTED_MEDIA_TYPE,
        ErrorCode::Unprocessable => StatusCode::UNPROCESSABLE_ENTITY,
        ErrorCode::TooManyRequests => StatusCode::TOO_MANY_REQUESTS,
        ErrorCode::Internal => StatusCode::INTERNAL_SERVER_ERROR,
        ErrorCode::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
    }
}

impl ApiError {
    pub fn new(code: ErrorCode, text: impl Into<String>) -> Self {
        Self { code, text: text.into(), activation: None }
    }

    pub fn bad_request(text: impl Into<String>) -> Self {
        Self::new(ErrorCode::BadRequest, text)
    }

    pub fn malformed(reason: impl std::fmt::Display) -> Self {
        Self::bad_request(messages::malformed_content(reason))
    }

    pub fn query(name: &str, reason: impl std::fmt::Display) -> Self {
        Self::bad_request(messages::malformed_query(name, reason))
    }

    pub fn forbidden(name: impl std::fmt::Display) -> Self {
        Self::new(ErrorCode::Forbidden, messages::not_authorized(name))
    }

    pub fn missing() -> Self {
        Self::new(ErrorCode::NotFound, messages::RESOURCE_DOES_NOT_EXIST)
    }

    /// No route matched.
    pub fn no_route() -> Self {
        Self::new(ErrorCode::NotFound, messages::NO_SUCH_RESOURCE)
    }

    pub fn too_large(what: &str, size: u64, allowed: protocol::ByteSize) -> Self {
        let error = Self::new(ErrorCode::TooLarge, messages::larger_than_allowed(what, size, allowed));
        match what {
            "parameters" => {
                error.followed_by("The limit is set by limits.parameter_size, or by the namespace's maxParameterSize.")
            }
            "annotations" => error.followed_by("The limit is set by limits.parameter_size."),
            "exec" => error.followed_by("The limit is set by limits.code_size."),
            _ => error,
        }
    }

    pub fn precondition_failed(text: String) -> Self {
        Self::new(ErrorCode::PreconditionFailed, text)
    }

    pub fn loop_detected(text: String) -> Self {
        Self::new(ErrorCode::LoopDetected, text)
    }

    pub fn uri_too_long() -> Self {
        Self::default_of(ErrorCode::UriTooLong)
    }

    pub fn unavailable(text: impl Into<String>) -> Self {
        Self::new(ErrorCode::Unavailable, text)
    }

    /// An error with the default message of `code`.
    pub fn default_of(code: ErrorCode) -> Self {
        Self::new(code, messages::default_text(code))
    }

    /// Names the setting if the body of a call or fire was too large.
    pub(crate) fn of_payload(self) -> Self {
        if self.code == ErrorCode::TooLarge { self.followed_by(protocol::limits::PAYLOAD_HINT) } else { self }
    }

    pub fn followed_by(self, sentence: &str) -> Self {
        Self { text: format!("{} {sentence}", self.text), ..self }
    }

    pub(crate) fn activation(&self) -> Option<ActivationId> {
        self.activation
    }

    pub fn code(&self) -> ErrorCode {
        self.code
    }

    pub fn into_text(self) -> String {
        self.text
    }

    pub fn respond(&self, transaction: &TransactionId) -> HttpResponse {
        let mut response = respond::error(status(self.code), &self.text, transaction);
        if self.code == ErrorCode::Unauthenticated {
            respond::challenge(&mut response);
        }
        if let Some(id) = self.activation {
            respond::name_activation(&mut response, &id);
        }
        response
    }

    /// A raw HTTP response that closes the connection, for errors without a parsed request.
    pub fn alone(&self) -> Vec<u8> {
        let transaction = new_transaction_id();
        let mut body = ObjectWriter::new(String::new());
        body.string("error", &self.text);
        body.string("code", &transaction.0);
        let body = body.finish();
        let (status, length, id) = (status(self.code), body.len(), &transaction.0);
        format!(
            "HTTP/1.1 {status}\r\ncontent-length: {length}\r\nconnection: close\r\ncontent-type: application/json\r\n\
             x-request-id: {id}\r\n\r\n{body}"
        )
        .into_bytes()
    }
}

impl From<EntityError> for ApiError {
    fn from(error: EntityError) -> Self {
        match error.code() {
            ErrorCode::Internal => tracing::error!(%error, "request failed"),
            ErrorCode::Unavailable => {
                tracing::warn!(%error, "request rejected: service unavailable")
            }
            _ => {}
        }
        Self::new(error.code(), error.text())
    }
}

impl From<ProposeError> for ApiError {
    fn from(error: ProposeError) -> Self {
        EntityError::from(error).into()
    }
}

impl From<AuthError> for ApiError {
    fn from(error: AuthError) -> Self {
        Self::new(error.code(), error.message())
    }
}

impl From<Malformed> for ApiError {
    fn from(error: Malformed) -> Self {
        Self::malformed(error)
    }
}

impl From<ObjectError> for ApiError {
    fn from(error: ObjectError) -> Self {
        Self::malformed(error)
    }
}

impl From<ArgumentsError> for ApiError {
    fn from(error: ArgumentsError) -> Self {
        match error {
            ArgumentsError::Malformed(error) => error.into(),
            ArgumentsError::Final => Self::bad_request(messages::FINAL_PARAMETERS),
        }
    }
}

impl From<LevelTooLow> for ApiError {
    fn from(error: LevelTooLow) -> Self {
        EntityError::from(error).into()
    }
}

impl From<Throttled> for ApiError {
    fn from(error: Throttled) -> Self {
        Self::new(ErrorCode::TooManyRequests, error.to_string())
    }
}

impl From<FireError> for ApiError {
    fn from(error: FireError) -> Self {
        match error {
            FireError::Refused(error) => error.into(),
            FireError::Unconfirmed => Self::unavailable(error.to_string()),
        }
    }
}

impl From<InvocationError> for ApiError {
    fn from(error: InvocationError) -> Self {
        let code = match &error {
            InvocationError::BacklogFull { .. } | InvocationError::DelayedCallsFull { .. } => {
                ErrorCode::TooManyRequests
            }
            InvocationError::DeadLettersFull { .. } | InvocationError::Ordering(_) => ErrorCode::TooManyRequests,
            InvocationError::RefusedInput(_) => ErrorCode::BadRequest,
            InvocationError::Recursion | InvocationError::TooDeep { .. } => {
                return Self::loop_detected(error.to_string());
            }
            InvocationError::TooLarge => ErrorCode::TooLarge,
            InvocationError::Key(KeyRefusal::Repeated(_)) => ErrorCode::Conflict,
            InvocationError::Key(KeyRefusal::Mismatch(_)) => ErrorCode::Unprocessable,
            InvocationError::Key(KeyRefusal::TooManyKeys { .. }) => ErrorCode::TooManyRequests,
            InvocationError::Overloaded
            | InvocationError::NoMemory(_)
            | InvocationError::SentBack
            | InvocationError::NoSpace
            | InvocationError::OverDiskShare
            | InvocationError::RecordsWait
            | InvocationError::NotRecorded(_)
            | InvocationError::StillRunning(_)
            | InvocationError::Stopping => ErrorCode::Unavailable,
        };
        let activation = match &error {
            InvocationError::StillRunning(id) | InvocationError::Key(KeyRefusal::Mismatch(id)) => Some(*id),
            _ => None,
        };
        let text = match &error {
            // The reason is logged, not sent to the client.
            InvocationError::NotRecorded(reason) => {
                tracing::warn!(reason, "failed to record activation");
                messages::NOT_RECORDED.to_owned()
            }
            told => told.to_string(),
        };
        Self { activation, ..Self::new(code, text) }
    }
}

#[cfg(test)]
mod tests {
    use actix_web::body::to_bytes;

    use super::*;

    #[test]
    fn every_code_has_a_status_and_a_text_of_its_own() {
        let statuses: std::collections::HashSet<StatusCode> = ErrorCode::ALL.map(status).into_iter().collect();
        assert_eq!(statuses.len(), ErrorCode::ALL.len());
        let texts: std::collections::HashSet<&str> = ErrorCode::ALL.map(messages::default_text).into_iter().collect();
        assert_eq!(texts.len(), ErrorCode::ALL.len());
    }

    #[actix_rt::test]
    async fn the_body_names_the_transaction_as_text() {
        let transaction = TransactionId("t1".into());
        let response = ApiError::from(AuthError::Invalid).respond(&transaction);
        assert_eq!(response.status(), StatusCode::UNAUTHORIZED);
        assert_eq!(
            response.headers().get("www-authenticate").unwrap(),
            r#"Basic realm="OpenWhisk secure realm",charset=UTF-8"#
        );
        assert_eq!(response.headers().get("content-type").unwrap(), "application/json");
        let body = to_bytes(response.into_body()).await.unwrap();
        assert_eq!(body, r#"{"error":"The supplied authentication is invalid","code":"t1"}"#);
    }

    #[test]
    fn an_activation_that_goes_on_is_named() {
        let id = ActivationId::from_bytes([1; 16]);
        let response = ApiError::from(InvocationError::StillRunning(id)).respond(&TransactionId("t".into()));
        assert_eq!(response.status(), StatusCode::SERVICE_UNAVAILABLE);
        assert_eq!(response.headers().get("x-openwhisk-activation-id").unwrap(), &id.to_string());
    }
}
