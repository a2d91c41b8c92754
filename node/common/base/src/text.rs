//! Turns the files that users write into text. A file is UTF-8, or UTF-16 with a byte order mark as PowerShell writes it.

use std::{fmt, io};

use encoding_rs::UTF_8;

/// A file is not text. The message leaves it to the caller to name the file, and never quotes it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct InvalidText {
    line: usize,
}

/// The exact text, without its byte order mark.
///
/// # Errors
/// For invalid bytes, and for NUL, because UTF-16 without a byte order mark would otherwise pass as UTF-8.
pub fn decode(bytes: &[u8]) -> Result<String, InvalidText> {
    let text = decode_code(bytes)?;
    check_lines(&text, |line| line.contains('\0'))?;
    Ok(text)
}

/// Like [`decode`], for a program, whose strings may hold NUL.
pub fn decode_code(bytes: &[u8]) -> Result<String, InvalidText> {
    let (text, _, is_malformed) = UTF_8.decode(bytes);
    if is_malformed {
        check_lines(&text, |line| line.contains(char::REPLACEMENT_CHARACTER))?;
    }
    Ok(text.into_owned())
}

/// Like [`decode`], for a list whose comments begin with `#`. Another encoding does no harm in a comment.
pub fn decode_list(bytes: &[u8]) -> Result<String, InvalidText> {
    let text = scan(bytes);
    let is_garbled = |line: &str| {
        let mut words = line.split_whitespace().take_while(|word| !word.starts_with('#'));
        line.contains('\0') || words.any(|word| word.contains(char::REPLACEMENT_CHARACTER))
    };
    check_lines(&text, is_garbled)?;
    Ok(text)
}

/// The text of a file that is only searched, or of its beginning. Invalid bytes become U+FFFD. All byte order marks are
/// removed, because concatenating files leaves them between lines.
pub fn scan(bytes: &[u8]) -> String {
    UTF_8.decode(bytes).0.replace('\u{feff}', "")
}

fn check_lines(text: &str, is_invalid: impl Fn(&str) -> bool) -> Result<(), InvalidText> {
    let invalid = text.lines().flat_map(|line| line.split('\r')).position(is_invalid);
    invalid.map_or(Ok(()), |index| Err(InvalidText { line: index + 1 }))
}

impl fmt::Display for InvalidText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "line {} is not UTF-8 text; save the file as UTF-8", self.line)
    }
}

impl std::error::Error for InvalidText {}

impl From<InvalidText> for io::Error {
    fn from(error: InvalidText) -> Self {
        Self::new(io::ErrorKind::InvalidData, error)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_byte_order_mark_selects_the_encoding() {
        for bytes in [&b"a\xc3\xa9"[..], b"\xef\xbb\xbfa\xc3\xa9", b"\xff\xfea\0\xe9\0", b"\xfe\xff\0a\0\xe9"] {
            assert_eq!([decode(bytes).unwrap(), decode_list(bytes).unwrap(), scan(bytes)], ["aé"; 3]);
        }
    }

    #[test]
    fn invalid_text_is_refused_with_its_line() {
        for bytes in [&b"a\r\nb\xe9"[..], b"#\rb#\xe9", b"\xff\xfe\n\0b", b"a\r\nb\0\r\0\n\0", b"a\n#\0"] {
            assert_eq!([decode(bytes), decode_list(bytes)].map(Result::err), [Some(InvalidText { line: 2 }); 2]);
        }
        assert_eq!(decode("\u{fffd}\u{feff}".as_bytes()).unwrap(), "\u{fffd}\u{feff}");
        assert_eq!(decode_code(b"'\0'").unwrap(), "'\0'");
    }

    #[test]
    fn a_list_may_have_foreign_comments_and_be_concatenated() {
        assert_eq!(decode_list(b"# \xe9\n\xef\xbb\xbfa # \xe9").unwrap(), "# \u{fffd}\na # \u{fffd}");
    }
}
