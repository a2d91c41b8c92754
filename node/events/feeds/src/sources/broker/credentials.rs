//! Accounts and certificates.

use serde::{Deserialize, Serialize};

use super::parameters::text;
use crate::source::{Invalid, Parameters};

/// Enough for a JSON Web Token, which some brokers take as the password.
const MAX_ACCOUNT_BYTES: usize = 8 << 10;
const MAX_PEM_BYTES: usize = 256 << 10;

/// It has no `Debug`, so that it cannot be logged.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Credentials {
    pub user: Option<String>,
    pub password: Option<String>,
    /// Replaces the system's certificate authorities.
    pub ca_certificate: Option<String>,
    pub client_certificate: Option<String>,
    pub client_key: Option<String>,
}

impl Credentials {
    pub(crate) fn parse(parameters: &Parameters) -> Result<Self, Invalid> {
        let credentials = Self {
            user: text(parameters, "user", MAX_ACCOUNT_BYTES)?,
            password: Self::password(parameters)?,
            ca_certificate: pem(parameters, "caCertificate", "CERTIFICATE")?,
            client_certificate: pem(parameters, "clientCertificate", "CERTIFICATE")?,
            client_key: Self::client_key(parameters)?,
        };
        if credentials.password.is_some() && credentials.user.is_none() {
            return Err(Invalid("You must supply a 'user' parameter with 'password'.".to_owned()));
        }
        if credentials.client_certificate.is_some() != credentials.client_key.is_some() {
            return Err(Invalid("You must supply both 'clientCertificate' and 'clientKey', or neither.".to_owned()));
        }
        Ok(credentials)
    }

    pub(crate) fn password(parameters: &Parameters) -> Result<Option<String>, Invalid> {
        text(parameters, "password", MAX_ACCOUNT_BYTES)
    }

    pub(crate) fn client_key(parameters: &Parameters) -> Result<Option<String>, Invalid> {
        pem(parameters, "clientKey", "PRIVATE KEY")
    }

    pub(crate) fn has_certificates(&self) -> bool {
        self.ca_certificate.is_some() || self.client_certificate.is_some()
    }
}

/// PEM text from its first block on. The TLS library checks the contents when it connects.
fn pem(parameters: &Parameters, name: &str, label: &str) -> Result<Option<String>, Invalid> {
    let Some(text) = text(parameters, name, MAX_PEM_BYTES)? else { return Ok(None) };
    match text.find("-----BEGIN ") {
        Some(start) if text.contains(&format!("{label}-----")) => Ok(Some(text[start..].to_owned())),
        _ => Err(Invalid(format!("The parameter '{name}' must be the PEM text of a {label}, not a file name."))),
    }
}
