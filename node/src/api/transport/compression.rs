//! Decides whether the response of an app or a web action is compressed, and keeps its headers true. No I/O.
//!
//! Source: RFC 9110, sections 7.7, 8.8.3 and 12.5.3; the behaviour of Caddy's `encode`.

use actix_web::{
    HttpRequest, HttpResponse,
    http::{
        StatusCode, Version,
        header::{
            ACCEPT_ENCODING, ACCEPT_RANGES, CACHE_CONTROL, CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_TYPE, ETAG,
            HeaderMap, HeaderName, HeaderValue, IF_MATCH, IF_NONE_MATCH, VARY,
        },
    },
};

use super::headers::{has_token, items, weight};

/// A smaller body fits into one packet anyway.
const MIN_SIZE: u64 = 512;
/// Ends the strong entity tag of a compressed response. Servers such as Apache append `-gzip` themselves.
const TAG_END: &str = "-whisp-gzip\"";
/// Headers that describe the exact bytes of the body.
const BOUND_TO_BYTES: [&str; 6] =
    ["content-encoding", "content-range", "content-digest", "repr-digest", "digest", "content-md5"];
/// Subtypes that compress well outside `text/`, also as a suffix, as in `image/svg+xml`.
const SUBTYPES: [&str; 12] = [
    "json",
    "xml",
    "javascript",
    "ndjson",
    "jsonl",
    "yaml",
    "toml",
    "wasm",
    "ttf",
    "otf",
    "icon",
    "vnd.microsoft.icon",
];

/// How the node encodes the body that it gets from the app.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Coding {
    Unchanged,
    Gzip,
}

/// Chooses the coding for a body of `size` bytes, and sets the headers of `response` for it.
pub(crate) fn negotiate(request: &HttpRequest, response: &mut HttpResponse<()>, size: Option<u64>) -> Coding {
    let status = response.status();
    let headers = response.headers_mut();
    if status == StatusCode::NOT_MODIFIED {
        match_cached_response(request.headers(), headers);
        return Coding::Unchanged;
    }
    if size.is_some_and(|size| size < MIN_SIZE) || !is_compressible(headers) || !may_transform(headers) {
        return Coding::Unchanged;
    }
    add_vary(headers);
    // HTTP/1.0 has no chunks, so its client would lose the body's length and the connection.
    if request.version() < Version::HTTP_11 || !accepts_gzip(request.headers()) {
        return Coding::Unchanged;
    }
    headers.insert(CONTENT_ENCODING, const { HeaderValue::from_static("gzip") });
    headers.remove(ACCEPT_RANGES);
    if let Some(tag) = compressed_tag(headers) {
        headers.insert(ETAG, tag);
    }
    Coding::Gzip
}

/// Translates a header of `request` that has tags of compressed responses into the tags that the app knows.
///
/// `If-Range` stays as it is, because a range of the plain body must not continue a compressed one.
pub(crate) fn original_condition(request: &HeaderMap, name: &HeaderName, value: &HeaderValue) -> Option<String> {
    if name != IF_MATCH && name != IF_NONE_MATCH {
        return None;
    }
    let tags = value.to_str().ok().filter(|tags| tags.contains(TAG_END))?;
    (name == IF_MATCH || accepts_gzip(request)).then(|| tags.replace(TAG_END, "\""))
}

/// A cache copies the headers of a 304 into its stored response, which may be compressed.
fn match_cached_response(request: &HeaderMap, response: &mut HeaderMap) {
    add_vary(response);
    if !accepts_gzip(request) {
        return;
    }
    response.remove(CONTENT_LENGTH);
    let is_cached =
        |tag: &HeaderValue| items(request, IF_NONE_MATCH).any(|cached| tag == cached.trim_start_matches("W/"));
    if let Some(tag) = compressed_tag(response).filter(is_cached) {
        response.insert(ETAG, tag);
    }
}

/// `None` for a weak tag, which holds for every coding.
fn compressed_tag(response: &HeaderMap) -> Option<HeaderValue> {
    let open = response.get(ETAG)?.to_str().ok()?.strip_suffix('"').filter(|open| open.starts_with('"'))?;
    HeaderValue::try_from([open, TAG_END].concat()).ok()
}

fn add_vary(response: &mut HeaderMap) {
    if has_token(response, VARY, "accept-encoding") || has_token(response, VARY, "*") {
        return;
    }
    // Some caches read only one line of this header.
    let names: Vec<_> = response.get_all(VARY).map(HeaderValue::as_bytes).chain([&b"Accept-Encoding"[..]]).collect();
    let line = HeaderValue::try_from(names.join(&b", "[..])).expect("a list of valid values is valid");
    response.insert(VARY, line);
}

fn accepts_gzip(request: &HeaderMap) -> bool {
    let weight_of = |coding| weight(request, ACCEPT_ENCODING, coding);
    let gzip = weight_of("gzip").or_else(|| weight_of("*")).unwrap_or(0.0);
    gzip > 0.0 && gzip >= weight_of("identity").unwrap_or(0.0) && !has_token(request, CACHE_CONTROL, "no-transform")
}

fn may_transform(response: &HeaderMap) -> bool {
    !has_token(response, CACHE_CONTROL, "no-transform")
        && !response.keys().any(|name| BOUND_TO_BYTES.contains(&name.as_str()))
}

fn is_compressible(response: &HeaderMap) -> bool {
    let media_type = response.get(CONTENT_TYPE).and_then(|value| value.to_str().ok()?.split(';').next());
    let Some((kind, subtype)) = media_type.and_then(|name| name.trim().split_once('/')) else { return false };
    if kind.eq_ignore_ascii_case("text") {
        // Events are too small to gain, and proxies that decode a response tend to buffer it.
        return !subtype.eq_ignore_ascii_case("event-stream");
    }
    let syntax = subtype.rsplit('+').next().unwrap_or(subtype).trim_start_matches("x-");
    SUBTYPES.iter().any(|known| syntax.eq_ignore_ascii_case(known))
}

#[cfg(test)]
mod tests {
    use actix_web::test::TestRequest;

    use super::*;

    type Lines<'a> = &'a [(&'static str, &'static str)];

    const GZIP: (&str, &str) = ("accept-encoding", "gzip");
    const HTML: (&str, &str) = ("content-type", "text/html; charset=utf-8");

    fn request(lines: Lines<'_>) -> HttpRequest {
        lines.iter().fold(TestRequest::get(), |request, line| request.append_header(*line)).to_http_request()
    }

    /// The headers of the response, except for its type.
    fn negotiated(asked: Lines<'_>, status: u16, answered: Lines<'_>, size: Option<u64>) -> Vec<String> {
        let mut response = HttpResponse::with_body(StatusCode::from_u16(status).unwrap(), ());
        *response.headers_mut() = request(answered).headers().clone();
        let coding = negotiate(&request(asked), &mut response, size);
        assert_eq!(coding == Coding::Gzip, has_token(response.headers(), CONTENT_ENCODING, "gzip"));
        response.headers_mut().remove(CONTENT_TYPE);
        let mut lines: Vec<_> =
            response.headers().iter().map(|(name, value)| format!("{name}: {}", value.to_str().unwrap())).collect();
        lines.sort();
        lines
    }

    #[test]
    fn the_client_chooses_and_both_variants_vary() {
        let headers = |asked: Lines<'_>| negotiated(asked, 200, &[HTML], Some(MIN_SIZE));
        for accepted in ["br, GZIP", "*", "gzip;q=0.1", "identity;q=0.5, gzip ; q=0.5"] {
            assert_eq!(headers(&[("accept-encoding", accepted)]), ["content-encoding: gzip", "vary: Accept-Encoding"]);
        }
        for refused in ["", "br", "*, gzip;q=0", "*;q=0", "gzip;q=0.5, identity", "gzip;q=NaN"] {
            assert_eq!(headers(&[("accept-encoding", refused)]), ["vary: Accept-Encoding"], "{refused}");
        }
        assert_eq!(headers(&[GZIP, ("cache-control", "no-transform")]), ["vary: Accept-Encoding"]);
    }

    #[test]
    fn only_text_that_may_change_is_compressed() {
        let changes = |media_type| !negotiated(&[GZIP], 200, &[("content-type", media_type)], None).is_empty();
        assert!(
            ["Application/JSON ;a=b", "image/svg+xml", "application/x-ndjson", "text/x-component"]
                .into_iter()
                .all(changes)
        );
        assert!(
            !["", "image/png", "text/event-stream; a=b", "multipart/byteranges", "font/woff2"].into_iter().any(changes)
        );
        assert!(negotiated(&[GZIP], 200, &[HTML], Some(MIN_SIZE - 1)).is_empty());
        for (name, value) in [
            ("cache-control", "private, No-Transform"),
            ("content-encoding", "br"),
            ("content-range", "bytes 0-999/2000"),
            ("content-digest", "sha-256=:AA==:"),
        ] {
            assert_eq!(negotiated(&[GZIP], 200, &[HTML, (name, value)], None), [format!("{name}: {value}")]);
        }
    }

    #[test]
    fn a_compressed_response_and_its_304_have_the_same_tag() {
        for (original, sent) in [(r#""a""#, r#""a-whisp-gzip""#), (r#"W/"a""#, r#"W/"a""#), ("a", "a")] {
            let (tag, vary) = (("etag", original), ("vary", "Origin"));
            let full = negotiated(&[GZIP], 200, &[HTML, tag, vary, ("accept-ranges", "bytes")], None);
            assert_eq!(full[1..], [format!("etag: {sent}").as_str(), "vary: Origin, Accept-Encoding"]);
            let revalidate = |cached| {
                negotiated(&[GZIP, ("if-none-match", cached)], 304, &[tag, vary, ("content-length", "900")], Some(0))
            };
            assert_eq!(revalidate(sent), full[1..]);
            assert_eq!(revalidate(original)[0], format!("etag: {original}"));
        }
    }

    #[test]
    fn the_app_gets_its_own_tags_in_conditions() {
        let tags = HeaderValue::from_static(r#""a-whisp-gzip", "b-gzip", W/"c-whisp-gzip""#);
        let original = |asked: Lines<'_>, name| original_condition(request(asked).headers(), &name, &tags);
        assert_eq!(original(&[GZIP], IF_NONE_MATCH).unwrap(), r#""a", "b-gzip", W/"c""#);
        assert_eq!(original(&[], IF_MATCH), original(&[GZIP], IF_NONE_MATCH));
        assert_eq!(original(&[], IF_NONE_MATCH), None);
        assert_eq!(original(&[GZIP], HeaderName::from_static("if-range")), None);
    }
}
