//! Limits the cookies of a response on the shared origin to the paths of its namespace.
//!
//! Source: RFC 6265, 5.1.4 and 5.2.

use actix_web::{
    HttpRequest, HttpResponse,
    http::header::{COOKIE, HeaderValue, SET_COOKIE},
};
use whisp_site_rules::is_reserved_cookie;

use super::{split, tag};
use crate::api::{
    BASE, WEB, ingress::gateway::PREFIX, request::extract::percent_decoded, transport::proxies::forwarded_prefix,
};

const HOST_PREFIX: &[u8] = b"__Host-";

/// Rewrites the cookies of the `response` to a `request` below `/api/v1/web/{namespace}` or `/api/{namespace}`.
pub(in crate::api::ingress) fn confine(request: &HttpRequest, response: &mut HttpResponse) {
    let given: Vec<HeaderValue> = response.headers_mut().remove(SET_COOKIE).collect();
    if given.is_empty() {
        return;
    }
    let Some(scope) = Scope::of(forwarded_prefix(request), request.uri().path()) else { return };
    let sent = request.headers().get_all(COOKIE).flat_map(|line| split(line.as_bytes()));
    let sent: Vec<&[u8]> = sent.map(|cookie| name_and_value(cookie).0).collect();
    for line in given.iter().flat_map(|line| scope.confine(line.as_bytes(), &sent)) {
        let line = HeaderValue::from_bytes(&line).expect("all parts come from HTTP heads");
        response.headers_mut().append(SET_COOKIE, line);
    }
}

/// The paths of one namespace, as the browser sees them.
struct Scope<'a> {
    /// What a proxy has removed from the path.
    prefix: &'a str,
    namespace: String,
    /// The paths of its web actions and its APIs. They spell the namespace as the request does, because browsers compare bytes.
    roots: Vec<String>,
    /// The path of a cookie that names none.
    default_path: String,
}

impl<'a> Scope<'a> {
    fn of(prefix: &'a str, path: &str) -> Option<Self> {
        let segment = namespace_segment(path)?;
        let mut roots = vec![[prefix, BASE, WEB, segment].concat()];
        // `/api/v1` has the web actions of every namespace, and no API.
        if [PREFIX, segment].concat() != BASE {
            roots.push([prefix, PREFIX, segment].concat());
        }
        let default_path = [prefix, path.rsplit_once('/')?.0].concat();
        Some(Self { prefix, namespace: percent_decoded(segment, false)?.into_owned(), roots, default_path })
    }

    /// The lines that replace the `Set-Cookie` header `line`. `sent` has the names of the request's cookies.
    fn confine(&self, line: &[u8], sent: &[&[u8]]) -> Vec<Vec<u8>> {
        let cookie = SetCookie(line);
        let confined = self.confined(cookie);
        if confined.is_empty() || confined == [line] {
            return confined;
        }
        // The browser may still have the cookie in the wider scope, from a script or an earlier release. There it would
        // outlive a logout, and compete with the new value.
        let may_replace = cookie.is_deletion() || sent.contains(&cookie.name());
        may_replace.then(|| cookie.deletion()).into_iter().chain(confined).collect()
    }

    fn confined(&self, cookie: SetCookie<'_>) -> Vec<Vec<u8>> {
        // Code cannot set such a cookie, so it is the node's.
        if is_reserved_cookie(cookie.0) {
            return vec![cookie.0.to_vec()];
        }
        if cookie.name().get(..HOST_PREFIX.len()).is_some_and(|start| start.eq_ignore_ascii_case(HOST_PREFIX)) {
            return vec![[tag(&self.namespace).as_bytes(), cookie.0.trim_ascii_start()].concat()];
        }
        let named_path = cookie.attribute("path").filter(|path| path.starts_with(b"/")).map(String::from_utf8_lossy);
        let path = named_path.as_deref().unwrap_or(&self.default_path);
        let covered: Vec<&String> = self.roots.iter().filter(|root| is_above(path, root)).collect();
        if !covered.is_empty() {
            let unscoped = cookie.without(&["path", "domain"]);
            return covered.iter().map(|root| [&unscoped[..], b"; Path=", root.as_bytes()].concat()).collect();
        }
        match cookie.attribute("domain") {
            _ if self.is_foreign(path) => Vec::new(),
            // The other hosts of the domain can belong to any namespace.
            Some(_) => vec![cookie.without(&["domain"])],
            None => vec![cookie.0.to_vec()],
        }
    }

    /// Whether `path` is below `/api/`, and not the namespace's own.
    fn is_foreign(&self, path: &str) -> bool {
        let is_own = |segment| percent_decoded(segment, false).is_some_and(|name| name == self.namespace);
        let below_api = path.strip_prefix(self.prefix).filter(|path| path.starts_with(PREFIX));
        below_api.is_some_and(|path| !namespace_segment(path).is_some_and(is_own))
    }
}

/// The undecoded namespace in the path of a web action or an API.
fn namespace_segment(path: &str) -> Option<&str> {
    let rest = match path.strip_prefix(BASE).filter(|rest| rest.is_empty() || rest.starts_with('/')) {
        Some(rest) => rest.strip_prefix(WEB)?,
        None => path.strip_prefix(PREFIX)?,
    };
    rest.split('/').next()
}

/// Whether a cookie with `path` is sent to `root`, and to more.
fn is_above(path: &str, root: &str) -> bool {
    root.strip_prefix(path).is_some_and(|rest| path.ends_with('/') || rest.starts_with('/'))
}

/// The value of a `Set-Cookie` header.
#[derive(Clone, Copy)]
struct SetCookie<'a>(&'a [u8]);

impl<'a> SetCookie<'a> {
    fn pair(self) -> &'a [u8] {
        split(self.0).next().unwrap_or_default()
    }

    fn name(self) -> &'a [u8] {
        name_and_value(self.pair()).0
    }

    /// The last of a repeated attribute counts.
    fn attribute(self, name: &str) -> Option<&'a [u8]> {
        split(self.0).skip(1).filter(|part| has_name(part, name)).last().map(|part| name_and_value(part).1)
    }

    /// `start`, and the attributes whose names are not among the `omitted`.
    fn rebuilt(self, start: &[u8], omitted: &[&str]) -> Vec<u8> {
        let is_kept = |part: &&[u8]| !part.is_empty() && !omitted.iter().any(|name| has_name(part, name));
        let mut line = start.to_vec();
        for part in split(self.0).skip(1).filter(is_kept) {
            line.extend_from_slice(b"; ");
            line.extend_from_slice(part);
        }
        line
    }

    fn without(self, names: &[&str]) -> Vec<u8> {
        self.rebuilt(self.pair(), names)
    }

    /// Whether it has one of the forms in which libraries delete a cookie.
    fn is_deletion(self) -> bool {
        matches!(name_and_value(self.pair()).1, b"" | b"\"\"")
            || self.attribute("max-age").is_some_and(|age| age == b"0" || age.starts_with(b"-"))
    }

    /// The line that deletes the cookie in the scope that it names.
    fn deletion(self) -> Vec<u8> {
        self.rebuilt(&[self.name(), b"=; Max-Age=0"].concat(), &["expires", "max-age"])
    }
}

fn name_and_value(part: &[u8]) -> (&[u8], &[u8]) {
    let mut halves = part.splitn(2, |byte| *byte == b'=').map(<[u8]>::trim_ascii);
    (halves.next().unwrap_or_default(), halves.next().unwrap_or_default())
}

fn has_name(attribute: &[u8], name: &str) -> bool {
    name_and_value(attribute).0.eq_ignore_ascii_case(name.as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    const BOTH: &str = "a=1; Path=/api/v1/web/me | a=1; Path=/api/me";

    fn confined(prefix: &str, path: &str, line: &str) -> String {
        let lines = Scope::of(prefix, path).unwrap().confine(line.as_bytes(), &[b"sent", b"__Host-sent"]);
        String::from_utf8(lines.join(&b" | "[..])).unwrap()
    }

    #[test]
    fn a_cookie_stays_within_its_namespace() {
        for kept in [
            "a=1",
            "a=1;path=/api/me;Secure",
            "a=1; Path=/api/v1/web/%6De/p",
            "a=1; Path=/cart",
            "a=1; Path=relative",
            "sent=; Max-Age=0",
            "whisp-canary=1; Path=/",
        ] {
            assert_eq!(confined("", "/api/me/shop", kept), kept);
        }
        for (line, expected) in [
            ("a=1; Path=/", BOTH),
            ("a=1; Path=/api/me; pAtH = /api/ ; Domain=example.com;", BOTH),
            ("a=1; Path=/api/v1; HttpOnly", "a=1; HttpOnly; Path=/api/v1/web/me"),
            ("a=1; Domain=example.com; Path=/cart", "a=1; Path=/cart"),
            ("a=1; Path=/api/m", ""),
            ("a=1; Path=/api/me2", ""),
            ("sent=; Path=/api/v1/web/other/", ""),
            ("__Host-a=1; Secure; Path=/", "__Host-whisp-me~__Host-a=1; Secure; Path=/"),
        ] {
            for path in ["/api/me/shop", "/api/v1/web/me/p/a"] {
                assert_eq!(confined("", path, line), expected, "{line}");
            }
        }
    }

    #[test]
    fn the_paths_follow_the_request() {
        for (prefix, path, line, expected) in [
            ("", "/api/me", "a=1", BOTH),
            ("", "/api/v1/web/v1/p/a", "a=1; Path=/api/v1", "a=1; Path=/api/v1/web/v1"),
            ("", "/api/m%40e/a", "a=1; Path=/", "a=1; Path=/api/v1/web/m%40e | a=1; Path=/api/m%40e"),
            ("/fn", "/api/me/a", "a=1; Path=/", "a=1; Path=/fn/api/v1/web/me | a=1; Path=/fn/api/me"),
            ("/fn", "/api/me/a", "a=1; Path=/fn/api/other", ""),
        ] {
            assert_eq!(confined(prefix, path, line), expected, "{path}");
        }
    }

    #[test]
    fn a_cookie_in_the_wider_scope_is_deleted_first() {
        for (line, deletion, count) in [
            ("sent=2; Path=/; Max-Age=9; Domain=a.test", "sent=; Max-Age=0; Path=/; Domain=a.test", 3),
            ("a=; Path=/; Expires=Thu, 01 Jan 1970 00:00:00 GMT", "a=; Max-Age=0; Path=/", 3),
            ("a=deleted; Max-Age=0; Path=/", "a=; Max-Age=0; Path=/", 3),
            ("__Host-sent=2; Secure; Path=/", "__Host-sent=; Max-Age=0; Secure; Path=/", 2),
        ] {
            let lines = confined("", "/api/me/shop", line);
            assert_eq!((lines.split(" | ").next(), lines.split(" | ").count()), (Some(deletion), count), "{line}");
        }
    }
}
