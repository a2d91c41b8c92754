//! Reads the files of a tar archive in any order, without unpacking it.

use std::{
    collections::HashMap,
    fs::File,
    io::{self, Cursor, Read, Seek, SeekFrom},
    path::Path,
};

use flate2::read::MultiGzDecoder;
use tar::EntryType;
use whisp_plan::paths;

use super::STDIN;

pub(super) const NOT_AN_IMAGE: &str = "it is not an archive from `docker save` or an OCI archive, plain or with gzip";
pub(super) const GZIP: &[u8] = &[0x1f, 0x8b];
const MAX_ENTRIES: usize = 10_000;
/// Of an archive that has to be copied to a temporary file.
const MAX_SPOOLED_BYTES: u64 = 128 << 30;

pub(super) struct Tarball {
    file: File,
    extents: HashMap<String, Extent>,
}

#[derive(Clone, Copy)]
struct Extent {
    offset: u64,
    size: u64,
}

impl Tarball {
    /// A pipe or a compressed archive is first copied to a temporary file.
    pub fn open(path: &Path) -> io::Result<Self> {
        if path == Path::new(STDIN) {
            return Self::of(spool(io::stdin().lock())?);
        }
        let mut file = File::open(path)?;
        if file.metadata()?.is_file() {
            if !magic(&mut file)?.starts_with(GZIP) {
                return Self::of(file);
            }
            file.rewind()?;
        }
        Self::of(spool(file)?)
    }

    pub fn of(mut file: File) -> io::Result<Self> {
        file.rewind()?;
        Ok(Self { extents: index(&file)?, file })
    }

    pub fn has(&self, name: &str) -> bool {
        self.extents.contains_key(&paths::normalized(name))
    }

    /// All readers share one position, so only the latest may be used.
    pub fn reader(&self, name: &str) -> io::Result<io::Take<&File>> {
        let extent = self.extents.get(&paths::normalized(name));
        let extent = extent.ok_or_else(|| io::Error::other(format!("the archive lacks `{name}`; save it again")))?;
        let mut file = &self.file;
        file.seek(SeekFrom::Start(extent.offset))?;
        Ok(file.take(extent.size))
    }
}

/// The first bytes of `content`, which tell its compression.
pub(super) fn magic(content: impl Read) -> io::Result<Vec<u8>> {
    let mut magic = Vec::new();
    content.take(4).read_to_end(&mut magic)?;
    Ok(magic)
}

pub(super) fn without_gzip<'a>(mut content: impl Read + 'a) -> io::Result<Box<dyn Read + 'a>> {
    let start = magic(&mut content)?;
    let is_compressed = start.starts_with(GZIP);
    let whole = Cursor::new(start).chain(content);
    Ok(if is_compressed { Box::new(MultiGzDecoder::new(whole)) } else { Box::new(whole) })
}

fn spool(content: impl Read) -> io::Result<File> {
    let mut file = crate::source::temporary_file().map_err(io::Error::other)?;
    if io::copy(&mut without_gzip(content)?.take(MAX_SPOOLED_BYTES + 1), &mut file)? > MAX_SPOOLED_BYTES {
        return Err(io::Error::other(format!("the archive exceeds {} GB", MAX_SPOOLED_BYTES >> 30)));
    }
    Ok(file)
}

fn index(file: &File) -> io::Result<HashMap<String, Extent>> {
    let length = file.metadata()?.len();
    let damaged = || io::Error::other("the archive is incomplete or damaged; save it again");
    let (mut extents, mut links) = (HashMap::new(), Vec::new());
    let mut archive = tar::Archive::new(file);
    for (count, entry) in archive.entries_with_seek()?.enumerate() {
        let entry = entry.map_err(|_| if count == 0 { io::Error::other(NOT_AN_IMAGE) } else { damaged() })?;
        if count == MAX_ENTRIES {
            return Err(io::Error::other(format!("{NOT_AN_IMAGE}, or has more than {MAX_ENTRIES} files")));
        }
        let name = paths::normalized(&String::from_utf8_lossy(&entry.path_bytes()));
        let target = String::from_utf8_lossy(&entry.link_name_bytes().unwrap_or_default()).into_owned();
        let extent = Extent { offset: entry.raw_file_position(), size: entry.size() };
        match entry.header().entry_type() {
            EntryType::Regular if extent.offset.saturating_add(extent.size) > length => return Err(damaged()),
            EntryType::Regular => _ = extents.insert(name, extent),
            // `docker save` writes a repeated layer as a link.
            EntryType::Symlink => links.push((paths::resolve(paths::parent(&name), &target), name)),
            EntryType::Link => links.push((Some(paths::normalized(&target)), name)),
            _ => {}
        }
    }
    for (target, name) in links {
        if let Some(extent) = target.and_then(|target| extents.get(&target).copied()) {
            extents.insert(name, extent);
        }
    }
    Ok(extents)
}
