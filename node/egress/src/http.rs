//! What HTTP clients in workers have in common.

use std::{error::Error, time::Duration};

use reqwest::{ClientBuilder, redirect::Policy};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
const MAX_REDIRECTS: usize = 5;

/// A client that trusts the system's certificate authorities. Callers set the timeout for whole requests.
pub fn http_client() -> ClientBuilder {
    install_crypto_provider();
    ClientBuilder::new()
        .user_agent(concat!("whisp/", env!("CARGO_PKG_VERSION")))
        .connect_timeout(CONNECT_TIMEOUT)
        .redirect(Policy::limited(MAX_REDIRECTS))
        .referer(false)
        .no_proxy()
}

/// Makes ring the process's default provider for rustls. Idempotent.
#[expect(deprecated, reason = "ring lacks post-quantum key exchange, but the alternative is a large C library")]
pub fn install_crypto_provider() {
    // Fails only if a provider is installed already.
    let _ = rustls::crypto::ring::default_provider().install_default();
}

/// An error and its causes on one line. Clients often keep the useful part in the innermost cause.
pub fn describe(error: &dyn Error) -> String {
    let mut text = error.to_string();
    for cause in std::iter::successors(error.source(), |&cause| cause.source()).map(ToString::to_string) {
        if !text.contains(&cause) {
            text = format!("{text}: {cause}");
        }
    }
    text
}
