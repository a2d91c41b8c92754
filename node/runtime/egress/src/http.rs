//! What HTTP clients in workers have in common.

use std::{
    error::Error,
    time::{Duration, SystemTime},
};

use reqwest::{
    ClientBuilder,
    header::{DATE, HeaderMap, RETRY_AFTER},
    redirect::Policy,
};

use crate::ProcessProxy;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
const MAX_REDIRECTS: usize = 5;

/// A client that trusts the system's certificate authorities and follows the node's proxy. Callers set
/// the timeout for whole requests.
pub fn http_client() -> ClientBuilder {
    install_crypto_provider();
    let builder = ClientBuilder::new()
        .user_agent(concat!("whisp/", env!("CARGO_PKG_VERSION")))
        .connect_timeout(CONNECT_TIMEOUT)
        .redirect(Policy::limited(MAX_REDIRECTS))
        .referer(false)
        .no_proxy();
    match ProcessProxy::for_client() {
        Some(proxy) => builder.proxy(proxy),
        None => builder,
    }
}

/// Makes ring the process's default provider for rustls. Idempotent.
#[expect(deprecated, reason = "ring lacks post-quantum key exchange, but the alternative is a large C library")]
pub fn install_crypto_provider() {
    // Fails only if a provider is installed already.
    let _ = rustls::crypto::ring::default_provider().install_default();
}

/// The delay that a response asks for. A date counts from the response's `Date`, or else from `now`.
pub fn retry_after(headers: &HeaderMap, now: SystemTime) -> Option<Duration> {
    let text = |name| headers.get(name)?.to_str().ok();
    let date = |name| httpdate::parse_http_date(text(name)?).ok();
    let seconds = text(RETRY_AFTER)?.parse().ok().map(Duration::from_secs);
    seconds.or_else(|| Some(date(RETRY_AFTER)?.duration_since(date(DATE).unwrap_or(now)).unwrap_or_default()))
}

/// An error and its causes on one line. Clients often keep the useful part in the innermost cause.
pub fn describe(error: &dyn Error) -> String {
    let mut text = error.to_string();
    for cause in std::iter::successors(error.source(), |&cause| cause.source()).map(ToString::to_string) {
        if !text.contains(&cause) {
            text = format!("{text}: {cause}");
        }
    }
    // The HTTP client discards the text with which a relay refuses a tunnel.
    text.replace("tunnel error: unsuccessful", "the node's proxy relay could not connect, and the node's log says why")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retry_after_is_seconds_or_a_date() {
        for (value, date, expected) in [
            ("120", "", Some(120)),
            ("Thu, 01 Jan 1970 00:01:00 GMT", "", Some(50)),
            ("Thu, 01 Jan 1970 00:01:00 GMT", "Thu, 01 Jan 1970 00:00:53 GMT", Some(7)),
            ("Thu, 01 Jan 1970 00:00:01 GMT", "", Some(0)),
            ("-1", "", None),
            ("soon", "", None),
        ] {
            let headers = HeaderMap::from_iter([(RETRY_AFTER, value.parse().unwrap()), (DATE, date.parse().unwrap())]);
            let delay = retry_after(&headers, SystemTime::UNIX_EPOCH + Duration::from_secs(10));
            assert_eq!(delay, expected.map(Duration::from_secs), "{value}");
        }
    }
}
