//! Unpacks action archives for every runtime. `whisp unpack zip|tar.gz FOLDER` runs inside a sandbox, so a bug here
//! gives an archive no more than the sandbox's privileges.
//!
//! | File | Job |
//! | --- | --- |
//! | `archive/input.rs` | buffers the archive and records I/O errors |
//! | `archive/zip_reader.rs`, `archive/tar_reader.rs` | decode the entries of each format |
//! | `archive/destination.rs` | creates files, directories and links within the limits |
//! | `archive/listing.rs` | lists a directory of a zip in the node itself, for static files |
//! | `archive/measure.rs` | compares an archive with the limits in the node itself, before it is stored |
//! | `archive/failure.rs` | error messages, and whether the archive or the machine is at fault |
//!
//! Symbolic links are created with any target but never followed. Leading slashes are dropped, and the last of several
//! entries with one name wins. Names that climb out with `..`, entries below a link, and special files are rejected.

mod destination;
mod failure;
mod input;
pub mod listing;
pub mod measure;
mod tar_reader;
mod zip_reader;

use std::{
    fs::File,
    io::{self, Read, Seek},
    os::fd::AsFd,
    path::Path,
    process::ExitCode,
};

use self::{
    destination::Destination,
    failure::{Failure, Limit},
    input::Input,
};

/// Exit code of `whisp unpack` for an archive that is corrupt, unsupported or too large.
pub(crate) const EXIT_BAD_ARCHIVE: u8 = 1;
/// Exit code of `whisp unpack` for a failure of the machine, such as a full disk. A retry may succeed.
pub const EXIT_IO_ERROR: u8 = 3;

/// What one archive may unpack to.
#[derive(Debug, Clone, Copy)]
pub struct Limits {
    /// Total size of file contents and link targets.
    pub bytes: u64,
    /// Files, links and directories, including directories that only appear in the names of other entries.
    pub entries: u64,
    /// Components of a path.
    pub depth: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Self { bytes: 1 << 30, entries: 100_000, depth: 100 }
    }
}

/// Gives a job the node's setting `containers.max_code_size`, in bytes.
pub const MAX_BYTES_VARIABLE: &str = "WHISP_MAX_UNPACKED";

impl Limits {
    /// Those that the node has given this process. A launcher, or a node of an earlier release, gives none.
    pub(crate) fn of_job() -> Self {
        configured_bytes().map_or_else(Self::default, |bytes| Self { bytes, ..Self::default() })
    }
}

fn configured_bytes() -> Option<u64> {
    std::env::var(MAX_BYTES_VARIABLE).ok()?.parse().ok()
}

/// The end of a message about a limit of `bytes`, which names its setting if it has one.
pub(crate) fn setting_of(bytes: u64) -> &'static str {
    if configured_bytes() == Some(bytes) { " (containers.max_code_size)" } else { "" }
}

/// Formats that OpenWhisk's runtimes accept.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Format {
    Zip,
    TarGz,
}

impl Format {
    /// Detects the format from the magic bytes.
    pub fn of(bytes: &[u8]) -> Option<Self> {
        match bytes {
            // A zip starts with an entry, with the end record if it is empty, or with the marker of a split archive.
            [b'P', b'K', 3, 4, ..] | [b'P', b'K', 5, 6, ..] | [b'P', b'K', 7, 8, ..] => Some(Self::Zip),
            [0x1f, 0x8b, 8, ..] => Some(Self::TarGz),
            _ => None,
        }
    }
}

/// Why an archive was not unpacked.
#[derive(Debug, thiserror::Error)]
pub enum UnpackError {
    #[error("archive entry `{0}` is outside of the action's folder")]
    Outside(String),
    #[error("archive entry `{0}` is a hard link to a file that is not in the archive")]
    Link(String),
    #[error("archive entry `{0}` is a special file")]
    Special(String),
    #[error("the archive unpacks to more than {0}")]
    TooMuch(&'static str),
    #[error("the archive is corrupt: {0}")]
    Broken(String),
    #[error("cannot write `{path}`: {source}")]
    Write { path: String, source: io::Error },
}

/// `whisp unpack FORMAT FOLDER`: reads the archive from stdin and writes the reason for a failure to stderr.
///
/// Exits with 1 for a bad archive, 2 for bad arguments and 3 for a failure of the machine.
pub fn main(arguments: &[String]) -> ExitCode {
    let (format, folder) = match arguments {
        [format, folder] if format == "zip" => (Format::Zip, folder),
        [format, folder] if format == "tar.gz" => (Format::TarGz, folder),
        _ => {
            eprintln!("usage: whisp unpack zip|tar.gz FOLDER < ARCHIVE");
            return ExitCode::from(2);
        }
    };
    match extract_stdin(format, Path::new(folder), Limits::of_job()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            eprintln!("{failure}");
            ExitCode::from(if failure.is_io_error() { EXIT_IO_ERROR } else { EXIT_BAD_ARCHIVE })
        }
    }
}

/// Reads a regular file in place, from its start. A pipe is streamed, except that a zip is first read into memory
/// because its index is at the end.
fn extract_stdin(format: Format, folder: &Path, limits: Limits) -> Result<(), Failure> {
    let mut stdin = File::from(io::stdin().as_fd().try_clone_to_owned().map_err(Failure::Read)?);
    if stdin.metadata().map_err(Failure::Read)?.is_file() {
        stdin.rewind().map_err(Failure::Read)?;
    } else if format == Format::Zip {
        let mut bytes = Vec::new();
        stdin.take(limits.bytes + 1).read_to_end(&mut bytes).map_err(Failure::Read)?;
        if bytes.len() as u64 > limits.bytes {
            return Err(Failure::Exceeds(Limit::Bytes(limits.bytes)));
        }
        return extract(format, io::Cursor::new(bytes), folder, limits);
    }
    extract(format, stdin, folder, limits)
}

/// Unpacks `archive` into `folder`, which must exist and have no other writer.
///
/// # Errors
/// [`UnpackError`]; what was unpacked before remains.
pub fn unpack(format: Format, archive: impl Read + Seek, folder: &Path, limits: Limits) -> Result<(), UnpackError> {
    extract(format, archive, folder, limits).map_err(UnpackError::from)
}

/// Like [`unpack`], with more detailed errors. Only a zip needs `archive` to seek.
pub fn extract(format: Format, archive: impl Read + Seek, folder: &Path, limits: Limits) -> Result<(), Failure> {
    let mut destination = Destination::open(folder, limits)?;
    let mut input = Input::new(archive);
    let extracted = match format {
        Format::Zip => zip_reader::extract(&mut input, &mut destination),
        Format::TarGz => tar_reader::extract(&mut input, &mut destination),
    };
    // The decoders report a failed read as corruption.
    input.into_error().map_or(extracted, |error| Err(Failure::Read(error)))
}

#[cfg(test)]
mod tests;
