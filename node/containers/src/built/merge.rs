//! Joins a version's code and its dependency layer, for a container that gets one archive in `/init`.

use std::{
    collections::HashSet,
    io::{self, Cursor, Read},
};

use memchr::memmem;
use zip::{ZipArchive, ZipWriter, write::SimpleFileOptions};

use crate::runtime::archive::Limits;

/// Longest link target that Linux accepts, in bytes.
const MAX_LINK: u64 = 4095;

/// A zip with the entries of `code`, and those of `layer` that `code` lacks. Files are not decompressed. Blocks.
///
/// # Errors
/// If one of the zips is corrupt or has too many entries.
pub fn merge_archives(code: &[u8], layer: &[u8]) -> io::Result<Vec<u8>> {
    let mut merged = ZipWriter::new(Cursor::new(Vec::with_capacity(code.len() + layer.len())));
    let mut names = HashSet::new();
    for bytes in [code, layer] {
        let mut archive = open(bytes)?;
        let mut unclaimed = bytes.len() as u64;
        for index in 0..archive.len() {
            let entry = archive.by_index_raw(index)?;
            let name = entry.name()?.into_owned();
            if !names.insert(name.trim_end_matches('/').to_owned()) {
                continue;
            }
            let left = unclaimed.checked_sub(entry.compressed_size());
            unclaimed = left.ok_or_else(|| io::Error::other("the archive has overlapping entries"))?;
            // A raw copy keeps the permissions, but makes every entry a regular file.
            if entry.is_dir() {
                merged.add_directory(name, SimpleFileOptions::DEFAULT.unix_permissions(0o755))?;
            } else if entry.is_symlink() {
                // Builds store link targets uncompressed.
                let target = io::read_to_string(entry.take(MAX_LINK))?;
                merged.add_symlink(name, target, SimpleFileOptions::DEFAULT.unix_permissions(0o777))?;
            } else {
                merged.raw_copy_file(entry)?;
            }
        }
    }
    Ok(merged.finish()?.into_inner())
}

/// The `zip` crate loads the whole index, and no sandbox limits its memory here. The margin allows for the entries of the
/// source, which is an uncompressed archive inside the code.
fn open(bytes: &[u8]) -> io::Result<ZipArchive<Cursor<&[u8]>>> {
    let max_entries = Limits::default().entries;
    if memmem::find_iter(bytes, b"PK\x01\x02").nth(2 * max_entries as usize).is_some() {
        return Err(io::Error::other(format!("the archive has more than {max_entries} entries")));
    }
    Ok(ZipArchive::new(Cursor::new(bytes))?)
}

#[cfg(test)]
mod tests {
    use std::{fs, io::Write, os::unix::fs::PermissionsExt, path::Path};

    use super::*;
    use crate::runtime::archive::{Format, unpack};

    fn zip(own: &str, mode: u32) -> Vec<u8> {
        let (mut zip, options) = (ZipWriter::new(Cursor::new(Vec::new())), SimpleFileOptions::DEFAULT);
        zip.add_directory("lib", options).unwrap();
        zip.add_symlink(format!("{own}-link"), "lib/both", options).unwrap();
        for name in [own, "both"] {
            zip.start_file(format!("lib/{name}"), options.unix_permissions(mode)).unwrap();
            zip.write_all(own.as_bytes()).unwrap();
        }
        zip.finish().unwrap().into_inner()
    }

    #[test]
    fn the_code_wins_and_links_and_modes_survive() {
        let merged = merge_archives(&zip("code", 0o644), &zip("layer", 0o755)).unwrap();
        let into = tempfile::tempdir().unwrap();
        unpack(Format::Zip, Cursor::new(merged), into.path(), Limits::default()).unwrap();
        let files = ["lib/code", "lib/layer", "lib/both"].map(|name| into.path().join(name));
        assert_eq!(files.each_ref().map(|path| fs::read_to_string(path).unwrap()), ["code", "layer", "code"]);
        assert_eq!(files.map(|path| path.metadata().unwrap().permissions().mode() & 0o777), [0o644, 0o755, 0o644]);
        assert_eq!(into.path().join("layer-link").read_link().unwrap(), Path::new("lib/both"));
        assert!(merge_archives(&zip("code", 0o644), b"no zip").is_err());
    }
}
