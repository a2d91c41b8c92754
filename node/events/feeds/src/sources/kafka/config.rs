//! Parameters of the Kafka actions. Users never set a librdkafka property directly, so none can name a file.

use std::net::Ipv6Addr;

use rdkafka::{ClientConfig, config::RDKafkaLogLevel};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::{
    source::{Invalid, Parameters, Request},
    sources::broker::{
        Credentials, Encoding,
        parameters::{choice, flag, get, merged, missing, text},
        stored,
    },
};

const MAX_BROKERS: usize = 32;
/// Kafka's own limit.
const MAX_TOPIC_BYTES: usize = 249;
const MECHANISMS: [&str; 3] = ["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512"];

/// Which of OpenWhisk's two sets of parameters an action takes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Service {
    Kafka,
    /// IBM Event Streams: the brokers are in `kafka_brokers_sasl`, and an account is required.
    MessageHub,
}

/// A feed's stored configuration.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Config {
    service: Service,
    #[serde(flatten)]
    pub connection: Connection,
    pub topic: String,
    #[serde(flatten)]
    pub encoding: Encoding,
    pub is_binary_key: bool,
}

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Connection {
    brokers: Vec<String>,
    /// Unless set, TLS is used if there are credentials, so a password is only sent in the clear on request.
    tls: Option<bool>,
    sasl_mechanism: Option<String>,
    #[serde(flatten)]
    pub credentials: Credentials,
}

impl Config {
    pub(super) fn from_request(request: &Request<'_>, service: Service) -> Result<Self, Invalid> {
        let parameters = merged(request);
        let config = Self {
            service,
            topic: topic(&parameters)?,
            encoding: Encoding::parse(&parameters)?,
            is_binary_key: flag(&parameters, "isBinaryKey")?.unwrap_or(false),
            connection: Connection::parse(&parameters, service)?,
        };
        if let Some(current) = request.current {
            config.check_update(&stored(current).map_err(|error| Invalid(error.0))?, request.parameters)?;
        }
        Ok(config)
    }

    fn check_update(&self, current: &Self, given: &Parameters) -> Result<(), Invalid> {
        let (new, old) = (&self.connection, &current.connection);
        let has_flag = ["isJSONData", "isBinaryKey", "isBinaryValue"].iter().any(|name| get(given, name).is_some());
        // READ hides the password, so an UPDATE must not be able to send it to another server.
        let is_redirected = new.brokers != old.brokers || new.uses_tls() != old.uses_tls();
        let problem = if self.topic != current.topic {
            "The topic of a feed cannot be changed. Delete the trigger and create it again."
        } else if !has_flag && new == old {
            "At least one of isJsonData, isBinaryKey, or isBinaryValue must be supplied."
        } else if is_redirected && new.credentials.password.is_some() && get(given, "password").is_none() {
            "You must supply the 'password' parameter again to change the brokers or 'tls'."
        } else {
            return Ok(());
        };
        Err(Invalid(problem.to_owned()))
    }

    pub(super) fn describe(&self, trigger: &str) -> Parameters {
        let connection = &self.connection;
        let mut members = vec![
            ("triggerName", json!(trigger)),
            ("topic", json!(self.topic)),
            ("isJSONData", json!(self.encoding.is_json)),
            ("isBinaryValue", json!(self.encoding.is_binary)),
            ("isBinaryKey", json!(self.is_binary_key)),
            (self.service.brokers_parameter(), json!(connection.brokers)),
        ];
        if connection.uses_tls() {
            members.push(("tls", json!(true)));
        }
        if let Some(user) = &connection.credentials.user {
            members.extend([("user", json!(user)), ("saslMechanism", json!(connection.mechanism()))]);
        }
        members.into_iter().map(|(name, value)| (name.to_owned(), value)).collect()
    }
}

impl Service {
    pub(super) fn brokers_parameter(self) -> &'static str {
        match self {
            Self::Kafka => "brokers",
            Self::MessageHub => "kafka_brokers_sasl",
        }
    }
}

impl Connection {
    pub(super) fn parse(parameters: &Parameters, service: Service) -> Result<Self, Invalid> {
        let name = service.brokers_parameter();
        let list = get(parameters, name).or_else(|| get(parameters, "brokers")).ok_or_else(|| missing(name))?;
        let brokers = brokers(list, name)?;
        for name in ["user", "password"] {
            if service == Service::MessageHub && get(parameters, name).is_none() {
                return Err(Invalid(format!("You must supply a '{name}' parameter to authenticate with Message Hub.")));
            }
        }
        let credentials = Credentials::parse(parameters)?;
        let sasl_mechanism = choice(parameters, "saslMechanism", &MECHANISMS)?.map(str::to_owned);
        if (sasl_mechanism.is_some() || credentials.user.is_some()) && credentials.password.is_none() {
            return Err(Invalid("You must supply 'user' and 'password' parameters to use SASL.".to_owned()));
        }
        let tls = flag(parameters, "tls")?;
        if tls == Some(false) && credentials.has_certificates() {
            return Err(Invalid("Certificates cannot be used if 'tls' is false.".to_owned()));
        }
        Ok(Self { brokers, tls, sasl_mechanism, credentials })
    }

    fn uses_tls(&self) -> bool {
        self.tls.unwrap_or(self.credentials.user.is_some() || self.credentials.has_certificates())
    }

    fn mechanism(&self) -> &str {
        self.sasl_mechanism.as_deref().unwrap_or(MECHANISMS[0])
    }

    /// The properties that all clients share.
    pub(super) fn client_config(&self) -> ClientConfig {
        let credentials = &self.credentials;
        let protocol = match (credentials.user.is_some(), self.uses_tls()) {
            (false, false) => "plaintext",
            (false, true) => "ssl",
            (true, false) => "sasl_plaintext",
            (true, true) => "sasl_ssl",
        };
        let mut config = ClientConfig::new();
        config
            .set("bootstrap.servers", self.brokers.join(","))
            .set("security.protocol", protocol)
            .set("client.id", "whisp")
            .set("allow.auto.create.topics", "false")
            .set("enable.metrics.push", "false")
            .set("socket.keepalive.enable", "true")
            .set("socket.nagle.disable", "true")
            // Shorter than a request's timeout, so that a broker that does not answer is named as the cause.
            .set("socket.connection.setup.timeout.ms", "8000")
            // Errors arrive as events. Log lines would pile up in the queue of a paused feed.
            .set("log_level", "0")
            .set_log_level(RDKafkaLogLevel::Emerg);
        let optional = [
            ("sasl.mechanism", credentials.user.as_ref().map(|_| self.mechanism())),
            ("sasl.username", credentials.user.as_deref()),
            ("sasl.password", credentials.password.as_deref()),
            ("ssl.ca.pem", credentials.ca_certificate.as_deref()),
            ("ssl.certificate.pem", credentials.client_certificate.as_deref()),
            ("ssl.key.pem", credentials.client_key.as_deref()),
        ];
        config.extend(optional.into_iter().filter_map(|(key, value)| Some((key.to_owned(), value?.to_owned()))));
        config
    }
}

pub(super) fn topic(parameters: &Parameters) -> Result<String, Invalid> {
    let topic = text(parameters, "topic", MAX_TOPIC_BYTES)?.ok_or_else(|| missing("topic"))?;
    if !is_name(&topic) {
        return Err(Invalid("The parameter 'topic' may contain only letters, digits, '.', '_' and '-'.".to_owned()));
    }
    Ok(topic)
}

/// An array of addresses, or a string that separates them with commas.
fn brokers(list: &Value, name: &str) -> Result<Vec<String>, Invalid> {
    let addresses: Option<Vec<&str>> = match list {
        Value::String(text) => Some(text.split(',').map(str::trim).collect()),
        Value::Array(items) => items.iter().map(|item| item.as_str().map(str::trim)).collect(),
        _ => None,
    };
    match addresses {
        Some(addresses) if addresses.len() > MAX_BROKERS => {
            Err(Invalid(format!("The parameter '{name}' may list at most {MAX_BROKERS} brokers.")))
        }
        Some(addresses) if !addresses.is_empty() && !addresses.iter().all(|address| is_address(address)) => {
            Err(Invalid(format!("Each broker in '{name}' must be written as HOST:PORT, without a scheme.")))
        }
        Some(addresses) if !addresses.is_empty() => Ok(addresses.into_iter().map(str::to_owned).collect()),
        _ => Err(Invalid(format!("You must supply a '{name}' parameter as an array of Message Hub brokers."))),
    }
}

/// `HOST`, `HOST:PORT` or `[IPV6]:PORT`.
fn is_address(address: &str) -> bool {
    let (host, port) = address.rsplit_once(':').unwrap_or((address, "9092"));
    let is_host = match host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
        Some(ip) => ip.parse::<Ipv6Addr>().is_ok(),
        None => (1..=253).contains(&host.len()) && is_name(host),
    };
    is_host && port.len() <= 5 && port.parse::<u16>().is_ok_and(|port| port != 0)
}

fn is_name(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte))
}

#[cfg(test)]
mod tests {
    use super::*;

    const PEM: &str = "-----BEGIN CERTIFICATE-----\nAA==\n-----END CERTIFICATE-----\n";

    fn configure(service: Service, current: Option<&Config>, parameters: &Value) -> Result<Config, String> {
        let current = current.map(|config| json!(config));
        let request = Request {
            action: "",
            trigger: &protocol::FullyQualifiedName::parse("guest/orders").unwrap(),
            id: "",
            parameters: parameters.as_object().unwrap(),
            current: current.as_ref(),
            public_url: "",
            now_ms: 0,
        };
        Config::from_request(&request, service).map_err(|error| error.0)
    }

    /// A CREATE with valid brokers and topic, unless `overrides` replaces them.
    fn create(overrides: &Value) -> Result<Config, String> {
        let mut parameters = json!({ "brokers": "a:1, [::1]:2,c", "topic": "t" });
        parameters.as_object_mut().unwrap().extend(overrides.as_object().unwrap().clone());
        configure(Service::Kafka, None, &parameters)
    }

    #[test]
    fn the_stored_form_is_frozen_and_holds_only_listed_parameters() {
        let given =
            json!({ "user": "u", "password": 1234, "isJSONData": "True", "authKey": "k", "ssl.ca.location": "/" });
        let frozen = json!({
            "service": "kafka", "brokers": ["a:1", "[::1]:2", "c"], "tls": null, "saslMechanism": null, "user": "u",
            "password": "1234", "caCertificate": null, "clientCertificate": null, "clientKey": null, "topic": "t",
            "isJSONData": true, "isBinaryValue": false, "isBinaryKey": false,
        });
        let config = create(&given).unwrap();
        assert_eq!(json!(config), frozen);
        assert!(stored::<Config>(&frozen).unwrap() == config);
        assert!(!json!(config.describe("/guest/orders")).to_string().contains("1234"));
    }

    #[test]
    fn invalid_parameters_are_named() {
        for (overrides, expected) in [
            (json!({ "topic": "" }), "You must supply a 'topic' parameter."),
            (json!({ "topic": "^.*" }), "only letters"),
            (json!({ "topic": "t".repeat(250) }), "at most 249 bytes"),
            (json!({ "brokers": null }), "You must supply a 'brokers' parameter."),
            (json!({ "brokers": [] }), "as an array of Message Hub brokers"),
            (json!({ "brokers": [1] }), "as an array of Message Hub brokers"),
            (json!({ "brokers": "ssl://a:1" }), "HOST:PORT"),
            (json!({ "brokers": ["a:1,b:2"] }), "HOST:PORT"),
            (json!({ "brokers": "a:70000" }), "HOST:PORT"),
            (json!({ "brokers": vec!["a:1"; 33] }), "at most 32"),
            (json!({ "isJSONData": true, "isBinaryValue": "true" }), "cannot both be enabled"),
            (json!({ "isBinaryKey": "yes" }), "true or false"),
            (json!({ "user": "u" }), "to use SASL"),
            (json!({ "password": "p" }), "'user'"),
            (json!({ "user": "u", "password": "p\0" }), "no NUL"),
            (json!({ "user": "u", "password": "p", "saslMechanism": "GSSAPI" }), "one of PLAIN"),
            (json!({ "caCertificate": "/etc/ssl/ca.pem" }), "not a file name"),
            (json!({ "clientCertificate": PEM }), "or neither"),
            (json!({ "caCertificate": PEM, "tls": false }), "'tls' is false"),
        ] {
            let error = create(&overrides).err().unwrap_or_else(|| panic!("{overrides} was accepted"));
            assert!(error.contains(expected), "{overrides}: {error}");
        }
        let hub = configure(Service::MessageHub, None, &json!({ "kafka_brokers_sasl": "a:1", "topic": "t" }));
        assert_eq!(hub.err().unwrap(), "You must supply a 'user' parameter to authenticate with Message Hub.");
    }

    #[test]
    fn a_password_implies_tls_unless_it_is_turned_off() {
        for (overrides, expected) in [
            (json!({}), "plaintext"),
            (json!({ "tls": true }), "ssl"),
            (json!({ "caCertificate": PEM }), "ssl"),
            (json!({ "user": "u", "password": "p" }), "sasl_ssl"),
            (json!({ "user": "u", "password": "p", "tls": false }), "sasl_plaintext"),
        ] {
            let config = create(&overrides).unwrap().connection.client_config();
            assert_eq!(config.get("security.protocol"), Some(expected), "{overrides}");
        }
    }

    #[test]
    fn an_update_keeps_what_it_omits_and_cannot_redirect_the_password() {
        let current = create(&json!({ "user": "u", "password": "old", "isJSONData": true })).unwrap();
        let update = |parameters: Value| configure(Service::Kafka, Some(&current), &parameters);
        let rotated = update(json!({ "password": "new", "topic": "t" })).unwrap();
        assert_eq!(rotated.connection.credentials.password.as_deref(), Some("new"));
        assert!(rotated.encoding.is_json && rotated.connection.brokers == current.connection.brokers);
        assert!(update(json!({ "brokers": "b:1", "password": "old" })).is_ok());
        for (parameters, expected) in [
            (json!({ "password": "old" }), "At least one of isJsonData"),
            (json!({ "isBinaryValue": true }), "cannot both be enabled"),
            (json!({ "topic": "other", "isBinaryKey": true }), "cannot be changed"),
            (json!({ "brokers": "b:1" }), "'password' parameter again"),
            (json!({ "tls": false }), "'password' parameter again"),
        ] {
            let error = update(parameters).err().unwrap();
            assert!(error.contains(expected), "{error}");
        }
    }
}
