//! The bearer tokens that a policy accepts, and their issuers.

use url::{Host, Url};

const MAX_URL_BYTES: usize = 2048;

/// Which tokens a security definition accepts.
#[derive(Debug)]
pub struct TokenPolicy {
    pub issuer: Issuer,
    /// A token must be meant for one of them.
    pub audiences: Vec<String>,
    /// The claim that holds the scopes, in place of `scope` and `scp`.
    pub scope_claim: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Issuer {
    /// The `iss` claim of its tokens.
    pub url: String,
    /// Replaces discovery.
    pub jwks_uri: Option<String>,
}

/// Whoever can alter a download can forge tokens, so plain HTTP is accepted only on loopback.
pub fn check_url(url: &str) -> Result<Url, String> {
    if url.len() > MAX_URL_BYTES {
        return Err(format!("exceeds {MAX_URL_BYTES} bytes"));
    }
    let url = Url::parse(url).map_err(|error| format!("is not a URL: {error}"))?;
    let is_loopback = match url.host() {
        Some(Host::Domain(name)) => name == "localhost",
        Some(Host::Ipv4(address)) => address.is_loopback(),
        Some(Host::Ipv6(address)) => address.is_loopback(),
        None => false,
    };
    if url.scheme() != "https" && !(url.scheme() == "http" && is_loopback) {
        return Err("must be an https URL".to_owned());
    }
    if !url.username().is_empty() || url.password().is_some() || url.fragment().is_some() {
        return Err("must not contain credentials or a fragment".to_owned());
    }
    Ok(url)
}
