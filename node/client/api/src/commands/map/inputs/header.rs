//! Whether the first row of CSV is evidently a header. Taking data for one would silently lose an input.

use super::{InputError, invalid, rows::Row};

pub(super) const SAMPLED_ROWS: usize = 20;
/// The usual last words of a column's name.
const USUAL_NAMES: [&str; 24] = [
    "address",
    "category",
    "city",
    "code",
    "country",
    "date",
    "description",
    "email",
    "file",
    "filename",
    "id",
    "input",
    "key",
    "label",
    "message",
    "name",
    "path",
    "prompt",
    "query",
    "text",
    "title",
    "url",
    "username",
    "value",
];

/// Compares the first row with those that follow.
pub(super) struct HeaderCheck {
    line: u64,
    names: Vec<String>,
    /// For each column, how its values look.
    looks: Vec<Vec<Look>>,
    rows: usize,
    /// Whether the second row looks like the header of one column.
    is_title: bool,
}

impl HeaderCheck {
    pub fn new(first: &Row) -> Self {
        let names: Vec<String> = first.values.iter().map(|name| name.trim().to_owned()).collect();
        Self { line: first.line, looks: vec![Vec::new(); names.len()], names, rows: 0, is_title: false }
    }

    pub fn add(&mut self, row: &Row) {
        if self.rows == SAMPLED_ROWS {
            return;
        }
        self.rows += 1;
        if let (1, [name], Some(value)) = (self.rows, &self.names[..], row.values.get(0)) {
            self.is_title = is_usual_name(value.trim()) && !is_usual_name(name);
        }
        for (looks, value) in self.looks.iter_mut().zip(row.values.iter().map(str::trim)) {
            looks.extend((!value.is_empty()).then(|| Look::of(value)));
        }
    }

    /// One column of numbers or codes below a word is enough. Letter case counts only if it differs in every column,
    /// because one person writes `ada` and the next `Grace`.
    fn differs_from_rows(&self) -> bool {
        let columns =
            || self.names.iter().zip(&self.looks).filter(|(name, looks)| !name.is_empty() && !looks.is_empty());
        let differs = |(name, looks): (&String, &Vec<Look>)| !looks.contains(&Look::of(name));
        let has_no_words = |looks: &[Look]| looks.iter().all(|look| matches!(look, Look::Number | Look::Code));
        columns().any(|column| differs(column) && has_no_words(column.1))
            || columns().next().is_some() && columns().all(differs)
    }

    pub fn finish(&self) -> Result<(), InputError> {
        let is_phrase = |name: &str| !name.chars().all(|it| it.is_alphanumeric() || "_-.".contains(it));
        let doubt = if let Some(column) = self.names.iter().position(|name| is_data(name)) {
            format!("column {} looks like data, not like a name", column + 1)
        } else if self.is_title || matches!(&self.names[..], [name] if is_phrase(name) && !is_usual_name(name)) {
            "the only column's name may be data, a title to remove, or several names that need --delimiter".to_owned()
        } else if self.names.iter().any(|name| is_usual_name(name)) || self.differs_from_rows() {
            return Ok(());
        } else {
            "nothing tells this row from a row of data".to_owned()
        };
        let choices = "pass --header if the row names the columns, or --no-header if it is an input";
        Err(invalid(self.line, format!("{doubt}; {choices}")))
    }
}

#[derive(Clone, PartialEq, Eq)]
enum Look {
    Number,
    /// Such as a date, an ID, an address or a file's name.
    Code,
    Lowercase,
    Other,
}

impl Look {
    fn of(text: &str) -> Self {
        let is_word = !text.contains(' ');
        if text.chars().all(|it| it.is_ascii_digit() || "+-.,".contains(it)) {
            Self::Number
        } else if is_data(text) || is_word && text.contains(|it: char| it.is_ascii_digit() || "./".contains(it)) {
            Self::Code
        } else if text.starts_with(char::is_lowercase) {
            Self::Lowercase
        } else {
            Self::Other
        }
    }
}

/// Such as `id`, `user_id` and `First Name`, but not `Kansas City`.
fn is_usual_name(text: &str) -> bool {
    let words: Vec<&str> = text.split([' ', '_']).collect();
    !text.ends_with(" City")
        && words.len() <= 2
        && words.last().is_some_and(|word| USUAL_NAMES.iter().any(|it| word.eq_ignore_ascii_case(it)))
}

/// A number, an amount, a date, an e-mail address, a URL, a path, a hash or a UUID.
fn is_data(text: &str) -> bool {
    let is_digit = |it: char| it.is_ascii_digit();
    let is_hash =
        text.len() >= 7 && text.contains(is_digit) && text.chars().all(|it| it.is_ascii_hexdigit() || it == '-');
    text.trim_start_matches(['+', '-', '.', '(', '$', '€', '£']).starts_with(is_digit)
        || text.find('@').is_some_and(|at| at > 0)
        || text.contains("://")
        || text.starts_with('/')
        || is_hash
}
