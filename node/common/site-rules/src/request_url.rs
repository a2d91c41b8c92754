//! The canonical form of a URL's parts. Two spellings of one file's path have the same form, so neither evades a rule.
//! It is printable ASCII without `\`, `"`, `?` or `#`, so any piece of it can be copied into a header.

use std::borrow::Cow;

use percent_encoding::{AsciiSet, CONTROLS, percent_decode_str, percent_encode};

/// Bounds the time that matching takes.
const MAX_PATH_BYTES: usize = 4 << 10;

pub(crate) const OUTSIDE_URL: &AsciiSet = &CONTROLS.add(b' ').add(b'"').add(b'<').add(b'>').add(b'\\');
const OUTSIDE_SEGMENT: &AsciiSet = &OUTSIDE_URL.add(b'#').add(b'%').add(b'/').add(b'?');

/// The URL that rules are matched against.
pub struct RequestUrl<'a> {
    pub(crate) is_https: bool,
    pub(crate) host: String,
    pub(crate) path: String,
    /// As the client sent it, without `?`.
    pub(crate) query: &'a str,
}

impl<'a> RequestUrl<'a> {
    /// `host` is in lower case and has no port. `target` is the undecoded path and query. `None` if it is too long.
    pub fn new(is_https: bool, host: &str, target: &'a str) -> Option<Self> {
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let (host, path) = (canonical(host), canonical(path));
        (path.len().max(host.len()) <= MAX_PATH_BYTES).then_some(Self { is_https, host, path, query })
    }
}

/// The names and values of `query`, in canonical form.
pub(crate) fn parameters(query: &str) -> impl Iterator<Item = (String, String)> {
    query.split('&').filter(|pair| !pair.is_empty()).map(|pair| {
        let pair = pair.replace('+', " ");
        let (name, value) = pair.split_once('=').unwrap_or((&pair, ""));
        (canonical(name), canonical(value))
    })
}

pub(crate) fn canonical(path: &str) -> String {
    let mut result = String::with_capacity(path.len() + 1);
    for segment in path.split('/') {
        let bytes = Cow::from(percent_decode_str(segment));
        result.extend(percent_encode(&bytes, OUTSIDE_SEGMENT));
        result.push('/');
    }
    result.pop();
    result
}

pub(crate) fn decoded(path: &str) -> Option<Cow<'_, str>> {
    percent_decode_str(path).decode_utf8().ok()
}

pub(crate) fn without_trailing_slash(path: &str) -> &str {
    path.strip_suffix('/').unwrap_or(path)
}

/// Splits an absolute URL into whether it is HTTPS, its authority and the rest.
pub(crate) fn split_origin(url: &str) -> Option<(bool, &str, &str)> {
    let (scheme, rest) = url.split_once("://")?;
    let is_https = scheme.eq_ignore_ascii_case("https");
    let (authority, rest) = rest.split_at(rest.find(['/', '?', '#']).unwrap_or(rest.len()));
    (is_https || scheme.eq_ignore_ascii_case("http")).then_some((is_https, authority, rest))
}
