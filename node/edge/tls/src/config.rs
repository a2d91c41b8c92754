//! Where a node's certificates come from.

use std::{fmt, net::IpAddr, path::PathBuf};

use rustls::pki_types::DnsName;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TlsConfig {
    /// The operator's certificates. The first serves clients whose host name no certificate covers.
    pub files: Vec<CertificateFiles>,
    pub acme: Option<AcmeConfig>,
    /// The host names and addresses in this node's certificate from the cluster's CA.
    pub names: Vec<String>,
}

/// The settings that are not in [`TlsConfig`].
#[derive(Debug, Clone)]
pub struct TlsOptions {
    /// Apps' labels are directly under this domain.
    pub apps_domain: Option<String>,
    /// How many new certificates the ACME CA issues for one registered domain. Not zero.
    pub certificates_per_week: u32,
    pub external_account: Option<ExternalAccount>,
}

/// The operator's account at a CA, to which the cluster's ACME account is bound (RFC 8555, 7.3.4).
#[derive(Clone, PartialEq, Eq)]
pub struct ExternalAccount {
    pub key_id: String,
    pub hmac_key: Vec<u8>,
}

/// Leaves the key out.
impl fmt::Debug for ExternalAccount {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("ExternalAccount").field("key_id", &self.key_id).finish_non_exhaustive()
    }
}

impl Default for TlsOptions {
    fn default() -> Self {
        Self { apps_domain: None, certificates_per_week: 50, external_account: None }
    }
}

/// PEM files, which may be the same file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CertificateFiles {
    /// The server's certificate, then its intermediates.
    pub chain: PathBuf,
    pub key: PathBuf,
}

/// An ACME CA whose terms of service the operator has accepted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AcmeConfig {
    pub directory: String,
    /// Ordered in addition to granted domains and apps' labels.
    pub domains: Vec<String>,
    pub email: Option<String>,
    /// The root certificate of the directory's HTTPS server. Default: the system's.
    pub ca_file: Option<PathBuf>,
}

/// Normalizes an ASCII host name. `None` for anything else, including addresses and wildcards.
pub fn host_name(text: &str) -> Option<String> {
    let name = text.trim().trim_end_matches('.').to_ascii_lowercase();
    (DnsName::try_from(name.as_str()).is_ok() && name.parse::<IpAddr>().is_err()).then_some(name)
}
