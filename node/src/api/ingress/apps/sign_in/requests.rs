//! What a browser's request says about itself. No I/O.

use actix_web::http::{
    Method,
    header::{HeaderMap, ORIGIN, UPGRADE},
};
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};

use crate::api::transport::headers::{accepts_html, has_token};

/// A target becomes part of several URLs, which proxies and providers limit to a few kilobytes.
const MAX_TARGET: usize = 2000;
const OUTSIDE_TARGET: &AsciiSet = &CONTROLS.add(b' ').add(b'"');

/// Whether a browser loads a page, and can repeat the request after signing in.
pub(super) fn is_navigation(method: &Method, headers: &HeaderMap) -> bool {
    // Browsers send no mode over plain HTTP, and a service worker may pass a navigation on as `same-origin`.
    let mode = headers.get("sec-fetch-mode").filter(|mode| *mode != "same-origin");
    let loads_page = mode.map_or_else(|| accepts_html(headers), |mode| mode == "navigate");
    method == Method::GET && loads_page && !is_websocket(headers)
}

/// Whether a page of another origin has sent a write or a WebSocket handshake.
pub(super) fn is_foreign_write(method: &Method, headers: &HeaderMap, is_own: impl Fn(&str) -> bool) -> bool {
    if matches!(*method, Method::GET | Method::HEAD | Method::OPTIONS) && !is_websocket(headers) {
        return false;
    }
    match headers.get("sec-fetch-site") {
        // This comes first, because an app's own forms send `Origin: null` under `Referrer-Policy: no-referrer`.
        Some(site) => site != "same-origin" && site != "none",
        // Without either header, the client is not a browser.
        None => headers.get_all(ORIGIN).any(|origin| !origin.to_str().is_ok_and(&is_own)),
    }
}

fn is_websocket(headers: &HeaderMap) -> bool {
    has_token(headers, UPGRADE, "websocket")
}

/// The path, query and fragment to return to. It begins with a slash, so appending it cannot change an origin.
pub(super) fn return_target(wanted: &str) -> String {
    let target = utf8_percent_encode(wanted, OUTSIDE_TARGET).to_string();
    let without_fragment = target.split('#').next().unwrap_or_default();
    let path = without_fragment.split('?').next().unwrap_or_default();
    let is_usable = |text: &&str| text.len() <= MAX_TARGET && text.starts_with('/') && !text.starts_with("/.whisp/");
    [target.as_str(), without_fragment, path].into_iter().find(is_usable).unwrap_or("/").to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(lines: &str) -> HeaderMap {
        let pairs = lines.lines().map(|line| line.split_once(": ").unwrap());
        pairs.map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap())).collect()
    }

    #[test]
    fn only_loading_a_page_is_a_navigation() {
        for (method, lines, expected) in [
            (Method::GET, "accept: text/html", true),
            (Method::GET, "sec-fetch-mode: navigate", true),
            (Method::GET, "accept: text/html\nsec-fetch-mode: same-origin", true),
            (Method::GET, "accept: */*", false),
            (Method::GET, "accept: text/html\nsec-fetch-mode: cors", false),
            (Method::GET, "accept: text/html\nupgrade: websocket", false),
            (Method::POST, "accept: text/html\nsec-fetch-mode: navigate", false),
        ] {
            assert_eq!(is_navigation(&method, &headers(lines)), expected, "{method} {lines}");
        }
    }

    #[test]
    fn other_origins_may_only_read() {
        for (method, lines, expected) in [
            (Method::GET, "origin: other\nsec-fetch-site: cross-site", false),
            (Method::GET, "origin: other\nupgrade: WebSocket", true),
            (Method::GET, "origin: own\nupgrade: websocket", false),
            (Method::POST, "", false),
            (Method::POST, "origin: null\nsec-fetch-site: same-origin", false),
            (Method::POST, "origin: null", true),
            (Method::POST, "origin: own\nsec-fetch-site: same-site", true),
            (Method::DELETE, "origin: own\norigin: other", true),
        ] {
            assert_eq!(is_foreign_write(&method, &headers(lines), |it| it == "own"), expected, "{method} {lines}");
        }
    }

    #[test]
    fn a_return_target_stays_in_the_app() {
        let long = format!("/search?{}", "a".repeat(MAX_TARGET));
        for (wanted, expected) in [
            ("/a%2Fb//c?d=e+f&g", "/a%2Fb//c?d=e+f&g"),
            ("/é\r\n", "/%C3%A9%0D%0A"),
            (&long, "/search"),
            (&long.replace('?', "?q#"), "/search?q"),
            ("/#/orders?7", "/#/orders?7"),
            ("", "/"),
            ("https://other.test/", "/"),
            ("@other.test", "/"),
            (".other.test", "/"),
            ("/.whisp/sign-in", "/"),
        ] {
            assert_eq!(return_target(wanted), expected);
        }
    }
}
