//! Errors and warnings that point at a place in a user's files.

use std::{fmt, sync::Arc};

/// A position in a file. Lines and columns start at 1; line 0 stands for the whole file.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Location {
    pub file: Arc<str>,
    pub line: usize,
    pub column: usize,
}

impl Location {
    pub fn whole(file: &str) -> Self {
        Self { file: file.into(), line: 0, column: 0 }
    }

    pub fn problem(&self, message: impl Into<String>) -> Problem {
        Problem { at: self.clone(), message: message.into() }
    }
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.line {
            0 => write!(f, "{}", self.file),
            line => write!(f, "{}:{line}:{}", self.file, self.column),
        }
    }
}

/// One finding, shown as `file:line:column: message`. Messages never quote an input's value, which may be a secret.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Problem {
    at: Location,
    message: String,
}

impl Problem {
    pub(crate) fn line(&self) -> usize {
        self.at.line
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&one_line(&format!("{}: {}", self.at, self.message)))
    }
}

/// `text` with its control characters escaped, so that it can neither drive a terminal nor end a YAML comment.
pub fn one_line(text: &str) -> String {
    let mut line = String::with_capacity(text.len());
    for character in text.chars() {
        if is_invisible(character) { line.extend(character.escape_default()) } else { line.push(character) }
    }
    line
}

/// Control characters, line and paragraph separators, bidirectional overrides and code points that YAML excludes.
pub fn is_invisible(character: char) -> bool {
    character.is_control()
        || matches!(character, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}' | '\u{feff}' | '\u{fffe}' | '\u{ffff}')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_problem_is_one_line_without_escape_sequences() {
        let at = Location { file: "m.yaml".into(), line: 3, column: 5 };
        assert_eq!(at.problem("bad `\x1b[2J\nx`").to_string(), r"m.yaml:3:5: bad `\u{1b}[2J\nx`");
    }
}
