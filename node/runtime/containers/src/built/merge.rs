//! Joins a version's code, large files and dependency layer, for a reader that takes one archive.

use std::io::{self, Cursor, Seek, Write};

use bytes::Bytes;
use memchr::memmem;
use protocol::large_file::CodeFile;
use whisp_plan::large_code::ZipJoiner;
use zip::ZipArchive;

use crate::runtime::archive::Limits;

pub enum CodePart {
    Zip(Bytes),
    File(CodeFile, Bytes),
    Link { path: String, target: String },
}

/// Writes a zip in which earlier `parts` hide the entries of later ones. Blocks.
///
/// # Errors
/// If one of the zips is corrupt or has too many entries.
pub fn merge_archives<W: Write + Seek>(parts: Vec<CodePart>, output: W) -> io::Result<W> {
    let mut merged = ZipJoiner::new(output);
    for part in parts {
        match part {
            CodePart::Zip(bytes) => merged.add_archive(open(&bytes)?, bytes.len() as u64)?,
            CodePart::File(file, bytes) => merged.start_file(&file)?.map_or(Ok(()), |entry| entry.write_all(&bytes))?,
            CodePart::Link { path, target } => merged.add_link(&path, &target)?,
        }
    }
    merged.finish()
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
    use std::{fs, os::unix::fs::PermissionsExt, path::Path};

    use zip::{ZipWriter, write::SimpleFileOptions};

    use super::*;
    use crate::runtime::archive::{Format, unpack};

    fn merge(code: &[u8], layer: &[u8]) -> io::Result<Vec<u8>> {
        let parts = [code, layer].map(|zip| CodePart::Zip(Bytes::copy_from_slice(zip)));
        merge_archives(parts.into(), Cursor::new(Vec::new())).map(Cursor::into_inner)
    }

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
        let merged = merge(&zip("code", 0o644), &zip("layer", 0o755)).unwrap();
        let into = tempfile::tempdir().unwrap();
        unpack(Format::Zip, Cursor::new(merged), into.path(), Limits::default()).unwrap();
        let files = ["lib/code", "lib/layer", "lib/both"].map(|name| into.path().join(name));
        assert_eq!(files.each_ref().map(|path| fs::read_to_string(path).unwrap()), ["code", "layer", "code"]);
        assert_eq!(files.map(|path| path.metadata().unwrap().permissions().mode() & 0o777), [0o644, 0o755, 0o644]);
        assert_eq!(into.path().join("layer-link").read_link().unwrap(), Path::new("lib/both"));
        assert!(merge(&zip("code", 0o644), b"no zip").is_err());
    }
}
