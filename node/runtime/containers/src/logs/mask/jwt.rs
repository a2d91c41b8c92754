//! Finds JSON Web Tokens by their form. A server has too many callers to keep a list of their tokens.

use std::ops::Range;

use memchr::memmem;

/// `{"` in base64, with which a token's header begins.
const BEGINNING: &[u8] = b"eyJ";
/// Each part of a signed token is longer.
const MIN_PART_BYTES: usize = 16;
/// The gateway accepts no longer token.
const MAX_BYTES: usize = 16 << 10;

/// The tokens in `text`, in order.
pub(super) fn find(text: &[u8]) -> impl Iterator<Item = Range<usize>> {
    let mut position = 0;
    std::iter::from_fn(move || {
        loop {
            let start = position + memmem::find(&text[position..], BEGINNING)?;
            position = end_of_part(text, start);
            if position - start >= MIN_PART_BYTES
                && let Some(end) = next_part(text, position).and_then(|end| next_part(text, end))
            {
                position = end;
                return Some(start..end);
            }
        }
    })
}

/// Where a token begins that more text may continue.
pub(super) fn unfinished(text: &[u8]) -> Option<usize> {
    let length = text.iter().rev().take(MAX_BYTES).take_while(|&&byte| is_base64url(byte) || byte == b'.').count();
    let start = text.len() - length;
    memmem::find(&text[start..], BEGINNING).map(|offset| start + offset)
}

/// The end of the part behind the `dot`, if there is one.
fn next_part(text: &[u8], dot: usize) -> Option<usize> {
    let end = (text.get(dot) == Some(&b'.')).then(|| end_of_part(text, dot + 1))?;
    (end - dot > MIN_PART_BYTES).then_some(end)
}

fn end_of_part(text: &[u8], start: usize) -> usize {
    start + text[start..].iter().take_while(|&&byte| is_base64url(byte)).count()
}

fn is_base64url(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_')
}
