//! The files of one app's log.
//!
//! A segment is a text file named `STAMP.log` after its first line. Its header is `1 AFTER NAMESPACE/NAME`: the format's
//! version, the stamp of the app's previous line or 0, and the app. From feature level 7, `#GENERATION` may follow.
//! Each further line is `STAMP STREAM LABEL TEXT`.
//! Nothing is synced, so the end of a file can be missing after a power failure.

use std::{
    collections::VecDeque,
    fs::{self, File},
    io::{self, BufRead, BufReader, Read, Write},
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
};

use memchr::{memchr, memrchr};

use super::NOTE_STREAM;

/// The unit of reading and of removal. A segment ends with the line that reaches this size.
const SEGMENT_BYTES: u64 = 128 << 10;
/// A segment spans at most a day of stamps, so that the lines of a quiet app expire too.
const SEGMENT_SPAN: u64 = 86_400_000_000_000;
/// What a file takes at least on a disk.
const BLOCK: u64 = 4096;
const MAX_HEADER: u64 = 1024;

/// One line of a segment.
#[derive(Debug)]
pub(super) struct Entry<'a> {
    pub stamp: u64,
    pub stream: &'a str,
    /// A [`ProcessLabel`](super::ProcessLabel).
    pub label: &'a str,
    pub text: &'a [u8],
}

impl<'a> Entry<'a> {
    pub fn encode(&self, into: &mut Vec<u8>) {
        write!(into, "{} {} {} ", self.stamp, self.stream, self.label).expect("a vector takes everything");
        into.extend_from_slice(self.text);
        into.push(b'\n');
    }

    /// How many lines of output it stands for. A report of dropped lines begins with their number.
    pub fn lines(&self) -> u64 {
        let reported = || str::from_utf8(self.text).ok()?.split(' ').next()?.parse().ok();
        (self.stream == NOTE_STREAM).then(reported).flatten().unwrap_or(1)
    }

    /// The entries among the complete lines of `bytes`.
    pub fn all(bytes: &'a [u8]) -> impl DoubleEndedIterator<Item = Self> {
        bytes.split_inclusive(|byte| *byte == b'\n').filter_map(|line| {
            let mut parts = line.strip_suffix(b"\n")?.splitn(4, |byte| *byte == b' ');
            let mut word = || str::from_utf8(parts.next()?).ok();
            let (stamp, stream, label) = (word()?.parse().ok()?, word()?, word()?);
            Some(Self { stamp, stream, label, text: parts.next()? })
        })
    }
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Segment {
    /// The stamps of its first and last line.
    pub first: u64,
    pub last: u64,
    bytes: u64,
}

impl Segment {
    fn path(self, dir: &Path) -> PathBuf {
        dir.join(format!("{}.log", self.first))
    }

    /// Its encoded entries. Empty if it was removed meanwhile.
    pub fn read(self, dir: &Path) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::with_capacity(self.bytes as usize);
        match File::open(self.path(dir)) {
            Ok(file) => drop(file.take(self.bytes).read_to_end(&mut bytes)?),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(error),
        }
        bytes.drain(..memchr(b'\n', &bytes).map_or(bytes.len(), |end| end + 1));
        Ok(bytes)
    }
}

/// A file that an earlier process wrote.
pub(super) struct Found {
    /// `NAMESPACE/NAME`.
    pub app: String,
    after: u64,
    pub segment: Segment,
}

impl Found {
    /// The segments in `dir`, the oldest first. Removes those whose header was lost.
    pub fn all(dir: &Path) -> io::Result<Vec<Self>> {
        let mut found = Vec::new();
        for file in fs::read_dir(dir)? {
            let file = file?;
            let first = file.file_name().to_str().and_then(|name| name.strip_suffix(".log")?.parse().ok());
            let Some(first) = first else { continue };
            let mut header = Vec::new();
            BufReader::new(File::open(file.path())?.take(MAX_HEADER)).read_until(b'\n', &mut header)?;
            let header = str::from_utf8(&header).ok().and_then(|header| {
                let (after, app) = header.strip_prefix("1 ")?.strip_suffix('\n')?.split_once(' ')?;
                Some((after.parse().ok()?, app.to_owned()))
            });
            let segment = Segment { first, last: first, bytes: file.metadata()?.len() };
            match header {
                Some((after, app)) => found.push(Self { app, after, segment }),
                None => fs::remove_file(file.path())?,
            }
        }
        found.sort_by_key(|found| found.segment.first);
        Ok(found)
    }
}

/// The segments of one app, the oldest first.
#[derive(Debug, Default)]
pub(super) struct Segments {
    pub list: VecDeque<Segment>,
    /// The stamp of the newest line that was removed, or 0.
    pub removed_upto: u64,
    /// What they take on the disk.
    pub bytes: u64,
}

impl Segments {
    /// Adds the next segment of an earlier process. [`Self::recover`] follows the last one.
    pub fn adopt(&mut self, found: Found) {
        match self.list.back_mut() {
            Some(previous) => previous.last = found.after.max(previous.first),
            None => self.removed_upto = found.after,
        }
        self.bytes += found.segment.bytes.next_multiple_of(BLOCK);
        self.list.push_back(found.segment);
    }

    /// Finds the last line, and removes what follows it.
    pub fn recover(&mut self, dir: &Path) -> io::Result<()> {
        let Some(newest) = self.list.back_mut() else { return Ok(()) };
        let bytes = newest.read(dir)?;
        newest.last = Entry::all(&bytes).next_back().map_or(newest.first, |entry| entry.stamp);
        let torn = bytes.len() - memrchr(b'\n', &bytes).map_or(0, |end| end + 1);
        if torn > 0 {
            self.bytes -= newest.bytes.next_multiple_of(BLOCK);
            newest.bytes -= torn as u64;
            self.bytes += newest.bytes.next_multiple_of(BLOCK);
            File::options().write(true).open(newest.path(dir))?.set_len(newest.bytes)?;
        }
        Ok(())
    }

    /// The stamp of the newest line that was ever written, or 0.
    pub fn last(&self) -> u64 {
        self.list.back().map_or(self.removed_upto, |newest| newest.last)
    }

    /// Writes the encoded `entries` of `app`. After an error they are the ones that were not written.
    pub fn append(&mut self, dir: &Path, app: &str, entries: &mut &[u8]) -> io::Result<()> {
        while let Some(first) = Entry::all(entries).next().map(|entry| entry.stamp) {
            let has_room = |newest: &&Segment| {
                newest.bytes < SEGMENT_BYTES
                    && first.saturating_sub(newest.first) < SEGMENT_SPAN
                    && newest.path(dir).exists()
            };
            let open = self.list.back().filter(has_room).copied();
            let before = open.unwrap_or(Segment { first, last: first, bytes: 0 });
            let room = (SEGMENT_BYTES - before.bytes) as usize;
            let end =
                entries.get(room..).and_then(|rest| memchr(b'\n', rest)).map_or(entries.len(), |end| room + end + 1);
            let (batch, rest) = entries.split_at(end);
            let header = if open.is_some() { String::new() } else { format!("1 {} {app}\n", self.last()) };
            let bytes = [header.as_bytes(), batch].concat();

            let file = File::options().write(true).create(true).truncate(false).open(before.path(dir))?;
            if let Err(error) = file.write_all_at(&bytes, before.bytes) {
                // If this fails as well, the next write overwrites the part.
                let _ = if open.is_some() { file.set_len(before.bytes) } else { fs::remove_file(before.path(dir)) };
                return Err(error);
            }
            let last = Entry::all(batch).next_back().map_or(first, |entry| entry.stamp);
            let after = Segment { last, bytes: before.bytes + bytes.len() as u64, ..before };
            self.bytes += after.bytes.next_multiple_of(BLOCK) - before.bytes.next_multiple_of(BLOCK);
            self.list.truncate(self.list.len() - usize::from(open.is_some()));
            self.list.push_back(after);
            *entries = rest;
        }
        Ok(())
    }

    pub fn remove_oldest(&mut self, dir: &Path) -> io::Result<()> {
        let Some(&oldest) = self.list.front() else { return Ok(()) };
        match fs::remove_file(oldest.path(dir)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => self.list.pop_front(),
        };
        self.bytes -= oldest.bytes.next_multiple_of(BLOCK);
        self.removed_upto = oldest.last;
        Ok(())
    }
}
