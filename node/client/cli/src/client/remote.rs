//! The URL, token and trust roots for a remote node.

use std::{error::Error, fs, path::Path, time::Duration};

use reqwest::{
    Certificate,
    blocking::ClientBuilder,
    header::{AUTHORIZATION, HeaderMap, HeaderValue},
};
use url::{Host, Url};
use whisp_admin_api::{ADMIN_TOKEN_PREFIX, REMOTE_PREFIX};
use whisp_client::{HostList, tls_failure::TlsFailure};

use crate::{CliError, target::RemoteNode};

const TOKEN_VARIABLE: &str = "WHISP_ADMIN_TOKEN";
const EXPECTED: &str = "expected a URL such as https://fn.example.com";
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// Returns the configured builder and the URL that precedes the admin routes.
pub(super) fn configure(builder: ClientBuilder, node: &RemoteNode) -> Result<(ClientBuilder, String), CliError> {
    let urls = parse_urls(&node.url).map_err(|reason| CliError::Usage(format!("--url: {reason}")))?;
    let headers = HeaderMap::from_iter([(AUTHORIZATION, authorization(node)?)]);
    let url = match urls.as_slice() {
        [only] => only.clone(),
        _ => select(node)?,
    };
    let builder = builder.default_headers(headers).connect_timeout(CONNECT_TIMEOUT);
    let builder = match &node.ca_file {
        // A proxy would see the token.
        _ if url.scheme() == "http" => builder.no_proxy().tls_certs_only([]),
        Some(path) => builder.tls_certs_only(roots(path)?),
        None => builder,
    };
    Ok((builder, format!("{}{REMOTE_PREFIX}", url.as_str().trim_end_matches('/'))))
}

fn select(node: &RemoteNode) -> Result<Url, CliError> {
    HostList::select(&node.url, node.ca_file.clone()).map_err(|error| match error {
        whisp_client::Error::Unreachable(message) => CliError::NoNode(message),
        error => CliError::Usage(error.to_string()),
    })
}

fn parse_urls(text: &str) -> Result<Vec<Url>, &'static str> {
    let urls: Vec<Url> = HostList::entries(text).map(parse_url).collect::<Result<_, _>>()?;
    if urls.is_empty() { Err(EXPECTED) } else { Ok(urls) }
}

/// A URL without a scheme means HTTPS, as it does for `wsk`.
fn parse_url(text: &str) -> Result<Url, &'static str> {
    let text = text.trim();
    let url = if text.contains("://") { Url::parse(text) } else { Url::parse(&format!("https://{text}")) };
    let url = url.map_err(|_| EXPECTED)?;
    let is_loopback = match url.host().ok_or(EXPECTED)? {
        Host::Domain(name) => name == "localhost",
        Host::Ipv4(address) => address.is_loopback(),
        Host::Ipv6(address) => address.is_loopback(),
    };
    let has_extras = !url.username().is_empty() || url.password().or(url.query()).or(url.fragment()).is_some();
    match url.scheme() {
        _ if has_extras => Err(EXPECTED),
        "http" if !is_loopback => Err("refusing to send an admin token over the network in clear text; use https"),
        "http" | "https" => Ok(url),
        _ => Err(EXPECTED),
    }
}

fn authorization(node: &RemoteNode) -> Result<HeaderValue, CliError> {
    let (source, text) = match &node.token_file {
        Some(path) => (path.display().to_string(), read(path)?),
        None => {
            let missing = format!("--url needs an admin token in {TOKEN_VARIABLE} or --token-file");
            (TOKEN_VARIABLE.to_owned(), std::env::var(TOKEN_VARIABLE).map_err(|_| CliError::Usage(missing))?)
        }
    };
    let token = text.trim();
    // Anything else may be another secret, which must not be sent.
    let value = HeaderValue::try_from(format!("Bearer {token}")).ok().filter(|_| token.starts_with(ADMIN_TOKEN_PREFIX));
    let invalid = || CliError::Usage(format!("{source} holds no admin token; get one with `whisp admin-token create`"));
    let mut value = value.ok_or_else(invalid)?;
    value.set_sensitive(true);
    Ok(value)
}

fn roots(path: &Path) -> Result<Vec<Certificate>, CliError> {
    let pem = read(path)?;
    let roots = Certificate::from_pem_bundle(pem.as_bytes()).ok().filter(|roots| !roots.is_empty());
    roots.ok_or_else(|| CliError::Usage(format!("{} holds no PEM certificate", path.display())))
}

/// Tokens and certificates are ASCII, and comments in a PEM file may have any encoding.
fn read(path: &Path) -> Result<String, CliError> {
    let bytes = fs::read(path).map_err(|error| CliError::Usage(format!("cannot read {}: {error}", path.display())))?;
    Ok(whisp_base::text::scan(&bytes))
}

pub(super) fn unreachable(node: &RemoteNode, error: &(dyn Error + 'static)) -> CliError {
    let cause = std::iter::successors(Some(error), |&error| error.source()).last().unwrap_or(error).to_string();
    let hint = match TlsFailure::of(&cause) {
        Some(TlsFailure::UnknownIssuer) => "; pass the output of `whisp tls ca` with --ca-file",
        Some(TlsFailure::NotHttps) => "; this port does not serve HTTPS",
        _ => "",
    };
    CliError::NoNode(format!("failed to connect to {}: {cause}{hint}", node.url))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_file_may_come_from_powershell() {
        let (file, token) = (tempfile::NamedTempFile::new().unwrap(), format!("{ADMIN_TOKEN_PREFIX}abc"));
        let utf16: Vec<u8> = format!("\u{feff}{token}\r\n").encode_utf16().flat_map(u16::to_le_bytes).collect();
        fs::write(&file, utf16).unwrap();
        let node = RemoteNode { url: String::new(), token_file: Some(file.path().to_owned()), ca_file: None };
        assert_eq!(authorization(&node).unwrap(), format!("Bearer {token}"));
    }

    #[test]
    fn a_token_leaves_the_host_only_over_tls() {
        for (text, url) in [
            ("fn.test", "https://fn.test/"),
            (" fn.test:8443\r", "https://fn.test:8443/"),
            ("https://10.0.0.1/whisp", "https://10.0.0.1/whisp"),
            ("http://LOCALHOST:3233", "http://localhost:3233/"),
            ("http://[::1]:3233", "http://[::1]:3233/"),
        ] {
            assert_eq!(parse_url(text).unwrap().as_str(), url);
        }
        for text in ["http://fn.test", "http://10.0.0.1:3233", "http://localhost.fn.test", "a.test,http://b.test"] {
            assert!(parse_urls(text).unwrap_err().contains("clear text"), "{text}");
        }
        for text in ["", "ftp://fn.test", "https://a:b@fn.test", "https://fn.test/?a"] {
            assert!(parse_urls(text).unwrap_err().starts_with("expected a URL"), "{text}");
        }
    }
}
