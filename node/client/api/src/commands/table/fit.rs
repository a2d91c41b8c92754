//! Fits a table into a terminal, so that no row wraps.

use unicode_width::{UnicodeWidthChar, UnicodeWidthStr};

/// The space between two columns.
pub(super) const GAP: usize = 2;
/// These columns are cut to [`MIN_TEXT_WIDTH`] or more before another column goes. The first column is never cut.
const TEXTS: [&str; 7] = ["ERROR", "COMMAND", "VALUE", "CHANGE", "LAST RUN", "RUNS", "NAME"];
const MIN_TEXT_WIDTH: usize = 24;
/// These columns go first, in this order.
const MINOR: [&str; 12] = [
    "UPDATED", "FORM", "TIMEOUT", "RETRIES", "TASKS", "WORKERS", "RESTARTS", "MEMORY", "VERSION", "KIND", "BY",
    "COMMIT",
];
/// These columns go last. The first one never does, unless it holds times.
const MAJOR: [&str; 9] = ["NAME", "ID", "STATUS", "STATE", "HEALTH", "ACTION", "ERROR", "ERRORS", "URL"];
const TIMES: [&str; 3] = ["STARTED", "DUE", "TIME"];

/// Shortens the texts in `rows`, of which the first is the header, and returns the columns to hide. `today` is the date
/// as the times in the table begin with it.
pub(super) fn to_width(rows: &mut [Vec<String>], width: usize, today: &str) -> Vec<usize> {
    let Some(header) = rows.first().cloned() else { return Vec::new() };
    let first_hideable: usize = if TIMES.contains(&header[0].as_str()) { 0 } else { 1 };
    if (0..header.len()).map(|column| column_width(rows, column) + GAP).sum::<usize>() > width + GAP {
        (0..header.len()).for_each(|column| omit_date(&mut rows[1..], column, today));
    }
    let full: Vec<usize> = (0..header.len()).map(|column| column_width(rows, column)).collect();
    let is_text = |column: usize| column > 0 && TEXTS.contains(&header[column].as_str());
    let least = |column: &usize| if is_text(*column) { full[*column].min(MIN_TEXT_WIDTH) } else { full[*column] };
    let needed = |shown: &[usize]| shown.iter().map(|column| least(column) + GAP).sum::<usize>().saturating_sub(GAP);

    let mut shown: Vec<usize> = (0..header.len()).collect();
    let mut hidden: Vec<usize> = Vec::new();
    for column in order_of_hiding(&header, first_hideable) {
        if needed(&shown) > width && shown.len() > 1 {
            shown.retain(|other| *other != column);
            hidden.push(column);
        }
    }
    // A wide column may have left room for narrower ones that went before it.
    for column in hidden.clone().into_iter().rev() {
        if needed(&shown) + GAP + least(&column) <= width {
            shown.push(column);
            hidden.retain(|other| *other != column);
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

/// Removes the date from a column whose times are all of `today`.
fn omit_date(rows: &mut [Vec<String>], column: usize, today: &str) {
    let time_of = |row: &Vec<String>| Some(row.get(column)?.strip_prefix(today)?.strip_prefix(' ')?.to_owned());
    let times: Option<Vec<String>> = rows.iter().map(time_of).collect();
    rows.iter_mut().zip(times.into_iter().flatten()).for_each(|(row, time)| row[column] = time);
}

/// Among equals, the rightmost column goes first.
fn order_of_hiding(header: &[String], first_hideable: usize) -> Vec<usize> {
    let mut columns: Vec<usize> = (first_hideable..header.len()).rev().collect();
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
    fn fitted(rows: [&[&str]; 2], width: usize) -> String {
        let mut rows = rows.map(|row| row.iter().map(|cell| (*cell).to_owned()).collect::<Vec<_>>());
        let hidden = to_width(&mut rows, width, "2030-01-31");
        let shown = rows[1].iter().enumerate().filter(|(column, _)| !hidden.contains(column));
        shown.map(|(_, cell)| cell.replace('界', "x")).collect::<Vec<_>>().join("|")
    }

    #[test]
    fn texts_are_cut_first_and_then_minor_columns_go() {
        let (header, error) = (["NAME", "UPDATED", "COUNT", "ID", "ERROR"], "界".repeat(20));
        let fitted = |width| fitted([&header, &["web", "yesterday", "7", "0123456789", &error]], width);
        assert_eq!(fitted(76), "web|yesterday|7|0123456789|xxxxxxxxxxxxxxxxxxxx");
        assert_eq!(fitted(60), "web|yesterday|7|0123456789|xxxxxxxxxxx…");
        assert_eq!(fitted(49), "web|7|0123456789|xxxxxxxxxxx…");
        assert_eq!(fitted(42), "web|0123456789|xxxxxxxxxxx…");
        assert_eq!([fitted(41), fitted(2)], ["web|yesterday|7|0123456789", "web"]);
    }

    #[test]
    fn a_list_of_activations_keeps_the_id_and_the_status_in_80_columns() {
        let (header, id) = (["STARTED", "ID", "NAME", "KIND", "STATUS"], "a".repeat(32));
        let fitted = |time, name| fitted([&header, &[time, &id, name, "nodejs:20", "application error"]], 80);
        assert_eq!(fitted("2030-01-31 10:08:29 CET", "pay"), format!("10:08:29 CET|{id}|pay|application error"));
        assert_eq!(fitted("2030-01-30 10:08:29 CET", "pay"), format!("{id}|pay|nodejs:20|application error"));
        let long = fitted("2030-01-31 10:08:29 CET", "billing-send-invoice-reminder");
        assert_eq!(long, format!("{id}|billing-send-invoice-remin…|application error"));
    }
}
