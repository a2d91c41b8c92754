//! Prepares a source's text for records, logs and READ.

use crate::source::{Feed, Source};

/// Maximum length of such a text in bytes, without the ellipsis.
const MAX_TEXT: usize = 1024;
/// Bounds the work for a text from a connector. Far above [`MAX_TEXT`], so that a secret which it cuts is not shown.
const MAX_INPUT: usize = 64 * MAX_TEXT;

/// `text` without the credentials of `feed`, and of bounded length.
pub(crate) fn redact(source: &dyn Source, feed: &Feed, text: &str) -> String {
    without(source.secrets(&feed.config), text)
}

fn without(secrets: Vec<String>, text: &str) -> String {
    let text = &text[..text.floor_char_boundary(MAX_INPUT)];
    // Marking before replacing handles secrets that overlap or contain each other.
    let mut is_secret = vec![false; text.len()];
    for secret in secrets.iter().filter(|secret| !secret.is_empty()) {
        text.match_indices(secret.as_str()).for_each(|(at, found)| is_secret[at..at + found.len()].fill(true));
    }
    let mut shown = String::new();
    for (at, character) in text.char_indices() {
        if shown.len() >= MAX_TEXT {
            shown.push('…');
            break;
        }
        match (is_secret[at], at > 0 && is_secret[at - 1]) {
            (false, _) => shown.push(character),
            (true, false) => shown.push_str("***"),
            (true, true) => {}
        }
    }
    shown
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_part_of_a_secret_is_shown() {
        let secrets = || ["", "pass", "password1", "1ä2"].map(str::to_owned).to_vec();
        assert_eq!(without(secrets(), "u:password1ä2@host, pass"), "u:***@host, ***");
        let across_the_cut = format!("{}password1 and more", "x".repeat(MAX_TEXT - 2));
        assert_eq!(without(secrets(), &across_the_cut), format!("{}***…", "x".repeat(MAX_TEXT - 2)));
        assert_eq!(without(Vec::new(), &"ä".repeat(MAX_INPUT)), format!("{}…", "ä".repeat(MAX_TEXT / 2)));
    }
}
