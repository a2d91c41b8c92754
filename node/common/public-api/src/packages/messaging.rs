//! `messaging`: Kafka.

use super::{BuiltinPackage, Credential::Secret, Destination::Server, FeedSource, Parameter};

pub const PACKAGE: BuiltinPackage = BuiltinPackage {
    name: "messaging",
    parameters: &[USER, PASSWORD, MECHANISM, TLS, CA, CERTIFICATE, PRIVATE_KEY],
    source: Some(FeedSource { name: "kafka", feeds: &[KAFKA_FEED, MESSAGE_HUB_FEED], supports_replace: true }),
};

pub const KAFKA_FEED: &[Parameter] = &[BROKERS, TOPIC, IS_JSON, IS_BINARY_KEY, IS_BINARY_VALUE, USER, PASSWORD];
pub const MESSAGE_HUB_FEED: &[Parameter] =
    &[SASL_BROKERS, REQUIRED_USER, REQUIRED_PASSWORD, TOPIC, IS_JSON, IS_BINARY_KEY, IS_BINARY_VALUE];

pub const BROKERS: Parameter =
    Parameter::required("brokers", "HOST:PORT addresses, as an array or separated by commas")
        .bind_time()
        .destination(Server);
pub const SASL_BROKERS: Parameter = Parameter { name: "kafka_brokers_sasl", ..BROKERS };
pub const USER: Parameter = Parameter::optional("user", "The SASL user name").bind_time();
pub const PASSWORD: Parameter = Parameter::optional("password", "The SASL password").bind_time().credential(Secret);
pub const REQUIRED_USER: Parameter = Parameter { required: true, ..USER };
pub const REQUIRED_PASSWORD: Parameter = Parameter { required: true, ..PASSWORD };
const MECHANISM: Parameter = Parameter::optional("saslMechanism", "PLAIN (default), SCRAM-SHA-256 or SCRAM-SHA-512")
    .bind_time()
    .destination(Server);
const TLS: Parameter =
    Parameter::optional("tls", "Whether to use TLS; by default, if there is a user or a certificate")
        .bind_time()
        .destination(Server);
pub(super) const CA: Parameter =
    Parameter::optional("caCertificate", "PEM text of the authorities to trust instead of the system's")
        .bind_time()
        .destination(Server);
pub(super) const CERTIFICATE: Parameter =
    Parameter::optional("clientCertificate", "PEM text of a client certificate").bind_time();
pub(super) const PRIVATE_KEY: Parameter =
    Parameter::optional("clientKey", "PEM text of the client certificate's key").bind_time().credential(Secret);
pub(super) const IS_JSON: Parameter = Parameter::optional("isJSONData", "Parse each message as JSON");
pub(super) const IS_BINARY_VALUE: Parameter = Parameter::optional("isBinaryValue", "Encode each message as Base64");
pub const TOPIC: Parameter = Parameter::required("topic", "An existing topic").origin();
const IS_BINARY_KEY: Parameter = Parameter::optional("isBinaryKey", "Encode each key as Base64");
