//! Chooses what separates the columns of CSV.

use super::{
    InputError,
    cursor::{Cursor, is_newline},
    invalid,
};

/// Of two that a header has equally often, the later is chosen.
const DELIMITERS: [u8; 4] = *b"|,;\t";
const SAMPLED_LINES: usize = 20;

pub(super) fn parse(text: &str) -> Result<u8, &'static str> {
    match text.as_bytes() {
        b"tab" | b"\\t" => Ok(b'\t'),
        &[byte] if byte != b'"' && !is_newline(byte) => Ok(byte),
        _ => Err("expected one ASCII character, such as ';', or tab"),
    }
}

/// The most frequent delimiter of `line`.
pub(super) fn of(line: &str) -> Option<u8> {
    DELIMITERS.into_iter().filter(|it| count(line, *it) > 0).max_by_key(|it| count(line, *it))
}

/// Passes Excel's `sep=` line. Without that and without a `flag`, it fails if two delimiters are plausible.
pub(super) fn choose(cursor: &mut Cursor, flag: Option<u8>, is_tsv: bool) -> Result<u8, InputError> {
    if let Some(delimiter) = flag.or(read_declaration(cursor)?) {
        return Ok(delimiter);
    }
    let preview = cursor.preview();
    let lines: Vec<&str> =
        preview.split(['\n', '\r']).filter(|line| !line.trim().is_empty()).take(SAMPLED_LINES).collect();
    let first = lines.first().copied().unwrap_or_default();
    let (chosen, rival) = if is_tsv {
        (b'\t', of(first).filter(|_| count(first, b'\t') == 0))
    } else {
        // A first line without a delimiter is the header of one column, or a title. The rows' delimiter exposes a title.
        let is_usual = |it: &u8| 2 * lines.iter().filter(|line| of(line) == Some(*it)).count() >= lines.len();
        let chosen = of(first).or_else(|| DELIMITERS.into_iter().find(is_usual)).unwrap_or(b',');
        let fits = |it: u8| count(first, it) > 0 && lines.iter().all(|line| count(line, it) == count(first, it));
        (chosen, DELIMITERS.into_iter().find(|it| *it != chosen && fits(*it)))
    };
    let Some(rival) = rival else { return Ok(chosen) };
    let choices = format!("--delimiter {} or --delimiter {}", as_argument(rival), as_argument(chosen));
    Err(invalid(cursor.line(), format!("the delimiter is ambiguous; pass {choices}")))
}

/// How often `line` has `delimiter` outside quotation marks.
fn count(line: &str, delimiter: u8) -> usize {
    line.split('"').step_by(2).flat_map(str::bytes).filter(|byte| *byte == delimiter).count()
}

fn as_argument(delimiter: u8) -> String {
    if delimiter == b'\t' { "tab".to_owned() } else { format!("'{}'", char::from(delimiter)) }
}

fn read_declaration(cursor: &mut Cursor) -> Result<Option<u8>, InputError> {
    let delimiter = match cursor.preview().as_bytes() {
        &[b's', b'e', b'p', b'=', delimiter, b'\r' | b'\n', ..] => delimiter,
        _ => return Ok(None),
    };
    cursor.skip_while(|byte| !is_newline(byte))?;
    cursor.skip_line_end()?;
    Ok(Some(delimiter))
}
