//! The content coding and the character encoding of JSON bodies.

use std::io::Read;

use actix_web::{
    http::header::{CONTENT_ENCODING, HeaderMap},
    web::Bytes,
};
use flate2::bufread::MultiGzDecoder;
use protocol::ErrorCode;

use super::error::ApiError;

const UTF8_BOM: &[u8] = "\u{feff}".as_bytes();

/// A request's `Content-Encoding`.
#[derive(Debug, PartialEq, Eq)]
pub enum ContentEncoding {
    Identity,
    Gzip,
    /// The codings that the request names.
    Unsupported(String),
}

impl ContentEncoding {
    pub fn of(headers: &HeaderMap) -> Self {
        let lines = headers.get_all(CONTENT_ENCODING);
        let codings = lines.flat_map(|line| line.as_bytes().split(|byte| *byte == b',')).map(<[u8]>::trim_ascii);
        // Some clients put the charset in this header. OpenWhisk accepts their requests.
        let codings = codings.filter(|coding| !is_any_of(coding, &["", "identity", "utf-8", "utf8"]));
        match codings.collect::<Vec<_>>()[..] {
            [] => Self::Identity,
            [coding] if is_any_of(coding, &["gzip", "x-gzip"]) => Self::Gzip,
            ref others => Self::Unsupported(String::from_utf8_lossy(&others.join(&b", "[..])).into_owned()),
        }
    }
}

fn is_any_of(coding: &[u8], names: &[&str]) -> bool {
    names.iter().any(|name| coding.eq_ignore_ascii_case(name.as_bytes()))
}

/// The 415 for [`ContentEncoding::Unsupported`].
pub fn unsupported(codings: &str) -> ApiError {
    let text = format!("The request's Content-Encoding [{codings}] is not supported. Expected:\ngzip or identity");
    ApiError::new(ErrorCode::UnsupportedMediaType, text)
}

/// Decompresses all members of `gzip`. Stops and returns `None` as soon as the output exceeds `limit` bytes.
///
/// # Errors
/// 400 if the data is corrupt or truncated.
pub fn inflate(gzip: &[u8], limit: u64) -> Result<Option<Bytes>, ApiError> {
    // The trailer states the size of the last member. The client controls it, so it only sizes the buffer.
    let stated = gzip.last_chunk().map_or(0, |size| u64::from(u32::from_le_bytes(*size)));
    let mut inflated = Vec::with_capacity(stated.min(limit) as usize + 1);
    MultiGzDecoder::new(gzip).take(limit + 1).read_to_end(&mut inflated).map_err(|error| {
        ApiError::malformed(format!("Content-Encoding is gzip, but the body is not valid gzip: {error}"))
    })?;
    if inflated.len() as u64 > limit {
        return Ok(None);
    }
    inflated.shrink_to_fit();
    Ok(Some(inflated.into()))
}

/// Removes a UTF-8 byte order mark from the start of `json`.
///
/// # Errors
/// 400 if the first bytes show another encoding, for which the JSON parser's message would not help.
pub fn without_bom(json: Bytes) -> Result<Bytes, ApiError> {
    match json[..] {
        [0xff, 0xfe, ..] | [0xfe, 0xff, ..] | [0, _, ..] | [_, 0, ..] => Err(ApiError::malformed(
            "the body looks like UTF-16 or UTF-32; send it as UTF-8 (in PowerShell, write files with -Encoding utf8)",
        )),
        [0x1f, 0x8b, ..] => Err(ApiError::malformed(
            "the body looks like gzip; compress it only once, and send the header Content-Encoding: gzip",
        )),
        _ if json.starts_with(UTF8_BOM) => Ok(json.slice(UTF8_BOM.len()..)),
        _ => Ok(json),
    }
}
