//! Keeps shared caches from storing a response.

use actix_web::http::header::{CACHE_CONTROL, HeaderMap, HeaderValue};

use crate::api::transport::headers;

/// Shared caches prefer these to `Cache-Control`.
const SHARED_CACHE_HEADERS: [&str; 4] =
    ["cdn-cache-control", "cloudflare-cdn-cache-control", "surrogate-control", "x-accel-expires"];

pub(super) fn make_private(headers: &mut HeaderMap) {
    // A quoted argument may hold commas, which split it here. It can only narrow `private` or `no-cache`.
    let is_kept = |directive: &&str| {
        let name = directive.split('=').next().unwrap_or_default().to_ascii_lowercase();
        !directive.contains('"') && !matches!(name.as_str(), "" | "public" | "private" | "s-maxage")
    };
    let kept = headers::items(headers, CACHE_CONTROL).filter(is_kept);
    let directives = std::iter::once("private").chain(kept).collect::<Vec<_>>().join(", ");
    headers.insert(CACHE_CONTROL, HeaderValue::try_from(directives).expect("they come from a header"));
    headers.retain(|name, _| !SHARED_CACHE_HEADERS.contains(&name.as_str()));
}
