//! The parameters of `postgres/changes`. The stored configuration has the same form, with defaults filled in.

use std::time::Duration;

use serde_json::{Value, json};
use url::Host;
use whisp_egress::parameters::{ca_certificate, get, host, integer, port, select, text};

use crate::source::{Invalid, Parameters};

const UPDATABLE: [&str; 6] = ["password", "sslMode", "caCertificate", "tables", "operations", "pollInterval"];
/// The slot belongs to one database and the publication to one role, and a resumed transaction must decode as before.
const FIXED: [&str; 5] = ["host", "port", "dbname", "username", "publication"];
const OPERATIONS: [&str; 4] = ["insert", "update", "delete", "truncate"];

const MAX_LIST_ITEMS: usize = 100;
/// Two quoted identifiers fit, even if every character is a doubled quote.
const MAX_ITEM_BYTES: usize = 257;
/// PostgreSQL silently truncates longer identifiers.
const MAX_IDENTIFIER_BYTES: usize = 63;
const DEFAULT_POLL_INTERVAL_MS: i64 = 500;

/// It has no `Debug`, because it contains the password.
#[derive(Clone)]
pub(super) struct Config {
    pub host: String,
    pub port: u16,
    pub dbname: String,
    pub username: String,
    pub password: Option<String>,
    pub ssl_mode: SslMode,
    pub ca_certificate: Option<String>,
    pub publication: Publication,
    pub poll_interval: Duration,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Publication {
    /// Created and dropped with the feed. `tables` are in SQL syntax, and only the server parses them.
    Managed { tables: Vec<String>, operations: Vec<&'static str> },
    /// The user's, by its exact name.
    Existing(String),
}

/// The modes of libpq, except `allow`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum SslMode {
    Disable,
    Prefer,
    Require,
    VerifyCa,
    VerifyFull,
}

impl SslMode {
    const ALL: [Self; 5] = [Self::Disable, Self::Prefer, Self::Require, Self::VerifyCa, Self::VerifyFull];

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Disable => "disable",
            Self::Prefer => "prefer",
            Self::Require => "require",
            Self::VerifyCa => "verify-ca",
            Self::VerifyFull => "verify-full",
        }
    }

    pub(super) fn verifies(self) -> bool {
        matches!(self, Self::VerifyCa | Self::VerifyFull)
    }
}

impl Config {
    pub(super) fn parse(parameters: &Parameters) -> Result<Self, Invalid> {
        let required =
            |name| text(parameters, name)?.ok_or_else(|| Invalid(format!("You must supply a {name} parameter.")));
        let (host, is_local) = match host(&required("host")?)? {
            Host::Domain(name) => (name.clone(), name == "localhost"),
            Host::Ipv4(address) => (address.to_string(), address.is_loopback()),
            Host::Ipv6(address) => (address.to_string(), address.is_loopback()),
        };
        let ca_certificate = ca_certificate(parameters)?;
        let interval_ms = integer(parameters, "pollInterval", 50..=60_000)?.unwrap_or(DEFAULT_POLL_INTERVAL_MS);
        Ok(Self {
            host,
            port: port(parameters)?.unwrap_or(5432),
            dbname: required("dbname")?,
            username: required("username")?,
            password: text(parameters, "password")?,
            ssl_mode: ssl_mode(parameters, is_local, ca_certificate.is_some())?,
            ca_certificate,
            publication: publication(parameters)?,
            poll_interval: Duration::from_millis(interval_ms.unsigned_abs()),
        })
    }

    pub(super) fn stored(config: &Value) -> Result<Self, Invalid> {
        Self::parse(config.as_object().unwrap_or(&Parameters::new()))
    }

    /// Applies an UPDATE. It may repeat a fixed parameter, as a package binding does.
    pub(super) fn updated(&self, parameters: &Parameters) -> Result<Self, Invalid> {
        let before = self.to_parameters();
        let mut merged = before.clone();
        for name in FIXED.into_iter().chain(UPDATABLE) {
            if let Some(value) = parameters.get(name) {
                merged.insert(name.into(), value.clone());
            }
        }
        let fixed = |name| Invalid(format!("The {name} parameter cannot be updated: delete and create the trigger."));
        // Parsing would report this as a conflict with the stored tables.
        if get(&merged, "publication").is_some() != before.contains_key("publication") {
            return Err(fixed("publication"));
        }
        let updated = Self::parse(&merged)?;
        let after = updated.to_parameters();
        if let Some(name) = FIXED.into_iter().find(|name| before.get(*name) != after.get(*name)) {
            return Err(fixed(name));
        }
        if !UPDATABLE.iter().any(|name| parameters.contains_key(*name)) {
            return Err(Invalid(format!("You must supply at least one of {}.", UPDATABLE.join(", "))));
        }
        Ok(updated)
    }

    pub(super) fn to_parameters(&self) -> Parameters {
        let mut all = Parameters::new();
        let mut set = |name: &str, value| all.insert(name.into(), value);
        set("host", json!(self.host));
        set("port", json!(self.port));
        set("dbname", json!(self.dbname));
        set("username", json!(self.username));
        set("password", json!(self.password));
        set("sslMode", json!(self.ssl_mode.name()));
        set("caCertificate", json!(self.ca_certificate));
        set("pollInterval", json!(self.poll_interval.as_millis() as u64));
        match &self.publication {
            Publication::Existing(name) => set("publication", json!(name)),
            Publication::Managed { tables, operations } => {
                set("tables", json!(tables));
                set("operations", json!(operations))
            }
        };
        select(&all, &[FIXED.as_slice(), &UPDATABLE].concat())
    }
}

fn ssl_mode(parameters: &Parameters, is_local: bool, has_ca: bool) -> Result<SslMode, Invalid> {
    let mode = match text(parameters, "sslMode")? {
        None if is_local && !has_ca => SslMode::Prefer,
        None => SslMode::VerifyFull,
        Some(name) => SslMode::ALL.into_iter().find(|mode| mode.name() == name).ok_or_else(|| {
            Invalid(format!("The sslMode parameter must be one of {}.", SslMode::ALL.map(SslMode::name).join(", ")))
        })?,
    };
    if has_ca && !mode.verifies() {
        return Err(Invalid("The caCertificate parameter needs the sslMode verify-ca or verify-full.".into()));
    }
    // Anyone can get a certificate from a public authority, so without the host name it would prove nothing.
    if mode == SslMode::VerifyCa && !has_ca {
        return Err(Invalid("The sslMode verify-ca needs the caCertificate parameter.".into()));
    }
    Ok(mode)
}

fn publication(parameters: &Parameters) -> Result<Publication, Invalid> {
    let operations = list(parameters, "operations")?;
    match (list(parameters, "tables")?, text(parameters, "publication")?) {
        (Some(tables), None) => {
            let wanted = operations.unwrap_or_else(|| OPERATIONS.map(String::from).into());
            if !wanted.iter().all(|name| OPERATIONS.contains(&name.as_str())) {
                return Err(Invalid(format!("The operations parameter may list only {}.", OPERATIONS.join(", "))));
            }
            let operations = OPERATIONS.into_iter().filter(|known| wanted.iter().any(|name| name == known)).collect();
            Ok(Publication::Managed { tables, operations })
        }
        (None, Some(_)) if operations.is_some() => {
            Err(Invalid("The operations parameter needs tables: an existing publication has its own.".into()))
        }
        (None, Some(name)) if name.len() > MAX_IDENTIFIER_BYTES => {
            Err(Invalid(format!("The publication parameter is longer than {MAX_IDENTIFIER_BYTES} bytes.")))
        }
        (None, Some(name)) => Ok(Publication::Existing(name)),
        _ => Err(Invalid("You must supply either a tables or a publication parameter, and not both.".into())),
    }
}

/// An array of strings, or one string with commas outside double quotes.
fn list(parameters: &Parameters, name: &str) -> Result<Option<Vec<String>>, Invalid> {
    let items: Option<Vec<&str>> = match get(parameters, name) {
        None => return Ok(None),
        Some(Value::Array(items)) => items.iter().map(Value::as_str).collect(),
        Some(Value::String(text)) => {
            let mut quoted = false;
            let is_separator = |character| {
                quoted ^= character == '"';
                character == ',' && !quoted
            };
            Some(text.split(is_separator).collect())
        }
        Some(_) => None,
    };
    let items: Vec<String> = items.unwrap_or_default().into_iter().map(|item| item.trim().into()).collect();
    let is_valid = |item: &String| (1..=MAX_ITEM_BYTES).contains(&item.len()) && !item.contains(char::is_control);
    if (1..=MAX_LIST_ITEMS).contains(&items.len()) && items.iter().all(is_valid) {
        return Ok(Some(items));
    }
    Err(Invalid(format!(
        "The {name} parameter must be an array or comma-separated list of 1 to {MAX_LIST_ITEMS} names."
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    const PEM: &str = "-----BEGIN CERTIFICATE-----\n";

    fn parse(extra: Value) -> Result<Config, Invalid> {
        let mut parameters = json!({"host": "db.example", "dbname": "shop", "username": "app", "tables": "orders"});
        parameters.as_object_mut().unwrap().extend(extra.as_object().unwrap().clone());
        Config::stored(&parameters)
    }

    #[test]
    fn stored_form_is_frozen_and_has_only_allow_listed_parameters() {
        let extra = json!({"password": 1234, "tables": r#"a, "b,""c".d"#, "authKey": "k", "sslrootcert": "/etc/ca"});
        let stored = Value::from(parse(extra).unwrap().to_parameters());
        let expected = json!({
            "host": "db.example", "port": 5432, "dbname": "shop", "username": "app", "password": "1234",
            "sslMode": "verify-full", "pollInterval": 500, "tables": ["a", r#""b,""c".d"#],
            "operations": ["insert", "update", "delete", "truncate"],
        });
        assert_eq!(stored, expected);
        assert_eq!(Value::from(Config::stored(&stored).unwrap().to_parameters()), stored);
    }

    #[test]
    fn only_a_local_server_is_unverified_by_default() {
        for host in ["localhost", "127.0.0.1", "::1", "[::1]"] {
            assert_eq!(parse(json!({"host": host})).unwrap().ssl_mode, SslMode::Prefer);
            assert_eq!(parse(json!({"host": host, "caCertificate": PEM})).unwrap().ssl_mode, SslMode::VerifyFull);
        }
        assert_eq!(parse(json!({"host": "localhost.example"})).unwrap().ssl_mode, SslMode::VerifyFull);
    }

    #[test]
    fn invalid_parameters_are_named() {
        for (extra, expected) in [
            (json!({"host": "/var/run/postgresql"}), "host parameter"),
            (json!({"host": "%2Ftmp"}), "host parameter"),
            (json!({"host": "a,b"}), "host parameter"),
            (json!({"host": "postgres://a/b"}), "host parameter"),
            (json!({"dbname": ""}), "dbname parameter"),
            (json!({"username": "a\0options"}), "username parameter"),
            (json!({"port": 65_536}), "port parameter"),
            (json!({"pollInterval": 0}), "pollInterval parameter"),
            (json!({"sslMode": "allow"}), "sslMode parameter"),
            (json!({"sslMode": "verify-ca"}), "needs the caCertificate"),
            (json!({"sslMode": "require", "caCertificate": PEM}), "needs the sslMode"),
            (json!({"caCertificate": "/etc/ssl/ca.pem"}), "not a file name"),
            (json!({"tables": []}), "tables parameter"),
            (json!({"tables": "a,,b"}), "tables parameter"),
            (json!({"tables": ["a", 1]}), "tables parameter"),
            (json!({"tables": vec!["a"; 101]}), "tables parameter"),
            (json!({"tables": null}), "either"),
            (json!({"publication": "p"}), "not both"),
            (json!({"operations": "insert'"}), "operations parameter"),
            (json!({"tables": null, "publication": "p", "operations": "insert"}), "needs tables"),
            (json!({"tables": null, "publication": "p".repeat(64)}), "longer than 63"),
        ] {
            let Err(Invalid(text)) = parse(extra.clone()) else { panic!("accepted {extra}") };
            assert!(text.contains(expected), "{extra}: {text}");
        }
    }

    #[test]
    fn an_update_keeps_what_it_omits_and_cannot_move_the_feed() {
        let config = parse(json!({"password": "old"})).unwrap();
        let update = |parameters: Value| config.updated(parameters.as_object().unwrap());
        let updated = update(json!({"host": "db.example", "port": "5432", "password": "new"})).unwrap();
        assert_eq!((updated.password.as_deref(), &updated.publication), (Some("new"), &config.publication));
        assert!(update(json!({"dbname": "other"})).err().unwrap().0.contains("dbname parameter cannot be updated"));
        assert!(update(json!({"tables": "", "publication": "p"})).err().unwrap().0.contains("cannot be updated"));
        assert!(update(json!({"table": "typo"})).err().unwrap().0.contains("at least one of"));
    }
}
