//! The client's tables, for the project commands.

use serde_json::Value;

use super::api::reports;
use crate::Error;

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
