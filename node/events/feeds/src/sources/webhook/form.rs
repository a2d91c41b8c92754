//! The text fields of HTML forms, in both encodings.

use std::collections::BTreeMap;

use memchr::memmem;
use percent_encoding::percent_decode_str;

use super::Rejection;

const MAX_FIELDS: usize = 1000;
/// Maximum number of headers of one part.
const MAX_PART_HEADERS: usize = 8;

/// The values of each name, in the order of the form.
pub(super) type Fields = BTreeMap<String, Vec<String>>;

pub(super) fn urlencoded(body: &[u8]) -> Result<Fields, Rejection> {
    let decode = |text: &str| match percent_decode_str(&text.replace('+', " ")).decode_utf8() {
        Ok(decoded) => Ok(decoded.into_owned()),
        Err(_) => Err(not_utf8()),
    };
    collect(utf8(body)?.split('&').filter(|pair| !pair.is_empty()).map(|pair| {
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        Ok(Some((decode(name)?, decode(value)?)))
    }))
}

/// RFC 7578.
pub(super) fn multipart(content_type: &str, body: &[u8]) -> Result<Fields, Rejection> {
    let boundary = parameter(content_type, "boundary").filter(|boundary| (1..=70).contains(&boundary.len()));
    let delimiter = format!("\r\n--{}", boundary.ok_or_else(|| malformed("its Content-Type has no valid boundary"))?);
    let finder = memmem::Finder::new(&delimiter);
    // Only a preamble puts a line break before the first boundary.
    let mut rest = match body.strip_prefix(&delimiter.as_bytes()[2..]) {
        Some(rest) => rest,
        None => &body[finder.find(body).ok_or_else(|| malformed("it lacks its boundary"))? + delimiter.len()..],
    };
    collect(std::iter::from_fn(|| {
        if rest.starts_with(b"--") {
            return None;
        }
        let Some(end) = finder.find(rest) else { return Some(Err(malformed("it ends early"))) };
        let field = part(&rest[..end]);
        rest = &rest[end + delimiter.len()..];
        Some(field)
    }))
}

/// The field in the bytes between two boundaries. A file input without a chosen file is no field.
fn part(bytes: &[u8]) -> Result<Option<(String, String)>, Rejection> {
    let padding = bytes.iter().take_while(|byte| matches!(byte, b' ' | b'\t')).count();
    let bytes = bytes[padding..].strip_prefix(b"\r\n").ok_or_else(|| malformed("a boundary does not end its line"))?;
    let mut headers = [httparse::EMPTY_HEADER; MAX_PART_HEADERS];
    let Ok(httparse::Status::Complete((length, headers))) = httparse::parse_headers(bytes, &mut headers) else {
        return Err(malformed("the headers of a part are invalid"));
    };
    let disposition = headers.iter().find(|header| header.name.eq_ignore_ascii_case("content-disposition"));
    let disposition = utf8(disposition.map_or(&[][..], |header| header.value))?;
    let name = parameter(disposition, "name").ok_or_else(|| malformed("a part has no name"))?;
    let content = &bytes[length..];
    match parameter(disposition, "filename").or_else(|| parameter(disposition, "filename*")) {
        Some("") if content.is_empty() => Ok(None),
        Some(_) => Err(Rejection::Unsupported("A webhook does not accept file uploads.".into())),
        None => {
            // Browsers escape exactly these characters in names.
            let name = name.replace("%22", "\"").replace("%0D", "\r").replace("%0A", "\n");
            Ok(Some((name, utf8(content)?.to_owned())))
        }
    }
}

/// The parameter `name` of a header such as `form-data; name="a;b"`. Forms use no backslash escapes.
fn parameter<'a>(header: &'a str, name: &str) -> Option<&'a str> {
    let mut is_quoted = false;
    let items = header.split(|c| {
        is_quoted ^= c == '"';
        c == ';' && !is_quoted
    });
    let (_, value) =
        items.filter_map(|item| item.split_once('=')).find(|(key, _)| key.trim().eq_ignore_ascii_case(name))?;
    let value = value.trim();
    Some(value.strip_prefix('"').and_then(|value| value.strip_suffix('"')).unwrap_or(value))
}

fn collect(parts: impl Iterator<Item = Result<Option<(String, String)>, Rejection>>) -> Result<Fields, Rejection> {
    let mut fields = Fields::new();
    for (index, part) in parts.enumerate() {
        if index == MAX_FIELDS {
            return Err(Rejection::TooLarge(format!("The form has more than {MAX_FIELDS} fields.")));
        }
        if let Some((name, value)) = part? {
            fields.entry(name).or_default().push(value);
        }
    }
    Ok(fields)
}

pub(super) fn utf8(bytes: &[u8]) -> Result<&str, Rejection> {
    std::str::from_utf8(bytes).map_err(|_| not_utf8())
}

fn not_utf8() -> Rejection {
    Rejection::Malformed("The body is not UTF-8. A form needs accept-charset=\"utf-8\".".into())
}

fn malformed(reason: &str) -> Rejection {
    Rejection::Malformed(format!("The multipart form is malformed: {reason}."))
}
