//! The actions `messaging/kafkaProduce` and `messaging/messageHubProduce`.

use std::time::Duration;

use parking_lot::Mutex;
use rdkafka::producer::{FutureProducer, FutureRecord, Producer};
use serde_json::{Value, json};

use super::{
    config::{self, Connection, Service},
    inspector::{Errors, create, describe},
};
use crate::{
    source::{Invalid, Parameters, SourceError},
    sources::broker::{
        blocking,
        parameters::{bytes, choice, require_with_value},
    },
};

const COMPRESSIONS: [&str; 5] = ["none", "gzip", "snappy", "lz4", "zstd"];

/// The producer of the last successful call, so that the next call need not connect. A worker serves one namespace.
static IDLE: Mutex<Option<Client>> = Mutex::new(None);

/// Dropping it blocks.
struct Client {
    connection: Connection,
    compression: &'static str,
    producer: FutureProducer<Errors>,
    errors: Errors,
}

struct Call {
    connection: Connection,
    compression: &'static str,
    topic: String,
    key: Option<Vec<u8>>,
    value: Option<Vec<u8>>,
}

/// Sends one message to an existing topic and waits until all in-sync replicas have it. Call it only in a worker.
///
/// # Errors
/// The text of the application error.
pub async fn produce(service: Service, parameters: &Parameters) -> Result<Value, String> {
    let call = Call::parse(service, parameters).map_err(|error| error.0)?;
    let runtime = tokio::runtime::Handle::current();
    let result = blocking(move || {
        let idle = IDLE.lock().take();
        let idle = idle.filter(|client| client.connection == call.connection && client.compression == call.compression);
        let client = idle.map_or_else(|| Client::new(&call), Ok)?;
        describe(client.producer.client(), &client.errors, &call.topic, || {})?;
        let result = runtime.block_on(client.send(&call))?;
        *IDLE.lock() = Some(client);
        Ok(result)
    });
    result.await.map_err(|error| error.0)
}

impl Call {
    fn parse(service: Service, parameters: &Parameters) -> Result<Self, Invalid> {
        let brokers = service.brokers_parameter();
        match service {
            Service::Kafka => require_with_value(parameters, &[brokers, "topic"])?,
            Service::MessageHub => require_with_value(parameters, &[brokers, "user", "password", "topic"])?,
        }
        Ok(Self {
            connection: Connection::parse(parameters, service)?,
            compression: choice(parameters, "compression", &COMPRESSIONS)?.unwrap_or(COMPRESSIONS[0]),
            topic: config::topic(parameters)?,
            key: bytes(parameters, "key", "base64DecodeKey")?,
            value: bytes(parameters, "value", "base64DecodeValue")?,
        })
    }
}

impl Client {
    fn new(call: &Call) -> Result<Self, SourceError> {
        let mut properties = call.connection.client_config();
        properties
            .set("compression.type", call.compression)
            // Retries within a call do not store the message twice.
            .set("enable.idempotence", "true")
            // A key goes to the same partition as with Kafka's Java client.
            .set("partitioner", "murmur2_random")
            .set("linger.ms", "0")
            .set("message.timeout.ms", "20000")
            // The topic's own limit decides.
            .set("message.max.bytes", "100000000");
        let (producer, errors) = create(&properties)?;
        Ok(Self { connection: call.connection.clone(), compression: call.compression, producer, errors })
    }

    async fn send(&self, call: &Call) -> Result<Value, SourceError> {
        let topic = &call.topic;
        let mut record = FutureRecord::<[u8], [u8]>::to(topic);
        (record.key, record.payload) = (call.key.as_deref(), call.value.as_deref());
        let delivery = self.producer.send(record, Duration::ZERO).await.map_err(|(error, _)| {
            let cause = self.errors.latest().map(|cause| format!(": {cause}")).unwrap_or_default();
            SourceError(format!("Cannot send the message to the topic '{topic}': {error}{cause}"))
        })?;
        let (partition, offset) = (delivery.partition, delivery.offset);
        Ok(json!({ "success": true, "topic": topic, "partition": partition, "offset": offset }))
    }
}
