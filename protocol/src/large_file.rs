//! Large files, from feature level 5. A large file is a list of chunks, and each chunk is an ordinary blob.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    str::FromStr,
};

use serde::{Deserialize, Deserializer, Serialize, Serializer, de};
use sha2::{Digest, Sha256};

use crate::{
    EntityName, RawJson,
    built::{self, BuildRecord},
    document::{Document, Table},
    entity::{Action, CodeRef},
};

/// Its value is [`CodeFiles`]. A client sends it with the code, and a node marks it once it has checked it.
pub const ANNOTATION: &str = "whisp-files";
/// Only the last chunk of a file may be shorter.
pub const CHUNK_SIZE: usize = 4 << 20;
/// For the files of a version, and for a namespace's unused uploads. Both lists must fit into one Raft entry.
pub const MAX_CHUNKS: usize = 8192;
pub const MAX_FILES: usize = 1000;
const MAX_PATH: usize = 1024;
const MAX_PATH_SEGMENT: usize = 255;

/// The files that belong to a version's code, but are not in its archive.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CodeFiles {
    pub files: Vec<CodeFile>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CodeFile {
    /// Relative to the root of the archive.
    pub path: String,
    #[serde(default)]
    pub executable: bool,
    #[serde(flatten)]
    pub content: LargeFile,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LargeFile {
    pub size: u64,
    pub chunks: Vec<ChunkHash>,
}

/// The SHA-256 of a chunk; hexadecimal in JSON.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ChunkHash(pub [u8; 32]);

/// The chunks that a namespace has uploaded, and that no version has taken over yet.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnusedUploads(pub BTreeMap<ChunkHash, UnusedChunk>);

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnusedChunk {
    pub size: u64,
    pub expires_ms: u64,
}

/// The request of `POST …/uploads`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChunkList {
    pub chunks: Vec<ChunkHash>,
}

/// The response of `POST …/uploads`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MissingChunks {
    pub missing: Vec<ChunkHash>,
}

/// The chunks of `action`'s large files and dependency layer, with their sizes.
pub fn chunks_of(action: &Action) -> Vec<(ChunkHash, u64)> {
    let mut files: Vec<LargeFile> = CodeFiles::of(action).files.into_iter().map(|file| file.content).collect();
    files.extend(BuildRecord::of(action).and_then(|record| record.layer?.chunked()));
    files.iter().flat_map(|file| file.sized_chunks()).collect()
}

impl CodeFiles {
    /// Empty unless a node has checked the annotation. Earlier releases stored it as a client sent it.
    pub fn of(action: &Action) -> Self {
        let checked = action.annotations.get(ANNOTATION).filter(|value| built::is_written_by_node(value));
        checked.and_then(|value| value.read().ok()).unwrap_or_default()
    }

    /// The only form that [`Self::of`] trusts.
    pub fn to_annotation(&self) -> RawJson {
        built::written_by_node(&serde_json::json!(self))
    }

    pub fn size(&self) -> u64 {
        self.files.iter().map(|file| file.content.size).fold(0, u64::saturating_add)
    }

    /// # Errors
    /// If the files exceed a limit, or cannot all be created below one directory.
    pub fn check(&self) -> Result<(), String> {
        if self.files.len() > MAX_FILES {
            return Err(format!("a version can have at most {MAX_FILES} large files"));
        }
        if self.files.iter().map(|file| file.content.chunks.len()).sum::<usize>() > MAX_CHUNKS {
            return Err(format!("the large files of a version can have at most {MAX_CHUNKS} chunks of 4 MiB"));
        }
        let mut paths = BTreeSet::new();
        for file in &self.files {
            file.check()?;
            if !paths.insert(file.path.as_str()) {
                return Err(format!("{:?} is listed twice", file.path));
            }
        }
        for path in &paths {
            let mut parents = path.match_indices('/').map(|(end, _)| &path[..end]);
            if let Some(parent) = parents.find(|parent| paths.contains(parent)) {
                return Err(format!("{parent:?} is both a file and a directory"));
            }
        }
        Ok(())
    }
}

impl CodeFile {
    fn check(&self) -> Result<(), String> {
        let Self { path, content: LargeFile { size, chunks }, .. } = self;
        if path.len() > MAX_PATH || path.split('/').any(|name| name.len() > MAX_PATH_SEGMENT) {
            return Err(format!("a path can have at most {MAX_PATH} bytes, and a name in it {MAX_PATH_SEGMENT}"));
        }
        if path.contains(|c: char| c == '\\' || c.is_control()) {
            return Err(format!("{path:?} has a backslash or a control character"));
        }
        if path.split('/').any(|name| matches!(name, "" | "." | "..")) {
            return Err(format!("{path:?} is not a normalized relative path"));
        }
        let needed = size.div_ceil(CHUNK_SIZE as u64);
        if chunks.len() as u64 != needed {
            return Err(format!("the {size} bytes of {path:?} are {needed} chunks, not {}", chunks.len()));
        }
        Ok(())
    }
}

impl LargeFile {
    /// Appends `chunk`. All earlier ones must have [`CHUNK_SIZE`].
    pub fn push(&mut self, chunk: &[u8]) -> ChunkHash {
        let hash = ChunkHash::of(chunk);
        self.chunks.push(hash);
        self.size += chunk.len() as u64;
        hash
    }

    /// Identifies the content in caches. The bits are inverted, so that nobody can make a blob with this hash.
    pub fn id(&self) -> [u8; 32] {
        let digest: [u8; 32] =
            self.chunks.iter().fold(Sha256::new(), |all, it| all.chain_update(it.0)).finalize().into();
        digest.map(|byte| !byte)
    }

    pub fn sized_chunks(&self) -> impl Iterator<Item = (ChunkHash, u64)> + '_ {
        self.chunks.iter().copied().enumerate().map(|(index, hash)| {
            let rest = self.size.saturating_sub(index as u64 * CHUNK_SIZE as u64);
            (hash, rest.min(CHUNK_SIZE as u64))
        })
    }
}

impl UnusedUploads {
    pub fn key(namespace: &EntityName) -> String {
        format!("{namespace}/")
    }

    pub fn sized_chunks(&self) -> Vec<(ChunkHash, u64)> {
        self.0.iter().map(|(hash, chunk)| (*hash, chunk.size)).collect()
    }
}

impl Document for UnusedUploads {
    const TABLE: Table = Table::UPLOADS;
}

impl ChunkHash {
    pub fn of(chunk: &[u8]) -> Self {
        Self(Sha256::digest(chunk).into())
    }

    pub fn blob(self, size: u64) -> CodeRef {
        CodeRef { sha256: self.0, size, binary: true, inline: false }
    }
}

impl fmt::Display for ChunkHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

impl fmt::Debug for ChunkHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl FromStr for ChunkHash {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        const EXPECTED: &str = "a chunk's SHA-256 must be 64 hexadecimal digits";
        if text.len() != 64 {
            return Err(EXPECTED);
        }
        let mut hash = [0_u8; 32];
        for (index, digit) in text.char_indices() {
            hash[index / 2] = (hash[index / 2] << 4) | digit.to_digit(16).ok_or(EXPECTED)? as u8;
        }
        Ok(Self(hash))
    }
}

impl Serialize for ChunkHash {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if serializer.is_human_readable() { serializer.collect_str(self) } else { self.0.serialize(serializer) }
    }
}

impl<'de> Deserialize<'de> for ChunkHash {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        if !deserializer.is_human_readable() {
            return <[u8; 32]>::deserialize(deserializer).map(Self);
        }
        String::deserialize(deserializer)?.parse::<Self>().map_err(de::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec;

    const HASH: ChunkHash = ChunkHash([0xa7; 32]);

    fn files(paths: &[&str], size: u64, chunks: usize) -> CodeFiles {
        let content = LargeFile { size, chunks: vec![HASH; chunks] };
        let file = |path: &&str| CodeFile { path: (*path).to_owned(), executable: false, content: content.clone() };
        CodeFiles { files: paths.iter().map(file).collect() }
    }

    #[test]
    fn files_stay_below_their_directory_and_do_not_overlap() {
        assert_eq!(files(&["a", "a.b/c", "a.b/ü ..d"], 1, 1).check(), Ok(()));
        for path in ["", "/a", "a/", "a//b", "./a", "a/../b", "a\\b", "a\0", &"a".repeat(256)] {
            assert!(files(&[path], 1, 1).check().is_err(), "{path:?}");
        }
        assert!(files(&["a", "a"], 1, 1).check().is_err());
        assert!(files(&["a/b/c", "a.b", "a"], 1, 1).check().is_err());
    }

    #[test]
    fn the_size_determines_the_chunks() {
        let whole = CHUNK_SIZE as u64;
        let too_many = (whole * MAX_CHUNKS as u64 + 1, MAX_CHUNKS + 1);
        for (size, chunks) in [(0, 1), (1, 0), (whole, 2), (whole + 1, 1), (u64::MAX, 1), too_many] {
            assert!(files(&["a"], size, chunks).check().is_err(), "{size} in {chunks}");
        }
        let file = LargeFile { size: whole + 1, chunks: vec![HASH; 2] };
        assert_eq!(Vec::from_iter(file.sized_chunks()), [(HASH, whole), (HASH, 1)]);
    }

    #[test]
    fn a_hash_is_64_hexadecimal_digits() {
        assert_eq!("A7".repeat(32).parse::<ChunkHash>(), Ok(HASH));
        for text in ["a7".repeat(31), "+7".repeat(32), "ü".repeat(32)] {
            assert!(text.parse::<ChunkHash>().is_err(), "{text}");
        }
    }

    #[test]
    fn the_stored_forms_are_frozen() {
        let unused = UnusedUploads([(HASH, UnusedChunk { size: 2, expires_ms: 3 })].into());
        let bytes = codec::encode(&unused);
        assert_eq!(hex::encode(&bytes), format!("010100000000000000{HASH}02000000000000000300000000000000"));
        assert_eq!(codec::decode::<UnusedUploads>(&bytes).unwrap(), unused);
        let text = format!(r#"{{ "files":[{{"path":"a","executable":false,"size":1,"chunks":["{HASH}"]}}]}}"#);
        assert_eq!(serde_json::from_str::<CodeFiles>(&text).unwrap(), files(&["a"], 1, 1));
    }
}
