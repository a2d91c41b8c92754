//! The client's tables, for the project commands.

use std::io::{self, IsTerminal};

use comfy_table::{Table, presets::NOTHING};
use serde_json::Value;

use super::{api::reports, property::program};
use crate::Error;

/// Whether a person reads stdout. Scripts, and the users of `wsk`, get the output of `wsk`.
pub(super) fn is_interactive() -> bool {
    io::stdout().is_terminal() && program() != "wsk"
}

/// `value` as text that is safe for a terminal. An absent one is a dash.
pub fn cell(value: &Value) -> String {
    reports::cell(value)
}

pub fn time_cell(unix_ms: &Value) -> String {
    reports::time_cell(unix_ms)
}

pub fn print_table(header: &[&str], rows: impl Iterator<Item = Vec<String>>) -> Result<(), Error> {
    reports::print_table(header, rows)
}

pub(super) fn render(header: &[&str], rows: impl Iterator<Item = Vec<String>>) -> String {
    let mut table = Table::new();
    table.load_style(NOTHING).add_row(header.to_vec()).add_rows(rows);
    for column in table.column_iter_mut() {
        column.set_padding((0, 2));
    }
    table.trim_fmt()
}
