//! The failures of a container's creation that another attempt can avoid.

use super::EngineError;
use crate::backend::CreateError;

pub(super) enum CreateFailure {
    /// The image lacks the program of the entrypoint that was to replace its own.
    ProgramNotFound,
    /// The engine cannot see a directory that was to be mounted.
    UnknownBindSource(EngineError),
    Other(CreateError),
}

impl From<CreateError> for CreateFailure {
    fn from(error: CreateError) -> Self {
        Self::Other(error)
    }
}

impl From<CreateFailure> for CreateError {
    fn from(failure: CreateFailure) -> Self {
        match failure {
            CreateFailure::ProgramNotFound => {
                Self::Developer("The command's program is not in the app's image.".to_owned())
            }
            CreateFailure::UnknownBindSource(error) => Self::Platform(error.to_string()),
            CreateFailure::Other(error) => error,
        }
    }
}
