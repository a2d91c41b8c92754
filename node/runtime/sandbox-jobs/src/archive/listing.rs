//! Lists one directory of a zip that is in memory, without unpacking anything. Names are read as [`super::unpack`]
//! reads them.

use std::io::{Cursor, Read};

use flate2::bufread::DeflateDecoder;
use memchr::memmem;
use zip::{CompressionMethod, ZipArchive};

use super::{
    Limits,
    destination::MAX_PATH,
    failure::{Failure, Limit},
    zip_reader::{Names, check_method},
};

/// A regular file of an archive.
#[derive(Debug)]
pub struct ListedFile<'a> {
    /// Relative to the listed directory, without empty, `.` or `..` components.
    pub path: String,
    /// The size and CRC-32 of the content, as the archive claims them.
    pub size: u64,
    pub crc32: u32,
    /// The content, or a raw Deflate stream of it.
    pub data: &'a [u8],
    pub is_deflated: bool,
}

impl<'a> ListedFile<'a> {
    /// The content. The caller limits how much of it is read.
    pub fn reader(&self) -> Box<dyn Read + 'a> {
        if self.is_deflated { Box::new(DeflateDecoder::new(self.data)) } else { Box::new(self.data) }
    }

    /// The first `limit` bytes of the content, unless they are corrupt.
    pub fn head(&self, limit: u64) -> Option<Vec<u8>> {
        let mut bytes = Vec::new();
        self.reader().take(limit).read_to_end(&mut bytes).ok()?;
        Some(bytes)
    }
}

/// The regular files below `directory`, in the order of the archive. Their data does not overlap by more than the size
/// of the archive, so decoding all of it takes bounded time.
///
/// # Errors
/// A clause for the archive's author, if it is corrupt, unsupported or too large, or has no such directory.
pub fn list<'a>(archive: &'a [u8], directory: &str) -> Result<Vec<ListedFile<'a>>, String> {
    let files = list_below(archive, &normalize(directory)).map_err(|failure| failure.to_string())?;
    files.ok_or_else(|| format!("the archive has no directory `{directory}`"))
}

/// `path` without empty and `.` components.
pub fn normalize(path: &str) -> String {
    path.split('/').filter(|part| !matches!(*part, "" | ".")).collect::<Vec<_>>().join("/")
}

/// Loads the index of a zip outside a sandbox.
pub(super) fn open(bytes: &[u8], max_entries: u64) -> Result<ZipArchive<Cursor<&[u8]>>, Failure> {
    // The `zip` crate loads the whole index, and no sandbox limits its memory here. Counting signatures also counts the
    // entries of uncompressed archives inside this one, hence the margin.
    let too_many = Failure::Exceeds(Limit::Entries(max_entries));
    if memmem::find_iter(bytes, b"PK\x01\x02").nth(2 * max_entries as usize).is_some() {
        return Err(too_many);
    }
    let archive = ZipArchive::new(Cursor::new(bytes)).map_err(Failure::corrupt)?;
    // The root directory may have an entry that does not count.
    if archive.len() as u64 > max_entries + 1 {
        return Err(too_many);
    }
    Ok(archive)
}

fn list_below<'a>(bytes: &'a [u8], directory: &str) -> Result<Option<Vec<ListedFile<'a>>>, Failure> {
    let mut archive = open(bytes, Limits::default().entries)?;
    let names = Names::of(&archive);
    let (mut files, mut exists, mut unclaimed) = (Vec::new(), directory.is_empty(), bytes.len());
    for index in 0..archive.len() {
        let listed = archive.by_index_data(index).map_err(Failure::corrupt)?;
        let name = normalize(&names.decode(&listed.name().map_err(Failure::corrupt)?, listed.system()));
        let file_type = listed.unix_mode().unwrap_or(0) & libc::S_IFMT;
        if file_type == libc::S_IFLNK && (name == directory || below(directory, &name).is_some()) {
            return Err(Failure::entry(name.as_bytes(), "is a symbolic link; name the directory that it points to"));
        }
        exists |= name == directory && listed.is_dir();
        let Some(path) = below(&name, directory) else { continue };
        exists = true;
        if listed.is_dir() || !matches!(file_type, 0 | libc::S_IFREG) || path.split('/').any(|part| part == "..") {
            continue;
        }
        if name.len() > MAX_PATH {
            return Err(Failure::entry(name.as_bytes(), format!("has a name of more than {MAX_PATH} bytes")));
        }
        check_method(name.as_bytes(), listed.encrypted(), listed.compression())?;
        let corrupt = |cause: &str| Failure::corrupt_entry(name.as_bytes(), cause);
        let entry = archive.by_index_raw(index).map_err(|error| corrupt(&error.to_string()))?;
        let data = entry.data_start().and_then(|start| bytes.get(usize::try_from(start).ok()?..));
        let data = data.and_then(|rest| rest.get(..usize::try_from(entry.compressed_size()).ok()?));
        let data = data.ok_or_else(|| corrupt("its data is cut off"))?;
        unclaimed = unclaimed.checked_sub(data.len()).ok_or_else(|| corrupt("it overlaps other entries"))?;
        let is_deflated = entry.compression() == CompressionMethod::Deflated;
        files.push(ListedFile { path: path.to_owned(), size: entry.size(), crc32: entry.crc32(), data, is_deflated });
    }
    Ok(exists.then_some(files))
}

/// The rest of `path`, if it is below `directory`.
fn below<'a>(path: &'a str, directory: &str) -> Option<&'a str> {
    let rest = if directory.is_empty() { path } else { path.strip_prefix(directory)?.strip_prefix('/')? };
    (!rest.is_empty()).then_some(rest)
}
