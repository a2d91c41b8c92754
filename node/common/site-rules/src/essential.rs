//! Tells the rules that a site must not be deployed without from those whose absence only costs a warning.

use crate::request_url::split_origin;

/// Parts of the names and values of headers that protect visitors or content.
const PROTECTIONS: [&str; 15] = [
    "content-security-policy",
    "-src ",
    "frame-ancestors",
    "cross-origin-",
    "strict-transport-security",
    "x-frame-options",
    "x-content-type-options",
    "x-robots-tag",
    "referrer-policy",
    "permissions-policy",
    "feature-policy",
    "content-disposition",
    "clear-site-data",
    "no-store",
    "cache-control: private",
];

/// Whether a line of `_headers` sets a security header.
pub fn is_essential_header(line: &str) -> bool {
    let line = line.trim_start().to_lowercase();
    let is_path = line.starts_with('/') && !line.contains(": ");
    !is_path && !line.starts_with('!') && PROTECTIONS.iter().any(|part| line.contains(part))
}

/// Whether a line of `_redirects`, which may be malformed, hides files, turns visitors away or passes their requests on
/// to another server. A rule that asks for a login is left to [`whisp_plan::site_login`], because Whisp's own can
/// replace it.
pub fn is_essential_redirect(line: &str) -> bool {
    let words: Vec<&str> = line.split_whitespace().take_while(|word| !word.starts_with('#')).collect();
    let Some((source, rest)) = words.split_first() else { return false };
    let Some((at, status)) = status_in(rest) else { return false };
    let has = |condition: &str| rest[at..].iter().any(|word| word.to_lowercase().starts_with(condition));
    let is_forced = rest[at..].iter().any(|word| word.ends_with('!'));
    let is_localized = has("language=") || has("country=");
    match status {
        _ if has("role=") => false,
        401 | 403 | 451 => !is_localized && !has("cookie="),
        400.. => is_forced,
        200 if rest[..at].iter().any(|word| split_origin(word).is_some()) => true,
        // Without the rule, visitors get the default language, or the same site under another host name.
        _ => is_forced && !is_localized && split_origin(source).is_none(),
    }
}

pub(crate) fn status_in(words: &[&str]) -> Option<(usize, u16)> {
    words.iter().enumerate().find_map(|(at, word)| Some((at, word.trim_end_matches('!').parse().ok()?)))
}
