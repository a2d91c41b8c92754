//! `whisp unpack-image DIRECTORY MAX_BYTES [DIGEST…] [/VOLUME…]`: applies the layers on standard input to an empty directory.
//!
//! Each layer is its length as eight big-endian bytes, then a tar archive that may be compressed. The program runs in a
//! sandbox in which it can write only to that directory. Each `DIGEST` is that of a decompressed layer.

pub(crate) mod compression;
mod tree;

use std::{
    io::{self, BufRead, BufReader, Read},
    path::Path,
    process::ExitCode,
};

use self::tree::{Limits, Tree};
use crate::uploaded::HashedLayer;

/// The hidden subcommand for which `main` calls [`main`].
pub const COMMAND: &str = "unpack-image";

/// The exit code if the disk failed. Any other failure is the image's fault.
pub const EXIT_DISK_ERROR: u8 = 74;

const MAX_ENTRIES: u64 = 1_000_000;
const INPUT_BUFFER_BYTES: usize = 256 << 10;

/// Entry point of `whisp unpack-image`. Prints the cause of a failure.
pub fn main(arguments: &[String]) -> ExitCode {
    let Some((directory, Ok(max_bytes))) = arguments.first().zip(arguments.get(1).map(|bytes| bytes.parse())) else {
        eprintln!("this command is internal: only a node starts it");
        return ExitCode::FAILURE;
    };
    let input = BufReader::with_capacity(INPUT_BUFFER_BYTES, io::stdin().lock());
    let limits = Limits { max_bytes, max_entries: MAX_ENTRIES };
    let Err(error) = unpack(input, Path::new(directory), limits, &arguments[2..]) else {
        return ExitCode::SUCCESS;
    };
    eprintln!("{error}");
    match error.kind() {
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded | io::ErrorKind::ReadOnlyFilesystem => {
            EXIT_DISK_ERROR.into()
        }
        _ => ExitCode::FAILURE,
    }
}

fn unpack(mut input: impl BufRead, directory: &Path, limits: Limits, arguments: &[String]) -> io::Result<()> {
    let (digests, volumes) = arguments.split_at(arguments.partition_point(|argument| !argument.starts_with('/')));
    let max_bytes = limits.max_bytes;
    let mut digests = digests.iter();
    let mut tree = Tree::new(directory, limits);
    for number in 1.. {
        if input.fill_buf()?.is_empty() {
            break;
        }
        let mut length = [0; 8];
        input.read_exact(&mut length)?;
        let mut layer = input.by_ref().take(u64::from_be_bytes(length));
        let applied = compression::decode(&mut layer).and_then(|archive| {
            let Some(digest) = digests.next() else { return tree.apply(archive) };
            let mut archive = HashedLayer::new(archive, max_bytes);
            tree.apply(&mut archive)?;
            archive.verify(digest)
        });
        applied.map_err(|error| io::Error::new(error.kind(), format!("layer {number}: {error}")))?;
        // Skip the padding and trailers after the archive's end marker.
        io::copy(&mut layer, &mut io::sink())?;
    }
    volumes.iter().try_for_each(|volume| tree.add_directory(Path::new(volume)))
}

#[cfg(test)]
mod tests;
