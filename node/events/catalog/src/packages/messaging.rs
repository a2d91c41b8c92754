//! `messaging`: Kafka.

use whisp_feeds::sources::kafka::{self, Service};
use whisp_public_api::packages::messaging::{
    self as declared, BROKERS, PASSWORD, REQUIRED_PASSWORD, REQUIRED_USER, SASL_BROKERS, TOPIC, USER,
};

use crate::definition::{Action, Call, Outcome, Package, Parameter, Run};

pub(super) const VALUE: Parameter = Parameter::required("value", "The message: a string, or any JSON value");
pub(super) const DECODE_VALUE: Parameter = Parameter::optional("base64DecodeValue", "Decode the value from Base64");

const KEY: Parameter = Parameter::optional("key", "The message's key");
const DECODE_KEY: Parameter = Parameter::optional("base64DecodeKey", "Decode the key from Base64");
const COMPRESSION: Parameter = Parameter::optional("compression", "none (default), gzip, snappy, lz4 or zstd");

const FIRE: &str = r#"{"messages": [{"value": "hello", "topic": "orders", "partition": 0, "offset": 7, "key": null}]}"#;
const PRODUCED: &str = r#"{"success": true, "topic": "orders", "partition": 0, "offset": 7}"#;

pub(super) static PACKAGE: Package = Package {
    name: declared::PACKAGE.name,
    description: "Consumes and produces Kafka messages",
    parameters: declared::PACKAGE.parameters,
    actions: &[
        Action {
            name: "kafkaFeed",
            description: "Fires a trigger with the messages of a Kafka topic",
            parameters: declared::KAFKA_FEED,
            sample_input: r#"{"brokers": ["kafka.example.com:9092"], "topic": "orders"}"#,
            sample_output: FIRE,
            run: Run::Feed,
        },
        Action {
            name: "messageHubFeed",
            description: "Fires a trigger with the messages of a Kafka topic, using SASL over TLS",
            parameters: declared::MESSAGE_HUB_FEED,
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
