//! The names of the node's own cookies, which neither a site nor a server may set.

/// How those cookies begin. Over plain HTTP, a canary's cookie cannot have the prefix `__Host-`.
const RESERVED_PREFIX: &[u8] = b"__Host-whisp-";
const PLAIN_CANARY: &[u8] = b"whisp-canary";

/// `cookie` is `NAME=VALUE`, with or without attributes.
pub fn is_reserved_cookie(cookie: &[u8]) -> bool {
    // A browser sends the nameless cookie `=a=b` back as `a=b`.
    let name = cookie.split(|byte| *byte == b'=').map(<[u8]>::trim_ascii).find(|part| !part.is_empty());
    name.is_some_and(|name| name.starts_with(RESERVED_PREFIX) || name == PLAIN_CANARY)
}
