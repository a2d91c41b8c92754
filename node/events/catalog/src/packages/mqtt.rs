//! `mqtt`: MQTT brokers.

use whisp_public_api::packages::mqtt::{self as declared, PASSWORD, URL, USER};

use super::messaging::{DECODE_VALUE, VALUE};
use crate::definition::{Action, Call, Outcome, Package, Parameter, Run};

pub(super) static PACKAGE: Package = Package {
    name: declared::PACKAGE.name,
    description: "Subscribes and publishes to MQTT topics",
    parameters: declared::PACKAGE.parameters,
    actions: &[
        Action {
            name: "feed",
            description: "Fires a trigger for each message on the matching topics",
            parameters: declared::FEED,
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
