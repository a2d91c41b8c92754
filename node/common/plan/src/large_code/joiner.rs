//! Joins the parts of a version's code into one ordinary zip.

use std::{
    collections::HashSet,
    io::{self, Read, Seek, Write},
};

use protocol::large_file::CodeFile;
use zip::{ZipArchive, ZipWriter};

use super::{LIST_ENTRY, needs_zip64, uncompressed};

/// Longest link target that Linux accepts, in bytes.
const MAX_LINK: u64 = 4095;

/// Of several entries with one name, it keeps the first. It neither compresses nor decompresses files.
pub struct ZipJoiner<W: Write + Seek> {
    zip: ZipWriter<W>,
    names: HashSet<String>,
}

impl<W: Write + Seek> ZipJoiner<W> {
    pub fn new(output: W) -> Self {
        Self { zip: ZipWriter::new(output), names: [LIST_ENTRY.to_owned()].into() }
    }

    /// Adds the entries of `archive`, which has `size` bytes.
    pub fn add_archive(&mut self, mut archive: ZipArchive<impl Read + Seek>, size: u64) -> io::Result<()> {
        let mut unclaimed = size;
        for index in 0..archive.len() {
            let entry = archive.by_index_raw(index)?;
            let name = entry.name()?.into_owned();
            let left = unclaimed.checked_sub(entry.compressed_size());
            unclaimed = left.ok_or_else(|| io::Error::other("the archive has overlapping entries"))?;
            drop(entry);
            if self.claim(&name) {
                copy_entry(&mut archive, index, &name, &mut self.zip)?;
            }
        }
        Ok(())
    }

    /// Returns where to write the content, unless the zip has that name already.
    pub fn start_file(&mut self, file: &CodeFile) -> io::Result<Option<&mut ZipWriter<W>>> {
        if !self.claim(&file.path) {
            return Ok(None);
        }
        let options = uncompressed(if file.executable { 0o755 } else { 0o644 });
        self.zip.start_file(&file.path, options.large_file(needs_zip64(file.content.size)))?;
        Ok(Some(&mut self.zip))
    }

    pub fn add_link(&mut self, name: &str, target: &str) -> io::Result<()> {
        if self.claim(name) {
            self.zip.add_symlink(name, target, uncompressed(0o777))?;
        }
        Ok(())
    }

    pub fn finish(self) -> io::Result<W> {
        Ok(self.zip.finish()?)
    }

    fn claim(&mut self, name: &str) -> bool {
        self.names.insert(name.trim_end_matches('/').to_owned())
    }
}

/// Copies an entry of `archive` to `zip` as `name`.
pub fn copy_entry(
    archive: &mut ZipArchive<impl Read + Seek>,
    index: usize,
    name: &str,
    zip: &mut ZipWriter<impl Write + Seek>,
) -> io::Result<()> {
    let entry = archive.by_index_raw(index)?;
    // A raw copy keeps the permissions, but makes every entry a regular file.
    if entry.is_dir() {
        zip.add_directory(name, uncompressed(0o755))?;
    } else if entry.is_symlink() {
        drop(entry);
        let target = io::read_to_string(archive.by_index(index)?.take(MAX_LINK))?;
        zip.add_symlink(name, target, uncompressed(0o777))?;
    } else {
        zip.raw_copy_file_rename(entry, name)?;
    }
    Ok(())
}
