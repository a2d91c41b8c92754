//! Reads the file of Docker's `local` log driver directly, which spares the engine from streaming it.
//!
//! That driver stores raw bytes. `json-file` would replace a character at the 16 KiB split of a line with U+FFFD. Each
//! record is a protobuf `LogEntry` between two copies of its big-endian 32-bit length.
//!
//! Source: moby `daemon/logger/local`, `api/types/plugins/logdriver/entry.proto`, `daemon/logger/loggerutils/logfile.go`.

use std::{
    fs::File,
    io,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    time::{Duration, UNIX_EPOCH},
};

use bollard::models::ContainerInspectResponse;
use rustix::buffer::spare_capacity;

use super::logs::Entry;
use crate::logs::{Stream, rfc3339_nanos};

const CHUNK: usize = 16 << 10;

/// Largest record that the driver itself reads back.
const MAX_RECORD: usize = 1_000_000;
const LENGTH_SIZE: usize = 4;

/// Where the `local` driver logs for `container`; `None` with another driver.
///
/// The engine leaves `LogPath` empty for this driver, but keeps the `hostname` file in the same directory.
pub(super) fn path_of(container: &ContainerInspectResponse) -> Option<PathBuf> {
    let driver = container.host_config.as_ref()?.log_config.as_ref()?.typ.as_deref()?;
    let directory = Path::new(container.hostname_path.as_deref()?).parent()?;
    (driver == "local" && directory.ends_with(container.id.as_deref()?))
        .then(|| directory.join("local-logs/container.log"))
}

/// A sequential reader that follows log rotation.
#[derive(Debug)]
pub(super) struct LogFile {
    path: PathBuf,
    file: File,
    /// That of `file`. The log was rotated if `path` has another.
    inode: u64,
    /// Read buffer. Bytes from `taken` onward are unparsed.
    read: Vec<u8>,
    taken: usize,
}

impl LogFile {
    /// # Errors
    /// If the file cannot be opened, for example from another mount namespace or without permission.
    pub fn open(path: PathBuf) -> io::Result<Self> {
        let file = File::open(&path)?;
        Ok(Self { inode: file.metadata()?.ino(), file, path, read: Vec::new(), taken: 0 })
    }

    /// The next entry, or `None` if there is none yet. Recent writes are served from the page cache.
    ///
    /// # Errors
    /// If the file cannot be read or has another format.
    pub fn next(&mut self) -> io::Result<Option<Entry>> {
        let malformed = || io::Error::new(io::ErrorKind::InvalidData, "malformed log record");
        loop {
            if let Some((header, rest)) = self.read[self.taken..].split_first_chunk::<LENGTH_SIZE>() {
                let length = u32::from_be_bytes(*header) as usize;
                if length > MAX_RECORD {
                    return Err(malformed());
                }
                if let Some(footer) = rest.get(length..length + LENGTH_SIZE) {
                    let entry = decode(&rest[..length]).filter(|_| footer == header).ok_or_else(malformed)?;
                    self.taken += length + 2 * LENGTH_SIZE;
                    return Ok(Some(entry));
                }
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
            Ok(newest) if newest.ino() != self.inode => {}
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
        self.inode = self.file.metadata()?.ino();
        self.read_chunk()
    }

    fn read_chunk(&mut self) -> io::Result<bool> {
        // The space is not zeroed, because most reads find nothing or only sentinels.
        self.read.reserve(CHUNK);
        Ok(rustix::io::read(&self.file, spare_capacity(&mut self.read))? > 0)
    }
}

/// Decodes a `LogEntry`, whose line has no newline.
fn decode(mut record: &[u8]) -> Option<Entry> {
    let (mut stream, mut nanos, mut line) = (None, 0, [].as_slice());
    let (mut is_partial, mut is_last_part) = (false, false);
    while !record.is_empty() {
        match take_field(&mut record)? {
            (1, Value::Bytes(b"stdout")) => stream = Some(Stream::Stdout),
            (1, Value::Bytes(b"stderr")) => stream = Some(Stream::Stderr),
            (2, Value::Number(number)) => nanos = number,
            (3, Value::Bytes(bytes)) => line = bytes,
            (4, Value::Number(number)) => is_partial = number != 0,
            (5, Value::Bytes(mut metadata)) => {
                while !metadata.is_empty() {
                    is_last_part |= matches!(take_field(&mut metadata)?, (1, Value::Number(1)));
                }
            }
            _ => {}
        }
    }
    let newline: &[u8] = if is_partial && !is_last_part { b"" } else { b"\n" };
    let time = rfc3339_nanos(UNIX_EPOCH + Duration::from_nanos(nanos));
    Some(Entry { stream: stream?, time, message: [line, newline].concat().into() })
}

/// The protobuf wire types that a `LogEntry` uses.
enum Value<'a> {
    Number(u64),
    Bytes(&'a [u8]),
}

/// Removes the first field from `message` and returns its number and value.
fn take_field<'a>(message: &mut &'a [u8]) -> Option<(u64, Value<'a>)> {
    let key = take_varint(message)?;
    let number = take_varint(message)?;
    let value = match key & 7 {
        0 => Value::Number(number),
        2 => Value::Bytes(message.split_off(..usize::try_from(number).ok()?)?),
        _ => return None,
    };
    Some((key >> 3, value))
}

fn take_varint(message: &mut &[u8]) -> Option<u64> {
    let last = message.iter().take(10).position(|byte| byte & 0x80 == 0)?;
    let bytes = message.split_off(..=last)?;
    Some(bytes.iter().rev().fold(0, |number, byte| (number << 7) | u64::from(byte & 0x7f)))
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use serde_json::json;

    use super::*;

    const TIME: &str = "2019-10-01T12:00:00.120000000Z";
    /// The fields `partial` and `partial_log_metadata` of the first and last part of a split line.
    const FIRST_PART: &[u8] = b"\x20\x01\x2a\x06\x12\x02id\x18\x01";
    const LAST_PART: &[u8] = b"\x20\x01\x2a\x08\x08\x01\x12\x02id\x18\x02";

    fn varint(number: u64) -> Vec<u8> {
        if number < 0x80 { vec![number as u8] } else { [vec![number as u8 | 0x80], varint(number >> 7)].concat() }
    }

    fn record(line: &[u8], part: &[u8]) -> Vec<u8> {
        let (time, length) = (varint(1_569_931_200_120_000_000), varint(line.len() as u64));
        let entry = [b"\x0a\x06stderr\x10".as_slice(), &time, b"\x1a", &length, line, part].concat();
        let length = (entry.len() as u32).to_be_bytes();
        [length.as_slice(), &entry, &length].concat()
    }

    fn entry(message: &[u8]) -> Option<Entry> {
        Some(Entry { stream: Stream::Stderr, time: TIME.to_owned(), message: message.to_vec().into() })
    }

    #[test]
    fn entries_are_read_as_they_are_written_and_across_a_rotation() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("container.log");
        let mut writer = File::create(&path).unwrap();
        let mut log = LogFile::open(path.clone()).unwrap();
        let mut next = || log.next().unwrap();
        for byte in record(b"a \xe2", b"") {
            assert_eq!(next(), None, "the record is incomplete");
            writer.write_all(&[byte]).unwrap();
        }
        assert_eq!(next(), entry(b"a \xe2\n"));

        writer.write_all(&record(&[b'x'; CHUNK], FIRST_PART)).unwrap();
        std::fs::rename(&path, folder.path().join("container.log.1")).unwrap();
        assert_eq!(next(), entry(&[b'x'; CHUNK]));
        assert_eq!(next(), None, "between two files");
        writer.write_all(&record(b"last", LAST_PART)).unwrap();
        File::create(&path).unwrap().write_all(&record(b"", b"")).unwrap();
        assert_eq!((next(), next(), next()), (entry(b"last\n"), entry(b"\n"), None));
    }

    #[test]
    fn other_formats_are_errors() {
        let mut wrong_footer = record(b"a", b"");
        *wrong_footer.last_mut().unwrap() += 1;
        for content in [br#"{"log":"a\n"}"#.to_vec(), wrong_footer, record(b"a", b"\x2a\x7f")] {
            let file = tempfile::NamedTempFile::new().unwrap();
            std::fs::write(&file, &content).unwrap();
            assert!(LogFile::open(file.path().to_owned()).unwrap().next().is_err(), "{content:?}");
        }
    }

    #[test]
    fn only_the_local_driver_has_a_file() {
        let path = |driver: &str, hostname: &str| {
            let inspected = json!({"Id": "abc", "HostnamePath": hostname, "LogPath": "/podman/ctr.log",
                "HostConfig": {"LogConfig": {"Type": driver}}});
            path_of(&serde_json::from_value(inspected).unwrap())
        };
        assert_eq!(path("local", "/docker/abc/hostname"), Some("/docker/abc/local-logs/container.log".into()));
        assert_eq!(path("json-file", "/docker/abc/hostname"), None);
        assert_eq!(path("local", "/mounted/hostname"), None);
    }
}
