//! Replaces the values of secrets in log lines. It cannot recognize a value that the action has encoded or split.

use std::{collections::BTreeSet, ops::Range};

/// Shorter texts occur by chance, and hiding them would garble the log.
const MIN_LENGTH: usize = 4;
const REPLACEMENT: &str = "***";

/// The texts to hide.
pub struct Mask(BTreeSet<String>);

impl Mask {
    /// Logs are split into lines, so each line of a value is hidden by itself. So is its form within a JSON string.
    pub(super) fn of<'a>(values: impl Iterator<Item = &'a str>) -> Self {
        let mut texts = BTreeSet::new();
        for line in values.flat_map(str::lines).map(str::trim).filter(|line| line.len() >= MIN_LENGTH) {
            let quoted = serde_json::Value::from(line).to_string();
            texts.extend([line.to_owned(), quoted[1..quoted.len() - 1].to_owned()]);
        }
        Self(texts)
    }

    /// Hides the secrets in `line` from the byte `start` on.
    pub fn apply(&self, line: &mut String, start: usize) {
        let matches = self.0.iter().flat_map(|text| line[start..].match_indices(text.as_str()));
        let mut found: Vec<Range<usize>> = matches.map(|(at, text)| start + at..start + at + text.len()).collect();
        if found.is_empty() {
            return;
        }
        found.sort_by_key(|range| range.start);
        let (mut masked, mut copied) = (String::with_capacity(line.len()), 0);
        for range in found {
            // Otherwise it overlaps the previous one, and continues its replacement.
            if range.start >= copied {
                masked.extend([&line[copied..range.start], REPLACEMENT]);
            }
            copied = copied.max(range.end);
        }
        *line = masked + &line[copied..];
    }

    /// For a line of a record, whose time and stream stay readable.
    pub fn apply_to_record(&self, line: &mut String) {
        let start = line.find(": ").map_or(0, |at| at + 2);
        self.apply(line, start);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_part_of_a_value_is_left() {
        let mask = Mask::of(["pass", "password1", "d1äö", "abc", "", "line one\r\n  a\"b\\c\n", "stdout"].into_iter());
        for (line, expected) in [
            ("u:password1äö@host, pass", "u:***@host, ***"),
            ("abc line one", "abc ***"),
            (r#"{"key":"line one\r\n  a\"b\\c\n"}"#, r#"{"key":"***\r\n  ***\n"}"#),
            ("nothing", "nothing"),
        ] {
            let mut line = line.to_owned();
            mask.apply(&mut line, 0);
            assert_eq!(line, expected);
        }
        let mut line = "2026-01-01T00:00:00Z stdout: stdout".to_owned();
        mask.apply_to_record(&mut line);
        assert_eq!(line, "2026-01-01T00:00:00Z stdout: ***");
    }
}
