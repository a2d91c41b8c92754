//! Holds the archives that go into jobs and come out of them. Large ones are unnamed files in the data directory.

use std::{
    fs::File,
    io::{self, Read, Seek, Write},
    path::PathBuf,
};

use bytes::Bytes;
use protocol::ByteSize;
use rustix::fs::MemfdFlags;
use whisp_base::mapped::{self, MAX_IN_MEMORY};

/// What is written between two checks of the free space.
const STEP_BYTES: u64 = 8 << 20;

/// All methods block. They fail with [`io::ErrorKind::StorageFull`] instead of using the reserve.
#[derive(Clone)]
pub(in super::super) struct Spool {
    pub directory: PathBuf,
    /// Free space that results leave to the store.
    pub reserve: ByteSize,
    /// Likewise for copies of archives, without which containers cannot start.
    pub start_reserve: ByteSize,
}

impl Spool {
    /// A seekable copy of `archive`. A sandbox never gets the blob's own file.
    pub fn copy_of(&self, archive: &[u8]) -> io::Result<File> {
        let mut file = if archive.len() as u64 <= MAX_IN_MEMORY {
            File::from(rustix::fs::memfd_create("archive", MemfdFlags::CLOEXEC)?)
        } else {
            self.file_for(archive.len() as u64)?
        };
        file.write_all(archive)?;
        file.rewind()?;
        Ok(file)
    }

    /// An empty file for the copy of an archive of `size` bytes.
    pub fn file_for(&self, size: u64) -> io::Result<File> {
        self.check_room(size, self.start_reserve)?;
        self.create()
    }

    /// Reads a job's `result` to its end, and leaves room for the blob that it will become.
    pub fn receive(&self, mut result: impl Read) -> io::Result<Bytes> {
        let mut start = Vec::new();
        if result.by_ref().take(MAX_IN_MEMORY + 1).read_to_end(&mut start)? as u64 <= MAX_IN_MEMORY {
            return Ok(start.into());
        }
        let mut result = start.as_slice().chain(result);
        let mut file = self.create()?;
        loop {
            self.check_room(file.stream_position()? + STEP_BYTES, self.reserve)?;
            if io::copy(&mut result.by_ref().take(STEP_BYTES), &mut file)? == 0 {
                // SAFETY: the file has no name and no other descriptor.
                return unsafe { mapped::map(&file) };
            }
        }
    }

    fn create(&self) -> io::Result<File> {
        mapped::create_unnamed(&self.directory.join(format!("spool-{:016x}", rand::random::<u64>())))
    }

    fn check_room(&self, bytes: u64, reserve: ByteSize) -> io::Result<()> {
        let disk = rustix::fs::statvfs(&self.directory)?;
        let room = disk.f_bavail.saturating_mul(disk.f_frsize).saturating_sub(reserve.bytes());
        if bytes <= room { Ok(()) } else { Err(io::ErrorKind::StorageFull.into()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_large_archives_need_the_disk_and_none_leaves_a_file() {
        let directory = tempfile::tempdir().unwrap();
        let spool = Spool { directory: directory.path().to_owned(), reserve: ByteSize(0), start_reserve: ByteSize(0) };
        let full = Spool { reserve: ByteSize(u64::MAX), start_reserve: ByteSize(u64::MAX), ..spool.clone() };
        let content = b"0123456".repeat(3 << 20);
        for size in [0, MAX_IN_MEMORY, MAX_IN_MEMORY + 1, content.len() as u64] {
            let archive = &content[..size as usize];
            assert!(spool.receive(spool.copy_of(archive).unwrap()).unwrap() == archive, "{size}");
            let refusal = (size > MAX_IN_MEMORY).then_some(io::ErrorKind::StorageFull);
            assert_eq!(full.receive(archive).err().map(|error| error.kind()), refusal);
            assert_eq!(full.copy_of(archive).err().map(|error| error.kind()), refusal);
        }
        assert_eq!(directory.path().read_dir().unwrap().count(), 0);
    }
}
