//! Turns the rows of CSV into inputs. Values stay strings, so that `007` and `1,5` arrive as they were written.

use std::{collections::BTreeSet, iter};

use protocol::json::ObjectWriter;
use serde_json::Value;

use super::{
    InputError, Spool,
    cursor::Cursor,
    empty_rows::Gap,
    header::HeaderCheck,
    invalid,
    non_data::NonDataCheck,
    rows::{Row, Rows},
};

/// `has_header` is `None` unless the user has said it.
pub(super) fn read(
    cursor: &mut Cursor,
    delimiter: u8,
    has_header: Option<bool>,
    mut gap: Gap,
    mut non_data: Option<NonDataCheck>,
    spool: &mut Spool,
) -> Result<(), InputError> {
    let (mut rows, mut row) = (Rows::new(cursor, delimiter), Row::default());
    let is_headless = has_header == Some(false);
    loop {
        if !rows.read(&mut row)? {
            return Ok(());
        } else if !row.is_empty() {
            break;
        } else if is_headless {
            gap.add(row.line);
        }
    }
    let columns = if is_headless { Columns::unnamed(&row) } else { Columns::named(&row)? };
    let mut check = has_header.is_none().then(|| HeaderCheck::new(&row));
    let empty = columns.json(iter::repeat(""));

    let mut has_row = is_headless || rows.read(&mut row)?;
    while has_row {
        if row.is_empty() {
            gap.add(row.line);
        } else {
            columns.check(&row, delimiter)?;
            if let Some(check) = &mut check {
                check.add(&row);
            }
            non_data.iter_mut().try_for_each(|check| check.add(&row))?;
            gap.close(&empty, spool)?;
            spool.push(row.line, &columns.json(columns.values(&row)))?;
        }
        has_row = rows.read(&mut row)?;
    }
    check.iter().try_for_each(HeaderCheck::finish)?;
    non_data.iter().try_for_each(NonDataCheck::finish)
}

/// What the first row says about all rows.
struct Columns {
    line: u64,
    count: usize,
    /// Empty without a header. `None` for a column that must be empty, such as those that spreadsheets add.
    names: Vec<Option<String>>,
    /// Spaces around the names mean that those around the values are layout too.
    is_padded: bool,
}

impl Columns {
    fn unnamed(first: &Row) -> Self {
        Self { line: first.line, count: first.values.len(), names: Vec::new(), is_padded: false }
    }

    fn named(header: &Row) -> Result<Self, InputError> {
        // pandas and R write their index as a first column without a name.
        let name = |(column, text): (usize, &str)| (column == 0 || !text.is_empty()).then(|| text.to_owned());
        let mut names: Vec<Option<String>> = header.values.iter().map(str::trim).enumerate().map(name).collect();
        while names.last() == Some(&None) {
            names.pop();
        }
        let mut seen = BTreeSet::new();
        if let Some(name) = names.iter().flatten().find(|name| !seen.insert(name.as_str())) {
            let problem =
                format!("the header has two columns named '{name}'; if the row is an input, pass --no-header");
            return Err(invalid(header.line, problem));
        }
        let is_padded = header.values.iter().any(|name| name != name.trim());
        Ok(Self { line: header.line, count: names.len(), names, is_padded })
    }

    fn check(&self, row: &Row, delimiter: u8) -> Result<(), InputError> {
        let (line, count, fields) = (self.line, self.count, row.values.len());
        let name = |column: usize| self.names.get(column).and_then(Option::as_deref);
        let is_expected = |column: usize| if self.names.is_empty() { column < count } else { name(column).is_some() };
        let values = || row.values.iter().map(str::trim).enumerate();
        let problem = if let Some(column) = values().position(|(column, it)| !is_expected(column) && !it.is_empty()) {
            format!(
                "column {} {} line {line}; remove any title above the table, quote values that contain {:?}, or pass \
                 --delimiter",
                column + 1,
                if self.names.is_empty() { "is missing from" } else { "has no name in the header on" },
                char::from(delimiter)
            )
        } else if fields < count {
            format!("the row has only {fields} of the {count} columns of line {line}")
        } else if self.names.len() > 1 && values().all(|(column, value)| name(column).unwrap_or_default() == value) {
            "the row repeats the header; remove it".to_owned()
        } else {
            return Ok(());
        };
        Err(invalid(row.line, problem))
    }

    fn values<'a>(&'a self, row: &'a Row) -> impl Iterator<Item = &'a str> {
        let values = row.values.iter().zip(&row.quoted);
        values.map(|(value, is_quoted)| if self.is_padded && !is_quoted { value.trim() } else { value })
    }

    /// An object. Without a header, it is the only value or an array.
    fn json<'a>(&self, mut values: impl Iterator<Item = &'a str>) -> String {
        if self.names.is_empty() {
            let value: Value = if self.count == 1 { values.next().into() } else { values.take(self.count).collect() };
            return value.to_string();
        }
        let mut object = ObjectWriter::new(String::new());
        for (name, value) in self.names.iter().zip(values) {
            if let Some(name) = name {
                object.string(name, value);
            }
        }
        object.finish()
    }
}
