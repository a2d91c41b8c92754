//! The colours in a program's output.

use std::env;

use super::clean_lines;
use crate::platform;

const RESET: &str = "\x1b[0m";
/// Programs such as grep, gcc and tput write these along with colours. They erase the rest of the line, or select ASCII.
const IGNORED: [&str; 3] = ["\x1b[K", "\x1b[0K", "\x1b(B"];

/// Whether to write colours to a stream.
pub fn wants_colour(is_terminal: bool) -> bool {
    is_terminal
        && env::var_os("NO_COLOR").is_none_or(|value| value.is_empty())
        && env::var_os("TERM").is_none_or(|value| value != "dumb")
        && platform::enable_colours()
}

/// Like [`clean_lines`], but keeps the SGR sequences if `keeps_colour`, and otherwise removes them. No style outlasts
/// the text.
pub fn log_text(text: &str, keeps_colour: bool) -> String {
    let (mut shown, mut rest, mut is_styled) = (String::new(), text, false);
    while let Some(start) = rest.find('\x1b') {
        let (before, escape) = rest.split_at(start);
        shown.push_str(&clean_lines(before));
        if let Some(style) = leading_sgr(escape) {
            if keeps_colour {
                shown.push_str(style);
                is_styled = style != RESET;
            }
            rest = &escape[style.len()..];
        } else if let Some(after) = IGNORED.iter().find_map(|sequence| escape.strip_prefix(sequence)) {
            rest = after;
        } else {
            shown.push_str(&clean_lines("\x1b"));
            rest = &escape[1..];
        }
    }
    shown.push_str(&clean_lines(rest));
    if is_styled {
        shown.push_str(RESET);
    }
    shown
}

/// The "Select Graphic Rendition" sequence with which `text` begins.
fn leading_sgr(text: &str) -> Option<&str> {
    let is_parameter = |c: char| c.is_ascii_digit() || c == ';' || c == ':';
    let after = text.strip_prefix("\x1b[")?.trim_start_matches(is_parameter).strip_prefix('m')?;
    text.strip_suffix(after)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn colours_are_kept_or_removed_and_end_with_the_text() {
        for (text, coloured, plain) in [
            ("GET \x1b[32m200\x1b[0m é", "GET \x1b[32m200\x1b[0m é", "GET 200 é"),
            ("\x1b[1;38:5:9mopen", "\x1b[1;38:5:9mopen\x1b[0m", "open"),
            ("\x1b[31m\x1b[Kgrep\x1b(B\x1b[m", "\x1b[31mgrep\x1b[m\x1b[0m", "grep"),
        ] {
            assert_eq!([log_text(text, true), log_text(text, false)], [coloured, plain]);
        }
    }

    #[test]
    fn other_sequences_are_shown_as_text() {
        for text in ["\x1b[2J", "\x1b]0;title\x07", "\x1b[>4;2m", "\u{9b}31m", "a\rb", "\x1b[31", "\x1b", "\x1bé"] {
            assert_eq!(log_text(text, true), clean_lines(text));
        }
        assert_eq!(log_text("\x1b\x1b[0m[2J", false), "\\u{1b}[2J");
    }
}
