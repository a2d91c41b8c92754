//! The admin API for holders of an admin token. `api/whisp/remote_admin.rs` connects it to the API listeners.

use std::net::IpAddr;

use actix_http::{Payload, Request};
use actix_service::{IntoServiceFactory, Service, ServiceFactory};
use actix_web::{
    HttpMessage, HttpRequest, HttpResponse,
    dev::AppConfig,
    http::{StatusCode, header::CONTENT_TYPE},
    web::Bytes,
};
use whisp_base::clock;
use whisp_entities::auth::{AdminTokens, FailedLogins};

pub(crate) use super::audit::Caller;
use super::{AdminState, audit};

/// Invalid tokens per client address and minute. Further ones get 429 and are not logged.
const FAILURES_PER_MINUTE: u32 = 10;

pub(crate) struct Remote {
    admin: AdminState,
    tokens: AdminTokens,
    failures: FailedLogins,
    actions_use_loopback: bool,
}

/// Why a caller is not admitted.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Denied {
    #[error("An admin token is required, as `Authorization: Bearer TOKEN`.")]
    NoToken,
    #[error("The admin token is invalid, expired or revoked.")]
    InvalidToken,
    #[error("The admin token is invalid, expired or revoked, and too many attempts from this address have failed.")]
    TooManyFailures,
    #[error(
        "This node cannot reach a quorum, so it cannot verify admin tokens. Start or reconnect a majority of the nodes; \
         `whisp status` on the node's host names those that are missing."
    )]
    Unavailable,
}

impl Remote {
    /// `actions_use_loopback`: connections from actions look like local ones, as they do through pasta.
    pub fn new(admin: AdminState, actions_use_loopback: bool) -> Self {
        let (tokens, failures) = (super::tokens::of(&admin), FailedLogins::new(FAILURES_PER_MINUTE));
        Self { admin, tokens, failures, actions_use_loopback }
    }

    pub fn actions_use_loopback(&self) -> bool {
        self.actions_use_loopback
    }

    /// Verifies an `Authorization` header. A valid token is accepted whatever failed before, so that no one can lock
    /// the operator out; its length prevents guessing.
    pub async fn authenticate(&self, header: Option<&str>, client: IpAddr) -> Result<Caller, Denied> {
        let bearer = header.and_then(|header| header.split_once(' ')).filter(|it| it.0.eq_ignore_ascii_case("bearer"));
        let (_, token) = bearer.ok_or(Denied::NoToken)?;
        match self.tokens.verify(token.trim()).await {
            Ok(Some(name)) => Ok(Caller::remote(&name, client)),
            Ok(None) if self.failures.failed(client, clock::unix_ms()) => Err(Denied::TooManyFailures),
            Ok(None) => {
                audit::invalid_token(client);
                Err(Denied::InvalidToken)
            }
            Err(error) => {
                tracing::debug!(%error, "failed to verify an admin token");
                Err(Denied::Unavailable)
            }
        }
    }

    /// Serves `route` with the method and content type of `outer`. `None` if there is no such route.
    pub async fn call(&self, caller: Caller, outer: &HttpRequest, route: &str, body: Bytes) -> Option<HttpResponse> {
        let mut request: Request = Request::with_payload(Payload::from(body));
        request.head_mut().method = outer.method().clone();
        request.head_mut().uri = route.parse().ok()?;
        if let Some(content_type) = outer.headers().get(CONTENT_TYPE) {
            request.headers_mut().insert(CONTENT_TYPE, content_type.clone());
        }
        request.extensions_mut().insert(caller);
        // Admin requests are rare, so building the router for each keeps it out of every worker and the request path.
        let service = super::app(&self.admin).into_factory().new_service(AppConfig::default()).await.ok()?;
        let mut response = match service.call(request).await {
            Ok(response) => response.into_parts().1,
            Err(error) => error.error_response(),
        };
        // A stream on a connection that stays open needs chunks.
        response.head_mut().no_chunking(false);
        let is_unrouted = response.status() == StatusCode::NOT_FOUND && !response.headers().contains_key(CONTENT_TYPE);
        (!is_unrouted).then_some(response)
    }
}
