//! Writes the archives that leave a sandbox. Equal files give equal bytes.
//!
//! The first entry of an action's zip is the source itself, uncompressed, so that one blob holds both what runs and
//! what a client reads back.

use std::{
    fs::File,
    io::{self, Cursor, Read, Seek, Write},
    os::unix::fs::OpenOptionsExt,
    panic::resume_unwind,
    path::Path,
    thread,
};

use flate2::{Compression, write::GzEncoder};
use protocol::ByteSize;
use tar::{EntryType, Header};
use whisp_plan::large_code::needs_zip64;
use zip::{CompressionMethod, ZipArchive, ZipWriter, write::SimpleFileOptions};

use crate::{
    archive::{Limits, setting_of},
    files::{Entry, EntryKind},
};

/// The name of the first entry. It also marks unpacked code as built.
pub const SOURCE_ENTRY: &str = ".whisp-source";

/// Twice as fast as the default level, and a few percent larger.
const COMPRESSION_LEVEL: i64 = 3;
/// 1980-01-01 in Unix time, which is the date of [`SimpleFileOptions::DEFAULT`].
const ENTRY_DATE: u64 = 315_532_800;
const BUFFER_SIZE: usize = 256 << 10;
/// What one thread compresses at a time.
const BATCH_BYTES: u64 = 16 << 20;
const MAX_THREADS: usize = 4;

/// The source in `output`, the zip of a build, if it has `size` bytes.
pub fn source_in(output: &[u8], size: usize) -> Option<&[u8]> {
    // A local file header has the sizes of the data at 18, of the name at 26 and of the extra field at 28.
    let (header, rest) = output.split_first_chunk::<30>()?;
    let stored = u32::from_le_bytes([header[18], header[19], header[20], header[21]]);
    let [name, extra] = [26, 28].map(|at| usize::from(u16::from_le_bytes([header[at], header[at + 1]])));
    let is_source = stored as usize == size && rest.get(..name)? == SOURCE_ENTRY.as_bytes();
    rest.get(name + extra..)?.get(..size).filter(|_| is_source)
}

/// The message for an output that is larger than `max_output`.
pub fn exceeds_max_output(max_output: ByteSize) -> String {
    exceeds(&format!("{} MB zipped (builds.max_output)", max_output.as_mib()))
}

fn exceeds(limit: &str) -> String {
    format!(
        "the build's output exceeds {limit}; move what only the build needs to the development dependencies, or delete \
         it in the build command"
    )
}

pub(crate) struct ZipContents<'a> {
    pub root: &'a Path,
    pub entries: &'a [Entry],
    /// A dependency layer has none.
    pub source: Option<&'a [u8]>,
}

impl ZipContents<'_> {
    /// Refuses what a node could not unpack within `limits`.
    pub fn write(&self, output: impl Write + Seek, max_output: ByteSize, limits: Limits) -> io::Result<()> {
        self.check(limits)?;
        let mut zip = ZipWriter::new(io::BufWriter::with_capacity(BUFFER_SIZE, output));
        let options = SimpleFileOptions::DEFAULT;
        if let Some(source) = self.source {
            zip.start_file(
                SOURCE_ENTRY,
                options.compression_method(CompressionMethod::Stored).unix_permissions(0o644),
            )?;
            zip.write_all(source)?;
        }
        let too_large = || io::Error::other(exceeds_max_output(max_output));
        let threads = thread::available_parallelism().map_or(1, |cores| cores.get().min(MAX_THREADS));
        let mut size = 0;
        for batches in self.batches().chunks(threads) {
            for part in self.compress_in_parallel(batches)? {
                size += part.len() as u64;
                if size > max_output.bytes() {
                    return Err(too_large());
                }
                zip.merge_archive(ZipArchive::new(Cursor::new(part))?)?;
            }
        }
        let mut output = zip.finish()?;
        output.flush()?;
        if output.stream_position()? > max_output.bytes() { Err(too_large()) } else { Ok(()) }
    }

    pub fn check(&self, limits: Limits) -> io::Result<()> {
        self.exceeded(limits).map_or(Ok(()), |limit| Err(io::Error::other(exceeds(&limit))))
    }

    /// Writing a zip needs seeks, which a pipe lacks. The file is positioned at its start.
    pub fn to_temporary_file(&self, max_output: ByteSize) -> io::Result<File> {
        let mut zip = File::options().read(true).write(true).custom_flags(libc::O_TMPFILE).open(std::env::temp_dir())?;
        self.write(&mut zip, max_output, Limits::of_job())?;
        zip.rewind()?;
        Ok(zip)
    }

    /// The entries in runs of about [`BATCH_BYTES`].
    fn batches(&self) -> Vec<Vec<&Entry>> {
        let (mut batches, mut batch, mut size) = (Vec::new(), Vec::new(), 0);
        for entry in self.packed() {
            batch.push(entry);
            size += entry.size;
            if size >= BATCH_BYTES {
                batches.push(std::mem::take(&mut batch));
                size = 0;
            }
        }
        batches.push(batch);
        batches
    }

    /// A zip of each batch.
    fn compress_in_parallel(&self, batches: &[Vec<&Entry>]) -> io::Result<Vec<Vec<u8>>> {
        thread::scope(|scope| {
            let threads: Vec<_> = batches.iter().map(|batch| scope.spawn(|| self.compress(batch))).collect();
            threads.into_iter().map(|thread| thread.join().unwrap_or_else(|panic| resume_unwind(panic))).collect()
        })
    }

    fn compress(&self, batch: &[&Entry]) -> io::Result<Vec<u8>> {
        let mut zip = ZipWriter::new(Cursor::new(Vec::new()));
        for entry in batch {
            let name = text(&entry.path)?;
            let path = self.root.join(name);
            let options = SimpleFileOptions::DEFAULT.unix_permissions(entry.kind.mode());
            match entry.kind {
                EntryKind::Directory => zip.add_directory(name, options)?,
                EntryKind::Link => zip.add_symlink(name, text(&path.read_link()?)?, options)?,
                EntryKind::File | EntryKind::Executable => {
                    let options = options.large_file(needs_zip64(entry.size));
                    zip.start_file(name, options.compression_level(Some(COMPRESSION_LEVEL)))?;
                    let copied = File::open(&path).and_then(|mut file| io::copy(&mut file, &mut zip));
                    copied.map_err(|error| cannot_pack(entry, &error))?;
                }
            }
        }
        Ok(zip.finish()?.into_inner())
    }

    fn packed(&self) -> impl Iterator<Item = &Entry> {
        self.entries.iter().filter(|entry| !entry.path.starts_with(SOURCE_ENTRY))
    }

    /// The limit that the unpacked files would exceed.
    fn exceeded(&self, limits: Limits) -> Option<String> {
        let sizes = || self.packed().map(|entry| entry.size).chain(self.source.map(|source| source.len() as u64));
        if sizes().count() as u64 > limits.entries {
            Some(format!("{} files", limits.entries))
        } else if sizes().fold(0, u64::saturating_add) > limits.bytes {
            Some(format!("{} MB unpacked{}", limits.bytes >> 20, setting_of(limits.bytes)))
        } else if self.packed().any(|entry| entry.path.iter().count() > limits.depth) {
            Some(format!("{} levels of directories", limits.depth))
        } else {
            None
        }
    }
}

/// Streams `entries` of `root` as a tar.gz without compression, for an unpacker on the same machine.
pub(crate) fn write_tar(root: &Path, entries: &[Entry], output: impl Write) -> io::Result<()> {
    let gzip = GzEncoder::new(output, Compression::none());
    // A builder that is dropped finishes its archive, so only the exit code shows that it is complete.
    let mut tar = tar::Builder::new(io::BufWriter::with_capacity(BUFFER_SIZE, gzip));
    for entry in entries {
        append(&mut tar, root, entry).map_err(|error| cannot_pack(entry, &error))?;
    }
    tar.into_inner()?.into_inner().map_err(io::IntoInnerError::into_error)?.finish()?.flush()
}

fn append(tar: &mut tar::Builder<impl Write>, root: &Path, entry: &Entry) -> io::Result<()> {
    let path = root.join(&entry.path);
    let mut header = Header::new_gnu();
    header.set_mode(entry.kind.mode());
    header.set_mtime(ENTRY_DATE);
    header.set_size(0);
    match entry.kind {
        EntryKind::Directory => {
            header.set_entry_type(EntryType::Directory);
            tar.append_data(&mut header, &entry.path, io::empty())
        }
        EntryKind::Link => {
            header.set_entry_type(EntryType::Symlink);
            tar.append_link(&mut header, &entry.path, path.read_link()?)
        }
        EntryKind::File | EntryKind::Executable => {
            header.set_entry_type(EntryType::Regular);
            header.set_size(entry.size);
            tar.append_data(&mut header, &entry.path, File::open(path)?.take(entry.size))
        }
    }
}

pub(crate) fn cannot_pack(entry: &Entry, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("cannot pack {}: {error}", entry.path.display()))
}

pub(crate) fn text(path: &Path) -> io::Result<&str> {
    path.to_str().ok_or_else(|| io::Error::other(format!("the name {} is not UTF-8", path.display())))
}

#[cfg(test)]
mod tests {
    use std::{fs, os::unix::fs::PermissionsExt};

    use super::*;
    use crate::{
        archive::{self, Format},
        files,
    };

    fn project() -> tempfile::TempDir {
        let root = tempfile::tempdir().unwrap();
        fs::create_dir_all(root.path().join("bin/empty")).unwrap();
        fs::write(root.path().join("bin/tool"), "#!/bin/sh\n").unwrap();
        fs::set_permissions(root.path().join("bin/tool"), fs::Permissions::from_mode(0o700)).unwrap();
        std::os::unix::fs::symlink("bin/tool", root.path().join("link")).unwrap();
        fs::write(root.path().join(SOURCE_ENTRY), "the user's own").unwrap();
        root
    }

    fn packed(root: &Path, max_output: ByteSize, limits: Limits) -> io::Result<Vec<u8>> {
        let mut output = Cursor::new(Vec::new());
        let contents = ZipContents { root, entries: &files::walk(root)?, source: Some(b"source") };
        contents.write(&mut output, max_output, limits).map(|()| output.into_inner())
    }

    #[test]
    fn the_output_has_the_files_and_the_source() {
        let output = packed(project().path(), ByteSize::mib(1), Limits::default()).unwrap();
        assert_eq!(source_in(&output, 6), Some(&b"source"[..]));
        assert_eq!([source_in(&output, 5), source_in(&output[..45], 6), source_in(b"PK", 0)], [None; 3]);

        let into = tempfile::tempdir().unwrap();
        archive::unpack(Format::Zip, Cursor::new(output), into.path(), Limits::default()).unwrap();
        assert_eq!(into.path().join("link").read_link().unwrap(), Path::new("bin/tool"));
        assert_ne!(into.path().join("bin/tool").metadata().unwrap().permissions().mode() & 0o111, 0);
        assert!(into.path().join("bin/empty").is_dir());
    }

    #[test]
    fn every_limit_is_named() {
        let (root, enough, usual) = (project(), ByteSize::mib(1), Limits::default());
        for (max_output, limits, cause) in [
            (ByteSize(100), usual, "builds.max_output"),
            (enough, Limits { entries: 4, ..usual }, "4 files"),
            (enough, Limits { bytes: 15, ..usual }, "MB unpacked"),
            (enough, Limits { depth: 1, ..usual }, "levels"),
        ] {
            let error = packed(root.path(), max_output, limits).unwrap_err().to_string();
            assert!(error.contains(cause), "{error}");
        }
        assert!(packed(root.path(), enough, Limits { entries: 5, depth: 2, ..usual }).is_ok());
    }
}
