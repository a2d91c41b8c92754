//! Where a CouchDB server is and how to authenticate to it.

use percent_encoding::percent_decode_str;
use url::Url;
use whisp_egress::parameters::{ca_certificate, host, port, text};

use crate::source::{Invalid, Parameters};

const DEFAULT_IAM_URL: &str = "https://iam.cloud.ibm.com/identity/token";

/// It has no `Debug`, because it contains credentials.
#[derive(Clone, PartialEq, Eq)]
pub struct Account {
    /// Without credentials, a query or a trailing slash.
    pub(super) url: String,
    pub(super) credentials: Credentials,
    pub(super) ca_certificate: Option<String>,
}

#[derive(Clone, PartialEq, Eq)]
pub(super) enum Credentials {
    None,
    Basic { username: String, password: String },
    Iam { api_key: String, url: Url },
}

impl Account {
    /// Reads `url`, or else `host`, `port` and `protocol`, and the credentials.
    ///
    /// # Errors
    /// [`Invalid`], with OpenWhisk's text for a missing parameter.
    pub fn parse(parameters: &Parameters) -> Result<Self, Invalid> {
        let required = |name: &str| Invalid(format!("cloudant account {name} is required."));
        let given_url = text(parameters, "url")?;
        let url = match (&given_url, text(parameters, "host")?) {
            (Some(url), _) => http_url("url", url)?,
            (None, Some(host)) => host_url(&host, parameters)?,
            (None, None) => return Err(required("host")),
        };
        let decode = |text: &str| percent_decode_str(text).decode_utf8_lossy().into_owned();
        let credentials = if let Some(password) = url.password() {
            Credentials::Basic { username: decode(url.username()), password: decode(password) }
        } else if let Some(api_key) = text(parameters, "iamApiKey")? {
            let url = text(parameters, "iamUrl")?;
            Credentials::Iam { api_key, url: http_url("iamUrl", url.as_deref().unwrap_or(DEFAULT_IAM_URL))? }
        } else {
            match (text(parameters, "username")?, text(parameters, "password")?) {
                (Some(username), Some(password)) => Credentials::Basic { username, password },
                (None, None) if given_url.is_some() => Credentials::None,
                (None, _) => return Err(required("username")),
                (_, None) => return Err(required("password")),
            }
        };
        let url = url.origin().ascii_serialization() + url.path().trim_end_matches('/');
        Ok(Self { url, credentials, ca_certificate: ca_certificate(parameters)? })
    }
}

fn http_url(name: &str, text: &str) -> Result<Url, Invalid> {
    let url = Url::parse(text).ok().filter(|url| matches!(url.scheme(), "http" | "https"));
    url.ok_or_else(|| Invalid(format!("The {name} parameter must be an http or https URL.")))
}

/// `authority` may end in a port, because OpenWhisk's actions have no `port` parameter.
fn host_url(authority: &str, parameters: &Parameters) -> Result<Url, Invalid> {
    let protocol = text(parameters, "protocol")?.unwrap_or_else(|| "https".into());
    if protocol != "http" && protocol != "https" {
        return Err(Invalid("The protocol parameter must be http or https.".into()));
    }
    let (host, inline_port) = match (host(authority), authority.rsplit_once(':')) {
        (Err(invalid), Some((name, port))) => (host(name)?, Some(port.parse::<u16>().map_err(|_| invalid)?)),
        (host, _) => (host?, None),
    };
    let port = port(parameters)?.or(inline_port).map(|port| format!(":{port}")).unwrap_or_default();
    http_url("host", &format!("{protocol}://{host}{port}"))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn parse(parameters: Value) -> Result<Account, Invalid> {
        Account::parse(parameters.as_object().unwrap())
    }

    #[test]
    fn the_address_never_contains_credentials() {
        let url = |host: &str| parse(json!({"host": host, "username": "u", "password": "p"})).map(|found| found.url);
        assert_eq!(url("db.example").unwrap(), "https://db.example");
        assert_eq!(url("db.example:6984").unwrap(), "https://db.example:6984");
        assert_eq!(url("::1").unwrap(), "https://[::1]");
        assert_eq!(url("[::1]:6984").unwrap(), "https://[::1]:6984");
        for host in ["https://db.example", "u:p@db.example", "db.example/path", "db.example?x", "db.example:x"] {
            assert!(url(host).unwrap_err().0.contains("host name or an IP address"), "{host}");
        }

        let account = parse(json!({"url": "http://a%40b:p%2Fq@db.example:5984/couch/?x#y"})).unwrap();
        assert_eq!(account.url, "http://db.example:5984/couch");
        assert!(account.credentials == Credentials::Basic { username: "a@b".into(), password: "p/q".into() });
    }

    #[test]
    fn missing_and_invalid_parameters_are_named() {
        for (parameters, expected) in [
            (json!({}), "cloudant account host is required."),
            (json!({"host": "h"}), "cloudant account username is required."),
            (json!({"host": "h", "username": "u"}), "cloudant account password is required."),
            (json!({"host": "h", "protocol": "file"}), "The protocol parameter must be http or https."),
            (json!({"url": "file:///etc/passwd"}), "The url parameter must be an http or https URL."),
            (
                json!({"host": "h", "iamApiKey": "k", "iamUrl": "x"}),
                "The iamUrl parameter must be an http or https URL.",
            ),
        ] {
            assert_eq!(parse(parameters).err().unwrap().0, expected);
        }
    }
}
