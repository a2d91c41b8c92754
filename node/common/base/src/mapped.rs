//! [`Bytes`] that stay on disk. The kernel reads their pages on demand, and drops them when it needs the memory.

use std::{
    fs::{self, File},
    io,
    os::{fd::AsRawFd, unix::fs::OpenOptionsExt},
    path::Path,
};

use bytes::Bytes;

/// Code up to this size is kept in memory instead.
pub const MAX_IN_MEMORY: u64 = 8 << 20;

/// The content of `file`, which must not be empty. Reading it may wait for the disk.
///
/// # Safety
/// Nothing may write to the file or truncate it while the bytes exist. It may be removed or replaced.
///
/// # Errors
/// If it cannot be mapped.
pub unsafe fn map(file: &File) -> io::Result<Bytes> {
    let length = usize::try_from(file.metadata()?.len()).map_err(io::Error::other)?;
    // SAFETY: the kernel chooses an unused address.
    let start =
        unsafe { libc::mmap(std::ptr::null_mut(), length, libc::PROT_READ, libc::MAP_PRIVATE, file.as_raw_fd(), 0) };
    if start == libc::MAP_FAILED {
        return Err(io::Error::last_os_error());
    }
    Ok(Bytes::from_owner(Mapping { start, length }))
}

/// Creates a file that is only briefly at `path`. Not every file system has `O_TMPFILE`.
///
/// # Errors
/// If `path` exists or cannot be created.
pub fn create_unnamed(path: &Path) -> io::Result<File> {
    let file = File::options().read(true).write(true).create_new(true).mode(0o600).open(path)?;
    fs::remove_file(path).map(|()| file)
}

struct Mapping {
    start: *mut libc::c_void,
    length: usize,
}

// SAFETY: the mapping is read-only, and belongs to no thread.
unsafe impl Send for Mapping {}

impl AsRef<[u8]> for Mapping {
    fn as_ref(&self) -> &[u8] {
        // SAFETY: the range is mapped until `drop`, and the caller of `map` keeps it unchanged.
        unsafe { std::slice::from_raw_parts(self.start.cast(), self.length) }
    }
}

impl Drop for Mapping {
    fn drop(&mut self) {
        // SAFETY: no slice outlives `self`.
        unsafe { libc::munmap(self.start, self.length) };
    }
}
