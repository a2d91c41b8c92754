//! A position in a stream of text. It counts lines, and keeps the text of one input.

use std::{borrow::Cow, io::Read};

use encoding_rs_io::DecodeReaderBytesBuilder;

use super::{InputError, invalid};

const BLOCK_BYTES: u64 = 64 << 10;

pub(super) struct Cursor {
    source: Box<dyn Read>,
    /// A terminal would wait for more after reporting the end.
    is_exhausted: bool,
    block: Vec<u8>,
    position: usize,
    previous: u8,
    line: u64,
    /// Where the current input begins.
    input_line: u64,
    kept: Vec<u8>,
    max_kept: usize,
}

pub(super) fn is_newline(byte: u8) -> bool {
    byte == b'\n' || byte == b'\r'
}

impl Cursor {
    /// `source` is UTF-8, or UTF-16 with a byte order mark as PowerShell and Excel write it.
    pub fn new(source: Box<dyn Read>, max_kept: usize) -> Result<Self, InputError> {
        let decoded = DecodeReaderBytesBuilder::new().utf8_passthru(true).strip_bom(true).build(source);
        let mut cursor = Self {
            source: Box::new(decoded),
            is_exhausted: false,
            block: Vec::new(),
            position: 0,
            previous: 0,
            line: 1,
            input_line: 1,
            kept: Vec::new(),
            max_kept,
        };
        cursor.peek()?;
        Ok(cursor)
    }

    /// The rest of the current block, from which a format can be guessed.
    pub fn preview(&self) -> Cow<'_, str> {
        String::from_utf8_lossy(&self.block[self.position..])
    }

    pub fn line(&self) -> u64 {
        self.line
    }

    /// The next byte, or `None` at the end.
    pub fn peek(&mut self) -> Result<Option<u8>, InputError> {
        if self.position == self.block.len() && !self.is_exhausted {
            self.block.clear();
            self.position = 0;
            let read = (&mut self.source).take(BLOCK_BYTES).read_to_end(&mut self.block);
            self.is_exhausted = (read.map_err(InputError::Unreadable)? as u64) < BLOCK_BYTES;
        }
        Ok(self.block.get(self.position).copied())
    }

    /// Passes the next byte if it is `expected`.
    pub fn skip(&mut self, expected: u8) -> Result<bool, InputError> {
        let is_next = self.peek()? == Some(expected);
        if is_next {
            self.pass(expected);
        }
        Ok(is_next)
    }

    /// Passes one line break, if that is next.
    pub fn skip_line_end(&mut self) -> Result<(), InputError> {
        self.skip(b'\r')?;
        self.skip(b'\n').map(drop)
    }

    /// Passes the bytes that `accept` takes, and returns the next one.
    pub fn skip_while(&mut self, accept: impl Fn(u8) -> bool) -> Result<Option<u8>, InputError> {
        loop {
            match self.peek()? {
                Some(byte) if accept(byte) => self.pass(byte),
                next => return Ok(next),
            }
        }
    }

    /// Discards the kept text, and returns the current line.
    pub fn begin_input(&mut self) -> u64 {
        self.kept.clear();
        self.input_line = self.line;
        self.line
    }

    /// Like [`Self::skip_while`], but appends the bytes to the kept text. `accept` sees each byte once.
    pub fn keep_while(&mut self, mut accept: impl FnMut(u8) -> bool) -> Result<Option<u8>, InputError> {
        while self.peek()?.is_some() {
            let (start, end) = (self.position, self.block.len());
            while self.position < end && accept(self.block[self.position]) {
                self.pass(self.block[self.position]);
            }
            self.kept.extend_from_slice(&self.block[start..self.position]);
            if self.kept.len() > self.max_kept {
                let problem = "the input is too large for a call, or lacks a closing bracket or quotation mark";
                return Err(invalid(self.input_line, problem));
            }
            if self.position < end {
                break;
            }
        }
        self.peek()
    }

    pub fn kept_text(&self) -> Result<&str, InputError> {
        str::from_utf8(&self.kept)
            .map_err(|_| invalid(self.input_line, "the text is not UTF-8; save the file as UTF-8"))
    }

    fn pass(&mut self, byte: u8) {
        if byte == b'\r' || byte == b'\n' && self.previous != b'\r' {
            self.line += 1;
        }
        self.previous = byte;
        self.position += 1;
    }
}
