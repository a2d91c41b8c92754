//! Turns one directory of an archive into a [`Site`]. The rest of the archive is never decompressed.

use std::{
    collections::HashMap,
    io::{self, Read},
};

use flate2::{Compression, CrcReader, bufread::GzEncoder};
use protocol::ByteSize;
use sha2::{Digest, Sha256};
use whisp_containers::runtime::archive::listing::{self, ListedFile};
use whisp_site_rules::{READ_LIMIT, RULE_FILES, SiteRules, is_hidden};

use super::{
    FilesError, Storage,
    content::Pack,
    metadata,
    site::{File, Representation, Site},
};

/// The most that the files of one site may add up to.
const MAX_SIZE: ByteSize = ByteSize::mib(1024);
/// Compressing less does not save a packet.
const MIN_COMPRESSED: u64 = 512;
/// Deflate, without a name or a time (RFC 1952).
const GZIP_HEADER: [u8; 10] = [0x1f, 0x8b, 8, 0, 0, 0, 0, 0, 0, 255];

/// Waits for the disk, and may take seconds.
pub fn unpack(archive: &[u8], dir: &str, storage: &Storage) -> Result<Site, FilesError> {
    let listed = listing::list(archive, dir).map_err(FilesError::Invalid)?;
    let mut served: Vec<_> = by_path(&listed).into_values().filter(|file| !is_hidden(&file.path)).collect();
    // The smallest files get the memory.
    served.sort_unstable_by_key(|file| (file.size, &file.path));
    let index_bytes = check_limits(&served, dir, storage)?;
    check_rule_files(&listed)?;

    let mut packer = Packer { pack: Pack::default(), storage };
    let mut plain = HashMap::with_capacity(served.len());
    for file in &served {
        plain.insert(file.path.as_str(), packer.add_identity(file)?);
    }
    let mut files = Vec::with_capacity(served.len());
    for file in served {
        let path = file.path.as_str();
        let precompressed = |extension| plain.get(format!("{path}.{extension}").as_str()).cloned();
        let media = metadata::media_type(path);
        let gzip = match precompressed("gz") {
            None if media.is_compressible && file.size >= MIN_COMPRESSED => packer.add_gzip(file)?,
            given => given,
        };
        files.push(File {
            path: path.into(),
            content_type: media.name,
            cache_control: metadata::cache_control(path),
            identity: plain[path].clone(),
            gzip,
            brotli: precompressed("br"),
        });
    }
    Ok(Site::new(files, read_rules(&listed), packer.pack, index_bytes))
}

/// The rules of the site that has the files `listed`. Of a corrupt archive, [`unpack`] reports the cause.
pub fn read_rules(listed: &[ListedFile<'_>]) -> SiteRules {
    let files = by_path(listed);
    let read = |name: &str| files.get(name)?.head(READ_LIMIT);
    SiteRules::load(read, |path| files.contains_key(path))
}

/// A site must not be served without its rules because they cannot be decompressed.
fn check_rule_files(listed: &[ListedFile<'_>]) -> Result<(), FilesError> {
    let last_named = |name: &str| listed.iter().rfind(|file| file.path == name);
    for file in RULE_FILES.into_iter().filter_map(last_named) {
        io::copy(&mut file.reader().take(READ_LIMIT), &mut io::sink()).map_err(|error| corrupt(file, error))?;
    }
    Ok(())
}

/// The last of several entries with one name wins, as in a container.
fn by_path<'a>(listed: &'a [ListedFile<'a>]) -> HashMap<&'a str, &'a ListedFile<'a>> {
    listed.iter().map(|file| (file.path.as_str(), file)).collect()
}

/// Checks the sizes that the archive claims, to which decoding is then held. Returns the memory for the index.
fn check_limits(files: &[&ListedFile<'_>], dir: &str, storage: &Storage) -> Result<u64, FilesError> {
    check_size(files.iter().fold(0, |sum, file| file.size.saturating_add(sum)), dir)?;
    let index_bytes = files.iter().map(|file| Site::index_bytes(&file.path)).sum();
    if index_bytes > storage.max_index.bytes() {
        let (count, limit) = (files.len(), storage.memory.as_mib());
        return Err(FilesError::Invalid(format!(
            "the index of the {count} files in `{dir}` needs more than half of the node's `apps.static_memory` of {limit} MB"
        )));
    }
    Ok(index_bytes)
}

pub(super) fn check_size(bytes: u64, dir: &str) -> Result<(), FilesError> {
    if bytes > MAX_SIZE.bytes() {
        let limit = MAX_SIZE.as_mib();
        return Err(FilesError::Invalid(format!("the directory `{dir}` exceeds the limit of {limit} MB")));
    }
    Ok(())
}

struct Packer<'a> {
    pack: Pack,
    storage: &'a Storage,
}

impl Packer<'_> {
    fn add_identity(&mut self, file: &ListedFile<'_>) -> Result<Representation, FilesError> {
        // One byte more than claimed exposes a bomb.
        let mut checked = CrcReader::new(file.reader().take(file.size + 1));
        let added = self.add(&mut checked, file.size + 1, file)?;
        if added.content.size() != file.size || checked.crc().sum() != file.crc32 {
            return Err(corrupt(file, "its size or checksum is wrong"));
        }
        Ok(added)
    }

    /// `None` if the file does not compress. A deflated entry only needs gzip's framing.
    fn add_gzip(&mut self, file: &ListedFile<'_>) -> Result<Option<Representation>, FilesError> {
        if !file.is_deflated {
            let gzip = self.add(GzEncoder::new(file.data, Compression::default()), file.size * 9 / 8 + 64, file)?;
            return Ok((gzip.content.size() < file.size).then_some(gzip));
        }
        let trailer = [file.crc32.to_le_bytes(), (file.size as u32).to_le_bytes()].concat();
        let size = (GZIP_HEADER.len() + file.data.len() + trailer.len()) as u64;
        let framed = GZIP_HEADER.chain(file.data).chain(&trailer[..]);
        (size < file.size).then(|| self.add(framed, size, file)).transpose()
    }

    /// The entity tag is a hash of the bytes, so it is the same on every node and survives a deployment.
    fn add(&mut self, input: impl Read, max_size: u64, file: &ListedFile<'_>) -> Result<Representation, FilesError> {
        let mut input = Hashing { input, hash: Sha256::new() };
        let content = self.pack.add(&mut input, max_size, self.storage, |error| corrupt(file, error))?;
        let etag = format!("\"{}\"", hex::encode(&input.hash.finalize()[..12]));
        Ok(Representation { etag: etag.into(), content })
    }
}

fn corrupt(file: &ListedFile<'_>, cause: impl std::fmt::Display) -> FilesError {
    FilesError::Invalid(format!("the archive is corrupt: `{}`: {cause}", file.path.escape_debug()))
}

struct Hashing<R> {
    input: R,
    hash: Sha256,
}

impl<R: Read> Read for Hashing<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = self.input.read(buffer)?;
        self.hash.update(&buffer[..length]);
        Ok(length)
    }
}
