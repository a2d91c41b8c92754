//! Why unpacking failed, in words for the action's author.

use std::{fmt, io};

use super::UnpackError;

/// Characters of an entry's name or a decoder's message that an error shows.
const MAX_QUOTED: usize = 200;

/// The detailed form of [`UnpackError`], whose variants are public and therefore fixed.
#[derive(Debug, thiserror::Error)]
pub enum Failure {
    #[error("archive entry `{0}` is outside of the action's folder")]
    Outside(String),
    #[error("archive entry `{0}` is a hard link to a file that is not in the archive")]
    HardLink(String),
    #[error("archive entry `{0}` is a special file")]
    Special(String),
    #[error("archive entry `{name}` {problem}")]
    Entry { name: String, problem: String },
    #[error("the archive exceeds the limit of {0}")]
    Exceeds(Limit),
    #[error("the archive is corrupt: {0}")]
    Corrupt(String),
    #[error("cannot read the archive: {0}")]
    Read(io::Error),
    #[error("cannot write `{path}`: {source}")]
    Write { path: String, source: io::Error },
}

/// A limit and its value.
#[derive(Debug, Clone, Copy)]
pub enum Limit {
    Bytes(u64),
    Entries(u64),
    Depth(usize),
    /// Bytes of the tar headers of one entry.
    Headers(u64),
}

impl Failure {
    pub(super) fn entry(name: &[u8], problem: impl Into<String>) -> Self {
        Self::Entry { name: quote(name), problem: problem.into() }
    }

    pub(super) fn corrupt(error: impl fmt::Display) -> Self {
        Self::Corrupt(quote(error.to_string().as_bytes()))
    }

    pub(super) fn corrupt_entry(name: &[u8], error: impl fmt::Display) -> Self {
        Self::Corrupt(format!("`{}`: {}", quote(name), quote(error.to_string().as_bytes())))
    }

    /// A failed file system call. Errors that the entry itself causes would recur on a retry, so they blame the archive.
    pub(super) fn write(path: &[u8], error: impl Into<io::Error>) -> Self {
        let source = error.into();
        match source.raw_os_error() {
            Some(libc::EISDIR) => Self::entry(path, "is both a directory and a file or link"),
            Some(libc::ENAMETOOLONG | libc::EILSEQ | libc::EINVAL | libc::EMLINK) => {
                Self::entry(path, format!("cannot be created: {source}"))
            }
            _ => Self::Write { path: quote(path), source },
        }
    }

    /// Whether the machine failed rather than the archive.
    pub(crate) fn is_io_error(&self) -> bool {
        matches!(self, Self::Read(_) | Self::Write { .. })
    }
}

impl From<Failure> for UnpackError {
    fn from(failure: Failure) -> Self {
        match failure {
            Failure::Outside(name) => Self::Outside(name),
            Failure::HardLink(name) => Self::Link(name),
            Failure::Special(name) => Self::Special(name),
            Failure::Exceeds(Limit::Bytes(_) | Limit::Headers(_)) => Self::TooMuch("the allowed number of bytes"),
            Failure::Exceeds(Limit::Entries(_)) => Self::TooMuch("the allowed number of files"),
            Failure::Exceeds(Limit::Depth(_)) => Self::TooMuch("the allowed depth of folders"),
            Failure::Corrupt(reason) => Self::Broken(reason),
            Failure::Entry { .. } | Failure::Read(_) => Self::Broken(failure.to_string()),
            Failure::Write { path, source } => Self::Write { path, source },
        }
    }
}

impl fmt::Display for Limit {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::Bytes(bytes) => write!(formatter, "{} when unpacked{}", size(bytes), super::setting_of(bytes)),
            Self::Entries(entries) => write!(formatter, "{} entries (files, links and directories)", grouped(entries)),
            Self::Depth(depth) => write!(formatter, "{depth} directory levels"),
            Self::Headers(bytes) => write!(formatter, "{} of tar headers per entry", size(bytes)),
        }
    }
}

/// `bytes` in the largest binary unit that divides it.
fn size(bytes: u64) -> String {
    let unit = [(30, "GiB"), (20, "MiB"), (10, "KiB")].into_iter().find(|(shift, _)| bytes.is_multiple_of(1 << shift));
    let (shift, name) = unit.unwrap_or((0, "bytes"));
    format!("{} {name}", grouped(bytes >> shift))
}

/// `number` with thousands separators.
fn grouped(number: u64) -> String {
    if number < 1000 { number.to_string() } else { format!("{},{:03}", grouped(number / 1000), number % 1000) }
}

/// Untrusted text as one short line.
pub(super) fn quote(bytes: &[u8]) -> String {
    let text = String::from_utf8_lossy(bytes);
    let mut characters = text.chars().map(|character| if character.is_control() { '?' } else { character });
    let mut quoted: String = characters.by_ref().take(MAX_QUOTED).collect();
    if characters.next().is_some() {
        quoted.push_str("...");
    }
    quoted
}
