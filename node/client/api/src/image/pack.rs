//! Verifies a layer and compresses it anew, so that its chunks do not depend on the tool that saved it.

use std::{
    fs::File,
    io::{self, Read, Seek, Write},
};

use flate2::{Compression, write::GzEncoder};
use protocol::large_file::{CHUNK_SIZE, LargeFile};
use sha2::{Digest, Sha256};

use super::tarball::{Tarball, magic, without_gzip};
use crate::progress::Progress;

/// Another level would give every stored layer new chunks.
const LEVEL: u32 = 2;

/// A layer as it is uploaded.
pub(super) struct PackedLayer {
    pub content: LargeFile,
    /// Temporary, and positioned at its start.
    pub file: File,
}

/// Packs the file `name`, whose uncompressed content must have the digest `diff_id`.
pub(super) fn pack(tarball: &Tarball, name: &str, diff_id: &str, progress: &Progress) -> io::Result<PackedLayer> {
    let is_zstd =
        matches!(magic(tarball.reader(name)?)?[..], [0x28, 0xb5, 0x2f, 0xfd] | [0x50..=0x5f, 0x2a, 0x4d, 0x18]);
    let layer = progress.wrap_read(tarball.reader(name)?);
    let mut file = crate::source::temporary_file().map_err(io::Error::other)?;
    let is_intact = if is_zstd {
        // Only the node decodes zstd, and compares the result with `diff_id`.
        let digest = copy(layer, &mut file)?;
        name.strip_prefix("blobs/sha256/").is_none_or(|expected| expected == digest)
    } else {
        let mut encoder = GzEncoder::new(&mut file, Compression::new(LEVEL));
        let digest = copy(without_gzip(layer)?, &mut encoder)?;
        encoder.finish()?;
        diff_id.strip_prefix("sha256:") == Some(digest.as_str())
    };
    if !is_intact {
        return Err(io::Error::other("it does not match its digest; save the image again"));
    }
    file.rewind()?;
    let (mut content, mut chunk) = (LargeFile::default(), Vec::new());
    while next_chunk(&mut file, &mut chunk)? {
        content.push(&chunk);
    }
    file.rewind()?;
    Ok(PackedLayer { content, file })
}

/// Replaces `chunk` with the next one of `content`. False at the end.
pub(super) fn next_chunk(content: impl Read, chunk: &mut Vec<u8>) -> io::Result<bool> {
    chunk.clear();
    Ok(content.take(CHUNK_SIZE as u64).read_to_end(chunk)? > 0)
}

/// Returns the SHA-256. It writes whole chunks, because the compressor's output depends on the sizes of the writes.
fn copy(mut from: impl Read, to: &mut impl Write) -> io::Result<String> {
    let (mut digest, mut chunk) = (Sha256::new(), Vec::new());
    while next_chunk(&mut from, &mut chunk)? {
        digest.update(&chunk);
        to.write_all(&chunk)?;
    }
    Ok(format!("{:x}", digest.finalize()))
}
