//! Decodes a gzip-compressed tar stream in constant memory.

use std::{
    cell::Cell,
    io::{self, BufRead, Read},
};

use flate2::bufread::GzDecoder;

use super::{
    destination::{Destination, Metadata},
    failure::{Failure, Limit, quote},
};

/// Limit on what precedes an entry's content: long names, pax records and sparse maps, which the `tar` crate buffers.
const MAX_HEADERS: u64 = 128 << 10;

/// Padding that is read after the end of the tar data and after the end of the gzip data.
const MAX_PADDING: u64 = 1 << 20;

pub(super) fn extract(input: impl BufRead, destination: &mut Destination) -> Result<(), Failure> {
    for_each_entry(input, destination.limits().bytes, |entry| add_entry(entry, destination))
}

/// `visit` must limit the contents, and read each to its end.
pub(super) fn for_each_entry<R: BufRead>(
    input: R,
    max_bytes: u64,
    mut visit: impl FnMut(&mut tar::Entry<'_, Budgeted<'_, Gzip<R>>>) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let budget = Cell::new(0);
    let mut archive = tar::Archive::new(Budgeted { reader: Gzip(Some(GzDecoder::new(input))), budget: &budget });
    let mut entries = archive.entries().map_err(Failure::corrupt)?;
    // Headers are not written, but decoding them takes time, so their total is bounded like that of contents.
    let mut header_bytes = 0;
    loop {
        budget.set(MAX_HEADERS);
        let mut entry = match entries.next() {
            None => break,
            Some(Ok(entry)) => entry,
            Some(Err(_)) if budget.get() == 0 => return Err(Failure::Exceeds(Limit::Headers(MAX_HEADERS))),
            Some(Err(error)) => return Err(Failure::corrupt(error)),
        };
        header_bytes += MAX_HEADERS - budget.get();
        if header_bytes > max_bytes.max(MAX_HEADERS) {
            return Err(Failure::Exceeds(Limit::Bytes(max_bytes)));
        }
        budget.set(u64::MAX);
        visit(&mut entry)?;
    }
    // The gzip checksum follows the tar padding.
    io::copy(&mut archive.into_inner().reader.take(MAX_PADDING), &mut io::sink()).map_err(Failure::corrupt)?;
    Ok(())
}

fn add_entry(entry: &mut tar::Entry<'_, impl Read>, destination: &mut Destination) -> Result<(), Failure> {
    let kind = entry.header().entry_type();
    // `git archive` stores the commit ID in a global header.
    if kind.is_pax_global_extensions() {
        return destination.count_entry();
    }
    let name = entry.path_bytes().into_owned();
    let is_file = kind.is_file() || kind.is_contiguous() || kind.is_gnu_sparse();
    // Old tools mark a directory only by a trailing slash.
    if kind.is_dir() || is_file && name.ends_with(b"/") {
        destination.add_directory(&name)
    } else if is_file {
        if is_pax_sparse(entry) {
            let advice = "is a sparse file in pax format; create the archive with `tar --format=gnu`";
            return Err(Failure::entry(&name, advice));
        }
        let header = entry.header();
        let modified = header.mtime().ok().and_then(|seconds| seconds.try_into().ok());
        let metadata = Metadata { mode: header.mode().ok(), modified };
        destination.add_file(&name, &metadata, entry)
    } else if kind.is_symlink() {
        destination.add_symlink(&name, &entry.link_name_bytes().unwrap_or_default())
    } else if kind.is_hard_link() {
        destination.add_hard_link(&name, &entry.link_name_bytes().unwrap_or_default())
    } else {
        Err(Failure::Special(quote(&name)))
    }
}

/// The `tar` crate would return such a file's block map as its content.
fn is_pax_sparse(entry: &mut tar::Entry<'_, impl Read>) -> bool {
    let records = entry.pax_extensions().ok().flatten();
    records.is_some_and(|records| records.flatten().any(|record| record.key_bytes().starts_with(b"GNU.sparse.")))
}

/// Fails once `budget` bytes have been read.
pub(super) struct Budgeted<'a, R> {
    reader: R,
    budget: &'a Cell<u64>,
}

impl<R: Read> Read for Budgeted<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let budget = self.budget.get();
        if budget == 0 {
            return Err(io::ErrorKind::FileTooLarge.into());
        }
        let read = self.reader.by_ref().take(budget).read(buffer)?;
        self.budget.set(budget - read as u64);
        Ok(read)
    }
}

/// Decodes concatenated gzip members. Unlike `MultiGzDecoder` it accepts trailing zeros, which the `tar` of macOS and
/// the BSDs adds when it writes to a pipe.
pub(super) struct Gzip<R>(Option<GzDecoder<R>>);

impl<R: BufRead> Read for Gzip<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while let Some(member) = &mut self.0 {
            let read = member.read(buffer)?;
            if read > 0 || buffer.is_empty() {
                return Ok(read);
            }
            if member.get_mut().fill_buf()?.first() == Some(&0x1f) {
                self.0 = self.0.take().map(|member| GzDecoder::new(member.into_inner()));
            } else {
                // Reading the padding spares the writer of a pipe an EPIPE.
                io::copy(&mut member.get_mut().take(MAX_PADDING), &mut io::sink())?;
                self.0 = None;
            }
        }
        Ok(0)
    }
}
