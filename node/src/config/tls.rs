//! `[tls]`: the HTTPS listener and its certificates.

use std::{
    net::{IpAddr, Ipv4Addr, SocketAddr},
    path::PathBuf,
};

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use serde::Deserialize;
use whisp_tls::{AcmeConfig, CertificateFiles, ExternalAccount, TlsConfig, TlsOptions, host_name};

use super::{Address, ConfigError, file::read_text};

const LETS_ENCRYPT: &str = "https://acme-v02.api.letsencrypt.org/directory";
/// Maximum length of each list.
const MAX_ENTRIES: usize = 100;
const MAX_KEY_ID: usize = 256;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Tls {
    pub addr: SocketAddr,
    /// Whether the TLS listeners offer HTTP/2.
    pub http2: bool,
    /// `names` holds only the configured ones; the node adds its own.
    pub certificates: TlsConfig,
    /// The ACME CA's limit for one registered domain.
    pub certificates_per_week: u32,
    pub external_account: Option<ExternalAccount>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct Raw {
    pub addr: Option<Address>,
    http2: Option<bool>,
    certificates: Vec<RawFiles>,
    names: Vec<String>,
    acme: RawAcme,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct RawFiles {
    cert: PathBuf,
    /// Default: in the certificate's file.
    key: Option<PathBuf>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct RawAcme {
    accept_terms: bool,
    domains: Vec<String>,
    email: Option<String>,
    directory: Option<String>,
    ca_file: Option<PathBuf>,
    certificates_per_week: Option<u32>,
    eab_key_id: Option<String>,
    eab_hmac_key: Option<String>,
    eab_hmac_key_file: Option<PathBuf>,
}

impl Raw {
    /// `None` without a TLS listener.
    pub fn checked(self, dev: bool) -> Result<Option<Tls>, ConfigError> {
        for (key, length) in [
            ("tls.certificates", self.certificates.len()),
            ("tls.names", self.names.len()),
            ("tls.acme.domains", self.acme.domains.len()),
        ] {
            if length > MAX_ENTRIES {
                return Err(ConfigError::invalid(key, format!("must have at most {MAX_ENTRIES} entries")));
            }
        }
        let certificates_per_week =
            self.acme.certificates_per_week.unwrap_or(TlsOptions::default().certificates_per_week);
        if certificates_per_week == 0 {
            return Err(ConfigError::invalid("tls.acme.certificates_per_week", "must be at least 1"));
        }
        let external_account = self.acme.external_account()?;
        let files = |RawFiles { cert, key }| CertificateFiles { key: key.unwrap_or_else(|| cert.clone()), chain: cert };
        let certificates = TlsConfig {
            files: self.certificates.into_iter().map(files).collect(),
            acme: self.acme.checked()?,
            names: self.names.iter().map(|name| name_or_address(name)).collect::<Result<_, _>>()?,
        };
        let http2 = self.http2.unwrap_or(true);
        let Some(addr) = self.addr else {
            let reason = "must be set for the other [tls] settings to have an effect, such as with --tls-addr :443";
            return (http2 && certificates == TlsConfig::default())
                .then_some(None)
                .ok_or(ConfigError::invalid("tls.addr", reason));
        };
        let addr = if dev { addr.or_host(Ipv4Addr::LOCALHOST.into()) } else { addr }.listen("tls.addr")?;
        if dev && !addr.ip().is_loopback() {
            let reason = format!("requires a loopback address because the guest key is public, but tls.addr is {addr}");
            return Err(ConfigError::invalid("dev", reason));
        }
        Ok(Some(Tls { addr, http2, certificates, certificates_per_week, external_account }))
    }
}

fn name_or_address(text: &str) -> Result<String, ConfigError> {
    let name = text.trim().parse::<IpAddr>().ok().map(|address| address.to_string()).or_else(|| host_name(text));
    name.ok_or_else(|| ConfigError::invalid("tls.names", format!("{text:?} is neither a host name nor an IP address")))
}

impl RawAcme {
    fn external_account(&self) -> Result<Option<ExternalAccount>, ConfigError> {
        const KEY: &str = "tls.acme.eab_hmac_key";
        const KEY_FILE: &str = "tls.acme.eab_hmac_key_file";
        let (setting, text) = match (&self.eab_hmac_key, &self.eab_hmac_key_file) {
            (None, None) if self.eab_key_id.is_none() => return Ok(None),
            (Some(text), None) => (KEY, text.clone()),
            (None, Some(path)) => (KEY_FILE, read_text(path).map_err(|cause| ConfigError::invalid(KEY_FILE, cause))?),
            _ => return Err(ConfigError::invalid(KEY, "eab_key_id needs either this or eab_hmac_key_file")),
        };
        let key_id = self.eab_key_id.as_deref().unwrap_or_default().trim().to_owned();
        if !(1..=MAX_KEY_ID).contains(&key_id.len()) {
            let reason = format!("must be the ID that the CA issued with the HMAC key, of at most {MAX_KEY_ID} bytes");
            return Err(ConfigError::invalid("tls.acme.eab_key_id", reason));
        }
        // CAs use either alphabet, with or without padding.
        let text = text.split_whitespace().collect::<String>().replace('+', "-").replace('/', "_");
        let hmac_key = BASE64_URL_SAFE_NO_PAD.decode(text.trim_end_matches('=')).ok().filter(|key| !key.is_empty());
        let hmac_key = hmac_key.ok_or_else(|| ConfigError::invalid(setting, "must hold the CA's key in Base64"))?;
        Ok(Some(ExternalAccount { key_id, hmac_key }))
    }

    fn checked(self) -> Result<Option<AcmeConfig>, ConfigError> {
        let directory = url::Url::parse(self.directory.as_deref().unwrap_or(LETS_ENCRYPT).trim()).ok();
        let directory = directory.filter(|url| url.scheme() == "https" && url.username().is_empty());
        let directory = directory.ok_or_else(|| ConfigError::invalid("tls.acme.directory", "must be an https URL"))?;
        if !self.accept_terms {
            if self.domains.is_empty() && self.email.is_none() && self.eab_key_id.is_none() {
                return Ok(None);
            }
            let reason = format!("must be true to order certificates; read the terms of service linked in {directory}");
            return Err(ConfigError::invalid("tls.acme.accept_terms", reason));
        }
        let domain = |text: &String| {
            let reason = format!("{text:?} is not an ASCII host name; HTTP-01 cannot validate wildcards or addresses");
            host_name(text).ok_or(ConfigError::invalid("tls.acme.domains", reason))
        };
        let email = self.email.map(|email| email.trim().to_owned());
        if email.as_ref().is_some_and(|email| !is_email(email)) {
            return Err(ConfigError::invalid("tls.acme.email", "must be one address, such as ops@example.com"));
        }
        let domains = self.domains.iter().map(domain).collect::<Result<_, _>>()?;
        Ok(Some(AcmeConfig { directory: directory.into(), domains, email, ca_file: self.ca_file }))
    }
}

fn is_email(text: &str) -> bool {
    text.split_once('@').is_some_and(|(user, domain)| {
        let is_plain = user.bytes().all(|byte| byte.is_ascii_graphic() && !b",:?".contains(&byte));
        (1..=64).contains(&user.len()) && is_plain && host_name(domain).is_some()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn checked(text: &str, dev: bool) -> Result<Option<Tls>, String> {
        toml::from_str::<Raw>(text).unwrap().checked(dev).map_err(|error| error.to_string())
    }

    #[test]
    fn settings_are_normalized() {
        assert_eq!(checked("", false), Ok(None));
        assert_eq!(checked("addr = ':443'", true).unwrap().unwrap().addr.to_string(), "127.0.0.1:443");
        let text = "addr = ':443'\ncertificates = [{ cert = 'both.pem' }]\nnames = ['LB.test.', '::0:1']\n\
                    acme = { accept_terms = true, domains = [' Fn.Test'] }";
        let acme =
            AcmeConfig { directory: LETS_ENCRYPT.into(), domains: vec!["fn.test".into()], email: None, ca_file: None };
        let certificates = TlsConfig {
            files: vec![CertificateFiles { chain: "both.pem".into(), key: "both.pem".into() }],
            acme: Some(acme),
            names: vec!["lb.test".into(), "::1".into()],
        };
        assert_eq!(
            checked(text, false),
            Ok(Some(Tls {
                addr: "0.0.0.0:443".parse().unwrap(),
                http2: true,
                certificates,
                certificates_per_week: 50,
                external_account: None,
            }))
        );
    }

    #[test]
    fn an_hmac_key_may_be_in_either_alphabet_and_is_not_printed() {
        for key in ["-_8", " +/8= "] {
            let text = format!("addr = ':443'\n[acme]\naccept_terms = true\neab_key_id = 'a'\neab_hmac_key = '{key}'");
            let account = checked(&text, true).unwrap().unwrap().external_account.unwrap();
            assert_eq!(account.hmac_key, [251, 255]);
            assert!(!format!("{account:?}").contains("251"));
        }
    }

    #[test]
    fn mistakes_name_their_key() {
        for (text, key) in [
            ("certificates = [{ cert = 'a' }]", "tls.addr:"),
            ("http2 = false", "tls.addr:"),
            ("addr = '0.0.0.0:443'", "dev:"),
            ("names = ['a b']", "tls.names:"),
            ("acme.domains = ['a.test']", "tls.acme.accept_terms:"),
            ("acme = { accept_terms = true, domains = ['*.a.test'] }", "tls.acme.domains:"),
            ("acme = { accept_terms = true, domains = ['10.0.0.1'] }", "tls.acme.domains:"),
            ("acme = { accept_terms = true, email = 'mailto:a@a.test' }", "tls.acme.email:"),
            ("acme.certificates_per_week = 0", "tls.acme.certificates_per_week:"),
            ("acme.eab_key_id = 'a'", "tls.acme.eab_hmac_key:"),
            ("acme.eab_hmac_key = 'AAAA'", "tls.acme.eab_key_id:"),
            ("acme = { eab_key_id = 'a', eab_hmac_key = '?' }", "tls.acme.eab_hmac_key:"),
            ("acme = { eab_key_id = 'a', eab_hmac_key_file = '/dev/null' }", "tls.acme.eab_hmac_key_file:"),
            ("acme = { eab_key_id = 'a', eab_hmac_key = 'AAAA' }", "tls.acme.accept_terms:"),
            ("acme.directory = 'http://ca.test/dir'", "tls.acme.directory:"),
        ] {
            let error = checked(text, true).unwrap_err();
            assert!(error.starts_with(key), "{text}: {error}");
        }
    }
}
