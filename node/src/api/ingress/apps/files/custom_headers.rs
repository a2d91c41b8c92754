//! Applies the rules of `_headers` to a response.

use actix_web::{
    HttpResponse,
    http::header::{CONTENT_ENCODING, HeaderName, HeaderValue, VARY},
};
use whisp_site_rules::{HeaderChange, HeaderRules, RequestUrl};

const OVER_LIMIT: &str = "The site's _headers file has too many or too large headers for this path.\n";

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum HeaderScope {
    All,
    /// The response is not the file that the rules describe. A missing script's 404 must not be cached for a year.
    WithoutContent,
}

/// 500 if the headers exceed their limits, because a page must not be served without its security policy.
pub(super) fn apply(
    mut response: HttpResponse,
    rules: &HeaderRules,
    url: &RequestUrl<'_>,
    scope: HeaderScope,
) -> HttpResponse {
    let Some(changes) = rules.changes(url) else {
        return HttpResponse::InternalServerError().content_type("text/plain; charset=utf-8").body(OVER_LIMIT);
    };
    let headers = response.headers_mut();
    for HeaderChange { name, values } in changes {
        if scope == HeaderScope::WithoutContent && describes_content(name) {
            continue;
        }
        // The parser accepts only valid names and values.
        let Ok(name) = HeaderName::try_from(name) else { continue };
        let is_negotiated = name == VARY || name == CONTENT_ENCODING;
        if !is_negotiated {
            headers.remove(&name);
        }
        for value in values.into_iter().filter_map(|value| HeaderValue::try_from(value).ok()) {
            headers.append(name.clone(), value);
        }
    }
    response
}

fn describes_content(name: &str) -> bool {
    name.ends_with("cache-control")
        || matches!(name, "expires" | "content-type" | "content-encoding" | "content-disposition")
}
