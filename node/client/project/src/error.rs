//! Why a project command failed.

use std::{fmt::Display, io, path::Path};

use whisp_client::output;

use crate::problem::{Problem, one_line};

/// Problems beyond this number are only counted.
const MAX_SHOWN: usize = 100;

/// A failure, as text that is ready to print.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The project is invalid, and nothing was changed.
    #[error("{}", describe(.0))]
    Invalid(Vec<Problem>),
    #[error(transparent)]
    Client(#[from] whisp_client::Error),
    /// Any other failure, with its cause and the next step.
    #[error("{0}")]
    Failed(String),
}

impl Error {
    /// "cannot `what` `path`: `error`".
    pub fn io(what: impl Display, path: impl AsRef<Path>, error: io::Error) -> Self {
        Self::Failed(one_line(&format!("cannot {what} `{}`: {error}", path.as_ref().display())))
    }

    /// Puts `problems` in the order of their files and lines.
    pub(crate) fn invalid(mut problems: Vec<Problem>) -> Self {
        problems.sort();
        problems.dedup();
        Self::Invalid(problems)
    }

    /// The client's exit code if a request failed, and otherwise 1.
    pub fn exit_code(&self) -> u8 {
        match self {
            Self::Client(error) => error.exit_code(),
            _ => 1,
        }
    }

    /// Prints the error on stderr, with each problem on its own line.
    pub fn report(&self) {
        if let Self::Client(error) = self {
            return error.report();
        }
        let text = self.to_string();
        let mut lines = text.lines();
        output::error(lines.next().unwrap_or_default());
        lines.for_each(|line| output::stderr_line(&output::advice(line)));
    }
}

fn describe(problems: &[Problem]) -> String {
    if let [only] = problems {
        return only.to_string();
    }
    let mut text = format!("the project has {} problems, so nothing was changed:", problems.len());
    text.extend(problems.iter().take(MAX_SHOWN).map(|problem| format!("\n{problem}")));
    if problems.len() > MAX_SHOWN {
        text.push_str(&format!("\nand {} more", problems.len() - MAX_SHOWN));
    }
    text
}
