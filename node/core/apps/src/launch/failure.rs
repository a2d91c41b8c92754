//! Why a server, task or worker has failed, in words for the app's owner.

use protocol::messages;
use serde::{Deserialize, Serialize};
use whisp_containers::backend::CreateError;
use whisp_entities::resolved::ResolvedAction;

/// Why a request got no response from its app.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failure {
    pub kind: FailureKind,
    /// A sentence for the app's owner. Clients must not see it.
    pub cause: String,
    /// The last lines of a server that did not start.
    pub output: Vec<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum FailureKind {
    /// There is no such app, or its user is gone.
    NotFound,
    /// The platform could not pass the request on.
    Unavailable,
    DidNotStart,
    /// The app closed the connection, or sent something other than HTTP.
    Crashed,
    TimedOut,
}

impl Failure {
    pub fn new(kind: FailureKind, cause: impl Into<String>) -> Self {
        Self { kind, cause: cause.into(), output: Vec::new() }
    }

    pub(crate) fn unavailable(cause: impl ToString) -> Self {
        Self::new(FailureKind::Unavailable, cause.to_string())
    }

    /// Logs the platform's errors, whose text may name the node's paths.
    pub(crate) fn of_start(action: &ResolvedAction, error: CreateError) -> Self {
        match error {
            CreateError::Developer(cause) => Self::new(FailureKind::DidNotStart, cause),
            reason => {
                tracing::error!(app = action.full_name, %reason, "failed to start app container");
                match reason {
                    CreateError::NeedsCache => Self::unavailable(reason),
                    _ => Self::unavailable(messages::RESOURCE_PROVISION_ERROR),
                }
            }
        }
    }
}
