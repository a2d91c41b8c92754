//! Reads a container's `json-file` log directly from disk, which spares the engine from streaming it.
//!
//! Source: moby `daemon/logger/jsonfilelog`, `daemon/logger/loggerutils/logfile.go`.

use std::{
    borrow::Cow,
    fs::File,
    io::{self, Read},
    os::unix::fs::MetadataExt,
    path::PathBuf,
};

use serde::Deserialize;

use super::logs::Entry;
use crate::logs::Stream;

const CHUNK: usize = 16 << 10;

/// A sequential reader that follows log rotation.
#[derive(Debug)]
pub(super) struct LogFile {
    path: PathBuf,
    file: File,
    /// Read buffer. Bytes from `taken` onward are unparsed.
    read: Vec<u8>,
    taken: usize,
}

/// A line of the file.
#[derive(Deserialize)]
struct Line<'a> {
    #[serde(borrow)]
    log: Cow<'a, str>,
    #[serde(borrow)]
    stream: Cow<'a, str>,
    #[serde(borrow)]
    time: Cow<'a, str>,
}

impl LogFile {
    /// # Errors
    /// If the file cannot be opened, for example from another mount namespace or without permission.
    pub fn open(path: PathBuf) -> io::Result<Self> {
        Ok(Self { file: File::open(&path)?, path, read: Vec::new(), taken: 0 })
    }

    /// The next entry, or `None` if there is none yet. Recent writes are served from the page cache.
    ///
    /// # Errors
    /// If it cannot be read, or is not what the driver writes.
    pub fn next(&mut self) -> io::Result<Option<Entry>> {
        loop {
            if let Some(length) = memchr::memchr(b'\n', &self.read[self.taken..]) {
                let line = &self.read[self.taken..self.taken + length];
                let entry = serde_json::from_slice::<Line>(line).map_err(io::Error::from).and_then(Entry::try_from)?;
                self.taken += length + 1;
                return Ok(Some(entry));
            }
            if !self.read_more()? {
                return Ok(None);
            }
        }
    }

    fn read_more(&mut self) -> io::Result<bool> {
        self.read.drain(..self.taken);
        self.taken = 0;
        if self.read_chunk()? {
            return Ok(true);
        }
        match self.path.metadata() {
            Ok(newest) if newest.ino() != self.file.metadata()?.ino() => {}
            Ok(_) => return Ok(false),
            // The log is being rotated, or was removed with its container.
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(false),
            Err(error) => return Err(error),
        }
        // Drain the lines written before rotation. The old file receives no more.
        if self.read_chunk()? {
            return Ok(true);
        }
        self.file = File::open(&self.path)?;
        self.read_chunk()
    }

    fn read_chunk(&mut self) -> io::Result<bool> {
        let before = self.read.len();
        self.read.resize(before + CHUNK, 0);
        let read = self.file.read(&mut self.read[before..]);
        self.read.truncate(before + *read.as_ref().unwrap_or(&0));
        Ok(read? > 0)
    }
}

impl TryFrom<Line<'_>> for Entry {
    type Error = io::Error;

    fn try_from(line: Line<'_>) -> io::Result<Self> {
        let stream = match &*line.stream {
            "stdout" => Stream::Stdout,
            "stderr" => Stream::Stderr,
            other => return Err(io::Error::other(format!("unknown stream '{other}'"))),
        };
        Ok(Self { stream, time: line.time.into_owned(), message: line.log.into_owned().into() })
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

    fn line(message: &str) -> String {
        let line = serde_json::json!({"log": message, "stream": "stderr", "time": "2019-10-01T12:00:00.12Z"});
        format!("{line}\n")
    }

    #[test]
    fn entries_are_read_as_they_come_and_from_one_file_to_the_next() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("json.log");
        let mut engines = File::create(&path).unwrap();
        let mut log = LogFile::open(path.clone()).unwrap();
        let mut next = || log.next().unwrap().map(|entry| (entry.stream, entry.time, entry.message));
        let entry =
            |message: &str| Some((Stream::Stderr, "2019-10-01T12:00:00.12Z".to_owned(), message.to_owned().into()));
        assert_eq!(next(), None);
        let (begun, rest) = (&line("a \"b\"\n")[..20], &line("a \"b\"\n")[20..]);
        engines.write_all(begun.as_bytes()).unwrap();
        assert_eq!(next(), None, "a line that is being written");
        engines.write_all(rest.as_bytes()).unwrap();
        assert_eq!(next(), entry("a \"b\"\n"));

        // It is full, and another begins.
        let long = "x".repeat(CHUNK);
        engines.write_all(line(&long).as_bytes()).unwrap();
        std::fs::rename(&path, folder.path().join("json.log.1")).unwrap();
        assert_eq!(next(), entry(&long));
        assert_eq!(next(), None, "between two files");
        engines.write_all(line("last").as_bytes()).unwrap();
        let mut engines = File::create(&path).unwrap();
        engines.write_all(line("first").as_bytes()).unwrap();
        assert_eq!((next(), next(), next()), (entry("last"), entry("first"), None));

        engines.write_all(b"nonsense\n").unwrap();
        assert!(log.next().is_err());
    }
}
