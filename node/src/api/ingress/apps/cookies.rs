//! The node's own cookies on apps' hosts. An app neither gets nor sets them.

use std::borrow::Cow;

use actix_web::http::header::{COOKIE, HeaderMap, SET_COOKIE};
use whisp_site_rules::is_reserved_cookie;

/// The names and values of a request's cookies.
pub(super) fn all(headers: &HeaderMap) -> impl Iterator<Item = (&str, &str)> {
    let cookies = headers.get_all(COOKIE).flat_map(|line| split(line.as_bytes()));
    cookies.filter_map(|cookie| str::from_utf8(cookie).ok()?.split_once('='))
}

/// The values of a request's cookies with this `name`.
pub(super) fn values<'a>(headers: &'a HeaderMap, name: &'a str) -> impl Iterator<Item = &'a str> {
    all(headers).filter(move |(other, _)| *other == name).map(|(_, value)| value)
}

/// A `Cookie` header without the node's cookies. `None` if it has no others.
pub(super) fn for_app(line: &[u8]) -> Option<Cow<'_, [u8]>> {
    if !split(line).any(is_reserved_cookie) {
        return Some(line.into());
    }
    let kept: Vec<&[u8]> = split(line).filter(|cookie| !cookie.is_empty() && !is_reserved_cookie(cookie)).collect();
    (!kept.is_empty()).then(|| kept.join(&b"; "[..]).into())
}

/// Removes the headers of an app's response that would set one of the node's cookies.
pub(super) fn remove_reserved(headers: &mut HeaderMap) {
    if headers.contains_key(SET_COOKIE) {
        headers.retain(|name, value| name != SET_COOKIE || !is_reserved_cookie(value.as_bytes()));
    }
}

/// Works on bytes, because an app's own cookies need not be ASCII.
fn split(line: &[u8]) -> impl Iterator<Item = &[u8]> {
    line.split(|byte| *byte == b';').map(<[u8]>::trim_ascii)
}

#[cfg(test)]
mod tests {
    use actix_web::http::header::HeaderValue;

    use super::*;

    #[test]
    fn an_app_gets_only_its_own_cookies() {
        for (line, expected) in [
            (&b"a=1;b=\xff"[..], Some(&b"a=1;b=\xff"[..])),
            (b"a=\xff;__Host-whisp-x=1; whisp-canary=2; whisp-canary2=3", Some(b"a=\xff; whisp-canary2=3")),
            (b"__Host-whisp-x=1;", None),
        ] {
            assert_eq!(for_app(line).as_deref(), expected);
        }
    }

    #[test]
    fn an_app_sets_only_its_own_cookies() {
        let mut headers = HeaderMap::new();
        for line in ["__Host-whisp-x=1; Secure", "a=whisp-canary", "whisp-canary =1", "= __Host-whisp-x=1"] {
            headers.append(SET_COOKIE, HeaderValue::from_static(line));
        }
        remove_reserved(&mut headers);
        assert_eq!(headers.get_all(SET_COOKIE).collect::<Vec<_>>(), ["a=whisp-canary"]);
    }
}
