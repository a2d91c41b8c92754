//! Fits a table into a terminal, so that no row wraps.

use unicode_width::{UnicodeWidthChar, UnicodeWidthStr};

/// The space between two columns.
pub(super) const GAP: usize = 2;
/// These columns hold prose, which is cut to [`MIN_TEXT_WIDTH`] or more before another column goes.
const TEXTS: [&str; 6] = ["ERROR", "COMMAND", "VALUE", "CHANGE", "LAST RUN", "RUNS"];
const MIN_TEXT_WIDTH: usize = 24;
/// These columns go first, in this order.
const MINOR: [&str; 12] = [
    "UPDATED", "FORM", "TIMEOUT", "RETRIES", "TASKS", "WORKERS", "RESTARTS", "MEMORY", "VERSION", "KIND", "BY",
    "COMMIT",
];
/// These columns go last. The first one never does.
const MAJOR: [&str; 9] = ["NAME", "ID", "STATUS", "STATE", "HEALTH", "ACTION", "ERROR", "ERRORS", "URL"];

/// Shortens the texts in `rows`, of which the first is the header, and returns the columns to hide.
pub(super) fn to_width(rows: &mut [Vec<String>], width: usize) -> Vec<usize> {
    let Some(header) = rows.first().cloned() else { return Vec::new() };
    let full: Vec<usize> = (0..header.len()).map(|column| column_width(rows, column)).collect();
    let is_text = |column: usize| column > 0 && TEXTS.contains(&header[column].as_str());
    let least = |column: &usize| if is_text(*column) { full[*column].min(MIN_TEXT_WIDTH) } else { full[*column] };
    let needed = |shown: &[usize]| shown.iter().map(|column| least(column) + GAP).sum::<usize>().saturating_sub(GAP);

    let mut shown: Vec<usize> = (0..header.len()).collect();
    let mut hidden: Vec<usize> = Vec::new();
    for column in order_of_hiding(&header) {
        if needed(&shown) > width {
            shown.retain(|other| *other != column);
            hidden.push(column);
        }
    }
    let mut spare: usize = width.saturating_sub(needed(&shown));
    for &column in shown.iter().filter(|column| is_text(**column)) {
        let allowed: usize = full[column].min(least(&column) + spare);
        spare -= allowed - least(&column);
        rows.iter_mut().filter_map(|row| row.get_mut(column)).for_each(|cell| shorten(cell, allowed));
    }
    hidden.sort_unstable();
    hidden
}

/// The line that names the `hidden` columns.
pub(super) fn note(hidden: &[String], width: usize) -> String {
    let mut note: String = format!("Add `| cat` for the hidden columns: {}", hidden.join(", "));
    shorten(&mut note, width);
    note
}

fn column_width(rows: &[Vec<String>], column: usize) -> usize {
    rows.iter().filter_map(|row| row.get(column)).map(|cell| cell.width()).max().unwrap_or(0)
}

/// Among equals, the rightmost column goes first.
fn order_of_hiding(header: &[String]) -> Vec<usize> {
    let mut columns: Vec<usize> = (1..header.len()).rev().collect();
    let place = |list: &[&str], column: usize| list.iter().position(|name| *name == header[column]);
    columns.sort_by_key(|column| {
        let major = place(&MAJOR, *column).map(|place| MAJOR.len() - place);
        (major, place(&MINOR, *column).unwrap_or(MINOR.len()))
    });
    columns
}

fn shorten(text: &mut String, width: usize) {
    if text.width() <= width {
        return;
    }
    let mut used: usize = 0;
    let fitting = text.chars().take_while(|character| {
        used += character.width().unwrap_or(0);
        used < width
    });
    *text = fitting.chain(['…']).collect();
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The second row, without the hidden columns.
    fn fitted(width: usize) -> String {
        let error = "界".repeat(20);
        let rows = [["NAME", "UPDATED", "COUNT", "ID", "ERROR"], ["web", "yesterday", "7", "0123456789", &error]];
        let mut rows = rows.map(|row| row.map(str::to_owned).to_vec());
        let hidden = to_width(&mut rows, width);
        let shown = rows[1].iter().enumerate().filter(|(column, _)| !hidden.contains(column));
        shown.map(|(_, cell)| cell.replace('界', "x")).collect::<Vec<_>>().join("|")
    }

    #[test]
    fn texts_are_cut_first_and_then_minor_columns_go() {
        assert_eq!(fitted(76), "web|yesterday|7|0123456789|xxxxxxxxxxxxxxxxxxxx");
        assert_eq!(fitted(60), "web|yesterday|7|0123456789|xxxxxxxxxxx…");
        assert_eq!(fitted(49), "web|7|0123456789|xxxxxxxxxxx…");
        assert_eq!(fitted(42), "web|0123456789|xxxxxxxxxxx…");
        assert_eq!([fitted(41), fitted(2)], ["web|0123456789", "web"]);
    }
}
