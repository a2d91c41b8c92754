//! Why a command failed, and its exit code.

use std::{fmt::Display, io, path::Path};

/// A failure, displayed as one line with the cause and, where there is one, the next step.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The host answered with an error status.
    #[error(transparent)]
    Api(#[from] ApiError),
    /// No response arrived.
    #[error("{0}")]
    Unreachable(String),
    /// An argument, or a file that it names, is invalid.
    #[error("{0}")]
    Usage(String),
    /// Flags contradict each other.
    #[error("{0}")]
    Conflict(String),
    #[error("{0}")]
    Failed(String),
    /// `cause`, and what was being done.
    #[error("{context}: {cause}")]
    Context { context: String, cause: Box<Error> },
    /// The command has printed the failure itself and exits with this code.
    #[error("the command failed with exit code {0}")]
    Reported(u8),
    /// The reader of stdout has gone, as with `| head`. The command stops and exits with 0.
    #[error("standard output was closed")]
    OutputClosed,
}

/// A response with an error status.
#[derive(Debug, thiserror::Error)]
#[error("{message}{}{}", wrap(" (code ", .code, ")"), wrap("; ", .hint, ""))]
pub struct ApiError {
    pub status: u16,
    /// The host's own text, without control characters. Only the program `whisp` rewords it.
    pub message: String,
    /// The transaction id, for finding the request in the host's log.
    pub code: Option<String>,
    /// The next step.
    pub hint: Option<String>,
}

fn wrap(before: &str, text: &Option<String>, after: &str) -> String {
    text.as_ref().map_or_else(String::new, |text| format!("{before}{text}{after}"))
}

impl Error {
    /// Prefixes the message with what was being done, such as `Unable to get action 'a'`. Keeps the exit code.
    #[must_use]
    pub fn context(self, context: impl Display) -> Self {
        Self::Context { context: context.to_string(), cause: Box::new(self) }
    }

    /// A file that the user named cannot be read.
    pub fn unreadable(path: &Path, error: &io::Error) -> Self {
        let path = crate::platform::simplified(path).display();
        Self::Usage(match error.kind() {
            io::ErrorKind::NotFound => format!("File '{path}' does not exist; check the path"),
            _ => format!("Unable to read '{path}': {error}"),
        })
    }

    /// The error without its context.
    pub fn root(&self) -> &Self {
        match self {
            Self::Context { cause, .. } => cause.root(),
            other => other,
        }
    }

    /// The host's response, if that is the cause.
    pub fn api(&self) -> Option<&ApiError> {
        match self.root() {
            Self::Api(error) => Some(error),
            _ => None,
        }
    }

    /// The HTTP status, if the host answered.
    pub fn status(&self) -> Option<u16> {
        self.api().map(|error| error.status)
    }

    /// Whether the host may lack the route or its feature level. An earlier release answers 403 for an unknown route, unless
    /// the key is an owner's.
    pub fn lacks_route(&self) -> bool {
        matches!(self.status(), Some(400 | 403..=405))
    }

    pub fn is_not_found(&self) -> bool {
        self.status() == Some(404)
    }

    /// The exit code of `wsk` for this failure. For an HTTP status that is its low byte: 404 gives 148.
    pub fn exit_code(&self) -> u8 {
        match self {
            Self::Api(error) => (error.status as u8).max(1),
            Self::Failed(_) => 1,
            Self::Usage(_) => 2,
            Self::Unreachable(_) => 3,
            Self::Conflict(_) => 149,
            Self::Context { cause, .. } => cause.exit_code(),
            Self::Reported(code) => *code,
            Self::OutputClosed => 0,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn context_keeps_the_status_and_the_exit_code() {
        for (status, exit_code) in [(400, 144), (401, 145), (404, 148), (409, 153), (502, 246), (512, 1)] {
            let api = ApiError { status, message: "No.".into(), code: Some("t1".into()), hint: Some("retry".into()) };
            let error = Error::from(api).context("Unable to get action 'a'");
            assert_eq!(error.to_string(), "Unable to get action 'a': No. (code t1); retry");
            assert_eq!((error.status(), error.exit_code()), (Some(status), exit_code));
        }
    }
}
