//! `messaging`: Kafka.

use whisp_feeds::sources::kafka::{self, Service};

use crate::definition::{Action, Call, Outcome, Package, Parameter, Run};

const BROKERS: Parameter =
    Parameter::required("brokers", "HOST:PORT addresses, as an array or separated by commas").bind_time();
const SASL_BROKERS: Parameter = Parameter { name: "kafka_brokers_sasl", ..BROKERS };
const USER: Parameter = Parameter::optional("user", "The SASL user name").bind_time();
const PASSWORD: Parameter = Parameter::optional("password", "The SASL password").bind_time().secret();
const REQUIRED_USER: Parameter = Parameter { required: true, ..USER };
const REQUIRED_PASSWORD: Parameter = Parameter { required: true, ..PASSWORD };
const MECHANISM: Parameter =
    Parameter::optional("saslMechanism", "PLAIN (default), SCRAM-SHA-256 or SCRAM-SHA-512").bind_time();
const TLS: Parameter =
    Parameter::optional("tls", "Whether to use TLS; by default, if there is a user or a certificate").bind_time();

pub(super) const CA: Parameter =
    Parameter::optional("caCertificate", "PEM text of the authorities to trust instead of the system's").bind_time();
pub(super) const CERTIFICATE: Parameter =
    Parameter::optional("clientCertificate", "PEM text of a client certificate").bind_time();
pub(super) const PRIVATE_KEY: Parameter =
    Parameter::optional("clientKey", "PEM text of the client certificate's key").bind_time().secret();
pub(super) const IS_JSON: Parameter = Parameter::optional("isJSONData", "Parse each message as JSON");
pub(super) const IS_BINARY_VALUE: Parameter = Parameter::optional("isBinaryValue", "Encode each message as Base64");
pub(super) const VALUE: Parameter = Parameter::required("value", "The message: a string, or any JSON value");
pub(super) const DECODE_VALUE: Parameter = Parameter::optional("base64DecodeValue", "Decode the value from Base64");

const TOPIC: Parameter = Parameter::required("topic", "An existing topic");
const IS_BINARY_KEY: Parameter = Parameter::optional("isBinaryKey", "Encode each key as Base64");
const KEY: Parameter = Parameter::optional("key", "The message's key");
const DECODE_KEY: Parameter = Parameter::optional("base64DecodeKey", "Decode the key from Base64");
const COMPRESSION: Parameter = Parameter::optional("compression", "none (default), gzip, snappy, lz4 or zstd");

const FIRE: &str = r#"{"messages": [{"value": "hello", "topic": "orders", "partition": 0, "offset": 7, "key": null}]}"#;
const PRODUCED: &str = r#"{"success": true, "topic": "orders", "partition": 0, "offset": 7}"#;

pub(super) static PACKAGE: Package = Package {
    name: "messaging",
    description: "Consumes and produces Kafka messages",
    parameters: &[USER, PASSWORD, MECHANISM, TLS, CA, CERTIFICATE, PRIVATE_KEY],
    actions: &[
        Action {
            name: "kafkaFeed",
            description: "Fires a trigger with the messages of a Kafka topic",
            parameters: &[BROKERS, TOPIC, IS_JSON, IS_BINARY_KEY, IS_BINARY_VALUE, USER, PASSWORD],
            sample_input: r#"{"brokers": ["kafka.example.com:9092"], "topic": "orders"}"#,
            sample_output: FIRE,
            run: Run::Feed,
        },
        Action {
            name: "messageHubFeed",
            description: "Fires a trigger with the messages of a Kafka topic, using SASL over TLS",
            parameters: &[
                SASL_BROKERS,
                REQUIRED_USER,
                REQUIRED_PASSWORD,
                TOPIC,
                IS_JSON,
                IS_BINARY_KEY,
                IS_BINARY_VALUE,
            ],
            sample_input: r#"{"kafka_brokers_sasl": ["kafka.example.com:9093"], "user": "token", "password": "…",
                "topic": "orders"}"#,
            sample_output: FIRE,
            run: Run::Feed,
        },
        Action {
            name: "kafkaProduce",
            description: "Sends a message to a Kafka topic",
            parameters: &[BROKERS, TOPIC, VALUE, KEY, DECODE_VALUE, DECODE_KEY, COMPRESSION, USER, PASSWORD],
            sample_input: r#"{"brokers": ["kafka.example.com:9092"], "topic": "orders", "value": "hello"}"#,
            sample_output: PRODUCED,
            run: Run::Function(|call| Box::pin(produce(Service::Kafka, call))),
        },
        Action {
            name: "messageHubProduce",
            description: "Sends a message to a Kafka topic, using SASL over TLS",
            parameters: &[
                SASL_BROKERS,
                REQUIRED_USER,
                REQUIRED_PASSWORD,
                TOPIC,
                VALUE,
                KEY,
                DECODE_VALUE,
                DECODE_KEY,
                COMPRESSION,
            ],
            sample_input: r#"{"kafka_brokers_sasl": ["kafka.example.com:9093"], "user": "token", "password": "…",
                "topic": "orders", "value": "hello"}"#,
            sample_output: PRODUCED,
            run: Run::Function(|call| Box::pin(produce(Service::MessageHub, call))),
        },
    ],
};

async fn produce(service: Service, call: Call) -> Outcome {
    Ok(kafka::produce(service, &call.with_texts(&["key", "value"])).await?)
}
