//! Reads the files that users write.

use std::{io::Read, path::Path};

pub use whisp_base::text::{InvalidText, decode, decode_code, decode_list, scan};

use crate::{Error, platform};

/// Reads a file, or a pipe such as `/dev/stdin`.
///
/// # Errors
/// [`Error::Usage`] if it is unreadable or longer than `max_bytes`.
pub fn read_bytes(path: &Path, max_bytes: u64) -> Result<Vec<u8>, Error> {
    let bytes = read_prefix(path, max_bytes + 1)?;
    check_size(path, &bytes, max_bytes)?;
    Ok(bytes)
}

/// The first `length` bytes of a file, or all of a shorter one.
pub(crate) fn read_prefix(path: &Path, length: u64) -> Result<Vec<u8>, Error> {
    let mut bytes = Vec::new();
    let read = platform::open_input(path).and_then(|file| file.take(length).read_to_end(&mut bytes));
    read.map_err(|error| Error::unreadable(path, &error))?;
    Ok(bytes)
}

pub(crate) fn check_size(path: &Path, bytes: &[u8], max_bytes: u64) -> Result<(), Error> {
    if bytes.len() as u64 > max_bytes {
        return Err(Error::Usage(format!("File '{}' exceeds the limit of {} MB", path.display(), max_bytes >> 20)));
    }
    Ok(())
}

/// Reads a text file; see [`decode`].
///
/// # Errors
/// [`Error::Usage`] if it is unreadable, longer than `max_bytes`, or not text.
pub fn read(path: &Path, max_bytes: u64) -> Result<String, Error> {
    decode(&read_bytes(path, max_bytes)?).map_err(|error| invalid(path, error))
}

/// Like [`read`], with [`decode_list`].
pub fn read_list(path: &Path, max_bytes: u64) -> Result<String, Error> {
    decode_list(&read_bytes(path, max_bytes)?).map_err(|error| invalid(path, error))
}

/// Reads a file that is only searched; see [`scan`].
///
/// # Errors
/// [`Error::Usage`] if it is unreadable or longer than `max_bytes`.
pub fn read_to_search(path: &Path, max_bytes: u64) -> Result<String, Error> {
    Ok(scan(&read_bytes(path, max_bytes)?))
}

fn invalid(path: &Path, error: InvalidText) -> Error {
    Error::Usage(format!("File '{}': {error}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_endless_file_hits_the_limit() {
        let error = read_bytes(Path::new("/dev/zero"), 1 << 20).unwrap_err();
        assert_eq!(error.to_string(), "File '/dev/zero' exceeds the limit of 1 MB");
    }
}
