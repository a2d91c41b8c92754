//! Tables of JSON values.

use comfy_table::{Table, presets::NOTHING};
use serde_json::Value;

use super::activation::time;
use crate::{Error, output};

/// `value` as text that is safe for a terminal. An absent one is a dash.
pub fn cell(value: &Value) -> String {
    match value {
        Value::Null => "-".to_owned(),
        Value::String(text) => output::clean(text).into_owned(),
        other => output::clean(&other.to_string()).into_owned(),
    }
}

pub fn time_cell(unix_ms: &Value) -> String {
    unix_ms.as_u64().map_or_else(|| cell(unix_ms), time::local)
}

pub fn print_table(header: &[&str], rows: impl Iterator<Item = Vec<String>>) -> Result<(), Error> {
    let mut table = Table::new();
    table.load_style(NOTHING).add_row(header.to_vec()).add_rows(rows);
    for column in table.column_iter_mut() {
        column.set_padding((0, 2));
    }
    output::line(&table.trim_fmt())
}
