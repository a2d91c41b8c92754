//! The node's own cookies on apps' hosts. An app neither gets nor sets them.

use actix_web::http::header::{COOKIE, HeaderMap, SET_COOKIE};
use whisp_site_rules::is_reserved_cookie;

use crate::api::ingress::cookies::split;

/// The names and values of a request's cookies.
pub(super) fn all(headers: &HeaderMap) -> impl Iterator<Item = (&str, &str)> {
    let cookies = headers.get_all(COOKIE).flat_map(|line| split(line.as_bytes()));
    cookies.filter_map(|cookie| str::from_utf8(cookie).ok()?.split_once('='))
}

/// The values of a request's cookies with this `name`.
pub(super) fn values<'a>(headers: &'a HeaderMap, name: &'a str) -> impl Iterator<Item = &'a str> {
    all(headers).filter(move |(other, _)| *other == name).map(|(_, value)| value)
}

/// Removes the headers of an app's response that would set one of the node's cookies.
pub(super) fn remove_reserved(headers: &mut HeaderMap) {
    if headers.contains_key(SET_COOKIE) {
        headers.retain(|name, value| name != SET_COOKIE || !is_reserved_cookie(value.as_bytes()));
    }
}

#[cfg(test)]
mod tests {
    use actix_web::http::header::HeaderValue;

    use super::*;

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
