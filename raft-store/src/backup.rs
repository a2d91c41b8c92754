//! A backup: all that a cluster holds, as one stream of bytes. Its parts are what nodes send each other as well: chunks of
//! snapshots, and parts of code.
//!
//! | bytes | numbers are little-endian |
//! | --- | --- |
//! | 12 | `whisp-backup` |
//! | 4 | the version: the cluster's feature level, which covers this layout too |
//! | then, as often as there are parts: 4 | length of the part's encoding |
//! | 4 | CRC-32 of the encodings of all parts up to this one: none can be missing, or in another place |
//! | as long as it is | an [`About`], then [`Part`]s, the last of them [`Part::End`] |

use std::io::{self, ErrorKind, Read};

use protocol::{
    codec::{self, DecodeError},
    level::FeatureLevel,
    peer::{blobs::StoreBlobPart, frame::MAX_MESSAGE},
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use crate::data_version;

const MAGIC: &[u8; 12] = b"whisp-backup";
/// Bytes before each part.
const HEAD: usize = 8;

/// What has to be known before all else.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct About {
    /// When it was begun, milliseconds since the epoch.
    pub taken_ms: u64,
    /// What credentials are verified and sealed with.
    pub data_key: [u8; 32],
}

/// In this order: the chunks of `meta`, the code that its actions name, the chunks of all shards, the end.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Part {
    /// Of the state of a group. `group`: its number, 0 for `meta`, else the shard's plus one. `index`: its last applied entry.
    State {
        group: u32,
        index: u64,
        #[serde(with = "protocol::codec::bytes")]
        chunk: Vec<u8>,
    },
    Code(StoreBlobPart),
    /// All is there.
    End,
    /// There is no more, and why.
    BrokenOff(String),
}

/// Why a backup cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    #[error("not a Whisp backup")]
    Foreign,
    #[error(
        "unsupported backup version {0}; this build reads versions up to {known}, so use a newer whisp",
        known = data_version::NEWEST
    )]
    Version(u32),
    #[error("backup is truncated after {0} bytes")]
    CutOff(u64),
    #[error("backup is damaged before byte {0}")]
    Damaged(u64),
    #[error("backup contains a part that this build cannot decode: {0}")]
    Unknown(#[from] DecodeError),
    #[error("backup was aborted: {0}")]
    BrokenOff(String),
    #[error(transparent)]
    Io(io::Error),
}

/// Makes the bytes of a backup.
pub struct Writer(crc32fast::Hasher);

impl Writer {
    /// Begins the backup of a cluster at feature level 1. Returns the first bytes, too.
    pub fn begin(about: &About) -> (Self, Vec<u8>) {
        Self::begin_at(FeatureLevel::ACTIONS, about)
    }

    /// Begins the backup of a cluster at `level`. Binaries below that level refuse it.
    pub fn begin_at(level: FeatureLevel, about: &About) -> (Self, Vec<u8>) {
        let mut writer = Self(crc32fast::Hasher::new());
        let about = writer.framed(about);
        (writer, [MAGIC.as_slice(), &level.0.to_le_bytes(), &about].concat())
    }

    /// The bytes that come next.
    pub fn part(&mut self, part: &Part) -> Vec<u8> {
        self.framed(part)
    }

    fn framed(&mut self, value: &impl Serialize) -> Vec<u8> {
        let mut bytes = codec::encode_behind(HEAD, value);
        let (head, body) = bytes.split_at_mut(HEAD);
        self.0.update(body);
        // A part is a piece of something, far below 4 GiB.
        head[..4].copy_from_slice(&(body.len() as u32).to_le_bytes());
        head[4..].copy_from_slice(&self.0.clone().finalize().to_le_bytes());
        bytes
    }
}

/// Reads a backup, part by part.
pub struct Reader<R> {
    from: R,
    sum: crc32fast::Hasher,
    bytes: u64,
    level: FeatureLevel,
}

impl<R: Read> Reader<R> {
    /// # Errors
    /// [`BackupError`], among others if it is none, or one of a newer version.
    pub fn open(from: R) -> Result<(About, Self), BackupError> {
        let mut reader = Self { from, sum: crc32fast::Hasher::new(), bytes: 0, level: FeatureLevel::ACTIONS };
        let (mut magic, mut version) = ([0; MAGIC.len()], [0; 4]);
        match reader.fill(&mut magic) {
            Err(BackupError::CutOff(_)) => return Err(BackupError::Foreign),
            filled => filled?,
        }
        if magic != *MAGIC {
            return Err(BackupError::Foreign);
        }
        reader.fill(&mut version)?;
        match u32::from_le_bytes(version) {
            version @ data_version::FIRST..=data_version::NEWEST => {
                reader.level = FeatureLevel(version);
                Ok((reader.framed()?, reader))
            }
            other => Err(BackupError::Version(other)),
        }
    }

    /// The next part; `None` once all were read and nothing is missing.
    ///
    /// # Errors
    /// [`BackupError`]; what was read before is of no use alone.
    pub fn next_part(&mut self) -> Result<Option<Part>, BackupError> {
        match self.framed()? {
            Part::End => match self.fill(&mut [0]) {
                Err(BackupError::CutOff(_)) => Ok(None),
                Ok(()) => Err(BackupError::Damaged(self.bytes)),
                Err(error) => Err(error),
            },
            Part::BrokenOff(cause) => Err(BackupError::BrokenOff(cause)),
            part => Ok(Some(part)),
        }
    }

    /// The feature level of the cluster that was backed up.
    pub fn level(&self) -> FeatureLevel {
        self.level
    }

    /// Bytes read so far.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    fn framed<T: DeserializeOwned>(&mut self) -> Result<T, BackupError> {
        let (mut length, mut sum) = ([0; 4], [0; 4]);
        self.fill(&mut length)?;
        self.fill(&mut sum)?;
        let length = u32::from_le_bytes(length) as usize;
        // A longer one would not have come from a node.
        if length > MAX_MESSAGE {
            return Err(BackupError::Damaged(self.bytes));
        }
        let mut body = vec![0; length];
        self.fill(&mut body)?;
        self.sum.update(&body);
        if self.sum.clone().finalize() != u32::from_le_bytes(sum) {
            return Err(BackupError::Damaged(self.bytes));
        }
        Ok(codec::decode(&body)?)
    }

    fn fill(&mut self, bytes: &mut [u8]) -> Result<(), BackupError> {
        match self.from.read_exact(bytes) {
            Ok(()) => {
                self.bytes += bytes.len() as u64;
                Ok(())
            }
            Err(error) if error.kind() == ErrorKind::UnexpectedEof => Err(BackupError::CutOff(self.bytes)),
            Err(error) => Err(BackupError::Io(error)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parts() -> Vec<Part> {
        let code = StoreBlobPart { upload: [7; 16], offset: 0, chunk: vec![3], sha256: Some([8; 32]) };
        vec![Part::State { group: 2, index: 5, chunk: vec![1, 2] }, Part::Code(code)]
    }

    fn written(parts: &[Part]) -> Vec<u8> {
        let (mut writer, mut bytes) = Writer::begin(&About { taken_ms: 6, data_key: [9; 32] });
        parts.iter().for_each(|part| bytes.extend(writer.part(part)));
        bytes
    }

    fn whole() -> Vec<u8> {
        written(&[parts(), vec![Part::End]].concat())
    }

    fn read(bytes: &[u8]) -> Result<Vec<Part>, BackupError> {
        let (about, mut reader) = Reader::open(bytes)?;
        assert_eq!((about.taken_ms, about.data_key), (6, [9; 32]));
        let mut parts = Vec::new();
        while let Some(part) = reader.next_part()? {
            parts.push(part);
        }
        assert_eq!(reader.bytes(), bytes.len() as u64);
        Ok(parts)
    }

    #[test]
    fn what_was_written_is_read_and_has_its_frozen_bytes() {
        assert_eq!(read(&whole()).unwrap(), parts());
        let hex = hex::encode(whole());
        let frozen = [
            "77686973702d6261636b757001000000",
            "29000000f0e4e4c70106000000000000000909090909090909090909090909090909090909090909090909090909090909",
            "1b000000ca7803a7010000000002000000050000000000000002000000000000000102",
            "4700000050a6887d0101000000070707070707070707070707070707070000000000000000010000000000000003010808080808080808080808080808080808080808080808080808080808080808",
            "05000000b7d2ef740102000000",
        ];
        assert_eq!(hex, frozen.concat());
    }

    #[test]
    fn a_backup_that_is_cut_off_anywhere_is_refused() {
        let whole = whole();
        for length in 0..whole.len() {
            let error = read(&whole[..length]).unwrap_err();
            let expected = if length < MAGIC.len() { "not a Whisp backup" } else { "truncated" };
            assert!(error.to_string().contains(expected), "{length}: {error}");
        }
        assert!(matches!(read(&[&whole[..], &[0]].concat()), Err(BackupError::Damaged(_))), "something follows");
    }

    #[test]
    fn a_backup_that_is_damaged_anywhere_is_refused() {
        let whole = whole();
        for at in 0..whole.len() {
            let mut damaged = whole.clone();
            damaged[at] ^= 0x10;
            assert!(read(&damaged).is_err(), "byte {at}");
        }
        // Each part is whole, but one is missing, or they are in another order.
        let [first, second] = [0, 1].map(|part| written(&parts()[..part]).len()..written(&parts()[..=part]).len());
        let (begin, rest) = (&whole[..first.start], &whole[second.end..]);
        assert!(matches!(read(&[begin, &whole[second.clone()], rest].concat()), Err(BackupError::Damaged(_))));
        assert!(matches!(
            read(&[begin, &whole[second], &whole[first.clone()], rest].concat()),
            Err(BackupError::Damaged(_))
        ));
    }

    #[test]
    fn other_versions_and_other_files_are_told_apart() {
        let level_of = |version| {
            let (_, bytes) = Writer::begin_at(FeatureLevel(version), &About { taken_ms: 6, data_key: [9; 32] });
            Reader::open(bytes.as_slice()).map(|(_, reader)| reader.level().0)
        };
        for version in data_version::FIRST..=data_version::NEWEST {
            assert_eq!(level_of(version).unwrap(), version);
        }
        for unknown in [0, data_version::NEWEST + 1] {
            assert!(matches!(level_of(unknown), Err(BackupError::Version(version)) if version == unknown));
        }
        assert!(matches!(read(&[b'x'; 100]), Err(BackupError::Foreign)));
    }

    #[test]
    fn one_that_was_broken_off_says_why() {
        let broken = written(&[parts(), vec![Part::BrokenOff("no leader".to_owned())]].concat());
        assert!(matches!(read(&broken), Err(BackupError::BrokenOff(cause)) if cause == "no leader"));
    }
}
