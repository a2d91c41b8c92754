//! How a process of an app has ended.

use std::fmt;

/// What a shell reports after SIGKILL.
pub(crate) const KILLED: i32 = 137;

/// Displays as a predicate: "exited with code 1".
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ProcessExit {
    /// After a signal, 128 plus its number.
    Code(i32),
    OutOfMemory,
    /// The node has lost the process, for the reason in this predicate.
    Lost(&'static str),
}

impl ProcessExit {
    pub(crate) const REMOVED: Self = Self::Lost("was removed");

    pub fn code(&self) -> Option<i32> {
        match self {
            Self::Code(code) => Some(*code),
            Self::OutOfMemory => Some(KILLED),
            Self::Lost(_) => None,
        }
    }
}

impl fmt::Display for ProcessExit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Code(code) => write!(f, "exited with code {code}"),
            Self::OutOfMemory => f.write_str("exceeded its memory limit"),
            Self::Lost(reason) => f.write_str(reason),
        }
    }
}
