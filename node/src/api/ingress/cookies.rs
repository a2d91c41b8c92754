//! Keeps the cookies of a namespace from the code of others, and the node's own cookies from all code.
//!
//! The web actions and APIs of all namespaces share one origin. There, `scope` limits the paths to which a browser sends
//! a cookie. A `__Host-` cookie must have the path `/`, so it is stored under one of the node's names instead, which
//! [`for_code`] turns back for its namespace alone.
//!
//! All of this works on bytes, because cookies need not be ASCII.

mod scope;

use std::borrow::Cow;

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use whisp_site_rules::is_reserved_cookie;

pub(super) use self::scope::confine;

/// A `Cookie` header as the code of `namespace` gets it. `None` if no cookie is left.
pub(super) fn for_code<'a>(line: &'a [u8], namespace: &str) -> Option<Cow<'a, [u8]>> {
    if !split(line).any(is_reserved_cookie) {
        return Some(line.into());
    }
    let tag = tag(namespace);
    let untagged = split(line).map(|cookie| cookie.strip_prefix(tag.as_bytes()).unwrap_or(cookie));
    let kept: Vec<&[u8]> = untagged.filter(|cookie| !cookie.is_empty() && !is_reserved_cookie(cookie)).collect();
    (!kept.is_empty()).then(|| kept.join(&b"; "[..]).into())
}

/// The cookies of a `Cookie` header, or the cookie and the attributes of a `Set-Cookie` header.
pub(super) fn split(line: &[u8]) -> impl Iterator<Item = &[u8]> {
    line.split(|byte| *byte == b';').map(<[u8]>::trim_ascii)
}

/// What precedes the name of a `__Host-` cookie of `namespace` in the browser. The encoding leaves no `~` in the namespace.
fn tag(namespace: &str) -> String {
    format!("__Host-whisp-{}~", utf8_percent_encode(namespace, NON_ALPHANUMERIC))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn code_gets_only_the_cookies_of_its_namespace() {
        for (line, expected) in [
            (&b"a=1;b=\xff"[..], Some(&b"a=1;b=\xff"[..])),
            (b"a=\xff;__Host-whisp-x=1; whisp-canary=2; whisp-canary2=3", Some(b"a=\xff; whisp-canary2=3")),
            (b"__Host-whisp-x=1;", None),
            (b"__Host-whisp-me~__Host-a=1; __Host-whisp-me2~__Host-a=2", Some(b"__Host-a=1")),
        ] {
            assert_eq!(for_code(line, "me").as_deref(), expected);
        }
    }
}
