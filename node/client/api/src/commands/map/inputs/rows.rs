//! The rows of CSV, as the `csv` crate reads them, with their lines.
//!
//! The crate accepts any quoting, so that one stray quotation mark would merge the following rows into a value. Each row
//! is therefore compared with its text.

use std::io::{self, Read};

use csv::{Reader, ReaderBuilder, StringRecord};

use super::{
    InputError,
    cursor::{Cursor, is_newline},
    invalid,
};

/// As in Excel.
const MAX_COLUMNS: usize = 16_384;

#[derive(Default)]
pub(super) struct Row {
    pub line: u64,
    pub values: StringRecord,
    /// For each value, whether it has quotation marks.
    pub quoted: Vec<bool>,
}

impl Row {
    /// A lone `""` is how a file with one column writes an empty value.
    pub fn is_empty(&self) -> bool {
        self.quoted != [true] && self.values.iter().all(|value| value.trim().is_empty())
    }

    /// Finds the quoted values in the row's `text`, and fails unless they follow RFC 4180.
    fn check_quoting(&mut self, mut text: &str) -> Result<(), &'static str> {
        for value in &self.values {
            let is_quoted = text.starts_with('"');
            let length = if is_quoted {
                let spelling = format!("\"{}\"", value.replace('"', "\"\""));
                text.starts_with(&spelling).then_some(spelling.len()).ok_or(
                    "a quoted value lacks its closing quotation mark, or text follows it; quote the whole value, and \
                     double each quotation mark in it",
                )?
            } else if value.trim_start_matches(' ').starts_with('"') {
                return Err("a space precedes a quoted value; remove the space");
            } else {
                value.len()
            };
            text = text.get(length + 1..).unwrap_or_default();
            self.quoted.push(is_quoted);
        }
        Ok(())
    }
}

pub(super) struct Rows<'a>(Reader<Lines<'a>>);

impl<'a> Rows<'a> {
    pub fn new(cursor: &'a mut Cursor, delimiter: u8) -> Self {
        let lines = Lines { cursor, error: None };
        Self(ReaderBuilder::new().delimiter(delimiter).has_headers(false).flexible(true).from_reader(lines))
    }

    /// Replaces `row` with the next one, and returns whether there was one. An empty line is a row without values.
    pub fn read(&mut self, row: &mut Row) -> Result<bool, InputError> {
        let cursor = &mut *self.0.get_mut().cursor;
        let Some(first) = cursor.peek()? else { return Ok(false) };
        row.line = cursor.begin_input();
        row.values.clear();
        row.quoted.clear();
        if is_newline(first) {
            cursor.skip_line_end()?;
            return Ok(true);
        }
        let read = self.0.read_record(&mut row.values);
        let Lines { cursor, error } = self.0.get_mut();
        error.take().map_or(Ok(()), Err)?;
        let text = cursor.kept_text()?;
        read.map_err(|error| invalid(row.line, error.to_string()))?;
        if row.values.len() > MAX_COLUMNS {
            return Err(invalid(row.line, format!("the row has more than {MAX_COLUMNS} columns")));
        }
        row.check_quoting(text).map_err(|problem| invalid(row.line, problem))?;
        if text.ends_with('\r') {
            cursor.skip(b'\n')?;
        }
        Ok(true)
    }
}

/// Gives the reader at most one line at a time, so that the cursor stops where a row ends, and has kept its text.
struct Lines<'a> {
    cursor: &'a mut Cursor,
    /// Why the last read has failed.
    error: Option<InputError>,
}

impl Read for Lines<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let (mut length, mut has_ended) = (0, false);
        let copied = self.cursor.keep_while(|byte| {
            let Some(place) = buffer.get_mut(length).filter(|_| !has_ended) else { return false };
            *place = byte;
            length += 1;
            has_ended = is_newline(byte);
            true
        });
        self.error = copied.err();
        if self.error.is_some() { Err(io::ErrorKind::Other.into()) } else { Ok(length) }
    }
}
