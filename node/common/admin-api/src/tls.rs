//! The bodies of `/tls`, and the status of certificates.

use std::net::SocketAddr;

use serde::{Deserialize, Serialize};

/// The member `tls` of `GET /status`.
#[derive(Debug, Serialize, Deserialize)]
pub struct TlsStatus {
    pub addr: SocketAddr,
    #[serde(flatten)]
    pub status: CertificateReport,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct Authority {
    /// PEM.
    pub certificate: String,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Renew {
    pub domain: String,
}

/// The certificates of a node and their problems.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct CertificateReport {
    pub certificates: Vec<CertificateStatus>,
    pub problems: Vec<String>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct CertificateStatus {
    pub source: CertificateSource,
    pub names: Vec<String>,
    /// RFC 3339.
    pub expires: String,
}

/// Where a certificate comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CertificateSource {
    File,
    Acme,
    ClusterCa,
}

impl CertificateSource {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::File => "file",
            Self::Acme => "acme",
            Self::ClusterCa => "cluster_ca",
        }
    }
}
