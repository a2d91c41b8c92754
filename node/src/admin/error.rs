//! Error responses of the admin API.

use actix_web::{HttpResponse, ResponseError, http::StatusCode};
use whisp_cluster::raft::ProposeError;
use whisp_entities::{
    EntityError,
    auth::{AdminTokenError, UserError},
};
use whisp_gateway::GatewayError;
use whisp_records::usage::UsageError;
use whisp_tls::TlsError;

use super::{NodesError, Refusal};

/// A failed admin request: 400 if the caller is at fault, otherwise 503.
#[derive(Debug, thiserror::Error)]
#[error("{text}")]
pub(crate) struct AdminError {
    is_client_error: bool,
    text: String,
}

impl AdminError {
    pub fn new(is_client_error: bool, error: &impl ToString) -> Self {
        Self { is_client_error, text: error.to_string() }
    }

    pub fn refused(text: String) -> Self {
        Self { is_client_error: true, text }
    }
}

impl ResponseError for AdminError {
    fn status_code(&self) -> StatusCode {
        if self.is_client_error { StatusCode::BAD_REQUEST } else { StatusCode::SERVICE_UNAVAILABLE }
    }

    fn error_response(&self) -> HttpResponse {
        HttpResponse::build(self.status_code()).json(Refusal { error: self.text.clone() })
    }
}

impl From<UserError> for AdminError {
    fn from(error: UserError) -> Self {
        Self::new(error.is_askers(), &error)
    }
}

impl From<EntityError> for AdminError {
    fn from(error: EntityError) -> Self {
        Self::new(matches!(error, EntityError::Refused(..)), &error)
    }
}

impl From<ProposeError> for AdminError {
    fn from(error: ProposeError) -> Self {
        Self::new(false, &error)
    }
}

impl From<NodesError> for AdminError {
    fn from(error: NodesError) -> Self {
        Self::new(error.is_askers(), &error)
    }
}

impl From<AdminTokenError> for AdminError {
    fn from(error: AdminTokenError) -> Self {
        Self::new(error.is_refusal(), &error)
    }
}

impl From<TlsError> for AdminError {
    fn from(error: TlsError) -> Self {
        Self::new(error.is_refusal(), &error)
    }
}

impl From<GatewayError> for AdminError {
    fn from(error: GatewayError) -> Self {
        Self::new(matches!(error, GatewayError::Refused(_)), &error)
    }
}

impl From<UsageError> for AdminError {
    fn from(error: UsageError) -> Self {
        Self::new(matches!(error, UsageError::Invalid(_)), &error)
    }
}
