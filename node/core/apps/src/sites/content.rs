//! The bytes of a site's files. Small ones stay in memory; the others share one file that has no name.

use std::{
    fs::File,
    io::{self, IoSliceMut, Read},
    ops::Range,
    os::unix::fs::FileExt,
    sync::{Arc, Weak},
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use futures_util::{FutureExt, future::BoxFuture};
use rustix::io::{ReadWriteFlags, preadv2};
use whisp_base::task;

use super::{FilesError, Storage};

/// The largest content in memory, and so the most that a slow client can keep of an evicted site.
pub const SMALL: u64 = 256 << 10;
/// actix-http copies each chunk into the connection's buffer, and sends it with one system call.
const CHUNK: u64 = 128 << 10;
/// The memory that a site is charged for its file descriptor, which bounds their number.
const DESCRIPTOR_BYTES: u64 = 256 << 10;
/// One site keeps content in at most this fraction of `apps.static_memory`.
const MEMORY_SHARE: u64 = 8;

#[derive(Clone)]
pub enum Content {
    Memory(Bytes),
    /// Weak, so that a slow client cannot keep an evicted site on the disk.
    Disk(Arc<Weak<File>>, Range<u64>),
}

impl Content {
    pub fn size(&self) -> u64 {
        match self {
            Self::Memory(bytes) => bytes.len() as u64,
            Self::Disk(_, place) => place.end - place.start,
        }
    }
}

/// Owns the content of one site.
#[derive(Default)]
pub struct Pack {
    file: Option<(Arc<File>, Arc<Weak<File>>)>,
    in_memory: u64,
    on_disk: u64,
}

impl Pack {
    /// Stores all of `input`, which has at most `max_size` bytes. `invalid` describes a failure to read it.
    pub fn add(
        &mut self,
        mut input: impl Read,
        max_size: u64,
        storage: &Storage,
        invalid: impl Fn(io::Error) -> FilesError,
    ) -> Result<Content, FilesError> {
        if max_size <= SMALL && self.in_memory + max_size <= storage.memory.bytes() / MEMORY_SHARE {
            let mut bytes = Vec::with_capacity(max_size as usize);
            input.read_to_end(&mut bytes).map_err(invalid)?;
            self.in_memory += bytes.len() as u64;
            return Ok(Content::Memory(bytes.into_boxed_slice().into()));
        }
        if (storage.is_disk_short)() {
            return Err(FilesError::Unavailable("the node's disk is almost full".to_owned()));
        }
        let unwritable = |error| FilesError::Unavailable(format!("the node cannot store the files: {error}"));
        let (file, shared) = match &mut self.file {
            Some(open) => open,
            none => {
                let file = Arc::new(tempfile::tempfile_in(&storage.directory).map_err(unwritable)?);
                let shared = Arc::new(Arc::downgrade(&file));
                none.insert((file, shared))
            }
        };
        let (start, mut chunk) = (self.on_disk, vec![0; max_size.clamp(1, CHUNK) as usize]);
        loop {
            let length = input.read(&mut chunk).map_err(&invalid)?;
            if length == 0 {
                return Ok(Content::Disk(Arc::clone(shared), start..self.on_disk));
            }
            if self.on_disk + length as u64 > storage.disk.bytes() {
                let limit = storage.disk.as_mib();
                return Err(FilesError::Invalid(format!(
                    "the files exceed the node's `apps.static_disk` of {limit} MB"
                )));
            }
            file.write_all_at(&chunk[..length], self.on_disk).map_err(unwritable)?;
            self.on_disk += length as u64;
        }
    }

    pub fn memory_bytes(&self) -> u64 {
        self.in_memory + if self.file.is_some() { DESCRIPTOR_BYTES } else { 0 }
    }

    pub fn disk_bytes(&self) -> u64 {
        self.on_disk
    }

    /// Whether a [`ContentReader`] is reading from the disk. Each has a weak reference of its own.
    pub fn has_downloads(&self) -> bool {
        self.file.as_ref().is_some_and(|(file, _)| Arc::weak_count(file) > 1)
    }
}

/// Reads the body of a response, and holds one chunk at a time.
pub struct ContentReader {
    size: u64,
    rest: Rest,
}

enum Rest {
    Memory(Bytes),
    Disk { file: Weak<File>, place: Range<u64>, reading: Option<BoxFuture<'static, io::Result<Vec<u8>>>> },
}

impl ContentReader {
    /// The part `range` of `content`, which must lie within it.
    pub fn new(content: &Content, range: Range<u64>) -> Self {
        let rest = match content {
            Content::Memory(bytes) => Rest::Memory(bytes.slice(range.start as usize..range.end as usize)),
            Content::Disk(file, place) => {
                let place = place.start + range.start..place.start + range.end;
                Rest::Disk { file: Weak::clone(file), place, reading: None }
            }
        };
        Self { size: range.end - range.start, rest }
    }

    /// For HEAD: actix-http would read a whole body only to discard it.
    pub fn omitted(size: u64) -> Self {
        Self { size, rest: Rest::Memory(Bytes::new()) }
    }

    pub fn size(&self) -> u64 {
        self.size
    }

    pub fn poll_chunk(&mut self, cx: &mut Context<'_>) -> Poll<Option<io::Result<Bytes>>> {
        match &mut self.rest {
            Rest::Memory(bytes) if bytes.is_empty() => Poll::Ready(None),
            Rest::Memory(bytes) => Poll::Ready(Some(Ok(bytes.split_to(bytes.len().min(CHUNK as usize))))),
            Rest::Disk { place, .. } if place.is_empty() => Poll::Ready(None),
            Rest::Disk { file, place, reading } => {
                let read = reading.get_or_insert_with(|| read_chunk(file.clone(), place.clone()).boxed());
                let chunk = ready!(read.poll_unpin(cx));
                *reading = None;
                let chunk = chunk.inspect_err(|error| tracing::warn!(%error, "aborting download of a static file"))?;
                place.start += chunk.len() as u64;
                Poll::Ready(Some(Ok(chunk.into())))
            }
        }
    }
}

/// Reads the start of `place`: on this thread if it is in the page cache, otherwise on the blocking pool.
async fn read_chunk(file: Weak<File>, place: Range<u64>) -> io::Result<Vec<u8>> {
    let evicted = || io::Error::other("the site was evicted; raise apps.static_disk or apps.static_memory");
    let file = file.upgrade().ok_or_else(evicted)?;
    let mut chunk = vec![0; (place.end - place.start).min(CHUNK) as usize];
    if let Ok(length @ 1..) = preadv2(&*file, &mut [IoSliceMut::new(&mut chunk)], place.start, ReadWriteFlags::NOWAIT) {
        chunk.truncate(length);
        return Ok(chunk);
    }
    task::blocking(move || file.read_exact_at(&mut chunk, place.start).map(|()| chunk)).await?
}
