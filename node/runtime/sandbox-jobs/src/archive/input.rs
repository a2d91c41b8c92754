//! The buffered source of an archive.

use std::io::{self, BufRead, BufReader, ErrorKind, Read, Seek, SeekFrom};

const BUFFER_SIZE: usize = 64 << 10;

/// Like [`BufReader`], but keeps its buffer across short seeks, of which a zip needs two per entry, and records read
/// errors, which the decoders do not distinguish from corruption.
pub(super) struct Input<R> {
    reader: BufReader<R>,
    /// Known after the first seek.
    position: Option<u64>,
    error: Option<io::Error>,
}

impl<R: Read> Input<R> {
    pub fn new(source: R) -> Self {
        Self { reader: BufReader::with_capacity(BUFFER_SIZE, source), position: None, error: None }
    }

    /// The last error of the source, if any.
    pub fn into_error(self) -> Option<io::Error> {
        self.error
    }
}

impl<R: Read> Read for Input<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.fill_buf()?.read(buffer)?;
        self.consume(read);
        Ok(read)
    }
}

impl<R: Read> BufRead for Input<R> {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        loop {
            match self.reader.fill_buf() {
                Ok(_) => return Ok(self.reader.buffer()),
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                // The archive named an offset that no file can have.
                Err(error) if error.kind() == ErrorKind::InvalidInput => return Err(error),
                Err(error) => return Err(self.error.insert(error).kind().into()),
            }
        }
    }

    fn consume(&mut self, amount: usize) {
        self.reader.consume(amount);
        self.position = self.position.and_then(|position| position.checked_add(amount as u64));
    }
}

impl<R: Read + Seek> Seek for Input<R> {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        // A failed seek leaves the position unknown.
        let nearby = self.position.take().and_then(|current| {
            let target = match to {
                SeekFrom::Start(target) => target,
                SeekFrom::Current(offset) => current.checked_add_signed(offset)?,
                SeekFrom::End(_) => return None,
            };
            (target.abs_diff(current) <= BUFFER_SIZE as u64).then_some((target, target.wrapping_sub(current) as i64))
        });
        let position = match nearby {
            Some((target, offset)) => self.reader.seek_relative(offset).map(|()| target)?,
            None => self.reader.seek(to)?,
        };
        self.position = Some(position);
        Ok(position)
    }
}
