//! The action `mqtt/publish`.

use rumqttc::{Event, Outgoing, Packet, QoS};
use serde_json::{Value, json};

use super::{
    client::{self, Client, MAX_PACKET, Session, not_sent},
    config::{Broker, MAX_TOPIC_BYTES, is_topic_text},
};
use crate::{
    source::{Invalid, Parameters, SourceError},
    sources::broker::parameters::{bytes, flag, get, missing, require_with_value, text},
};

/// Leaves room in a packet for the topic and the headers.
const MAX_VALUE: usize = MAX_PACKET - 2 * MAX_TOPIC_BYTES;

struct Call {
    broker: Broker,
    topic: String,
    value: Vec<u8>,
    qos: QoS,
    retain: bool,
}

/// Publishes one message and waits for the acknowledgement that its QoS has. Call it only in a worker.
///
/// # Errors
/// The text of the application error.
pub async fn publish(parameters: &Parameters) -> Result<Value, String> {
    let call = Call::parse(parameters).map_err(|error| error.0)?;
    call.send().await.map_err(|error| error.0)?;
    Ok(json!({ "success": true }))
}

impl Call {
    fn parse(parameters: &Parameters) -> Result<Self, Invalid> {
        require_with_value(parameters, &["url", "topic"])?;
        let topic = text(parameters, "topic", MAX_TOPIC_BYTES)?.ok_or_else(|| missing("topic"))?;
        if !is_topic_text(&topic) || rumqttc::has_wildcards(&topic) {
            return Err(Invalid("The parameter 'topic' must not contain '+', '#' or control characters.".to_owned()));
        }
        let value = bytes(parameters, "value", "base64DecodeValue")?.unwrap_or_default();
        if value.len() > MAX_VALUE {
            return Err(Invalid(format!("The parameter 'value' must have at most {MAX_VALUE} bytes.")));
        }
        let qos = match get(parameters, "qos") {
            None => QoS::AtLeastOnce,
            Some(qos) => {
                let number = qos.as_str().map_or_else(|| qos.to_string().parse(), str::parse);
                let qos = number.ok().and_then(|number| rumqttc::qos(number).ok());
                qos.ok_or_else(|| Invalid("The parameter 'qos' must be 0, 1 or 2.".to_owned()))?
            }
        };
        let retain = flag(parameters, "retain")?.unwrap_or(false);
        Ok(Self { broker: Broker::parse(parameters)?, topic, value, qos, retain })
    }

    async fn send(self) -> Result<(), SourceError> {
        let options = client::options(&self.broker, client::random_id(), Session::Clean).await?;
        let mut client = Client::connect(options).await?;
        client.requests.try_publish(self.topic, self.qos, self.retain, self.value).map_err(not_sent)?;
        let is_done = |event: Event| match self.qos {
            QoS::AtMostOnce => matches!(event, Event::Outgoing(Outgoing::Publish(_))),
            QoS::AtLeastOnce => matches!(event, Event::Incoming(Packet::PubAck(_))),
            QoS::ExactlyOnce => matches!(event, Event::Incoming(Packet::PubComp(_))),
        };
        client.wait_for(|event| is_done(event).then_some(())).await?;
        client.disconnect().await;
        Ok(())
    }
}
