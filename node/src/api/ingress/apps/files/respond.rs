//! The response for a file: its content coding, preconditions and byte range.
//!
//! Files have no `Last-Modified`, because archives are made without times. Conditions on dates therefore do not apply.
//!
//! Source: RFC 9110, sections 12.5.3, 13 and 14.

use std::{
    io,
    ops::Range,
    pin::Pin,
    task::{Context, Poll},
};

use actix_web::{
    HttpResponse,
    body::{BodySize, MessageBody},
    http::{
        Method, StatusCode,
        header::{
            ACCEPT_ENCODING, ACCEPT_RANGES, CACHE_CONTROL, CONTENT_ENCODING, CONTENT_RANGE, CONTENT_TYPE, ETAG,
            HeaderMap, HeaderValue, IF_MATCH, IF_NONE_MATCH, IF_RANGE, LOCATION, RANGE, VARY, X_CONTENT_TYPE_OPTIONS,
        },
    },
};
use bytes::Bytes;
use whisp_apps::sites::{ContentReader, File, Representation, metadata};

use super::Request;
use crate::api::transport::headers::{items, weighted};

pub(super) const REVALIDATE: HeaderValue = HeaderValue::from_static(metadata::REVALIDATE);

/// A representation and its `Content-Encoding`.
type Coded<'a> = (&'a Representation, Option<&'static str>);

/// 200 · 206 · 304 · 412 · 416.
pub(super) fn file(file: &File, request: Request<'_>) -> HttpResponse {
    let (headers, size) = (request.headers, file.identity.content.size());
    // Ranges refer to the uncompressed file, which is what players and download tools expect.
    let range = requested_range(request, &file.identity);
    let coded @ (chosen, _) = if range.is_some() { (&file.identity, None) } else { negotiate(file, headers) };
    let etag = &chosen.etag[..];
    if headers.contains_key(IF_MATCH) && !items(headers, IF_MATCH).any(|tag| tag == "*" || tag.as_bytes() == etag) {
        return plain(StatusCode::PRECONDITION_FAILED);
    }
    let is_cached = |tag: &str| tag == "*" || tag.strip_prefix("W/").unwrap_or(tag).as_bytes() == etag;
    let mut response = match range {
        _ if items(headers, IF_NONE_MATCH).any(is_cached) => HttpResponse::new(StatusCode::NOT_MODIFIED),
        None => with_content(StatusCode::OK, file, coded, 0..chosen.content.size(), request),
        Some(range) if range.is_empty() => {
            return with_range(plain(StatusCode::RANGE_NOT_SATISFIABLE), format!("bytes */{size}"));
        }
        Some(range) => {
            let text = format!("bytes {}-{}/{size}", range.start, range.end - 1);
            with_range(with_content(StatusCode::PARTIAL_CONTENT, file, coded, range, request), text)
        }
    };
    let headers = response.headers_mut();
    headers
        .insert(ETAG, HeaderValue::from_maybe_shared(chosen.etag.clone()).expect("hex digits are valid in a header"));
    headers.insert(ACCEPT_RANGES, const { HeaderValue::from_static("bytes") });
    add_caching(headers, file, HeaderValue::from_static(file.cache_control));
    response
}

/// An error with `page` as its body. Conditions and ranges do not apply to it.
pub(super) fn error_page(status: StatusCode, page: &File, request: Request<'_>) -> HttpResponse {
    let coded @ (chosen, _) = negotiate(page, request.headers);
    let mut response = with_content(status, page, coded, 0..chosen.content.size(), request);
    add_caching(response.headers_mut(), page, REVALIDATE);
    response
}

pub(super) fn redirect(status: StatusCode, location: &str) -> HttpResponse {
    let Ok(location) = HeaderValue::try_from(location) else { return plain(StatusCode::BAD_REQUEST) };
    let mut response = plain(status);
    response.headers_mut().insert(LOCATION, location);
    response
}

/// A response that only names its status.
pub(super) fn plain(status: StatusCode) -> HttpResponse {
    let mut response = HttpResponse::build(status);
    response.content_type("text/plain; charset=utf-8").insert_header((CACHE_CONTROL, REVALIDATE));
    response.body(format!("{status}\n"))
}

fn with_content(
    status: StatusCode,
    file: &File,
    (chosen, coding): Coded<'_>,
    range: Range<u64>,
    request: Request<'_>,
) -> HttpResponse {
    let is_head = request.method == Method::HEAD;
    let body = if is_head {
        ContentReader::omitted(range.end - range.start)
    } else {
        ContentReader::new(&chosen.content, range)
    };
    let mut response = HttpResponse::with_body(status, FileBody(body)).map_into_boxed_body();
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(file.content_type));
    headers.insert(X_CONTENT_TYPE_OPTIONS, const { HeaderValue::from_static("nosniff") });
    if let Some(coding) = coding {
        headers.insert(CONTENT_ENCODING, HeaderValue::from_static(coding));
    }
    response
}

fn with_range(mut response: HttpResponse, range: String) -> HttpResponse {
    response.headers_mut().insert(CONTENT_RANGE, HeaderValue::try_from(range).expect("a range is ASCII"));
    response
}

fn add_caching(headers: &mut HeaderMap, file: &File, cache_control: HeaderValue) {
    headers.insert(CACHE_CONTROL, cache_control);
    if file.gzip.is_some() || file.brotli.is_some() {
        headers.insert(VARY, const { HeaderValue::from_static("Accept-Encoding") });
    }
}

/// The coding with the highest weight, and of equal ones the smallest. Without an acceptable one, the plain file.
fn negotiate<'a>(file: &'a File, headers: &HeaderMap) -> Coded<'a> {
    let mut best = (&file.identity, None);
    if file.gzip.is_none() && file.brotli.is_none() {
        return best;
    }
    let mut weights = [("identity", None), ("gzip", None), ("br", None), ("*", None)];
    for (name, weight) in weighted(headers, ACCEPT_ENCODING) {
        if let Some((_, slot)) = weights.iter_mut().find(|(known, _)| name.eq_ignore_ascii_case(known)) {
            *slot = Some(weight);
        }
    }
    let [identity, gzip, brotli, _] = weights.map(|(_, weight)| weight.or(weights[3].1).unwrap_or(0.0));
    let mut best_weight = identity;
    for (representation, coding, weight) in [(&file.gzip, "gzip", gzip), (&file.brotli, "br", brotli)] {
        if let Some(representation) = representation.as_ref().filter(|_| weight > 0.0 && weight >= best_weight) {
            (best, best_weight) = ((representation, Some(coding)), weight);
        }
    }
    best
}

/// The single range to send, which is empty if it cannot be satisfied. `None` asks for the whole file, as do several
/// ranges and invalid ones.
fn requested_range(request: Request<'_>, of: &Representation) -> Option<Range<u64>> {
    let (unit, range) = request.headers.get(RANGE)?.to_str().ok()?.split_once('=')?;
    let has_changed = request.headers.get(IF_RANGE).is_some_and(|tag| of.etag != tag.as_bytes());
    let size = of.content.size();
    if request.method != Method::GET || !unit.eq_ignore_ascii_case("bytes") || has_changed || size == 0 {
        return None;
    }
    let number = |text: &str| {
        let is_number = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
        is_number.then(|| text.parse().unwrap_or(u64::MAX))
    };
    match range.trim().split_once('-')? {
        ("", suffix) => Some(size.saturating_sub(number(suffix)?)..size),
        (first, "") => Some(number(first)?..size),
        (first, last) => {
            let (first, last) = (number(first)?, number(last)?);
            (first <= last).then_some(first..last.min(size - 1) + 1)
        }
    }
}

struct FileBody(ContentReader);

impl MessageBody for FileBody {
    type Error = io::Error;

    fn size(&self) -> BodySize {
        BodySize::Sized(self.0.size())
    }

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<io::Result<Bytes>>> {
        self.get_mut().0.poll_chunk(cx)
    }
}
