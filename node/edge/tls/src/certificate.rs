//! A certificate chain with its private key, checked and ready to serve. Times are seconds since the Unix epoch.

use std::{net::IpAddr, sync::Arc};

use rustls::{
    crypto::CryptoProvider,
    pki_types::{
        CertificateDer, PrivateKeyDer,
        pem::{self, PemObject},
    },
    sign::CertifiedKey,
};
use time::OffsetDateTime;
use whisp_base::{clock, text};
use x509_parser::{extensions::GeneralName, parse_x509_certificate};

use crate::{Source, TlsError};

#[derive(Debug, Clone)]
pub(crate) struct Certificate {
    pub source: Source,
    pub key: Arc<CertifiedKey>,
    /// Host names in lower case, and addresses. Never empty.
    pub names: Vec<String>,
    pub not_before: i64,
    pub not_after: i64,
}

impl Certificate {
    /// Errors never quote the input, which holds the private key.
    pub fn from_pem(source: Source, chain: &[u8], key: &[u8]) -> Result<Self, TlsError> {
        let (chain, key) = (text::scan(chain), text::scan(key));
        let (chain, key) = (chain.as_bytes(), key.as_bytes());
        let chain = CertificateDer::pem_slice_iter(chain).collect::<Result<Vec<_>, _>>();
        let chain = chain.map_err(|error| invalid(format!("the certificate's PEM text {}", pem_fault(&error))))?;
        let Some(leaf) = chain.first() else {
            return Err(invalid("found no PEM section `BEGIN CERTIFICATE`; convert DER and PKCS #12 files to PEM"));
        };
        let (names, not_before, not_after) = read_leaf(leaf)?;
        if let Some(error) = chain.iter().skip(1).find_map(|der| parse_x509_certificate(der).err()) {
            return Err(invalid(format!("an intermediate certificate is malformed: {error}")));
        }
        let key = read_key(key)?;
        let key = CertifiedKey::from_der(chain, key, &provider());
        let key = key.map_err(|error| match error {
            rustls::Error::InconsistentKeys(_) => {
                invalid("the private key does not belong to the first certificate of the chain")
            }
            error => invalid(format!("{error}; supported are RSA of 2048 to 4096 bits, P-256, P-384 and Ed25519")),
        })?;
        Ok(Self { source, key: Arc::new(key), names, not_before, not_after })
    }

    /// Whether the certificate is for `host`, which is in lower case. A wildcard stands for exactly one label.
    pub fn covers(&self, host: &str) -> bool {
        let parent = host.split_once('.').map(|(_, parent)| parent);
        self.names.iter().any(|name| name == host || name.strip_prefix("*.").is_some_and(|it| Some(it) == parent))
    }

    /// Why clients reject the certificate at the time `now`, if they do.
    pub fn validity_fault(&self, now: i64) -> Option<String> {
        if now > self.not_after {
            Some(format!("expired at {}", format_time(self.not_after)))
        } else {
            (now < self.not_before).then(|| format!("is not valid before {}", format_time(self.not_before)))
        }
    }

    pub fn lifetime(&self) -> i64 {
        self.not_after - self.not_before
    }

    /// Whether it is valid and not due for renewal.
    pub fn is_fresh(&self, now: i64) -> bool {
        (self.not_before..self.renew_at()).contains(&now)
    }

    /// Renewal is due when a third of the lifetime remains.
    pub fn renew_at(&self) -> i64 {
        self.not_after - self.lifetime() / 3
    }
}

#[expect(deprecated, reason = "ring lacks post-quantum key exchange, but the alternative is a large C library")]
pub(crate) fn provider() -> CryptoProvider {
    rustls::crypto::ring::default_provider()
}

fn read_leaf(der: &[u8]) -> Result<(Vec<String>, i64, i64), TlsError> {
    let (_, leaf) = parse_x509_certificate(der).map_err(|error| invalid(format!("it is malformed: {error}")))?;
    let extension = leaf.subject_alternative_name().map_err(|error| invalid(format!("it is malformed: {error}")))?;
    let entries = extension.iter().flat_map(|extension| &extension.value.general_names);
    let names = entries.filter_map(|entry| match *entry {
        GeneralName::DNSName(name) => {
            // Names become metric labels and log fields.
            let is_plain = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"*-._".contains(&byte));
            is_plain.then(|| name.to_ascii_lowercase())
        }
        GeneralName::IPAddress(bytes) => {
            let v4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
            v4.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from)).ok().map(|address| address.to_string())
        }
        _ => None,
    });
    let names: Vec<String> = names.collect();
    if names.is_empty() {
        return Err(invalid("the first certificate has no subject alternative name, which clients require"));
    }
    Ok((names, leaf.validity().not_before.timestamp(), leaf.validity().not_after.timestamp()))
}

fn read_key(text: &[u8]) -> Result<PrivateKeyDer<'static>, TlsError> {
    PrivateKeyDer::from_pem_slice(text).map_err(|error| {
        let contains = |marker: &[u8]| text.windows(marker.len()).any(|window| window == marker);
        match error {
            _ if contains(b"ENCRYPTED PRIVATE KEY") || contains(b"4,ENCRYPTED") => {
                invalid("the private key is encrypted; remove its passphrase with `openssl pkey`")
            }
            pem::Error::NoItemsFound => invalid("found no PEM section `BEGIN PRIVATE KEY` in the key file"),
            error => invalid(format!("the private key's PEM text {}", pem_fault(&error))),
        }
    })
}

fn pem_fault(error: &pem::Error) -> &'static str {
    match error {
        pem::Error::MissingSectionEnd { .. } => "is truncated: its END line is missing",
        pem::Error::Base64Decode(_) => "is not valid Base64",
        _ => "is malformed",
    }
}

fn invalid(reason: impl Into<String>) -> TlsError {
    TlsError::Certificate(reason.into())
}

pub(crate) fn now() -> i64 {
    (clock::unix_ms() / 1000).cast_signed()
}

pub(crate) fn date_time(seconds: i64) -> OffsetDateTime {
    OffsetDateTime::from_unix_timestamp(seconds).unwrap_or(OffsetDateTime::UNIX_EPOCH)
}

/// RFC 3339, in UTC.
pub(crate) fn format_time(seconds: i64) -> String {
    let time = date_time(seconds);
    format!("{}T{:02}:{:02}:{:02}Z", time.date(), time.hour(), time.minute(), time.second())
}

#[cfg(test)]
pub(crate) mod tests {
    use rcgen::{CertificateParams, KeyPair};

    use super::*;

    /// A self-signed certificate and its key, valid from 1000 to `not_after`.
    pub fn pem(names: &[&str], not_after: i64) -> (String, String) {
        let mut params = CertificateParams::new(names.iter().map(|name| name.to_string()).collect::<Vec<_>>()).unwrap();
        (params.not_before, params.not_after) = (date_time(1000), date_time(not_after));
        let key = KeyPair::generate().unwrap();
        (params.self_signed(&key).unwrap().pem(), key.serialize_pem())
    }

    pub fn certificate(source: Source, names: &[&str], not_after: i64) -> Certificate {
        let (chain, key) = pem(names, not_after);
        Certificate::from_pem(source, chain.as_bytes(), key.as_bytes()).unwrap()
    }

    #[test]
    fn names_and_validity_are_read() {
        let certificate = certificate(Source::File, &["A.test", "*.b.test", "10.0.0.1", "::1"], 4000);
        assert_eq!(certificate.names, ["a.test", "*.b.test", "10.0.0.1", "::1"]);
        let hosts = ["a.test", "x.b.test", "b.test", "x.y.b.test", "x.a.test", "test"];
        assert_eq!(hosts.map(|host| certificate.covers(host)), [true, true, false, false, false, false]);
        assert_eq!(certificate.renew_at(), 3000);
        assert_eq!(certificate.validity_fault(4000), None);
        assert_eq!(certificate.validity_fault(4001).unwrap(), "expired at 1970-01-01T01:06:40Z");
        assert_eq!(certificate.validity_fault(999).unwrap(), "is not valid before 1970-01-01T00:16:40Z");
    }

    #[test]
    fn one_file_from_windows_may_hold_both() {
        let (chain, key) = pem(&["a.test"], 4000);
        let both = format!("\u{feff}{key}{chain}").replace('\n', "\r\n");
        assert_eq!(Certificate::from_pem(Source::File, both.as_bytes(), both.as_bytes()).unwrap().names, ["a.test"]);
    }

    #[test]
    fn every_fault_is_named_without_quoting_the_key() {
        let ((chain, key), (_, other_key)) = (pem(&["a.test"], 4000), pem(&["a.test"], 4000));
        let (nameless, nameless_key) = pem(&[], 4000);
        let section = |label: &str| format!("-----BEGIN {label}-----\nAAAA\n-----END {label}-----\n");
        for (chain, key, cause) in [
            ("", key.as_str(), "no PEM section `BEGIN CERTIFICATE`"),
            (&key, &chain, "no PEM section `BEGIN CERTIFICATE`"),
            (&chain[..200], &key, "the certificate's PEM text is truncated"),
            (&section("CERTIFICATE"), &key, "it is malformed"),
            (&(chain.clone() + &section("CERTIFICATE")), &key, "an intermediate certificate is malformed"),
            (&nameless, &nameless_key, "no subject alternative name"),
            (&chain, &chain, "no PEM section `BEGIN PRIVATE KEY`"),
            (&chain, &key[..100], "the private key's PEM text is truncated"),
            (&chain, &section("ENCRYPTED PRIVATE KEY"), "the private key is encrypted"),
            (&chain, &section("PRIVATE KEY"), "supported are RSA"),
            (&chain, &other_key, "does not belong to the first certificate"),
        ] {
            let error = Certificate::from_pem(Source::File, chain.as_bytes(), key.as_bytes()).unwrap_err().to_string();
            assert!(error.contains(cause) && !error.contains("MIG"), "{cause}: {error}");
        }
    }
}
