//! The two formats of conda packages: a zip of two `.tar.zst` files, and one `.tar.bz2`.

use std::{
    fs::File,
    io::{self, BufRead, BufReader, Read},
};

use ruzstd::decoding::{BlockDecodingStrategy, FrameDecoder};

const BUFFER_BYTES: usize = 256 << 10;

/// Calls `visit` with each tar archive in the package `file`, whose name is `name`.
pub(crate) fn for_each_tar(
    file: File,
    name: &str,
    visit: &mut dyn FnMut(&mut dyn Read) -> io::Result<()>,
) -> io::Result<()> {
    if name.ends_with(".tar.bz2") {
        return visit(&mut bzip2::read::MultiBzDecoder::new(file));
    }
    let mut zip = zip::ZipArchive::new(file)?;
    for index in 0..zip.len() {
        let member = zip.by_index(index)?;
        if member.name_raw().ends_with(b".tar.zst") {
            visit(&mut Zstd::new(member))?;
        }
    }
    Ok(())
}

/// Decompresses all frames of a Zstandard stream; ruzstd's own reader stops after the first.
pub(crate) struct Zstd<R> {
    source: BufReader<R>,
    frame: FrameDecoder,
}

impl<R: Read> Zstd<R> {
    pub fn new(source: R) -> Self {
        Self { source: BufReader::with_capacity(BUFFER_BYTES, source), frame: FrameDecoder::new() }
    }
}

impl<R: Read> Read for Zstd<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.frame.can_collect() == 0 {
            if !self.frame.is_finished() {
                let amount = BlockDecodingStrategy::UptoBytes(BUFFER_BYTES);
                self.frame.decode_blocks(&mut self.source, amount).map_err(io::Error::other)?;
            } else if self.source.fill_buf()?.is_empty() {
                return Ok(0);
            } else {
                self.frame.init(&mut self.source).map_err(io::Error::other)?;
            }
        }
        self.frame.read(buffer)
    }
}

#[cfg(test)]
mod tests {
    use ruzstd::encoding::{CompressionLevel, compress_to_vec};

    use super::*;

    #[test]
    fn all_frames_are_read_and_a_truncated_one_is_an_error() {
        let frames = ["one ", "two"].map(|text| compress_to_vec(text.as_bytes(), CompressionLevel::Fastest)).concat();
        assert_eq!(io::read_to_string(Zstd::new(&frames[..])).unwrap(), "one two");
        assert!(io::read_to_string(Zstd::new(&frames[..frames.len() - 1])).is_err());
    }
}
