//! CSV with a header (RFC 4180). Values stay strings, so that `007` and `1,5` arrive as they were written.
//!
//! The `csv` crate accepts any quoting: one stray quotation mark would silently merge the following rows into a field.

use std::{collections::BTreeSet, ops::Range};

use protocol::json::ObjectWriter;

use super::{
    InputError, Spool,
    cursor::{Cursor, is_newline},
    invalid,
};

/// Of two that a header has equally often, the later is chosen.
const DELIMITERS: [u8; 4] = *b"|,;\t";
const SAMPLED_LINES: usize = 20;
/// As in Excel.
const MAX_COLUMNS: usize = 16_384;

/// Returns the warnings.
pub(super) fn read(cursor: &mut Cursor, delimiter: Option<u8>, spool: &mut Spool) -> Result<Vec<String>, InputError> {
    let declared = read_declaration(cursor)?;
    let delimiter = delimiter.or(declared).unwrap_or_else(|| guess_delimiter(&cursor.preview()));
    let mut rows = Rows { cursor, delimiter, fields: Vec::new() };
    let Some(first) = rows.next_row()? else { return Ok(Vec::new()) };
    let header = Header::new(&first)?;
    let other_delimiter = other_delimiter(&first);

    let mut first_gap = None;
    let mut json = String::new();
    while let Some(row) = rows.next_row()? {
        first_gap = first_gap.or(row.gap);
        header.check(&row, delimiter)?;
        json = header.object(&row, json);
        spool.push(row.line, &json)?;
    }
    let gap = first_gap.map(|line| format!("empty rows, such as line {line}, are no inputs and get no results"));
    Ok(header.doubt().into_iter().chain(other_delimiter).chain(gap).collect())
}

/// A warning if `header` has one column, and would have several with another delimiter.
fn other_delimiter(header: &Row<'_>) -> Option<String> {
    let [Field { is_quoted: false, .. }] = header.fields else { return None };
    let delimiter = match delimiter_of(header.text)? {
        b'\t' => "tab".to_owned(),
        other => format!("'{}'", char::from(other)),
    };
    Some(format!(
        "the header on line {} is read as one column; if it has several, pass --delimiter {delimiter}",
        header.line
    ))
}

pub(super) fn parse_delimiter(text: &str) -> Result<u8, &'static str> {
    match text.as_bytes() {
        b"tab" | b"\\t" => Ok(b'\t'),
        &[byte] if byte != b'"' && !is_newline(byte) => Ok(byte),
        _ => Err("expected one ASCII character, such as ';', or tab"),
    }
}

/// The most frequent delimiter outside quotation marks.
pub(super) fn delimiter_of(line: &str) -> Option<u8> {
    let count =
        |delimiter: &u8| line.split('"').step_by(2).flat_map(str::bytes).filter(|byte| byte == delimiter).count();
    DELIMITERS.into_iter().filter(|delimiter| count(delimiter) > 0).max_by_key(count)
}

/// A first line without a delimiter is the header of one column, or a title. The rows' delimiter exposes a title.
fn guess_delimiter(preview: &str) -> u8 {
    let lines = preview.split(['\n', '\r']).filter(|line| !line.trim().is_empty());
    let found: Vec<Option<u8>> = lines.take(SAMPLED_LINES).map(delimiter_of).collect();
    let is_usual = |delimiter: &u8| 2 * found.iter().filter(|it| **it == Some(*delimiter)).count() >= found.len();
    let of_header = found.first().copied().flatten();
    of_header.or_else(|| DELIMITERS.into_iter().find(is_usual)).unwrap_or(b',')
}

/// Passes the first line if it is Excel's `sep=;`.
fn read_declaration(cursor: &mut Cursor) -> Result<Option<u8>, InputError> {
    let delimiter = match cursor.preview().as_bytes() {
        &[b's', b'e', b'p', b'=', delimiter, b'\r' | b'\n', ..] => delimiter,
        _ => return Ok(None),
    };
    cursor.skip_while(|byte| !is_newline(byte))?;
    Ok(Some(delimiter))
}

struct Header {
    line: u64,
    /// `None` for a column that must be empty, such as those that spreadsheets add at the right.
    names: Vec<Option<String>>,
    /// Spaces around the names mean that those around the values are layout too.
    is_padded: bool,
}

impl Header {
    fn new(row: &Row<'_>) -> Result<Self, InputError> {
        // pandas and R write their index as a first column without a name.
        let name = |(column, text): (usize, &str)| (column == 0 || !text.is_empty()).then(|| text.to_owned());
        let mut names: Vec<Option<String>> = row.values().map(str::trim).enumerate().map(name).collect();
        while names.last() == Some(&None) {
            names.pop();
        }
        let mut seen = BTreeSet::new();
        if let Some(name) = names.iter().flatten().find(|name| !seen.insert(name.as_str())) {
            return Err(invalid(row.line, format!("the header has two columns named '{name}'")));
        }
        Ok(Self { line: row.line, names, is_padded: row.values().any(|name| name != name.trim()) })
    }

    fn check(&self, row: &Row<'_>, delimiter: u8) -> Result<(), InputError> {
        let (line, columns, fields) = (self.line, self.names.len(), row.fields.len());
        let name = |column: usize| self.names.get(column).and_then(Option::as_deref);
        let values = || row.values().enumerate();
        let unnamed = values().position(|(column, value)| name(column).is_none() && !value.trim().is_empty());
        let problem = if let Some(column) = unnamed {
            format!(
                "column {} has no name in the header on line {line}; remove any title above the header, quote values \
                 that contain {:?}, or pass --delimiter",
                column + 1,
                char::from(delimiter)
            )
        } else if fields < columns {
            format!("the row has only {fields} of the {columns} columns of the header on line {line}")
        } else if columns > 1 && values().all(|(column, value)| name(column).unwrap_or_default() == value.trim()) {
            "the row repeats the header; remove it".to_owned()
        } else {
            return Ok(());
        };
        Err(invalid(row.line, problem))
    }

    /// Reuses the memory of `buffer`.
    fn object(&self, row: &Row<'_>, mut buffer: String) -> String {
        buffer.clear();
        let mut object = ObjectWriter::new(buffer);
        for ((name, field), value) in self.names.iter().zip(row.fields).zip(row.values()) {
            if let Some(name) = name {
                object.string(name, if self.is_padded && !field.is_quoted { value.trim() } else { value });
            }
        }
        object.finish()
    }

    /// A warning if the header looks like a row of data.
    fn doubt(&self) -> Option<String> {
        let is_number = |name: &str| name.ends_with(|c: char| c.is_ascii_digit()) && name.parse::<f64>().is_ok();
        let name = self.names.iter().flatten().find(|name| is_number(name) || name.contains("://"))?;
        Some(format!("line {} is read as the header, with a column named '{name}'", self.line))
    }
}

struct Row<'a> {
    line: u64,
    /// The line of an empty row before this one.
    gap: Option<u64>,
    text: &'a str,
    fields: &'a [Field],
}

struct Field {
    /// Within the row's text.
    range: Range<usize>,
    is_quoted: bool,
}

impl Row<'_> {
    fn values(&self) -> impl Iterator<Item = &str> {
        self.fields.iter().map(|field| &self.text[field.range.clone()])
    }

    /// A lone `""` is how a file with one column writes an empty value.
    fn is_empty(&self) -> bool {
        !matches!(self.fields, [Field { is_quoted: true, .. }]) && self.text.trim().is_empty()
    }
}

struct Rows<'a> {
    cursor: &'a mut Cursor,
    delimiter: u8,
    fields: Vec<Field>,
}

impl Rows<'_> {
    /// The next row that is not empty.
    fn next_row(&mut self) -> Result<Option<Row<'_>>, InputError> {
        let mut gap = None;
        while self.cursor.peek()?.is_some() {
            let line = self.cursor.begin_input();
            self.read_fields()?;
            if !self.row(line, gap)?.is_empty() {
                return self.row(line, gap).map(Some);
            }
            gap = gap.or(Some(line));
        }
        Ok(None)
    }

    fn row(&self, line: u64, gap: Option<u64>) -> Result<Row<'_>, InputError> {
        Ok(Row { line, gap, text: self.cursor.kept_text()?, fields: &self.fields })
    }

    fn read_fields(&mut self) -> Result<(), InputError> {
        self.fields.clear();
        while self.fields.len() < MAX_COLUMNS {
            let field = self.read_field()?;
            self.fields.push(field);
            // Keeps the invalid bytes of two fields from forming one valid character.
            self.cursor.keep(b' ');
            if !self.cursor.skip(self.delimiter)? {
                self.cursor.skip(b'\r')?;
                return self.cursor.skip(b'\n').map(drop);
            }
        }
        Err(invalid(self.cursor.line(), format!("the row has more than {MAX_COLUMNS} columns")))
    }

    fn read_field(&mut self) -> Result<Field, InputError> {
        let (delimiter, line, start) = (self.delimiter, self.cursor.line(), self.cursor.kept_len());
        let is_space = |byte: u8| byte == b' ' && byte != delimiter;
        let is_end = |byte: u8| byte == delimiter || is_newline(byte);
        self.cursor.keep_while(is_space)?;
        if !self.cursor.skip(b'"')? {
            self.cursor.keep_while(|byte| !is_end(byte))?;
            return Ok(Field { range: start..self.cursor.kept_len(), is_quoted: false });
        }
        let range = self.read_quoted()?;
        if !self.cursor.skip_while(is_space)?.is_none_or(is_end) {
            let problem = "text follows a quoted value; quote the whole value, and double each quotation mark in it";
            return Err(invalid(line, problem));
        }
        Ok(Field { range, is_quoted: true })
    }

    /// Reads from behind the opening quotation mark to behind the closing one.
    fn read_quoted(&mut self) -> Result<Range<usize>, InputError> {
        let (line, start) = (self.cursor.line(), self.cursor.kept_len());
        loop {
            self.cursor.keep_while(|byte| byte != b'"')?;
            if !self.cursor.skip(b'"')? {
                return Err(invalid(line, "a quoted value lacks its closing quotation mark"));
            }
            if !self.cursor.skip(b'"')? {
                return Ok(start..self.cursor.kept_len());
            }
            self.cursor.keep(b'"');
        }
    }
}
