//! The backup format: all data of a cluster as one byte stream. Its parts are the snapshot chunks and blob parts that
//! nodes also send each other.
//!
//! | Bytes | Content (numbers are little endian) |
//! | --- | --- |
//! | 12 | `whisp-backup` |
//! | 4 | The version: the cluster's feature level, which covers this layout too |
//! | Then, for each part: 4 | The length of the part's encoding |
//! | 4 | CRC-32 of the encodings of all parts up to this one, which detects missing or reordered parts |
//! | That length | An [`About`], then [`Part`]s, the last of which is [`Part::End`] |
//!
//! From version 7, the encoding of a [`Part`] follows one byte: 1 if it is compressed with raw DEFLATE, and otherwise 0.
//! The length and the CRC-32 are those of the stored bytes.

use std::io::{self, ErrorKind, Read};

use flate2::{
    Compression,
    bufread::{DeflateDecoder, DeflateEncoder},
};
use serde::{Deserialize, Serialize};

use crate::{
    codec::{self, DecodeError},
    level::FeatureLevel,
    peer::{blobs::StoreBlobPart, frame::MAX_MESSAGE},
};

const FIRST_VERSION: u32 = FeatureLevel::FIRST.0;
const NEWEST_VERSION: u32 = FeatureLevel::NEWEST.0;
const MAGIC: &[u8; 12] = b"whisp-backup";
/// Size of the header of each part, in bytes.
const HEAD: usize = 8;
/// The first version whose parts may be compressed.
const FIRST_COMPRESSED: FeatureLevel = FeatureLevel::V7;
const STORED: u8 = 0;
const DEFLATED: u8 = 1;

/// The metadata at the start of a backup.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct About {
    /// When the backup began, in milliseconds since the epoch.
    pub taken_ms: u64,
    /// The key that verifies and encrypts credentials.
    pub data_key: [u8; 32],
}

/// A part of a backup. The order is: the chunks of `meta`, the code of its actions, the chunks of all shards, the end.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Part {
    /// A chunk of a group's state. `group` is 0 for `meta`, or the shard's number plus one. `index` is the group's last
    /// applied entry.
    State {
        group: u32,
        index: u64,
        #[serde(with = "crate::codec::bytes")]
        chunk: Vec<u8>,
    },
    Code(StoreBlobPart),
    /// The backup is complete.
    End,
    /// The backup was aborted, for the given reason.
    BrokenOff(String),
}

/// Why a backup cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    #[error("not a Whisp backup")]
    Foreign,
    #[error(
        "unsupported backup version {0}; this build reads versions up to {known}, so use a newer whisp",
        known = NEWEST_VERSION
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

/// Encodes a backup.
#[derive(Clone)]
pub struct Writer {
    sum: crc32fast::Hasher,
    level: FeatureLevel,
}

impl Writer {
    /// Begins the backup of a cluster at `level`. Binaries below that level refuse it.
    pub fn begin_at(level: FeatureLevel, about: &About) -> (Self, Vec<u8>) {
        let mut writer = Self { sum: crc32fast::Hasher::new(), level };
        let about = writer.framed(codec::encode_behind(HEAD, about));
        (writer, [MAGIC.as_slice(), &level.0.to_le_bytes(), &about].concat())
    }

    /// Encodes the next part. Compressing one takes milliseconds.
    pub fn part(&mut self, part: &Part) -> Vec<u8> {
        if self.level < FIRST_COMPRESSED {
            return self.framed(codec::encode_behind(HEAD, part));
        }
        let mut stored = codec::encode_behind(HEAD + 1, part);
        stored[HEAD] = STORED;
        // Most code is an archive, which is compressed already.
        let deflated = matches!(part, Part::State { .. }).then(|| deflate(&stored[HEAD + 1..])).flatten();
        self.framed(deflated.filter(|deflated| deflated.len() < stored.len()).unwrap_or(stored))
    }

    /// Fills in the header, for which `bytes` begins with room.
    fn framed(&mut self, mut bytes: Vec<u8>) -> Vec<u8> {
        let (head, body) = bytes.split_at_mut(HEAD);
        self.sum.update(body);
        // A part is one bounded chunk, far below 4 GiB.
        head[..4].copy_from_slice(&(body.len() as u32).to_le_bytes());
        head[4..].copy_from_slice(&self.sum.clone().finalize().to_le_bytes());
        bytes
    }
}

/// Leaves room for a part's header.
fn deflate(encoding: &[u8]) -> Option<Vec<u8>> {
    let mut bytes = [[0; HEAD].as_slice(), &[DEFLATED]].concat();
    // Level 1 of zlib-rs has only fixed Huffman codes, which make IDs and other binary data longer.
    DeflateEncoder::new(encoding, Compression::new(2)).read_to_end(&mut bytes).ok()?;
    Some(bytes)
}

/// `None` if `bytes` is invalid, or expands beyond the size of a part.
fn inflate(bytes: &[u8]) -> Option<Vec<u8>> {
    let mut encoding = Vec::new();
    DeflateDecoder::new(bytes).take(MAX_MESSAGE as u64 + 1).read_to_end(&mut encoding).ok()?;
    (encoding.len() <= MAX_MESSAGE).then_some(encoding)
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
    /// [`BackupError`], for example if the input is not a backup or has a newer version.
    pub fn open(from: R) -> Result<(About, Self), BackupError> {
        let mut reader = Self { from, sum: crc32fast::Hasher::new(), bytes: 0, level: FeatureLevel::FIRST };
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
            version @ FIRST_VERSION..=NEWEST_VERSION => {
                reader.level = FeatureLevel(version);
                Ok((codec::decode(&reader.framed()?)?, reader))
            }
            other => Err(BackupError::Version(other)),
        }
    }

    /// The next part, or `None` at the end of a complete backup.
    ///
    /// # Errors
    /// [`BackupError`]. The caller must then discard the parts that it has read.
    pub fn next_part(&mut self) -> Result<Option<Part>, BackupError> {
        match self.part()? {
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

    fn part(&mut self) -> Result<Part, BackupError> {
        let body = self.framed()?;
        let damaged = BackupError::Damaged(self.bytes);
        let part = match body.split_first() {
            _ if self.level < FIRST_COMPRESSED => codec::decode(&body),
            Some((&STORED, encoding)) => codec::decode(encoding),
            Some((&DEFLATED, deflated)) => codec::decode(&inflate(deflated).ok_or(damaged)?),
            _ => return Err(damaged),
        };
        Ok(part?)
    }

    fn framed(&mut self) -> Result<Vec<u8>, BackupError> {
        let (mut length, mut sum) = ([0; 4], [0; 4]);
        self.fill(&mut length)?;
        self.fill(&mut sum)?;
        let length = u32::from_le_bytes(length) as usize;
        // No node produces a part larger than a peer message.
        if length > MAX_MESSAGE {
            return Err(BackupError::Damaged(self.bytes));
        }
        let mut body = vec![0; length];
        self.fill(&mut body)?;
        self.sum.update(&body);
        if self.sum.clone().finalize() != u32::from_le_bytes(sum) {
            return Err(BackupError::Damaged(self.bytes));
        }
        Ok(body)
    }

    fn fill(&mut self, bytes: &mut [u8]) -> Result<(), BackupError> {
        let mut from = self.from.by_ref().take(u64::MAX);
        let result = from.read_exact(bytes);
        // Unlike `read_exact`, the limit tells how much of a truncated part was there.
        self.bytes += u64::MAX - from.limit();
        match result {
            Ok(()) => Ok(()),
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
        let (mut writer, mut bytes) = Writer::begin_at(FeatureLevel::FIRST, &About { taken_ms: 6, data_key: [9; 32] });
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
    fn a_backup_round_trips_and_has_its_frozen_bytes() {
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

    fn written_at(level: FeatureLevel, parts: &[Part]) -> Vec<u8> {
        let (mut writer, mut bytes) = Writer::begin_at(level, &About { taken_ms: 6, data_key: [9; 32] });
        parts.iter().chain([&Part::End]).for_each(|part| bytes.extend(writer.part(part)));
        bytes
    }

    #[test]
    fn state_is_compressed_from_version_7() {
        let logs = Part::State { group: 1, index: 1, chunk: b"order 17 was paid\n".repeat(1000) };
        let parts = [parts(), vec![logs]].concat();
        let [plain, compressed] = [FeatureLevel::V6, FeatureLevel::V7].map(|level| written_at(level, &parts));
        assert_eq!((read(&plain).unwrap(), read(&compressed).unwrap()), (parts.clone(), parts));
        assert!(plain.len() > 18_000 && compressed.len() < 500, "{} and {}", plain.len(), compressed.len());
        for at in 0..compressed.len() {
            let mut damaged = compressed.clone();
            damaged[at] ^= 0x10;
            assert!(read(&damaged).is_err() && read(&compressed[..at]).is_err(), "byte {at}");
        }
    }

    #[test]
    fn the_frozen_bytes_of_a_compressed_backup_are_read() {
        let frozen = [
            "77686973702d6261636b757007000000",
            "29000000f0e4e4c70106000000000000000909090909090909090909090909090909090909090909090909090909090909",
            "12000000f23dd55401636400022620666580801428cd48070000",
            "060000007a4b7f5d000102000000",
        ];
        let expected = Part::State { group: 2, index: 5, chunk: vec![1; 100] };
        assert_eq!(read(&hex::decode(frozen.concat()).unwrap()).unwrap(), [expected]);
    }

    #[test]
    fn a_part_that_expands_beyond_the_limit_is_refused() {
        let bytes = written_at(FeatureLevel::V7, &[Part::State { group: 1, index: 1, chunk: vec![0; MAX_MESSAGE] }]);
        assert!(matches!(read(&bytes), Err(BackupError::Damaged(_))));
    }

    #[test]
    fn a_backup_truncated_at_any_byte_is_rejected() {
        let whole = whole();
        for length in 0..whole.len() {
            let error = read(&whole[..length]).unwrap_err();
            let truncated = format!("backup is truncated after {length} bytes");
            let expected = if length < MAGIC.len() { "not a Whisp backup" } else { &truncated };
            assert_eq!(error.to_string(), expected);
        }
        assert!(matches!(read(&[&whole[..], &[0]].concat()), Err(BackupError::Damaged(_))), "trailing bytes");
    }

    #[test]
    fn a_backup_that_is_damaged_anywhere_is_refused() {
        let whole = whole();
        for at in 0..whole.len() {
            let mut damaged = whole.clone();
            damaged[at] ^= 0x10;
            assert!(read(&damaged).is_err(), "byte {at}");
        }
        // Each part is intact, but one is missing or the order is wrong.
        let [first, second] = [0, 1].map(|part| written(&parts()[..part]).len()..written(&parts()[..=part]).len());
        let (begin, rest) = (&whole[..first.start], &whole[second.end..]);
        assert!(matches!(read(&[begin, &whole[second.clone()], rest].concat()), Err(BackupError::Damaged(_))));
        assert!(matches!(
            read(&[begin, &whole[second], &whole[first.clone()], rest].concat()),
            Err(BackupError::Damaged(_))
        ));
    }

    #[test]
    fn unknown_versions_and_foreign_files_have_distinct_errors() {
        let level_of = |version| {
            let (_, bytes) = Writer::begin_at(FeatureLevel(version), &About { taken_ms: 6, data_key: [9; 32] });
            Reader::open(bytes.as_slice()).map(|(_, reader)| reader.level().0)
        };
        for version in FIRST_VERSION..=NEWEST_VERSION {
            assert_eq!(level_of(version).unwrap(), version);
        }
        for unknown in [0, NEWEST_VERSION + 1] {
            assert!(matches!(level_of(unknown), Err(BackupError::Version(version)) if version == unknown));
        }
        assert!(matches!(read(&[b'x'; 100]), Err(BackupError::Foreign)));
    }

    #[test]
    fn an_aborted_backup_reports_its_cause() {
        let broken = written(&[parts(), vec![Part::BrokenOff("no leader".to_owned())]].concat());
        assert!(matches!(read(&broken), Err(BackupError::BrokenOff(cause)) if cause == "no leader"));
    }
}
