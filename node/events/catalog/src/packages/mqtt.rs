//! `mqtt`: MQTT brokers.

use super::messaging::{CA, CERTIFICATE, DECODE_VALUE, IS_BINARY_VALUE, IS_JSON, PRIVATE_KEY, VALUE};
use crate::definition::{Action, Call, Outcome, Package, Parameter, Run};

const URL: Parameter = Parameter::required("url", "mqtt://HOST[:PORT], or mqtts://HOST[:PORT] for TLS").bind_time();
const USER: Parameter = Parameter::optional("user", "The user name").bind_time();
const PASSWORD: Parameter = Parameter::optional("password", "The password").bind_time().secret();

pub(super) static PACKAGE: Package = Package {
    name: "mqtt",
    description: "Subscribes and publishes to MQTT topics",
    parameters: &[URL, USER, PASSWORD, CA, CERTIFICATE, PRIVATE_KEY],
    actions: &[
        Action {
            name: "feed",
            description: "Fires a trigger for each message on the matching topics",
            parameters: &[
                URL,
                Parameter::required("topic", "A topic filter, which may contain + and #, or an array of filters"),
                IS_JSON,
                IS_BINARY_VALUE,
                USER,
                PASSWORD,
            ],
            sample_input: r#"{"url": "mqtt://broker.example.com", "topic": "sensors/+/temperature"}"#,
            sample_output: r#"{"topic": "sensors/attic/temperature", "value": "21.5", "qos": 1, "duplicate": false}"#,
            run: Run::Feed,
        },
        Action {
            name: "publish",
            description: "Publishes a message",
            parameters: &[
                URL,
                Parameter::required("topic", "A topic without wildcards"),
                VALUE,
                DECODE_VALUE,
                Parameter::optional("qos", "0, 1 (default) or 2"),
                Parameter::optional("retain", "Have the broker keep the message for later subscribers"),
                USER,
                PASSWORD,
            ],
            sample_input: r#"{"url": "mqtt://broker.example.com", "topic": "lamps/hall", "value": "on"}"#,
            sample_output: r#"{"success": true}"#,
            run: Run::Function(|call| Box::pin(publish(call))),
        },
    ],
};

async fn publish(call: Call) -> Outcome {
    Ok(whisp_feeds::sources::mqtt::publish(&call.with_texts(&["value"])).await?)
}
