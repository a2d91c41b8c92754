//! The client's tables.

mod fit;

use comfy_table::{CellAlignment, ColumnConstraint, Table, presets::NOTHING};
use serde::Serialize;
use serde_json::Value;

use super::activation::time;
pub(super) use crate::platform::is_interactive;
use crate::{Error, output, platform};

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
    let header: Vec<String> = header.iter().map(|text| (*text).to_owned()).collect();
    render_rows([header].into_iter().chain(rows).collect(), &[])
}

/// Aligns `rows`, of which the first is the header, in columns two spaces apart. The columns numbered in `numeric` are
/// aligned to the right. A terminal gets as many columns as fit, and a last line that names the others.
pub fn render_rows(mut rows: Vec<Vec<String>>, numeric: &[usize]) -> String {
    let width: Option<usize> = platform::terminal_width().filter(|_| is_interactive());
    let today = || time::local_as(time::ago(0), "%Y-%m-%d");
    let hidden: Vec<usize> = width.map(|width| fit::to_width(&mut rows, width, &today())).unwrap_or_default();
    let names: Vec<String> = hidden.iter().map(|column| rows[0][*column].clone()).collect();
    let mut table = Table::new();
    table.load_style(NOTHING).add_rows(rows);
    for column in table.column_iter_mut() {
        column.set_padding((0, fit::GAP as u16));
        if numeric.contains(&column.index) {
            column.set_cell_alignment(CellAlignment::Right);
        }
        if hidden.contains(&column.index) {
            column.set_constraint(ColumnConstraint::Hidden);
        }
    }
    match width.filter(|_| !names.is_empty()) {
        Some(width) => format!("{}\n{}", table.trim_fmt(), fit::note(&names, width)),
        None => table.trim_fmt(),
    }
}
