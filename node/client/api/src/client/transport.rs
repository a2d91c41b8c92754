//! The host's URL, TLS settings, and connection failures.

use std::{
    path::{Path, PathBuf},
    sync::mpsc,
    thread,
    time::Duration,
};

use reqwest::{Certificate, Identity, blocking, redirect::Policy};
use url::{Host, Url};

use crate::{Error, text, tls_failure::TlsFailure};

pub(super) const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
const MAX_PEM_BYTES: u64 = 4 << 20;
const START_NODE: &str = "start a node with `whisp start`, or select another host with --apihost";
const CHECK_HOST: &str = "check the host with `whisp property get --apihost`";
const CHECK_NODES: &str = "check the addresses, and that the nodes are running";

/// How an HTTPS connection is authenticated.
#[derive(Debug, Clone, Default)]
pub(crate) struct Tls {
    pub insecure: bool,
    /// Replaces the system's roots.
    pub ca_file: Option<PathBuf>,
    pub client_cert: Option<PathBuf>,
    pub client_key: Option<PathBuf>,
}

/// Parses an API host. Without a scheme it means HTTPS: plain HTTP is used only if it is written out.
pub(super) fn parse_host(text: &str) -> Result<Url, Error> {
    let text = text.trim();
    let url = if text.contains("://") { Url::parse(text) } else { Url::parse(&format!("https://{text}")) };
    let is_plain = |url: &Url| url.username().is_empty() && url.password().or(url.query()).or(url.fragment()).is_none();
    url.ok().filter(|url| matches!(url.scheme(), "http" | "https") && is_plain(url)).ok_or_else(invalid_host)
}

/// The message leaves the text out, because a mistaken value may be a key.
pub(super) fn invalid_host() -> Error {
    Error::Failed("The API host is not valid; write it like https://fn.example.com or http://127.0.0.1:3233".into())
}

/// `url` without a trailing slash.
pub(super) fn base(url: &Url) -> &str {
    url.as_str().trim_end_matches('/')
}

pub(crate) fn is_loopback(url: &Url) -> bool {
    match url.host() {
        Some(Host::Domain(name)) => name == "localhost",
        Some(Host::Ipv4(address)) => address.is_loopback(),
        Some(Host::Ipv6(address)) => address.is_loopback(),
        None => false,
    }
}

#[expect(deprecated, reason = "ring lacks post-quantum key exchange, but the alternative is a large C library")]
pub(super) fn http_client(url: &Url, tls: &Tls) -> Result<blocking::Client, Error> {
    // Fails only if a provider is installed already.
    let _ = rustls::crypto::ring::default_provider().install_default();
    let mut builder = blocking::Client::builder()
        .user_agent(concat!("whisp/", env!("CARGO_PKG_VERSION")))
        .connect_timeout(CONNECT_TIMEOUT)
        // A redirect could take the key to another host, or to plain HTTP.
        .redirect(Policy::none());
    if is_loopback(url) {
        builder = builder.no_proxy();
    }
    builder = match &tls.ca_file {
        // Loading the system's roots is slow, and fails on a machine without any.
        _ if url.scheme() == "http" => builder.tls_certs_only([]),
        _ if tls.insecure => builder.tls_danger_accept_invalid_certs(true),
        Some(path) => builder.tls_certs_only(roots(path)?),
        None => builder,
    };
    if url.scheme() == "https"
        && let Some(identity) = identity(tls)?
    {
        builder = builder.identity(identity);
    }
    builder.build().map_err(|error| {
        Error::Failed(format!("Unable to set up TLS: {}; check --ca-file, --cert and --key", root_cause(&error)))
    })
}

pub(crate) fn roots(path: &Path) -> Result<Vec<Certificate>, Error> {
    let pem = text::read_to_search(path, MAX_PEM_BYTES)?;
    Certificate::from_pem_bundle(pem.as_bytes()).ok().filter(|roots| !roots.is_empty()).ok_or_else(|| {
        Error::Usage(format!("File '{}' holds no PEM certificate; `whisp tls ca` prints a cluster's", path.display()))
    })
}

fn identity(tls: &Tls) -> Result<Option<Identity>, Error> {
    let (cert, key) = match (&tls.client_cert, &tls.client_key) {
        (None, None) => return Ok(None),
        (Some(cert), Some(key)) => (cert, key),
        _ => return Err(Error::Usage("A client certificate needs both --cert and --key".to_owned())),
    };
    let pem = format!("{}\n{}", text::read(cert, MAX_PEM_BYTES)?, text::read(key, MAX_PEM_BYTES)?);
    Identity::from_pem(pem.as_bytes()).map(Some).map_err(|_| {
        let (cert, key) = (cert.display(), key.display());
        Error::Usage(format!("'{cert}' and '{key}' must hold a PEM certificate and its unencrypted private key"))
    })
}

/// Waits `timeout` for the response to begin. The request's own timeout also covers the body.
pub(super) fn send_within(
    url: &Url,
    request: blocking::RequestBuilder,
    timeout: Duration,
) -> Result<reqwest::Result<blocking::Response>, NoResponse> {
    let (sender, response) = mpsc::sync_channel(1);
    let spawned = thread::Builder::new().spawn(move || drop(sender.send(request.send())));
    spawned.map_err(|error| NoResponse::unsent(format!("cannot start a thread: {error}"), "try again"))?;
    response.recv_timeout(timeout).map_err(|_| NoResponse::interrupted(url, "operation timed out"))
}

/// Why one host gave no usable response.
pub(super) struct NoResponse {
    /// Names the host.
    pub cause: String,
    /// The user's next step.
    pub step: String,
    /// Whether the host may have received the request.
    pub may_be_sent: bool,
    /// Whether `step` corrects the scheme or a TLS setting.
    is_misconfigured: bool,
}

impl NoResponse {
    pub fn of_request(url: &Url, error: reqwest::Error) -> Self {
        let error = error.without_url();
        let (host, cause) = (base(url), root_cause(&error));
        if !error.is_connect() {
            return Self::interrupted(url, &cause);
        }
        let use_http = format!("if plain HTTP is intended, write {}", host.replacen("https", "http", 1));
        let failure = TlsFailure::of(&cause).filter(|failure| *failure != TlsFailure::NotPlainHttp);
        let (cause, step) = match failure {
            Some(TlsFailure::UnknownIssuer) => {
                ("its certificate is not trusted", "pass its CA with --ca-file (`whisp tls ca` prints a cluster's)")
            }
            Some(TlsFailure::BadCertificate) => (cause.as_str(), "check the host name, --ca-file and --cert"),
            Some(TlsFailure::NotHttps) => ("it does not speak HTTPS", use_http.as_str()),
            _ if is_loopback(url) => (cause.as_str(), START_NODE),
            _ => (cause.as_str(), CHECK_HOST),
        };
        Self { is_misconfigured: failure.is_some(), ..Self::unsent(format!("cannot connect to {host}: {cause}"), step) }
    }

    /// A health check failed, so the request itself was not sent.
    pub fn of_check(url: &Url, error: reqwest::Error) -> Self {
        let failure = Self::of_request(url, error);
        // A wrong setting is as wrong for the other hosts of a list.
        if failure.is_misconfigured { failure } else { Self::unsent(failure.cause, CHECK_NODES) }
    }

    pub fn unavailable(url: &Url) -> Self {
        Self::unsent(format!("{} is not ready", base(url)), CHECK_NODES)
    }

    /// The connection failed after it was established.
    pub fn interrupted(url: &Url, cause: &str) -> Self {
        let host = base(url);
        if url.scheme() == "http" && TlsFailure::of(cause) == Some(TlsFailure::NotPlainHttp) {
            let step = format!("try {}", host.replacen("http", "https", 1));
            return Self { is_misconfigured: true, ..Self::unsent(format!("{host} does not speak plain HTTP"), &step) };
        }
        Self {
            cause: format!("no complete response from {host}: {cause}"),
            step: "check whether the request took effect before repeating it".to_owned(),
            may_be_sent: true,
            is_misconfigured: false,
        }
    }

    fn unsent(cause: String, step: &str) -> Self {
        Self { cause, step: step.to_owned(), may_be_sent: false, is_misconfigured: false }
    }
}

impl From<NoResponse> for Error {
    fn from(NoResponse { cause, step, .. }: NoResponse) -> Self {
        Self::Unreachable(format!("{cause}; {step}"))
    }
}

pub(super) fn root_cause(error: &(dyn std::error::Error + 'static)) -> String {
    std::iter::successors(Some(error), |&error| error.source()).last().unwrap_or(error).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plain_http_must_be_written_out() {
        for (text, url) in [
            ("fn.test", "https://fn.test/"),
            ("httpbin.test:8443\r", "https://httpbin.test:8443/"),
            ("localhost:3233", "https://localhost:3233/"),
            ("HTTP://10.0.0.1/whisp", "http://10.0.0.1/whisp"),
        ] {
            assert_eq!(parse_host(text).unwrap().as_str(), url);
        }
        for text in ["", "ftp://fn.test", "https://a:secret@fn.test", "uuid:secret", "fn.test/?a"] {
            assert!(!parse_host(text).unwrap_err().to_string().contains("secret"), "{text}");
        }
    }
}
