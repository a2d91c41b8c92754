//! The form of code that exceeds one request: a zip of the small files, whose first entry lists the others.
//!
//! The list names each file's chunks, so the zip alone identifies all of the code.

mod division;
mod joiner;

use std::{
    collections::BTreeMap,
    io::{self, Seek, Write},
};

use protocol::large_file::CodeFile;
use serde::{Deserialize, Serialize};
use zip::{CompressionMethod, System, ZipWriter, write::SimpleFileOptions};

pub use self::{
    division::{LARGE_FILE_BYTES, Place, divide},
    joiner::{ZipJoiner, copy_entry},
};

/// The name of the entry with the [`FileList`].
pub const LIST_ENTRY: &str = ".whisp-files";
/// This large file is a zip of small files, which is unpacked below the rest of the code.
pub const BULK_FILE: &str = ".whisp-bulk.zip";
/// Begins the paths under which a version keeps the large files of its source that its build has removed.
pub const SOURCE_ONLY_PREFIX: &str = ".whisp-source.d/";
const MAX_LIST_BYTES: usize = 2 << 20;
/// Of a zip's local file header, without the name.
const HEADER_BYTES: usize = 30;

#[derive(Debug, Default, Serialize, Deserialize)]
pub struct FileList {
    pub files: Vec<CodeFile>,
    /// The first bytes of files by path, from which a plan recognizes programs.
    #[serde(default)]
    pub heads: BTreeMap<String, Vec<u8>>,
}

impl FileList {
    /// How much of the code [`Self::begins`] needs.
    pub const MARK_BYTES: usize = HEADER_BYTES + LIST_ENTRY.len();

    /// Whether `code` is a zip that begins with a list.
    pub fn begins(code: &[u8]) -> bool {
        code.starts_with(b"PK\x03\x04")
            && code.get(HEADER_BYTES..Self::MARK_BYTES) == Some(LIST_ENTRY.as_bytes())
            && header_field(code, 26) == LIST_ENTRY.len()
    }

    /// Reads neither the zip's index nor compressed data, so it needs no sandbox.
    ///
    /// # Errors
    /// If `code` begins with an invalid list.
    pub fn read(code: &[u8]) -> io::Result<Option<Self>> {
        if !Self::begins(code) {
            return Ok(None);
        }
        let (method, extra_bytes) = (header_field(code, 8), header_field(code, 28));
        if method != 0 {
            return Err(io::Error::other(format!("the entry {LIST_ENTRY} must not be compressed")));
        }
        let rest = code.get(Self::MARK_BYTES + extra_bytes..).unwrap_or_default();
        let mut json = serde_json::Deserializer::from_slice(&rest[..rest.len().min(MAX_LIST_BYTES)]);
        Self::deserialize(&mut json).map(Some).map_err(|error| {
            let (limit, cause) = (MAX_LIST_BYTES >> 20, error.to_string());
            io::Error::other(format!("the entry {LIST_ENTRY} is not a file list of at most {limit} MB: {cause:.200}"))
        })
    }

    /// Adds the list to an empty `zip`.
    pub fn write(&self, zip: &mut ZipWriter<impl Write + Seek>) -> io::Result<()> {
        zip.start_file(LIST_ENTRY, uncompressed(0o644))?;
        zip.write_all(&serde_json::to_vec(self)?)
    }
}

/// Whether an entry of `size` bytes needs zip's 64-bit fields. Compression can make it slightly larger.
pub fn needs_zip64(size: u64) -> bool {
    size >= 3 << 30
}

fn header_field(header: &[u8], offset: usize) -> usize {
    u16::from_le_bytes([header[offset], header[offset + 1]]).into()
}

fn uncompressed(mode: u32) -> SimpleFileOptions {
    SimpleFileOptions::DEFAULT.system(System::Unix).compression_method(CompressionMethod::Stored).unix_permissions(mode)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::FileTree;

    #[test]
    fn a_plan_sees_the_listed_files() {
        let file = CodeFile { path: "bin/exec".to_owned(), executable: true, content: Default::default() };
        let list = FileList { heads: [(file.path.clone(), b"\x7fELF".to_vec())].into(), files: vec![file] };
        let mut zip = ZipWriter::new(io::Cursor::new(Vec::new()));
        list.write(&mut zip).unwrap();
        let code = zip.finish().unwrap().into_inner();

        assert_eq!(FileList::read(&code).unwrap().unwrap().files, list.files);
        assert!(FileList::read(&code[..FileList::MARK_BYTES - 1]).unwrap().is_none());
        assert!(FileList::read(&code[..FileList::MARK_BYTES + 5]).is_err());
        let tree = FileTree::zip(code).unwrap();
        assert!(tree.is_elf("bin/exec"));
        assert_eq!(tree.entries("."), ["bin"]);
    }
}
