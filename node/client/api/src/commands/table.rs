//! The client's tables.

use std::io::{self, IsTerminal};

use comfy_table::{Table, presets::NOTHING};
use serde::Serialize;
use serde_json::Value;

use super::{activation::time, property::program};
use crate::{Error, output};

/// Whether a person reads stdout. Scripts, and the users of `wsk`, get the output of `wsk`.
pub(super) fn is_interactive() -> bool {
    io::stdout().is_terminal() && program() != "wsk"
}

/// `value` as text that is safe for a terminal. An absent one is a dash.
pub fn cell<T: Serialize + ?Sized>(value: &T) -> String {
    match serde_json::to_value(value).unwrap_or_default() {
        Value::Null => "-".to_owned(),
        Value::String(text) => output::clean(&text).into_owned(),
        other => output::clean(&other.to_string()).into_owned(),
    }
}

pub fn time_cell(unix_ms: impl Into<Option<u64>>) -> String {
    unix_ms.into().map_or_else(|| "-".to_owned(), time::local)
}

pub fn print_table(header: &[&str], rows: impl Iterator<Item = Vec<String>>) -> Result<(), Error> {
    output::line(&render(header, rows))
}

pub(super) fn render(header: &[&str], rows: impl Iterator<Item = Vec<String>>) -> String {
    let mut table = Table::new();
    table.load_style(NOTHING).add_row(header.to_vec()).add_rows(rows);
    for column in table.column_iter_mut() {
        column.set_padding((0, 2));
    }
    table.trim_fmt()
}
