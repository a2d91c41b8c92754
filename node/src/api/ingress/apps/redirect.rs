//! Redirects an app's visitors from HTTP to HTTPS.

use actix_web::{
    HttpRequest, HttpResponse,
    http::header::{CACHE_CONTROL, HeaderMap, LOCATION, X_FORWARDED_PROTO},
};
use url::Url;

use crate::api::{
    ApiState,
    ingress::gateway,
    transport::{headers, proxies, tls},
};

const HTTPS_PORT: u16 = 443;
/// Other headers that reveal HTTPS, and the text that does so.
const HTTPS_REPORTS: [(&str, &str); 8] = [
    ("forwarded", "https"),
    ("x-forwarded-scheme", "https"),
    ("x-forwarded-ssl", "on"),
    ("front-end-https", "on"),
    ("cf-visitor", "https"),
    ("cloudfront-forwarded-proto", "https"),
    ("x-forwarded-port", "443"),
    // Browsers send it only to secure URLs, so it ends the loop behind a proxy that always reports HTTP.
    ("sec-fetch-site", ""),
];

/// The redirect, if the visitor certainly used HTTP and the app's host has a public certificate.
pub(super) fn to_https(request: &HttpRequest, state: &ApiState) -> Option<HttpResponse> {
    let services = &state.services;
    let certificates = services.certificates.as_ref()?;
    let is_proxied = proxies::is_from_trusted_proxy(request);
    // A proxy that reports no scheme may have terminated TLS.
    let seems_plain =
        if is_proxied { request.headers().contains_key(X_FORWARDED_PROTO) } else { !tls::is_encrypted(request) };
    if !seems_plain || suggests_https(request.headers()) {
        return None;
    }
    let host = gateway::domain(request)?;
    if !certificates.has_public_certificate(&host) {
        return None;
    }
    let config = services.gateway.config();
    let public_url = config.is_public_url_configured.then_some(config.public_url.as_str());
    let listener_port = services.gateway.host_names().https_port?;
    let port = https_port(public_url, if is_proxied { HTTPS_PORT } else { listener_port });
    let target = request.uri().path_and_query().map(|target| target.as_str());
    let target = target.filter(|target| target.starts_with('/')).unwrap_or("/");
    let location = match port {
        HTTPS_PORT => format!("https://{host}{target}"),
        port => format!("https://{host}:{port}{target}"),
    };
    // A cached redirect would outlast the setting, and loop in a cache that ignores the scheme.
    Some(
        HttpResponse::PermanentRedirect()
            .insert_header((LOCATION, location))
            .insert_header((CACHE_CONTROL, "no-store"))
            .finish(),
    )
}

/// Whether a proxy may have terminated TLS, so that a redirect would loop. Any peer is believed, because a forged header
/// only keeps its own request on HTTP.
fn suggests_https(headers: &HeaderMap) -> bool {
    let reports_https = |(name, text): (&str, &str)| {
        headers.get_all(name).any(|line| String::from_utf8_lossy(line.as_bytes()).to_ascii_lowercase().contains(text))
    };
    headers::items(headers, X_FORWARDED_PROTO).any(|scheme| !scheme.eq_ignore_ascii_case("http"))
        || HTTPS_REPORTS.into_iter().any(reports_https)
}

fn https_port(public_url: Option<&str>, default: u16) -> u16 {
    let public_url = public_url.and_then(|url| Url::parse(url).ok()).filter(|url| url.scheme() == "https");
    public_url.map_or(default, |url| url.port().unwrap_or(HTTPS_PORT))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_doubt_about_a_proxys_scheme_prevents_the_redirect() {
        for (lines, redirects) in [
            ("x-forwarded-proto: http", true),
            ("x-forwarded-proto: HTTP, http\nx-forwarded-ssl: off\nforwarded: proto=http", true),
            ("", true),
            ("x-forwarded-proto: http\nsec-fetch-site: none", false),
            ("x-forwarded-proto: ", false),
            ("x-forwarded-proto: https", false),
            ("x-forwarded-proto: wss", false),
            ("x-forwarded-proto: https, http", false),
            ("x-forwarded-proto: https\nx-forwarded-proto: http", false),
            ("x-forwarded-proto: http\nforwarded: for=192.0.2.1;proto=\"HTTPS\"", false),
            ("x-forwarded-proto: http\ncf-visitor: {\"scheme\":\"https\"}", false),
        ] {
            let mut headers = HeaderMap::new();
            for (name, value) in lines.lines().map(|line| line.split_once(": ").unwrap()) {
                headers.append(name.parse().unwrap(), value.parse().unwrap());
            }
            assert_eq!(!suggests_https(&headers), redirects, "{lines}");
        }
    }

    #[test]
    fn a_secure_public_url_decides_the_port() {
        let urls = [None, Some("http://fn.test:81"), Some("https://fn.test/whisp"), Some("https://fn.test:9443")];
        assert_eq!(urls.map(|url| https_port(url, 8443)), [8443, 8443, 443, 9443]);
    }
}
