//! The text fields of HTML forms, in both encodings.

use std::{collections::BTreeMap, convert::Infallible};

use bytes::Bytes;
use futures_util::{FutureExt, stream};
use multer::Multipart;
use percent_encoding::percent_decode;
use url::form_urlencoded;

use super::Rejection;

const MAX_FIELDS: usize = 1000;

/// The values of each name, in the order of the form.
pub(super) type Fields = BTreeMap<String, Vec<String>>;

pub(super) fn urlencoded(body: &[u8]) -> Result<Fields, Rejection> {
    // The parser would replace invalid bytes.
    percent_decode(body).decode_utf8().map_err(|_| not_utf8())?;
    collect(form_urlencoded::parse(body).into_owned().map(|field| Ok(Some(field))))
}

/// RFC 7578.
pub(super) fn multipart(content_type: &str, body: &[u8]) -> Result<Fields, Rejection> {
    let boundary =
        multer::parse_boundary(content_type).map_err(|_| malformed("its Content-Type has no valid boundary"))?;
    let mut form = Multipart::new(stream::iter([Ok::<_, Infallible>(Bytes::copy_from_slice(body))]), boundary);
    collect(std::iter::from_fn(|| complete(form.next_field()).transpose().map(|part| field(part?))))
}

/// A file input without a chosen file is no field.
fn field(part: multer::Field<'_>) -> Result<Option<(String, String)>, Rejection> {
    let name = part.name().ok_or_else(|| malformed("a part has no name"))?;
    // Browsers escape exactly these characters in names.
    let name = name.replace("%22", "\"").replace("%0D", "\r").replace("%0A", "\n");
    let file_name = part.file_name().map(str::to_owned);
    let content = complete(part.bytes())?;
    match file_name.as_deref() {
        Some("") if content.is_empty() => Ok(None),
        Some(_) => Err(Rejection::Unsupported("A webhook does not accept file uploads.".into())),
        None => Ok(Some((name, utf8(&content)?.to_owned()))),
    }
}

/// The parser has the whole body, so it never needs to wait.
fn complete<T>(step: impl Future<Output = multer::Result<T>>) -> Result<T, Rejection> {
    use multer::Error::{IncompleteFieldData, IncompleteStream};
    match step.now_or_never() {
        Some(Ok(value)) => Ok(value),
        None | Some(Err(IncompleteStream | IncompleteFieldData { .. })) => {
            Err(malformed("it ends early or lacks its boundary"))
        }
        Some(Err(_)) => Err(malformed("the headers of a part are invalid")),
    }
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
