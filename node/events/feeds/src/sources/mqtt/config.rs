//! Parameters of the MQTT actions.

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use url::Url;

use crate::{
    source::{Invalid, Parameters, Request},
    sources::broker::{
        Credentials, Encoding,
        parameters::{get, merged, missing, text},
        stored,
    },
};

const MAX_FILTERS: usize = 32;
pub(super) const MAX_TOPIC_BYTES: usize = 1024;
const MAX_URL_BYTES: usize = 512;

/// A feed's stored configuration.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Config {
    #[serde(flatten)]
    pub broker: Broker,
    #[serde(rename = "topic")]
    pub topics: Vec<String>,
    #[serde(flatten)]
    pub encoding: Encoding,
}

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Broker {
    url: String,
    #[serde(flatten)]
    pub credentials: Credentials,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Address {
    /// An IPv6 address has no brackets.
    pub host: String,
    pub port: u16,
    pub uses_tls: bool,
}

impl Config {
    pub(super) fn from_request(request: &Request<'_>) -> Result<Self, Invalid> {
        let parameters = merged(request);
        let config = Self {
            broker: Broker::parse(&parameters)?,
            topics: filters(get(&parameters, "topic").ok_or_else(|| missing("topic"))?)?,
            encoding: Encoding::parse(&parameters)?,
        };
        if let Some(current) = request.current {
            let current: Self = stored(current).map_err(|error| Invalid(error.0))?;
            if config.broker.address()? != current.broker.address()? || config.topics != current.topics {
                let text = "The url and topic of a feed cannot be changed. Delete the trigger and create it again.";
                return Err(Invalid(text.to_owned()));
            }
        }
        Ok(config)
    }

    pub(super) fn describe(&self, trigger: &str, client_id: &str) -> Parameters {
        let mut members = vec![
            ("triggerName", json!(trigger)),
            ("url", json!(self.broker.url)),
            ("topic", json!(self.topics)),
            ("isJSONData", json!(self.encoding.is_json)),
            ("isBinaryValue", json!(self.encoding.is_binary)),
            ("clientId", json!(client_id)),
        ];
        members.extend(self.broker.credentials.user.as_ref().map(|user| ("user", json!(user))));
        members.into_iter().map(|(name, value)| (name.to_owned(), value)).collect()
    }
}

impl Broker {
    pub(super) fn parse(parameters: &Parameters) -> Result<Self, Invalid> {
        let url = text(parameters, "url", MAX_URL_BYTES)?.ok_or_else(|| missing("url"))?;
        let broker = Self { url, credentials: Credentials::parse(parameters)? };
        if !broker.address()?.uses_tls && broker.credentials.has_certificates() {
            return Err(Invalid("Certificates require a 'url' that starts with mqtts://.".to_owned()));
        }
        Ok(broker)
    }

    pub(super) fn address(&self) -> Result<Address, Invalid> {
        let invalid = || Invalid("The parameter 'url' must be mqtt://HOST[:PORT] or mqtts://HOST[:PORT].".to_owned());
        let url = Url::parse(&self.url).map_err(|_| invalid())?;
        if !url.username().is_empty() || url.password().is_some() {
            return Err(Invalid("Pass credentials as 'user' and 'password', not in 'url'.".to_owned()));
        }
        // The second names are those of the Paho clients.
        let (uses_tls, default_port) = match url.scheme() {
            "mqtt" | "tcp" => (false, 1883),
            "mqtts" | "ssl" => (true, 8883),
            _ => return Err(invalid()),
        };
        let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
        let has_more = !matches!(url.path(), "" | "/") || url.query().is_some() || url.fragment().is_some();
        if host.is_empty() || has_more || url.port() == Some(0) {
            return Err(invalid());
        }
        Ok(Address { host: host.to_owned(), port: url.port().unwrap_or(default_port), uses_tls })
    }
}

/// One topic filter or an array of them.
fn filters(value: &Value) -> Result<Vec<String>, Invalid> {
    let items = value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice);
    if !(1..=MAX_FILTERS).contains(&items.len()) {
        return Err(Invalid(format!("The parameter 'topic' must list 1 to {MAX_FILTERS} topic filters.")));
    }
    let filter = |item: &Value| match item.as_str() {
        Some(filter) if is_topic_text(filter) && rumqttc::valid_filter(filter) => Ok(filter.to_owned()),
        _ => Err(Invalid(format!(
            "Each filter in 'topic' must be a string of 1 to {MAX_TOPIC_BYTES} bytes, in which '+' stands for a whole \
             level and '#' for the last levels, such as sensors/+/temperature or sensors/#."
        ))),
    };
    items.iter().map(filter).collect()
}

/// Brokers close the connection without a reason if a topic has a control character.
pub(super) fn is_topic_text(topic: &str) -> bool {
    topic.len() <= MAX_TOPIC_BYTES && !topic.contains(char::is_control)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn configure(current: Option<&Config>, parameters: &Value) -> Result<Config, String> {
        let current = current.map(|config| json!(config));
        let request = Request {
            action: "",
            trigger: &protocol::FullyQualifiedName::parse("guest/sensors").unwrap(),
            id: "",
            parameters: parameters.as_object().unwrap(),
            current: current.as_ref(),
            public_url: "",
            now_ms: 0,
        };
        Config::from_request(&request).map_err(|error| error.0)
    }

    #[test]
    fn the_stored_form_is_frozen_and_holds_only_listed_parameters() {
        let given = json!({ "url": "mqtts://h", "topic": "a/#", "user": "u", "password": "hidden", "authKey": "k" });
        let frozen = json!({
            "url": "mqtts://h", "user": "u", "password": "hidden", "caCertificate": null, "clientCertificate": null,
            "clientKey": null, "topic": ["a/#"], "isJSONData": false, "isBinaryValue": false,
        });
        let config = configure(None, &given).unwrap();
        assert_eq!(json!(config), frozen);
        assert!(stored::<Config>(&frozen).unwrap() == config);
        assert!(!json!(config.describe("/guest/sensors", "id")).to_string().contains("hidden"));
    }

    #[test]
    fn urls_have_default_ports_and_nothing_but_an_address() {
        let address = |url: &str| Broker::parse(json!({ "url": url }).as_object().unwrap())?.address();
        for (url, host, port, uses_tls) in
            [("mqtt://h", "h", 1883, false), ("ssl://h/", "h", 8883, true), ("mqtts://[::1]:1", "::1", 1, true)]
        {
            assert_eq!(address(url).unwrap(), Address { host: host.to_owned(), port, uses_tls });
        }
        for url in ["h:1883", "ws://h", "mqtt://", "mqtt://h/a", "mqtt://h?a=1", "mqtt://h:0", "unix:///run/socket"] {
            assert!(address(url).unwrap_err().0.contains("mqtt://HOST"), "{url}");
        }
        assert_eq!(address("mqtt://u:p@h").unwrap_err().0, "Pass credentials as 'user' and 'password', not in 'url'.");
    }

    #[test]
    fn filters_are_checked() {
        assert_eq!(filters(&json!(["a/+/b", "#", "$SYS/#"])).unwrap().len(), 3);
        let long = "a".repeat(MAX_TOPIC_BYTES + 1);
        let many = vec!["a"; MAX_FILTERS + 1];
        for value in
            [json!("a/#/b"), json!("a+"), json!("a\n"), json!([""]), json!([]), json!(1), json!(long), json!(many)]
        {
            assert!(filters(&value).is_err(), "{value}");
        }
    }

    #[test]
    fn an_update_keeps_the_subscription() {
        let current = configure(None, &json!({ "url": "mqtt://h", "topic": "a" })).unwrap();
        let updated = configure(Some(&current), &json!({ "url": "mqtt://h:1883", "topic": "a", "isJSONData": true }));
        assert!(updated.unwrap().encoding.is_json);
        for change in [json!({ "url": "mqtt://other" }), json!({ "topic": "b" })] {
            assert!(configure(Some(&current), &change).err().unwrap().contains("cannot be changed"));
        }
    }
}
