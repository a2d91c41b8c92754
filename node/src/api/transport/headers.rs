//! Compares the names of headers, and reads values that are comma-separated lists (RFC 9110, 5.6.1).

use std::borrow::Cow;

use actix_web::http::header::{ACCEPT, HeaderMap, HeaderName};
use whisp_base::http1;

/// The lower-case `name` with `-` for all punctuation. Servers that turn headers into variables, as CGI and PHP do, read
/// `x.role`, `x_role` and `x-role` alike, so a header that the node vouches for must be protected in every spelling.
pub(crate) fn folded_name(name: &str) -> Cow<'_, str> {
    let is_folded = |c: char| c != '-' && !c.is_ascii_alphanumeric();
    if name.contains(is_folded) { name.replace(is_folded, "-").into() } else { name.into() }
}

/// Whether `headers` has the lower-case `name` in any [spelling](folded_name).
pub(crate) fn has_name(headers: &[(&str, &str)], name: &str) -> bool {
    headers.iter().any(|(other, _)| other.len() == name.len() && folded_name(other) == folded_name(name))
}

/// The elements of all lines of the header `name`.
pub(crate) fn items(headers: &HeaderMap, name: HeaderName) -> impl Iterator<Item = &str> {
    headers.get_all(name).filter_map(|line| line.to_str().ok()).flat_map(|line| line.split(',')).map(str::trim)
}

/// Whether the header `name` lists `token`, in any case.
pub(crate) fn has_token(headers: &HeaderMap, name: HeaderName, token: &str) -> bool {
    headers.get_all(name).any(|line| http1::has_token(line.as_bytes(), token))
}

/// The elements of an `Accept` or `Accept-Encoding` header, with their weights.
pub(crate) fn weighted(headers: &HeaderMap, name: HeaderName) -> impl Iterator<Item = (&str, f32)> {
    items(headers, name).map(|item| {
        let mut parts = item.split(';').map(str::trim);
        let name = parts.next().unwrap_or_default();
        let weight = parts.find_map(|part| part.strip_prefix(['q', 'Q'])?.strip_prefix('=')?.parse().ok());
        (name, weight.unwrap_or(1.0))
    })
}

/// The weight of `element`, if the header `name` lists it. Wildcards are not expanded.
pub(crate) fn weight(headers: &HeaderMap, name: HeaderName, element: &str) -> Option<f32> {
    weighted(headers, name).find(|(listed, _)| listed.eq_ignore_ascii_case(element)).map(|(_, weight)| weight)
}

/// Whether a request asks for HTML by name, as a browser does when it loads a page.
pub(crate) fn accepts_html(headers: &HeaderMap) -> bool {
    weight(headers, ACCEPT, "text/html").is_some_and(|weight| weight > 0.0)
}
